"""Migrations that are a dict, the version that they give, and how often a conversion runs."""

import itertools
from dataclasses import make_dataclass
from typing import Any, NamedTuple

import pydantic
import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.grpcio import ServiceMachine, scheduled
from paxos_rsm.services.machine.service_machine import upgrades_of
from tests.support.declared_states import (
    Color,
    Crate,
    Link,
    Note,
    RandomState,
    Right,
    declared,
    dump,
    dump_of,
    load,
    results_of_run,
    version,
)
from tests.support.till import restored
from tests.support.vault import Order, Vault, VaultLog, stubs


def job(*fields):
    return make_dataclass("Job", fields)


Job = job(("command", str), ("limit", int, 0))
JOBS = dump_of(list[Job], [Job("make", 5)])


def unchanged(state):
    return state


def later(cls, *migrations):
    table = dict(enumerate(migrations, 2))
    return version(max(table), {"value": list[cls]}, migrations=table)


@pytest.mark.parametrize("with_function", [False, True])
@pytest.mark.parametrize(
    ("fields", "migrations", "expected"),
    [
        ([("script", str), ("limit", int)], [{"Job.command": "script"}], ("make", 5)),
        ([("limit", str), ("command", int)], [{"Job.command": "limit", "Job.limit": "command"}], ("make", 5)),
        ([("c", str), ("limit", int)], [{"Job.command": "b"}, {"Job.b": "c"}], ("make", 5)),
        ([("script", str), ("limit", int), ("command", int, 7)], [{"Job.command": "script"}], ("make", 5, 7)),
        ([("script", str), ("limit", float)], [{"Job.command": "script"}], ("make", 5)),
        ([("command", str)], [{"Job.limit": None}], ("make",)),
        ([("command", str), ("limit", int, 9)], [{"Job.limit": None}], ("make", 9)),
        ([("command", str), ("limit", int)], [{"Job.newer_than_the_dump": None}, {}], ("make", 5)),
    ],
)
def test_a_dict_renames_and_drops_fields(fields, migrations, expected, with_function):
    cls = job(*fields)
    service = later(cls, *migrations, *[unchanged] * with_function)
    assert load(service, JOBS).value == [cls(*expected)]


def test_functions_see_the_names_of_their_version():
    def double(state):
        state["value"][0]["script"] *= 2
        return state

    cls = job(("text", str), ("limit", int))
    service = later(cls, {"Job.command": "script"}, double, {"Job.script": "text"})
    assert load(service, JOBS).value == [cls("makemake", 5)]


def test_a_function_that_forgets_a_renamed_field_does_not_reset_it():
    def forget(state):
        del state["value"][0]["most"]
        return state

    with pytest.raises(MachineFailed, match="most was in the saved state"):
        load(later(job(("command", str), ("most", int, 0)), {"Job.limit": "most"}, forget), JOBS)


@pytest.mark.parametrize(
    ("fields", "names", "words"),
    [
        ([("limit", int)], {"Job.command": "limit"}, "second field the name Job.limit"),
        ([("script", str, ""), ("limit", int, 0)], {"Job.comand": "script"}, "command is in the saved state"),
        ([("script", int), ("limit", int)], {"Job.command": "script"}, "script is declared as int"),
    ],
)
def test_a_wrong_rename_loses_nothing(fields, names, words):
    with pytest.raises(MachineFailed, match=words):
        load(later(job(*fields), names), JOBS)


def test_a_dropped_field_leaves_its_shared_objects_to_the_others():
    old = job(("notes", list), ("latest", list))
    notes = ["note"]
    new = job(("latest", list))
    data = dump_of(list[old], [old(notes, notes)])
    assert load(later(new, {"Job.notes": None}), data).value == [new(["note"])]


@pytest.mark.parametrize(
    ("fields", "line"),
    [
        ([("command", str)], '{2: {"Job.limit": None}}'),
        ([("script", str, ""), ("limit", int, 0)], '{2: {"Job.command": "script"}}'),
    ],
)
def test_the_refusal_prints_the_line_that_lets_the_code_start(fields, line):
    cls = job(*fields)
    with pytest.raises(MachineFailed, match="migrations") as refusal:
        load(version(1, {"value": list[cls]}), JOBS)
    assert f"`migrations = {line}`" in str(refusal.value)
    assert "make" in vars(load(later(cls, eval(line)[2]), JOBS).value[0]).values()


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        (
            [("script", str, ""), ("most", int, 0)],
            '"Job.command": <"(script|most)", "(script|most)" or None>',
        ),
        ([("script", str, "")], '"Job.limit": <"script" or None>'),
        ([("command", str), ("note", str, "")], '"Job.limit": "note".*only a guess.*write None'),
    ],
)
def test_the_refusal_suggests_no_deletion_if_the_class_gains_a_field(fields, words):
    with pytest.raises(MachineFailed, match=words) as refusal:
        load(version(1, {"value": list[job(*fields)]}), JOBS)
    assert ": None" not in str(refusal.value)


@pytest.mark.parametrize(("old", "new"), [("Jobs.command", "script"), ("Job.script", "command")])
def test_the_refusal_names_the_entries_that_match_nothing(old, new):
    cls = job(("script", str, ""), ("most", int, 0))
    with pytest.raises(MachineFailed, match=f"match no saved field: '{old}'\\. "):
        load(later(cls, {"Job.limit": "top"}, {old: new, "Job.top": "most"}), JOBS)


@pytest.mark.slow
def test_a_rename_needs_no_conversion_but_gives_the_same_state():
    class Pair2(NamedTuple):
        right: Any
        left: Any

    Pair2.__name__ = "Pair"
    classes = [
        make_dataclass("Box", [("inside", Any), ("items", list[Any])]),
        make_dataclass("Key", [("title", Any)], frozen=True, slots=True),
        pydantic.create_model("Stamp", __config__={"frozen": True}, count=(int, 0)),
    ]
    names = {"Box.content": "inside", "Key.name": "title", "Stamp.number": "count", "self.value": "kept"}
    names |= {"Pair.left": "right", "Pair.right": "left"}
    body = {"state_classes": [*classes, Pair2, Color, Right, Link, Note, Crate]}
    quick = version(2, {"kept": Any}, migrations={2: names}, **body)
    converted = version(3, {"kept": Any}, migrations={2: names, 3: unchanged}, **body)
    for seed in range(100):
        data = dump(RandomState(seed).holder())
        assert len(results_of_run(quick, data)) == 1, f"seed {seed}"
        assert dump(load(quick, data)) == dump(load(converted, data)), f"seed {seed}"


@pytest.mark.parametrize(
    "table", [{2: {"command": "script"}}, {2: {"Job.command": 5}}, {2: {"Color.RED": "PINK"}}]
)
def test_a_dict_that_names_no_field_is_refused(table):
    with pytest.raises(TypeError, match="`migrations`"):
        declared(version(2, {"value": Color}, migrations=table))


@pytest.mark.slow
@pytest.mark.parametrize("more", [{}, {3: unchanged}])
def test_a_renamed_method_keeps_its_calls_and_an_undo_keeps_the_new_names(more):
    class Old(ServiceMachine, stubs.VaultServicer):
        count: int = 0

        def Do(self, request, context):
            self.count += 1
            self.ring.schedule(after=5)
            return Order()

        @scheduled
        def ring(self):
            pass

    class New(ServiceMachine, stubs.VaultServicer):
        migrations = {2: {"self.ring": "buzz", "self.count": "total"}} | more
        total: int = 0

        def Do(self, request, context):
            self.total += 1
            raise KeyError

        @scheduled
        def buzz(self):
            self.total += 10

    log = VaultLog(Old())
    log.do("")
    log.machines = [restored(New(), log.machine)]
    log.time_out(log.machine.announcements(log.machine.versions, None))
    log.do("")
    log.advance(5000)
    assert log.machine.total == 11


def test_the_highest_key_raises_the_version_of_a_declared_state():
    class Second(Vault):
        migrations = {3: {}, 2: {}}  # noqa: RUF012

    class Named(Second):
        code_version = 7

    class OwnDump(Vault):
        migrations = {5: dict}  # noqa: RUF012
        dump = load = None

    assert [each.code_version for each in (Vault, Second, Named, OwnDump)] == [1, 3, 7, 1]
    assert Second().oldest_compatible_version == 3


@pytest.mark.parametrize("has_peers", [False, True])
def test_a_conversion_runs_once_only_if_other_members_check_it(has_peers):
    numbers = itertools.count()

    class Counting(Vault):
        migrations = {2: lambda state: state | {"count": next(numbers)}}  # noqa: RUF012

    old, new = VaultLog().machine, Counting()
    upgrades_of(new).has_peers = lambda: has_peers
    if has_peers:
        assert (restored(new, old).count, next(numbers)) == (0, 1)
    else:
        with pytest.raises(MachineFailed, match="differently each time"):
            restored(new, old)
