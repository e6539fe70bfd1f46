"""What cannot work as in plain Python is named at the start, with its line."""

import itertools
import uuid
from collections import Counter, defaultdict, deque
from collections.abc import Iterable
from dataclasses import dataclass

import msgspec
import pydantic

from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.machine.object_machine import ObjectMachine


@dataclass(frozen=True)
class Job:
    id: int


@dataclass(frozen=True)
class Urgent(Job):
    reason: str


@dataclass(frozen=True)
class Price:
    cents: int

    def __post_init__(self):
        object.__setattr__(self, "cents", self.cents * 100 + 1)


@dataclass
class Key:
    name: str

    def __post_init__(self):
        self.name = f"user:{self.name}"


@dataclass(frozen=True)
class Normalized:
    name: str
    angle: int
    twice: int = 0

    def __post_init__(self):
        object.__setattr__(self, "name", self.name.lower())
        object.__setattr__(self, "angle", self.angle % 360)
        object.__setattr__(self, "twice", self.angle * 2)
        if not self.name.endswith("/"):
            object.__setattr__(self, "name", self.name + "/")


class Invoice: ...


class Open(pydantic.BaseModel, extra="allow"): ...


class Base(Replicated):
    SIZE = 3
    current: list[int]
    other: list[int]
    rows: dict[str, list[int]]
    ids: dict[str, int]
    windows: dict[str, deque[int]]
    counts: dict[str, Counter[str]]
    jobs: list[Job]
    grid: list[list[int]]
    normalized: list[Normalized]


class Wrong(Base):
    numbers: dict[str, int] = defaultdict(itertools.count().__next__)  # noqa: RUF012

    prices: list[Price]

    def deleted(self):
        del self.current

    def repeated(self):
        self.grid = [[0] * 2] * 2

    @command(raises=ExceptionGroup)
    def grouped(self, key: Key) -> None: ...

    def shared(self):
        self.other = self.current

    def shared_row(self, one, other):
        row = self.rows[one]
        self.rows[other] = row

    def moved_then_changed(self, key):
        row = self.rows.pop(key)
        self.current = row
        row.append(1)

    def counted_too_late(self, key):
        counts = Counter()
        self.counts[key] = counts
        counts[key] += 1

    def numbered(self):
        self.ids = defaultdict(lambda: len(self.ids))

    def random(self):
        self.ids = defaultdict(uuid.uuid4)

    def shared_in_loop(self):
        for key, row in self.rows.items():
            self.rows[key + " too"] = row

    def shallow(self):
        import json

        return json.dumps(dict(self.rows))

    def undeclared(self):
        self.total = 1

    def sliced(self):
        self.jobs.append(Urgent(1, "fire"))

    def imported_late(self):
        import heapq

        heapq.heappush(self.current, 1)

    def encoded(self):
        return msgspec.json.encode(self.rows)

    def rebuilt(self, key):
        row = self.rows[key]
        self.rows = {name: each for name, each in self.rows.items() if each}
        row.append(1)

    def renamed_in_loop(self):
        for key, row in list(self.rows.items()):
            self.rows[key.lower()] = self.rows.pop(key)
            row.append(1)

    def swapped(self):
        row = self.current
        self.current, self.other = self.other, self.current
        row.append(1)

    @query
    def counting(self) -> None:
        self.ids["calls"] += 1

    @query
    def resetting(self) -> None:
        self.current = []

    @query
    def sorting(self, key: str) -> None:
        row = self.rows.get(key, [])
        row.sort()

    @query
    def invoices(self) -> list[Invoice]: ...

    @command
    def extras(self, given: Open) -> None: ...


class Right(Base):
    @command
    def everyday(self, one: str, other: str) -> object:
        self.rows[one] = self.current
        self.current = []
        self.rows[other] = self.rows.pop(one)
        row = self.rows.get(one, [])
        row.append(1)
        self.rows[one] = row
        self.rows["copy"] = list(self.other)
        self.windows = defaultdict(lambda: deque(maxlen=self.SIZE))
        self.ids = defaultdict(int)
        local = defaultdict(lambda: len(self.ids))
        self.jobs.append(Job(local[one]))
        self.rows["shared"] = self.other  # paxos_rsm: ignore

    def imported_late(self, given):
        import heapq
        from json import dumps

        return dumps(given), dumps(dict(self.ids)), heapq.nlargest(1, self.current)

    def changed_in_another_branch(self, key):
        row = self.rows.pop(key)
        if row:
            self.current = row
        else:
            row.append(1)

    def rebuilt_without_loss(self, key):
        whole = self.rows
        gone = self.rows.pop(key)
        self.rows = dict(sorted(self.rows.items()))
        row = self.rows[key]
        row.append(1)
        gone.append(1)
        whole.clear()

    @query
    def names(self) -> Iterable[str]: ...

    def filled(self):
        self.current = [0] * 2
        self.grid = [[0] * 2 for _ in range(2)]
        del self.grid[0]

    def drained(self):
        batch = self.current
        self.current = self.current[10:]
        batch.reverse()

    @query
    def sorting(self, key: str) -> None:
        row = list(self.rows[key])
        row.sort()
        copies = self.rows.copy()
        copies[key] = row

    def with_factory(self, factory):
        self.ids = defaultdict(factory)
        self.ids = defaultdict(lambda: max(1, self.SIZE))


def test_each_difference_is_named():
    found = ObjectMachine(Wrong()).objections
    expected = {
        "Wrong.numbers": "constant default",
        "Price.__post_init__": "classmethod",
        "Key.__post_init__": "classmethod",
        "Wrong.deleted": "cannot be deleted",
        "Wrong.repeated": "comprehension",
        "Wrong.grouped": "ExceptionGroup",
        "Wrong.shared": "twice",
        "Wrong.shared_row": "twice",
        "Wrong.moved_then_changed": "after it was stored",
        "Wrong.counted_too_late": "after it was stored",
        "Wrong.numbered": "constant default",
        "Wrong.random": "constant default",
        "Wrong.shared_in_loop": "twice",
        "Wrong.shallow": "top of the module",
        "Wrong.undeclared": "TYPE",
        "Wrong.sliced": "Job | Urgent",
        "Wrong.imported_late": "top of the module",
        "Wrong.encoded": "deepcopy",
        "Wrong.rebuilt": "from the state again",
        "Wrong.renamed_in_loop": "from the state again",
        "Wrong.swapped": "from the state again",
        "Wrong.counting": "query",
        "Wrong.resetting": "query",
        "Wrong.sorting": "query",
        "Wrong.invoices": "Invoice",
        "Open": "extra",
    }
    told = dict(each.split(": ", 1) for each in found)
    assert told.keys() == expected.keys()
    for name, word in expected.items():
        assert word in told[name], name
        assert name in ("Wrong.numbers", "Open") or f"{__file__}:" in told[name]


def test_everyday_code_is_accepted():
    assert ObjectMachine(Right()).objections == []
