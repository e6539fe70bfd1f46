"""A cache in a variable of a module or class gets a warning."""

from dataclasses import dataclass
from itertools import count
from typing import ClassVar

from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.analysis.determinism import differences

PRICES = {"bolt": 3}
TOTALS = {}
CALLS = []
ALLOWED = {}
LAST = 0


def memoized(function):
    results = {}

    def run(self):
        return results.setdefault(id(self), function(self))

    return run


class Shop(Replicated):
    stock: dict[str, int] = {}  # noqa: RUF012
    firsts: ClassVar[dict[str, str]] = {}

    @memoized
    def _size(self):
        return len(self.stock)

    @query
    def look(self) -> None:
        global LAST
        LAST = TOTALS["all"] = len(self.stock)
        self.firsts["item"] = min(self.stock)
        ALLOWED["key"] = 1  # paxos_rsm: ignore

    @command
    def add(self, item: str) -> int:
        CALLS.append(item)
        self.stock[item] = PRICES[item] + TOTALS["all"] + len(self.firsts) + len(ALLOWED) + LAST
        return self._size()


def test_only_variables_that_change_and_that_a_command_reads_are_named():
    found = dict(differences(Shop))
    assert sorted(told.split("`")[1] for told in found) == ["LAST", "TOTALS", "results", "self.firsts"]
    assert not any(found.values())  # the server starts
    assert any(told.startswith("Shop.look changes `TOTALS`, which a command uses") for told in found)


TICKETS = count()


@dataclass(frozen=True)
class Guest:
    name: str
    initial: str = ""

    def __post_init__(self):
        object.__setattr__(self, "name", self.name.strip())

    def letter(self):
        object.__setattr__(self, "initial", self.name[0])
        return self.initial


class Counted:
    def __init__(self):
        self.total = 0


class Party(Replicated):
    guests: list[Guest]
    first: ClassVar[Guest | None] = None

    def _size(self, known={}):  # noqa: B006
        return known.setdefault("size", len(self.guests))

    @query
    def look(self) -> str:
        type(self).first = self.guests[0]
        return self.guests[0].letter()

    @command
    def draw(self) -> str:
        counted = Counted()
        return f"{self.first} {self._size()} {next(TICKETS)} {counted.total} {Counted.total}"


def test_so_are_class_attributes_defaults_iterators_and_fields_of_frozen_values():
    named = sorted(told.split("`")[1] for told, _ in differences(Party))
    assert named == ["TICKETS", "known", "self.initial", "type(self).first"]
