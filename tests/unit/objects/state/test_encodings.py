"""Types that msgspec does not know work as arguments, in the state, in results and in snapshots."""

import datetime
import enum
from collections import deque
from dataclasses import dataclass, replace

import msgspec

from paxos_rsm.errors import InvalidArgument
from paxos_rsm.machines.base import Position
from paxos_rsm.objects import Events, Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.methods import Outcome
from paxos_rsm.testing import simulate
from tests.support.forms import long_only
from tests.support.raised import raised
from tests.unit.objects.samples import Worker


@dataclass(frozen=True)
class Waiting:
    since: datetime.datetime | str


@dataclass(frozen=True)
class Running:
    since: datetime.datetime | str
    by: "Worker | None" = None


class Priority(enum.Enum):
    LOW = 1
    HIGH = "high"


@dataclass(frozen=True)
class Job:
    state: Waiting | Running
    priority: Priority = Priority.LOW
    parts: "tuple[Job, ...]" = ()


class Jobs(Replicated):
    jobs: dict[bytes | str, Job]
    last: Waiting | Running | None = None
    seen: set[Waiting | Running]
    order: list[int | Priority]
    changed: Events[Waiting | Running] = Events(keep=5)

    @command
    def put(self, name: bytes | str, job: Job, order: deque[int | Priority]) -> Waiting | Running | None:
        before, self.last = self.last, job.state
        self.jobs[name] = job
        self.seen.add(job.state)
        self.order = list(order)
        self.changed.send(job.state)
        return before

    @query
    def all(self) -> dict[bytes | str, Job]:
        return self.jobs

    @query
    def queue(self) -> deque[int | Priority]:
        return deque(self.order)


NOON = datetime.datetime(2026, 1, 1, 12, tzinfo=datetime.UTC)


def test_unions_attrs_classes_and_mixed_enums_survive_a_snapshot():
    methods, machine = definition_of(Jobs).methods, ObjectMachine(Jobs())
    waits, runs = Waiting("soon"), Running(NOON, Worker("ann", frozenset(["weld"])))
    job = Job(waits, Priority.HIGH, (Job(runs),))

    # `put` returns the state of the previous job.
    for slot, (name, each, before) in enumerate([("a", job, None), (b"a", replace(job, state=runs), waits)]):
        call = methods["put"].call((name, each, deque([1, Priority.HIGH])), {})
        assert methods["put"].result(machine.apply(call, Position(slot + 1, 0))) == before
    other = ObjectMachine(Jobs())
    other.restore(list(machine.snapshot()))
    assert other.digest() == machine.digest()
    ask = methods["all"]
    assert ask.result(other.query(ask.call((), {}))) == {"a": job, b"a": replace(job, state=runs)}
    assert methods["queue"].result(other.query(methods["queue"].call((), {}))) == deque([1, Priority.HIGH])
    assert (other.object.last, list(other.object.seen)) == (runs, [waits, runs])
    assert list(other.object.changed) == [waits, runs]


def test_a_value_of_another_type_is_refused_at_the_caller():
    put = definition_of(Jobs).methods["put"]
    job = Job(Waiting("soon"))
    for arguments, reason in (
        ((1, job, deque()), "Jobs.put: Expected `bytes | str`, got `int`"),
        (("a", replace(job, state=5), deque()), "got `int`"),
        (("a", replace(job, priority="none"), deque()), "Invalid enum value"),
        (("a", job, "abc"), "Expected `deque`, got `str`"),
    ):
        assert reason in raised(InvalidArgument, put.call, arguments, {})


def test_a_call_with_extremely_nested_lists_is_refused():
    call = b"put\0\x93" + b"\x91" * 100_000 + b"\x90"  # msgpack: 0x91 opens a list of one element
    assert ObjectMachine(Jobs()).apply(call, Position(1, 0))[0] == Outcome.REFUSED


@long_only
def test_such_classes_can_be_simulated():
    simulate(Jobs, seeds=1, events=300, hash_seeds=(0, 1))


def test_types_that_msgspec_knows_have_its_encoding():
    class Known(Replicated):
        at: dict[str, tuple[datetime.datetime | None, int | str]]

    value = {"a": (NOON, "b")}
    assert definition_of(Known).shapes["at"].to_encode is None  # needs no conversion
    machine = ObjectMachine(Known())
    machine.begin()
    machine.object.at = value
    assert msgspec.msgpack.encode([["a", [NOON, "b"]]]) in b"".join(machine.snapshot())
