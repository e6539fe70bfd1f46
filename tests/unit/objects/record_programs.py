"""Random programs on mutable records, and a class that runs them both in plain Python and as a replicated object."""

import heapq
from collections import Counter, OrderedDict, defaultdict, deque
from copy import copy, deepcopy
from dataclasses import dataclass, field, is_dataclass, replace
from decimal import Decimal

import attrs
import pydantic

from paxos_rsm.objects import Replicated, command, query


@attrs.define
class Part:
    size: int = attrs.field(converter=lambda size: size + 1)
    tags: set[str] = attrs.Factory(set)


class Owner(pydantic.BaseModel):
    name: str = ""
    scores: dict[str, list[int]] = {}

    def model_post_init(self, _context):
        self.name += "!"


@dataclass(order=True)
class Job:
    rank: int
    parts: list[Part] = field(default_factory=list, compare=False)
    owner: Owner | None = field(default=None, compare=False)
    next: "Job | Part | int | None" = field(default=None, compare=False)
    last: deque[int] = field(default_factory=lambda: deque(maxlen=2), compare=False)
    seen: dict[str, list[int]] = field(default_factory=lambda: defaultdict(list), compare=False)
    price: Decimal = field(init=False, compare=False)

    def __post_init__(self):
        self.rank *= 2
        self.price = Decimal(self.rank) / 4


@dataclass(frozen=True)
class Batch:
    jobs: list[Job]
    words: Counter[str]


def swap(items, one, other):
    items[one], items[other] = items[other], items[one]


TAKING = (
    lambda s, k, n: Job(n),
    lambda s, k, n: Job(n, [Part(n)], Owner(name=k)),
    lambda s, k, n: s.jobs[k],
    lambda s, k, n: s.jobs.get(k, s.job),
    lambda s, k, n: s.jobs.pop(k),
    lambda s, k, n: s.jobs.popitem()[1],
    lambda s, k, n: s.jobs.setdefault(k, Job(n)),
    lambda s, k, n: list(s.jobs.values())[n],
    lambda s, k, n: [*reversed(s.jobs.items())][n][1],
    lambda s, k, n: (s.jobs | {})[k],
    lambda s, k, n: s.line[n],
    lambda s, k, n: s.line.pop(n),
    lambda s, k, n: s.line[n:][0],
    lambda s, k, n: (s.line + s.line[:1])[n],
    lambda s, k, n: [*reversed(s.line)][n],
    lambda s, k, n: heapq.heappop(s.line),
    lambda s, k, n: s.ring.popleft(),
    lambda s, k, n: (deque() + copy(s.ring))[n],
    lambda s, k, n: s.groups[k][n],
    lambda s, k, n: s.groups.pop(k)[n],
    lambda s, k, n: s.cache.popitem(last=n > 0)[1],
    lambda s, k, n: s.cache.copy()[k],
    lambda s, k, n: s.spare[k],
    lambda s, k, n: s.batch.jobs.pop(),
    lambda s, k, n: s.job,
    lambda s, k, n: s.maybe or Job(n),
    lambda s, k, n: deepcopy(s.held),
    lambda s, k, n: replace(s.held, rank=n),
)
"""Each returns the record that the program holds from then on."""
USING = (
    lambda s, k, n: setattr(s.held, "rank", n),
    lambda s, k, n: s.held.parts.append(Part(n)),
    lambda s, k, n: s.held.parts[n].tags.add(k),
    lambda s, k, n: setattr(s.held, "owner", Owner()),
    lambda s, k, n: s.held.owner and s.held.owner.scores.setdefault(k, []).append(n),
    lambda s, k, n: s.held.owner and (setattr(s.held.owner, "name", k), s.held.owner.model_fields_set),
    lambda s, k, n: setattr(s.held, "next", [Job(n), Part(n), n][n % 3]),
    lambda s, k, n: (s.held.last.append(n), s.held.seen[k].append(n)),
    lambda s, k, n: s.jobs.__setitem__(k, s.held),
    lambda s, k, n: s.jobs.update({k: Job(n), "a": Job(1)}),
    lambda s, k, n: (s.jobs.pop(k, None), k in s.jobs, list(s.jobs), s.jobs == {k: s.held}),
    lambda s, k, n: setattr(s, "jobs", {key: job for key, job in s.jobs.items() if key != k}),
    lambda s, k, n: s.line.append(s.held),
    lambda s, k, n: s.line.insert(n, Job(n)),
    lambda s, k, n: s.line.__setitem__(slice(n, None), [s.held]),
    lambda s, k, n: s.line.__delitem__(slice(None, n, 2)),
    lambda s, k, n: swap(s.line, n, 0),
    lambda s, k, n: heapq.heappush(s.line, Job(n)),
    lambda s, k, n: s.line.sort(reverse=n > 0),
    lambda s, k, n: (s.line.sort(key=lambda job: abs(job.rank)), s.line.reverse()),
    lambda s, k, n: s.held in s.line and (s.line.index(s.held), s.line.count(s.held), s.line.remove(s.held)),
    lambda s, k, n: (s.line < [s.held], [s.held] <= s.line, [job is s.held for job in s.line]),
    lambda s, k, n: [setattr(job, "rank", job.rank + 1) for job in s.line if job.rank < n],
    lambda s, k, n: s.ring.append(s.held),
    lambda s, k, n: (s.ring.appendleft(Job(n)), s.ring.rotate(n)),
    lambda s, k, n: s.groups[k].append(s.held),
    lambda s, k, n: s.groups[k].insert(0, Job(n)),
    lambda s, k, n: s.groups.__setitem__("a", s.groups.pop(k)),
    lambda s, k, n: s.cache.__setitem__(k, s.held),
    lambda s, k, n: (s.cache.setdefault(k, Job(n)), s.cache.move_to_end(k, last=n > 0)),
    lambda s, k, n: s.spare.copy()["new"],
    lambda s, k, n: (s.batch.jobs.append(s.held), s.batch.words.update(k)),
    lambda s, k, n: setattr(s, "job", s.held),
    lambda s, k, n: setattr(s, "maybe", s.held if n else None),
)
OPERATIONS = (*TAKING, *USING)


class Hands:
    """What a program sees: the attributes of an object, and one local variable."""

    def __init__(self, owner):
        vars(self).update(owner=owner, held=Job(0))

    def __getattr__(self, name):
        return getattr(self.owner, name)

    def __setattr__(self, name, value):
        setattr(self.owner, name, value)


class PlainJobs:
    def __init__(self):
        self.jobs: dict[str, Job] = {"a": Job(1)}
        self.line: list[Job] = [Job(1), Job(2), Job(3)]
        self.ring: deque[Job] = deque(maxlen=3)
        self.groups: dict[str, list[Job]] = defaultdict(list)
        self.cache: OrderedDict[str, Job] = OrderedDict()
        self.spare: dict[str, Job] = defaultdict(lambda: Job(7))
        self.batch: Batch = Batch([], Counter())
        self.maybe: Job | None = None
        self.job: Job = Job(0)
        self.job.parts.append(Part(0))

    def run(self, steps: list[tuple[int, str, int]], fails: bool) -> list[str]:
        hands, results = Hands(self), []
        for operation, key, number in steps:
            try:
                result = OPERATIONS[operation](hands, key, number)
            except LookupError as error:
                results.append(type(error).__name__)
                continue
            results.append(shown(result))
            if operation < len(TAKING):
                vars(hands)["held"] = result
        if fails:
            raise ValueError
        return results

    def attributes(self):
        names = "jobs line ring groups cache spare batch maybe job"
        return [getattr(self, name) for name in names.split()]

    def state(self) -> str:
        return shown(self.attributes())


class Jobs(PlainJobs, Replicated):
    run = command(PlainJobs.run)
    state = query(lambda self: PlainJobs.state(self))


def parts_of(value):
    """Returns the parts of a record or a collection, and None for other values."""
    if isinstance(value, dict):
        return list(value.items())
    if isinstance(value, list | tuple | deque | set):
        return sorted(value) if isinstance(value, set) else list(value)
    if is_dataclass(value) or isinstance(value, Owner):
        return [each for _, each in sorted(vars(value).items())]
    return [value.size, value.tags] if isinstance(value, Part) else None


def shown(value):
    """Returns the classes and contents of a value, without the addresses of factories and the order of sets."""
    parts = parts_of(value)
    return repr(value) if parts is None else f"{value.__class__.__name__}({', '.join(map(shown, parts))})"


def has_alias(plain):
    """Whether a mutable value is in two places."""
    waiting, seen = plain.attributes(), set()
    for value in waiting:
        if (parts := parts_of(value)) is not None:
            if id(value) in seen and not isinstance(value, tuple):
                return True
            seen.add(id(value))
            waiting += parts
    return False


def programs(rnd, operations, count=30):
    """Yields the arguments of ``run``. One seed uses few operations, so that they often meet."""
    chosen = rnd.sample(range(len(operations)), 15)
    for _ in range(count):
        steps = [
            (rnd.choice(chosen), rnd.choice("abc"), rnd.randint(-3, 3)) for _ in range(rnd.randint(1, 6))
        ]
        yield steps, rnd.random() < 0.2
