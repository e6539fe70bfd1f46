"""Replicated objects on the command line: ``call``, and their list in ``status`` and ``top``.

``shown`` runs a command and returns its JSON output.
"""

import collections
import json
import math
from dataclasses import dataclass
from datetime import date

import msgspec
import pytest
from pydantic import BaseModel

from paxos_rsm.errors import ConfigError
from paxos_rsm.objects import Replicated, command, json_calls, query
from paxos_rsm.server.bootstrap.machine_loading import as_machine, load_store
from tests.unit.cli.helpers import check_refused, run, shown


@dataclass(frozen=True)
class Parcel:
    label: bytes
    due: date


@dataclass(frozen=True)
class Letter:
    urgent: bool = False


class Item(BaseModel):
    count: int = 1


class Depot(Replicated):
    shelves: dict[tuple[str, int], Parcel]

    @command(raises=KeyError)
    def store(self, row: str, parcel: Parcel, *, level: int = 1) -> int:
        if (row, level) in self.shelves:
            raise KeyError(row)
        self.shelves[row, level] = parcel
        return len(self.shelves)

    @command
    def fill(self, count: int) -> None:
        for level in range(count):
            self.shelves["full", level] = Parcel(bytes(10_000), date.min)

    @query
    def weigh(self, parcels: dict[str, list[Parcel | Letter]]) -> list[float]:
        return [len(parcels), math.inf, -math.inf, math.nan]

    @query
    def all(self) -> dict[tuple[str, int], Parcel]:
        return self.shelves

    @query
    def view(self, data: bytes, note: str = "-") -> tuple[dict[str, Item], collections.Counter[str]]:
        return {data.decode(): Item()}, collections.Counter([note])


PARCEL = '{"label": "/w==", "due": "2030-01-02"}'


@pytest.fixture
def server(start):
    """A server with the object ``depot`` and the folder of objects ``depots/``."""
    return start(1, make_machine=lambda: load_store({"depot": Depot, "depots/": Depot}))[0]


@pytest.mark.slow
def test_arguments_get_their_declared_types(server):
    assert run("call", "depot", "store", "7", PARCEL).stdout == "1\n"
    assert shown("call", "depots/a", "store", '"x=y"', "level=-2", f"parcel={PARCEL}") == 1
    assert shown("call", "depots/a", "all") == {'["x=y", -2]': {"label": "/w==", "due": "2030-01-02"}}
    assert shown("call", "depots/", "names") == ["a"]
    weights = shown("call", "depot", "weigh", '{"a": [["Letter", {"urgent": true}]]}')
    assert weights == [1, "Infinity", "-Infinity", "NaN"]

    # Invalid calls, each with a word of its error.
    expected = {
        """call depot weigh '{"a": [["Letter", {"urgnet": true}]]}'""": "urgnet",
        f"""call depot store a '{PARCEL[:-1]}, "lable": 1}}'""": "lable",
        f"call depot store 7 '{PARCEL}'": 'KeyError: {"args": ["7"]}',
        "call depot store a {}": "parcel",
        "call depot store a": "parcel",
        "call depot store a row=b": "takes",
        "call depot all 1": "no arguments",
        "call depot nothing": "all, fill, store",
        "call other all": "no object",
        "call '' all": "no object",
    }
    check_refused(expected, code=1)


@pytest.mark.slow
def test_results_are_plain_json(server):
    """Bytes are given in base64, whose trailing ``=`` must not be mistaken for NAME=VALUE."""
    for data, text in (("aGk=", "hi"), ("aA==", "h"), ("data=aGk=", "hi"), ("aGV5", "hey")):
        assert shown("call", "depot", "view", data, "note=") == [{text: {"count": 1}}, {"": 1}]
    check_refused({"call depot view aGk= ntoe=": "quotes"}, code=1)


def test_an_older_server_returns_unconverted_results_with_a_warning(server, monkeypatch):
    released = msgspec.msgpack.Decoder(tuple[str, list[str], dict[str, str]])
    monkeypatch.setattr(json_calls, "DECODE", released.decode)
    monkeypatch.setattr(
        "paxos_rsm.objects.definition.Definition.for_all_servers", lambda _, method: method.old
    )
    result = run("call", "depot", "view", "aGk=")
    # The Counter as a list of pairs.
    assert (result.exit_code, json.loads(result.stdout)[1]) == (0, [["-", 1]])
    assert "Warning" in result.stderr


@pytest.mark.slow
def test_objects_are_listed_with_class_and_size(server):
    """Each object gets 100 parcels of 10,000 bytes, so it takes about 1 MB."""
    for name in ("depot", "depots/a", "depots/b"):
        shown("call", name, "fill", "100")
    (row,) = shown("status")
    assert row["objects"] == shown("top")["objects"]
    sizes = [(each["name"], each["count"], round(each["memory_bytes"], -5)) for each in row["objects"]]
    assert sizes == [("depot", 1, 1_000_000), ("depots/", 2, pytest.approx(2_000_000, rel=0.06))]
    for listing in ("status", "top"):
        assert f"depots/  {__name__}:Depot  2 objects, about 2" in run(listing).stdout
    assert run("status", "-w", "simple").stdout.count("\n") == 1


def test_an_object_that_is_the_whole_state_machine_has_an_empty_name(start):
    start(1, make_machine=lambda: as_machine(Depot()))
    assert shown("call", "", "all") == {}
    assert f"Object {__name__}:Depot" in run("status").stdout


@pytest.mark.parametrize("cls", ["no_such_module:Depot", f"{__name__}:Nothing", f"{__name__}:Parcel"])
def test_errors_name_the_option_that_was_given(cls):
    with pytest.raises(ConfigError, match=f"^--object depot={cls}"):
        load_store({"depot": cls})
