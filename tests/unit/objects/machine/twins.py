"""A replicated class, its plain twin, and random operations on both."""

import bisect
import heapq
import json
from collections import Counter, OrderedDict, defaultdict, deque
from copy import copy, deepcopy
from dataclasses import asdict, dataclass
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from heapq import heappop as take_smallest

from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.definition import definition_of


class Colour(Enum):
    RED = "red"
    BLUE = "blue"


@dataclass(frozen=True)
class Visit:
    at: datetime
    price: Decimal = Decimal("1.50")


@dataclass
class Report:
    items: list
    stock: dict


def moment(hours):
    return datetime(2027, 6, 1, 0, 30, tzinfo=timezone(timedelta(hours=hours)))


def drained(items):
    return [items.clear() or each for each in items]


OPERATIONS = (
    lambda s, k, n: s.items.append(n),
    lambda s, k, n: s.items.insert(n, n),
    lambda s, k, n: s.items.pop(n),
    lambda s, k, n: s.items.__setitem__(slice(n, None), [n, 1]),
    lambda s, k, n: s.items.__delitem__(slice(None, n, 2)),
    lambda s, k, n: s.items.__imul__(n % 3),
    lambda s, k, n: s.items.sort(key=abs, reverse=n > 0),
    lambda s, k, n: (s.items <= [n], s.items > [n], [n, *s.items], s.items * 2, s.items[::-1], n in s.items),
    lambda s, k, n: (bisect.insort(s.items, n), bisect.bisect(s.items, n)),
    lambda s, k, n: drained(s.items),
    lambda s, k, n: heapq.heappush(s.heap, (n, k)),
    lambda s, k, n: take_smallest(s.heap),
    lambda s, k, n: (heapq.heapreplace(s.heap, (n, k)), heapq.heappushpop(s.heap, (-n, k))),
    lambda s, k, n: (heapq.heapify(s.items), heapq.nsmallest(2, s.heap)),
    lambda s, k, n: s.last.append(n),
    lambda s, k, n: s.last.extendleft([n, 1]),
    lambda s, k, n: s.last.insert(n, n),
    lambda s, k, n: (s.last.rotate(n), s.last.reverse(), s.last.popleft()),
    lambda s, k, n: (s.last.clear(), s.last + deque([n]), deque([n]) + s.last, s.last.maxlen),
    lambda s, k, n: setattr(s, "last", deque(s.last, maxlen=abs(n))),
    lambda s, k, n: s.recent[k].append(n),
    lambda s, k, n: (s.recent.pop(k, None), s.recent.get(k), (k, n) in s.recent.items()),
    lambda s, k, n: s.hits[k].__setitem__(n, s.hits[k][n] + 1),
    lambda s, k, n: (s.hits.pop(k), s.hits.copy()[k][n], s.hits.setdefault(k, defaultdict(lambda: 7))[n]),
    lambda s, k, n: s.words.update([k, k, "a"], b=n),
    lambda s, k, n: (s.words.subtract({k: n}), s.words.__delitem__("a"), s.words["z"]),
    lambda s, k, n: s.words.__iadd__(Counter({k: n})),
    lambda s, k, n: (
        s.words.most_common(2),
        s.words.total(),
        s.words - Counter(k),
        Counter(k) | s.words,
        +s.words,
    ),
    lambda s, k, n: s.cache.__setitem__(k, [n]),
    lambda s, k, n: (row := s.cache[k], s.cache.move_to_end(k, last=n > 0), row.append(n)),
    lambda s, k, n: s.cache.popitem(last=n > 0),
    lambda s, k, n: s.stock.__setitem__(k, n),
    lambda s, k, n: (s.stock.pop(k), s.stock | {k: n}, s.stock.keys(), sorted(s.stock.items() - {(k, n)})),
    lambda s, k, n: s.tags.symmetric_difference_update({k, "a"}),
    lambda s, k, n: (sorted(s.tags | s.stock.keys()), s.tags <= {k}, isinstance(s.tags & {k}, set)),
    lambda s, k, n: json.dumps([s.stock, s.cache, s.hits, s.words, s.heap], indent=n if n > 0 else None),
    lambda s, k, n: json.dumps({"all": s.recent}, default=list, sort_keys=True),
    lambda s, k, n: [isinstance(each, (list, dict)) for each in (s.items, s.last, s.words, s.tags)],
    lambda s, k, n: (
        copy(s.last),
        deepcopy(s.recent)["new"],
        copy(s.words),
        asdict(Report(s.items, s.cache)),
    ),
    lambda s, k, n: (s.visits.__setitem__(k, Visit(moment(n))), s.visits[k].at.date()),
    lambda s, k, n: setattr(s, "due", moment(n)),
    lambda s, k, n: setattr(s, "colours", s.colours ^ {list(Colour)[n % 2]}),
    lambda s, k, n: setattr(s, "labels", s.labels ^ s.tags),
    lambda s, k, n: setattr(s, "euros", n),
)


class Plain:
    def __init__(self):
        self.items: list[int] = []
        self.heap: list[tuple[int, str]] = []
        self.last: deque[int] = deque(maxlen=3)
        self.recent: dict[str, deque[int]] = defaultdict(lambda: deque(maxlen=2))
        self.hits: defaultdict[str, dict[int, int]] = defaultdict(lambda: defaultdict(int))
        self.words: Counter[str] = Counter()
        self.cache: OrderedDict[str, list[int]] = OrderedDict()
        self.stock: dict[str, int] = {}
        self.tags: set[str] = set()
        self.visits: dict[str, Visit] = {}
        self.due: datetime = moment(2)
        self.colours: frozenset[Colour] = frozenset()
        self.labels: frozenset[str] = frozenset()
        self.cents: int = 0

    @property
    def euros(self):
        return self.cents // 100

    @euros.setter
    def euros(self, euros):
        self.cents = euros * 100

    def run(self, steps: list[tuple[int, str, int]], fails: bool) -> list[str]:
        results = []
        for operation, key, number in steps:
            try:
                results.append(shown(OPERATIONS[operation](self, key, number)))
            except LookupError as error:
                results.append(type(error).__name__)
        if fails:
            raise ValueError
        return results

    def state(self) -> list[str]:
        return [shown(getattr(self, name)) for name in definition_of(Twin).shapes if name[0] != "_"]


class Twin(Plain, Replicated):
    run = command(Plain.run)
    state = query(lambda self: Plain.state(self))


def shown(value):
    """Returns the repr of a value, without the addresses of factories and the order of sets."""
    if isinstance(value, defaultdict):
        return f"{shown(value.default_factory())} {[(key, shown(each)) for key, each in value.items()]}"
    if isinstance(value, tuple):
        return repr([shown(each) for each in value])
    return repr(sorted(map(repr, value)) if isinstance(value, set | frozenset) else value)
