"""The whole state of an object as JSON, and back."""

import json
import math
import re
from collections import Counter, defaultdict, deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from random import Random
from typing import Any

import pytest
from pydantic import BaseModel, Field

from paxos_rsm.objects import Events, Leased, Replicated, command
from paxos_rsm.objects.codec.json_places import WrongJson, json_in
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.json_state import state_from_json, state_to_json, stored
from paxos_rsm.objects.state.editions import Edition
from paxos_rsm.objects.state.loans import store_loans


@dataclass
class Order:
    price: Decimal
    extra: Any = None
    sizes: Sequence[int] = ()
    notes: deque[str] = field(default_factory=lambda: deque(maxlen=2))

    def __post_init__(self):
        self.price *= 2


class Buyer(BaseModel):
    name: str
    visits: int = Field(1, gt=0)
    tags: set[str] = set()


@dataclass(frozen=True)
class Sold:
    what: int | str | bytes | None


@dataclass(frozen=True)
class Taxed:
    cents: int

    def __post_init__(self):
        object.__setattr__(self, "cents", self.cents + 1)


class Market(Replicated):
    orders: dict[tuple[str, int], Order]
    buyers: list[Buyer]
    best: Buyer | Order | None = None
    seen: dict[int | str, set[str]]
    _level: float = 0.5
    taxes: set[Taxed]
    sold: Events[Sold] = Events(keep=3)

    def __init__(self):
        self.recent: deque[int] = deque([7], maxlen=3)
        self.counts: dict[str, int] = Counter()
        self.nested: defaultdict[str, defaultdict[str, int]] = defaultdict(lambda: defaultdict(lambda: 5))

    @command
    def change(self, seed: int) -> None:
        rng = Random(seed)
        word, number = rng.choice(["a", "1", "null", "", "é.x", '"']), rng.randrange(3)
        match rng.randrange(10):
            case 0:
                self.orders.setdefault((word, number), Order(Decimal("1.10"))).notes.append(word)
            case 1:
                self.buyers.append(Buyer(name=word, **rng.choice([{}, {"visits": 1}, {"tags": {"x", word}}])))
            case 2:
                self.best = rng.choice([None, Buyer(name=word), Order(Decimal(number))])
            case 3:
                self.seen.setdefault(rng.choice([word, number]), set()).add(rng.choice("zyxw"))
            case 4:
                self._level = rng.choice([math.nan, -math.inf, -0.0, 1e300, rng.random()])
                self.sold.send(Sold(rng.choice([word, word.encode(), 2**63, None])))
            case 5:
                self.recent.append(number)
                self.taxes.add(Taxed(number))
                self.counts[word] += 1
                self.nested[word][word] += 1
            case 6:
                self.after(number / 3, self.ring, Sold(word))
            case 7:
                self.after(1, self.bill, Order(Decimal(1)))
            case 8:
                extra = {
                    "1": [1.5, math.inf, {2, 1}],
                    "b": {1: b"x", "1": (Decimal(1), None), date.min: {}, ("a", 1): 0},
                }
                self.orders[word, number] = Order(Decimal(1), rng.choice([extra, date.min]), [number])
            case 9:
                self.cancel(number)
                self.hold()

    @command
    def hold(self) -> Leased:
        return self.lease(10, self.ring, Sold(None))

    @command
    def ring(self, sold: Sold) -> None: ...

    @command
    def bill(self, order: Order) -> None: ...


MARKET = definition_of(Market)


def new_market():
    """Returns an empty Market in the edition with effects."""
    market = Market()
    vars(market)["_journal"].edition = Edition.EFFECTS
    return market


def loaded(document):
    """Returns a Market with the state of a JSON document."""
    market = new_market()
    values = state_from_json(MARKET, json_in(json.dumps(document, allow_nan=False)))
    vars(market).update(stored(MARKET, values, vars(market)["_journal"]))
    store_loans(vars(market), MARKET.shapes)
    return market


def snapshot_of(market):
    """Returns the encoded parts of each attribute, for comparing states."""
    return {name: shape.parts(vars(market)[name]) for name, shape in MARKET.shapes.items()}


@pytest.mark.parametrize("seed", range(20))
def test_a_loaded_dump_gives_the_same_snapshot(seed):
    market, rng = new_market(), Random(seed)
    store_loans(vars(market), MARKET.shapes)
    vars(market)["_journal"].end(-1)  # as on a server, so that each command settles its changes
    for _ in range(3 * seed):
        market.change(rng.getrandbits(32))
    before = snapshot_of(market)
    document = state_to_json(MARKET, market)
    assert not vars(market)["_journal"].loans
    assert snapshot_of(loaded(document)) == snapshot_of(market) == before


def test_missing_values_take_their_defaults():
    timer = {"id": 4, "method": "ring", "arguments": {"sold": {"what": 1}}, "at": "2030-01-02T00:00:00Z"}
    market = loaded({"state": {"orders": {'["a", 1]': {"price": 1.5}}}, "timers": [timer]})
    assert (market.orders["a", 1].price, market.recent.maxlen, market._level) == (Decimal("1.5"), 3, 0.5)
    assert market._timers[4].due == datetime(2030, 1, 2, tzinfo=UTC)
    assert market.hold().id == 5  # the next ID after that of the loaded timer
    document = state_to_json(MARKET, market)
    assert document["timers"][0] == timer
    assert sorted(document["state"]) == [
        "_level",
        "best",
        "buyers",
        "counts",
        "nested",
        "orders",
        "recent",
        "seen",
        "taxes",
    ]


def test_collections_get_their_declared_maxlen_and_defaults_if_the_dump_has_no_hidden_section():
    state = {
        "orders": {'["a", 1]': {"price": 1, "notes": []}},
        "recent": [],
        "counts": {},
        "nested": {"a": {}},
    }
    market = loaded({"state": state})
    assert (market.orders["a", 1].notes.maxlen, market.recent.maxlen) == (2, 3)
    assert (market.counts["x"], market.nested["a"]["x"], market.nested["b"]["x"]) == (0, 5, 5)


def test_a_dump_keeps_collections_whose_maxlen_or_default_differs_from_the_declaration():
    market = new_market()
    market.recent, market.counts, market.nested["a"] = deque(range(5)), {}, defaultdict(int)
    market.orders["a", 1] = Order(Decimal(1), notes=deque("abc"))
    store_loans(vars(market), MARKET.shapes)
    assert snapshot_of(loaded(state_to_json(MARKET, market))) == snapshot_of(market)


TIMER = {"id": 1, "method": "ring", "arguments": {"sold": {"what": 1}}, "after_s": 1}


@pytest.mark.parametrize(
    ("wrong", "path"),
    [
        ({"state": {"byers": []}}, "state.byers"),
        ({"state": {"_timers": {}}}, "state._timers"),
        ({"state": {"buyers": [{"name": "a", "age": 1}]}}, "state.buyers[0].age"),
        ({"state": {"buyers": [{}]}}, "state.buyers[0].name"),
        ({"state": {"orders": {'["a", 1]': {}}}}, ".price"),
        ({"state": {"seen": {"a": [1]}}}, "state.seen.a[0]"),
        ({"state": {"recent": [1, 2]}, "hidden": {"state.recent": {"maxlen": 1}}}, "state.recent"),
        ({"hidden": {"state.old": {"maxlen": 1}}}, "state.old"),
        ({"events": {"sold": {"1": {"what": 1}, "3": {"what": 1}}}}, "events.sold"),
        ({"timer": []}, ".timer"),
        ({"timers": [{"id": 1}]}, "timers[0].method"),
        ({"timers": [TIMER, TIMER]}, "timers[1]"),
        ({"timers": [TIMER | {"method": "rang"}]}, "timers[0].method"),
        ({"timers": [TIMER | {"arguments": {}}]}, "timers[0].arguments"),
        ({"timers": [TIMER | {"after_s": -1}]}, "timers[0].after_s"),
    ],
)
def test_errors_name_the_path(wrong, path):
    with pytest.raises(WrongJson, match=re.escape(path)):
        loaded({"state": {}} | wrong)
