"""Classes that store values of many types: as attributes, in records, as keys, as events and in timers."""

import os
from collections import Counter, OrderedDict, defaultdict, deque
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag, IntEnum
from typing import Any, Literal, NamedTuple
from uuid import UUID

import attrs
import pydantic

from paxos_rsm.objects import Events, Leased, Replicated, Retired, command, query
from paxos_rsm.recipes import Queue

SHOP_VERSION = "SHOP_VERSION"
"""The environment variable that selects an earlier version of ``Shop`` during the recording."""
DELAY_S = 3
"""Seconds for the timers that are pending in the data, and fire when a test opens it."""
YEARS_S = 300_000_000
INDIA = timezone(timedelta(hours=5, minutes=30))


class Colour(Enum):
    RED = "red"
    BLUE = "blue"


class Rank(IntEnum):
    LOW = 1
    HIGH = 2


class Access(Flag):
    READ = 1
    WRITE = 2


class Span(NamedTuple):
    start: int
    end: int


@dataclass(frozen=True)
class Place:
    aisle: str
    shelf: int = 0


@attrs.frozen
class Seal:
    code: bytes
    day: date


class Price(pydantic.BaseModel, frozen=True):
    amount: Decimal
    currency: Literal["EUR", "INR"] = "EUR"


@dataclass
class Job:
    title: str
    steps: list[str] = field(default_factory=list)
    parent: "Job | None" = None


@dataclass
class UrgentJob(Job):
    rank: Rank = Rank.HIGH


@attrs.define
class Crate:
    place: Place
    sizes: set[int]
    counts: dict[Colour, int]


class Address(pydantic.BaseModel):
    city: str


class Customer(pydantic.BaseModel):
    name: str = pydantic.Field(alias="fullName")
    since: datetime
    addresses: list[Address] = []
    credit: Price | None = None
    visits: int = pydantic.Field(default=0, ge=0)


@dataclass
class Padded:
    """Its hook changes the value, so running the hook again would show."""

    size: int

    def __post_init__(self):
        self.size += 1


@dataclass(frozen=True)
class Scalars:
    integers: tuple[int, ...]
    floats: tuple[float, ...]
    simple: tuple[str, bytes, bool, None]
    moments: tuple[datetime, ...]
    calendar: tuple[date, time, time, timedelta]
    amount: Decimal
    id: UUID
    members: tuple[Colour, Rank, Access]
    sizes: frozenset[int]
    span: Span


@dataclass
class Report:
    scalars: Scalars
    subject: Job | Crate | Customer
    due: datetime | date
    recent: deque[int]
    groups: defaultdict[str, list[int]] = field(repr=False)  # a stored factory has another repr
    extra: dict[str, Any]


SCALARS = Scalars(
    (0, -(2**63), 2**63 - 1),
    (0.1, -0.0, 2.0, float("inf")),
    ("ü\0€", b"\0\xff", True, None),
    (
        datetime(1969, 7, 20, 20, 17, 40, 1, UTC),
        datetime(2024, 2, 29, 12, tzinfo=INDIA),
        datetime(2024, 2, 29, 12),
    ),
    (date(2024, 2, 29), time(1, 2, 3, 4), time(5, tzinfo=INDIA), timedelta(days=-1, microseconds=7)),
    Decimal("1.500"),
    UUID(int=7),
    (Colour.BLUE, Rank.HIGH, Access.READ | Access.WRITE),
    frozenset({1, 2}),
    Span(3, 4),
)
NOON = SCALARS.moments[1]


class Depot(Replicated):
    untouched: Place = Place("initial", 1)
    changes: int = 0
    ratio: float = 0.0
    amount: Decimal = Decimal(0)
    colour: Colour = Colour.RED
    opened: datetime | None = None
    scalars: Scalars | None = None
    report: Report | None = None
    padded: Padded | None = None
    jobs: dict[UUID, Job | UrgentJob]
    crates: list[Crate]
    customers: dict[str, Customer]
    prices: dict[Place, Price]
    seals: set[Seal]
    visits: dict[datetime, dict[tuple[Colour, int], list[timedelta]]]
    plain_union: list[int | float | str | bool | None]
    text_union: list[str | bytes | Decimal | UUID | date | datetime | Colour]
    frozen_union: list[Place | Seal | Price]
    mutable_union: list[Job | Crate | Customer | list[int] | int]
    recent: deque[int] = deque(maxlen=3)  # noqa: RUF012
    limits: defaultdict[str, int] = defaultdict(lambda: 10)  # noqa: RUF012
    tally: Counter[str]
    order: OrderedDict[str, int]
    news: Events[Job | Place] = Events(keep=3)
    rung: list[str]

    @command
    def fill(self, scalars: Scalars) -> None:
        """Stores whole values."""
        self.ratio, self.amount, self.colour, self.opened = 0.25, Decimal("1.10"), Colour.BLUE, NOON
        self.scalars, self.padded = scalars, Padded(1)
        extra = {"any": [1, 2.0, None, {"a": b"b"}]}
        self.report = Report(scalars, Job("audit"), NOON, deque([8, 9], maxlen=2), defaultdict(list), extra)
        self.jobs = {UUID(int=1): Job("pack", parent=Job("ship")), UUID(int=2): Job("dropped")}
        self.jobs[UUID(int=3)] = UrgentJob("repair")
        self.crates.append(Crate(Place("a"), {0}, {Colour.RED: 5}))
        self.customers["ann"] = Customer(fullName="Ann", since=NOON, addresses=[Address(city="Pune")])
        self.prices = {Place(aisle): Price(amount=Decimal("9.90")) for aisle in "cba"}
        self.seals = {Seal(code, NOON.date()) for code in (b"kept", b"dropped")}
        self.visits[NOON] = {(Colour.RED, 1): []}
        self.plain_union = [1, 1.0, "1", True, None]
        self.text_union = ["red", Colour.RED, b"red", "1", Decimal(1), UUID(int=1), NOON.date(), NOON]
        self.frozen_union = [Place("a"), Seal(b"s", NOON.date()), Price(amount=Decimal(1))]
        self.mutable_union = [
            Job("j"),
            Crate(Place("b"), set(), {}),
            Customer(fullName="Bo", since=NOON),
            [0],
            7,
        ]
        self.recent.extend([7, 8, 9])
        self.tally.update("aab")
        self.order.update(a=1, b=2, c=3)
        for shelf in range(3):
            self.news.send(Place("news", shelf))

    @command
    def change(self) -> int:
        """Changes parts of the stored values."""
        self.changes = number = self.changes + 1
        self.amount *= 2
        self.padded.size += 10
        self.report.recent.append(number)
        self.report.groups[f"g{number}"].append(number)
        self.jobs[UUID(int=1)].parent.steps.append(f"step {number}")
        self.jobs.pop(UUID(int=2), None)
        self.crates[0].sizes.add(number)
        self.customers["ann"].visits += 1
        self.customers["ann"].credit = self.prices[Place("c")] = Price(amount=Decimal(number), currency="INR")
        self.prices.pop(Place("b"), None)
        self.seals.discard(Seal(b"dropped", NOON.date()))
        self.visits[NOON][Colour.RED, 1].insert(0, timedelta(number))
        self.plain_union.reverse()
        self.mutable_union[3].append(number)
        self.recent.append(number)
        self.limits[f"l{number}"] += number
        self.tally["a"] += 1
        self.order.move_to_end(next(iter(self.order)))
        self.news.send(Job(f"change {number}"))
        return number

    @command
    def set_timers(self) -> Leased:
        self.after(DELAY_S, self.ring, UrgentJob("positional"), NOON)
        self.after(DELAY_S, self.ring, Crate(Place("mixed"), {1}, {Colour.BLUE: 2}), scalars=SCALARS)
        self.after(DELAY_S, self.ring, due=NOON.date(), subject=Customer(fullName="Named", since=NOON))
        self.cancel(self.after(0, self.ring, Job("cancelled")))
        self.at(datetime(2200, 1, 1, tzinfo=UTC), self.note, "at", times=2)
        return self.lease(YEARS_S, self.note, "lease", times=3)

    @command
    def ring(
        self,
        subject: Job | UrgentJob | Crate | Customer,
        due: datetime | date | None = None,
        *,
        scalars: Scalars | None = None,
    ) -> None:
        self.rung.append(repr((subject, due, scalars)))

    @command
    def note(self, text: str, *, times: int = 1) -> None:
        self.rung += [text] * times

    @query
    def rings(self) -> list[str]:
        return self.rung

    @query
    def state(self) -> dict[str, str]:
        """Returns the ``repr`` of the values, which also shows types, order, offsets and digits."""
        values = {
            name: deepcopy(getattr(self, name)) for name in Depot.__annotations__.keys() - {"news", "rung"}
        }
        values |= {"limits": dict(self.limits), "news": (self.news.position, list(self.news))}
        return {name: repr(value) for name, value in values.items()}

    @query
    def records(self) -> tuple[Report, list[Crate], dict[str, Customer]]:
        return self.report, self.crates, self.customers


class Library(Replicated):
    books: dict[str, list[str]]

    @command
    def write(self, title: str) -> None:
        """Has an effect of more than a megabyte, which the leader splits."""
        self.books[title] = [f"{page:04}" * 1000 for page in range(300)]

    @query
    def read(self, title: str) -> list[str]:
        return self.books[title]


_shop_version = int(os.environ.get(SHOP_VERSION, "3"))


class Shop(Replicated):
    """The release has retired ``coupons``. Its snapshot and its log still contain ``vouchers``."""

    sold: int = 0
    if _shop_version == 1:
        coupons: dict[int, str]
        vouchers: dict[int, str]
    elif _shop_version == 2:
        vouchers: dict[int, str]
        old = Retired("coupons")
    else:
        old = Retired("coupons", "vouchers")

    @command
    def sell(self) -> int:
        self.sold += 1
        if _shop_version < 2:
            self.coupons[self.sold] = "coupon"
        if _shop_version < 3:
            self.vouchers[self.sold] = "voucher"
        return self.sold


class Mails(Queue[str]):
    pass
