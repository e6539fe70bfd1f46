"""Applying a command's effect yields the state that the command left in the executor."""

import ast
import inspect
import math
import textwrap
from collections import deque
from datetime import timedelta
from decimal import Decimal, getcontext
from functools import cached_property
from pathlib import Path
from random import Random
from uuid import UUID, uuid4

import pytest

import paxos_rsm.objects
from paxos_rsm.errors import CommandFailed
from paxos_rsm.machines.base import CLOCK, Position, Timeout
from paxos_rsm.objects import Events, Folder, Leased, Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.executor import SHARED
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.methods import Outcome
from paxos_rsm.objects.state import locations
from paxos_rsm.objects.state.containers import Tracked, TrackedDict, TrackedSequence
from paxos_rsm.objects.state.effects import Effect
from paxos_rsm.objects.state.loans import Cell
from paxos_rsm.objects.state.lookalikes import LikeDeque, _LikeSequence
from paxos_rsm.testing import SimulationFailed, simulate
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.simulating.contract.effect_check import EffectCheck
from tests.support.raised import raised
from tests.unit.objects import record_programs
from tests.unit.objects.machine import twins
from tests.unit.objects.places import AT, restored
from tests.unit.objects.record_programs import Job, has_alias, programs
from tests.unit.objects.rounds import begun, effects_of, execute, recorded, with_effects

KINDS = [(ObjectMachine, b""), (ObjectFolder, b"one\0")]


def encoded(cls, name, *arguments):
    """Returns the request that calls a method."""
    return definition_of(cls).methods[name].call(arguments, {})


def result(cls, name, answer):
    """Decodes the answer of a method, or raises its exception."""
    return definition_of(cls).methods[name].result(answer)


def effect_check(cls, kind=ObjectMachine):
    """Returns a checker that runs a command on one machine, applies its effect to another, and compares them."""
    return EffectCheck(*begun(kind(cls()), kind(cls())))


# ---- random programs -----------------------------------------------------------------------------------------

NESTED = (
    lambda s, k, n: s.rows.append({k: [n]}),
    lambda s, k, n: s.rows.insert(n, {}),
    lambda s, k, n: s.rows[n].setdefault(k, []),
    lambda s, k, n: s.rows[n][k].append(n),
    lambda s, k, n: [each.insert(0, n) for row in s.rows for each in row.values()],
    lambda s, k, n: s.rows.pop(n)[k].append(n),
    lambda s, k, n: s.rows[n].pop(k).clear(),
    lambda s, k, n: s.rows[n].__setitem__(k, [n, n]),
    lambda s, k, n: s.rows.__setitem__(n, {k: []}),
    lambda s, k, n: (s.rows.reverse(), s.rows[n].clear()),
    lambda s, k, n: (row := s.rows[n], s.rows.sort(key=len), row.update({k: [n]})),
    lambda s, k, n: (row := s.rows[n], s.rows.__delitem__(slice(n, None)), row.update({k: [n]})),
    lambda s, k, n: s.rows[n].popitem(),
    lambda s, k, n: s.ring[n].clear(),
    lambda s, k, n: s.ring.append({n}),
    lambda s, k, n: s.ring.appendleft({n}),
    lambda s, k, n: (s.ring[n].add(n), s.ring.rotate(n), s.ring[n].discard(1)),
    lambda s, k, n: s.ring.popleft().add(n),
    lambda s, k, n: (ring := s.ring, setattr(s, "ring", deque([{n}], 4)), ring.append({1}), s.ring[0].add(2)),
)


class PlainNested:
    def __init__(self):
        self.rows: list[dict[str, list[int]]] = [{"a": [], "b": [1]} for _ in range(4)]
        self.ring: deque[set[int]] = deque([{1}, {2}, {3}], 4)

    def run(self, steps: list[tuple[int, str, int]], fails: bool) -> list[str]:
        results = []
        for operation, key, number in steps:
            try:
                results.append(record_programs.shown(NESTED[operation](self, key, number)))
            except LookupError as error:
                results.append(type(error).__name__)
        if fails:
            raise ValueError
        return results

    def state(self) -> str:
        return record_programs.shown([self.rows, self.ring])


class Nested(PlainNested, Replicated):
    run = command(PlainNested.run)
    state = query(lambda self: PlainNested.state(self))


PROGRAMS = {
    "collections": (twins.Twin, twins.Plain, twins.OPERATIONS),
    "nested": (Nested, PlainNested, NESTED),
    "records": (record_programs.Jobs, record_programs.PlainJobs, record_programs.OPERATIONS),
}


def run_programs(subject, seed, kind=ObjectMachine, name=b""):
    """Compares plain Python with machines that get single effects, whole rounds, and frames with one effect."""
    cls, plain_class, operations = PROGRAMS[subject]
    rnd, plain, done = Random(seed), plain_class(), []
    check, [leader], waiting = effect_check(cls, kind), begun(kind(cls())), {}
    [batching] = begun(kind(cls()))
    for slot, (steps, fails) in enumerate(programs(rnd, operations)):
        call = name + encoded(cls, "run", steps, fails)
        answer = check.run(call, Position(slot, 0))
        results = plain.run(steps, False)
        if fails or (subject == "records" and has_alias(plain)):
            assert ("ValueError" if fails else "TypeError") in raised(
                CommandFailed, result, cls, "run", answer
            )
            plain = plain_class()
            for earlier in done:
                plain.run(earlier, False)
        else:
            assert result(cls, "run", answer) == results, (seed, steps)
            done.append(steps)
        waiting[slot] = call, answer
        if rnd.random() < 0.3:
            snapshot, digest = leader.snapshot(), leader.digest()
            calls, answers = zip(*waiting.values(), strict=True)
            effects, waiting = recorded(leader, calls, slot), {}
            assert tuple(leader.apply_effect(each.encoded(), AT) for each in effects) == answers, seed
            assert tuple(execute(batching, calls)) == answers, seed
            assert leader.digest() == batching.digest() == check.follower.digest(), seed
            assert result(cls, "state", leader.query(name + encoded(cls, "state"))) == plain.state(), seed
            if rnd.random() < 0.3:  # The snapshot is read only now, after the round.
                leader = kind(cls())
                leader.restore(snapshot)
                assert leader.digest() == digest, seed
                for each in effects:
                    leader.apply_effect(each.encoded(), AT)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "name"), KINDS, ids=["object", "folder"])
@pytest.mark.parametrize("subject", PROGRAMS)
def test_the_effects_of_random_programs_yield_the_state_of_plain_python(subject, kind, name):
    for seed in range(12):
        run_programs(subject, seed, kind, name)


# ---- the check can fail --------------------------------------------------------------------------------------

MUTATORS = {
    Replicated.__setattr__: "nested",
    Tracked._replace: "nested",
    TrackedDict.__setitem__: "nested",
    TrackedDict._add: "nested",
    TrackedDict.__delitem__: "nested",
    TrackedDict.popitem: "nested",
    TrackedSequence.__setitem__: "nested",
    TrackedSequence.__delitem__: "nested",
    TrackedSequence.insert: "nested",
    _LikeSequence._replace: "nested",
    LikeDeque._push: "nested",
    LikeDeque.rotate: "nested",
    Cell.write: "records",
    ObjectFolder._note_object: "nested",
}
"""Each function that leaves a note, with the programs that use it."""


def remove_note(function, monkeypatch):
    """Plants a bug: ``function`` no longer records its change in the journal, so effects miss that change."""
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count("journal.note(") == 1
    tree, names = ast.parse(source.replace("journal.note(", "journal.note and (lambda *_, **__: None)(")), {}
    owner = ast.parse(f"class {function.__qualname__.partition('.')[0]}: pass")  # for private names
    owner.body[0].body = tree.body
    exec(compile(owner, "<mutant>", "exec"), dict(function.__globals__), names)
    monkeypatch.setattr(function, "__code__", vars(*names.values())[function.__name__].__code__)


def test_all_mutators_are_listed():
    """MUTATORS must have one entry for each call of ``journal.note`` in the source."""
    files = Path(paxos_rsm.objects.__file__).parent.rglob("*.py")
    files = [
        each for each in files if each.name != "operations.py"
    ]  # a load is no command, and has its own tests
    assert sum(file.read_text().count("journal.note(") for file in files) == len(MUTATORS)


@pytest.mark.slow
@pytest.mark.parametrize("mutator", MUTATORS, ids=lambda each: each.__qualname__)
def test_the_effect_check_finds_a_change_that_is_not_recorded(mutator, monkeypatch):
    def run_seeds():
        for seed in range(12):
            run_programs(MUTATORS[mutator], seed, *KINDS[mutator is ObjectFolder._note_object])

    remove_note(mutator, monkeypatch)
    if mutator is Replicated.__setattr__:  # a server compares the attributes with the notes itself
        assert "not stored" in raised(CommandFailed, run_seeds)
    else:
        assert "its effect" in raised(Breach, run_seeds)


def test_calls_that_share_an_effect_apply_together_or_not_at_all():
    machine = with_effects(Nested)
    calls = [encoded(Nested, "run", [(0, key, 1)], key == "b") for key in "abc"]  # three appends; "b" fails
    effects, digest = effects_of(machine, calls), machine.digest()
    assert effects[1:] == [SHARED] * 2
    assert machine.apply_effects(None, calls[1:], effects[1:], AT) == []  # another frame had the first call
    assert machine.digest() == digest

    # The complete frame applies. 0 is the outcome of a call that returned.
    assert [each[0] for each in machine.apply_effects(None, calls, effects, AT)] == [0, Outcome.FAILED, 0]
    assert machine.object.rows[4:] == [{"a": [1]}, {"c": [1]}]

    # Afterwards the effect is stale, and nothing applies again.
    assert (
        machine.apply_effects(None, calls, effects, AT)
        == machine.apply_effects(None, calls[1:], effects[1:], AT)
        == []
    )


class Memo(Replicated):
    texts: list[str]

    @command
    def add(self, text: str) -> int:
        self.texts.append(text)
        return vars(self).setdefault("count", len(self.texts))


def test_calls_that_share_an_effect_share_neither_caches_nor_failures(monkeypatch):
    def encode(effect, encode=Effect.encoded):
        if b"huge" in encode(effect):
            raise MemoryError
        return encode(effect)

    monkeypatch.setattr(Effect, "encoded", encode)
    machine = with_effects(Memo)
    answers = execute(machine, [encoded(Memo, "add", text) for text in "ab"])
    assert [result(Memo, "add", each) for each in answers] == [1, 2]  # a shared cache would give [1, 1]

    # Only the call whose effect cannot be encoded fails.
    answers = execute(machine, [encoded(Memo, "add", text) for text in ("huge", "c", "d")])
    assert [each[0] for each in answers] == [Outcome.FAILED, Outcome.RETURNED, Outcome.RETURNED]


class Log(Replicated):
    lines: list[str]

    @command
    def add(self, line: str) -> None:
        self.lines.append(line)


def test_the_check_finds_an_incomplete_undo(monkeypatch):
    check = effect_check(Log)
    # Collections no longer record how to undo a change.
    monkeypatch.setattr(Tracked, "_record", lambda *_: None)
    assert "was undone, but left a change" in raised(Breach, check.run, encoded(Log, "add", "a"), AT)


@pytest.mark.slow
def test_simulate_checks_the_effect_of_every_command(monkeypatch):
    counts = simulate(Log, seeds=1, events=300, hash_seeds=()).counts
    assert counts["effects checked"] == counts["commands checked alone"] > 0
    remove_note(TrackedSequence.insert, monkeypatch)
    with pytest.raises(SimulationFailed, match="an effect is incomplete") as failed:
        simulate(Log, seeds=1, events=300, hash_seeds=())
    assert len(failed.value.commands) == 1


@pytest.mark.slow
def test_simulate_runs_a_class_with_mutable_records():
    class Board(Replicated):
        jobs: dict[int, Job]

        @command
        def promote(self, number: int) -> None:
            self.jobs.setdefault(number, Job(number)).rank += 1

    assert simulate(Board, seeds=1, events=300, hash_seeds=()).counts["effects checked"]


# ---- what is state beside the attributes ---------------------------------------------------------------------


class Desk(Replicated):
    amounts: list[int]
    rung: Events[str] = Events(keep=2)
    by_id: dict[UUID, int]
    by_number: dict[float, list[int]]
    by_count: dict[int, list[int]]

    @cached_property
    def total(self):
        return sum(self.amounts)

    @command
    def add(self, amount: int) -> int:
        self.amounts.append(amount)
        return self.total

    @query
    def sum(self) -> int:
        return self.total

    @command
    def divide(self, digits: int) -> Decimal:
        getcontext().prec = digits or getcontext().prec
        return Decimal(1) / 3

    @command
    def draw(self) -> int:
        self.amounts.append(self.random.getrandbits(60))
        return self.amounts[-1]

    @command
    def make_id(self) -> UUID:
        self.by_id[made := uuid4()] = 1
        return made

    @command
    def remind(self, why: str, closes: bool = False) -> int:
        timer = self.after(5, self.ring, why)
        if closes:
            self.delete_object()
        return timer

    @command
    def remind_tomorrow(self) -> int:
        return self.at(self.now + timedelta(days=1), self.ring, "tomorrow")

    @command
    def reserve(self) -> Leased:
        return self.lease(5, self.ring, "lease")

    @command
    def ring(self, why: str) -> None:
        self.rung.send(why)
        if not why:
            raise ValueError

    @command
    def add_and_remove(self) -> None:
        self.by_count[1] = []
        del self.by_count[1]

    @command
    def use_odd_keys(self, step: int) -> None:
        if step == 0:
            self.by_id.update({UUID(int=1): 1, UUID(int=2): 2})
            self.by_number[math.nan], self.by_count[1], self.by_count[2] = [], [], []
        elif step == 1:
            self.by_id[str(UUID(int=1))] = 3
            self.by_count[1.0] = [1]
        elif step == 2:
            next(iter(self.by_number.values())).append(1)
            self.by_count[1].append(2)
        else:
            del self.by_count[2.0]

    @query
    def rings(self) -> list[str]:
        return list(self.rung)


class DeskCaller:
    """Calls the methods of a Desk. The machine that answers has only applied effects."""

    def __init__(self, kind, name):
        self.check, self.name = effect_check(Desk, kind), name
        self.machine = self.check.follower

    def __call__(self, method, *arguments, name=None):
        call = (self.name if name is None else name) + encoded(Desk, method, *arguments)
        is_command = definition_of(Desk).methods[method].is_command
        return result(Desk, method, self.check.run(call, AT) if is_command else self.machine.query(call))


@pytest.fixture(params=KINDS, ids=["object", "folder"])
def desk(request):
    """Calls a Desk by method name, alone or in a folder. Each command fails the test if its effect is wrong."""
    return DeskCaller(*request.param)


def test_effects_arm_and_remove_timers_and_keep_one_that_fails(desk):
    timers = [desk("remind", why) for why in ("a", "", "b", "c")]  # the timer with "" raises
    assert [each.timer for each in desk.check.timeouts] == timers
    for timeout in desk.check.timeouts * 2:  # the duplicates have no effect
        desk.check.run(timeout, AT)
    assert desk("rings") == ["b", "c"]
    assert list(filter(desk.machine.is_armed, timers)) == [timers[1]]


def test_a_timer_for_a_point_in_time_fires_only_after_the_clock_entry_is_applied(desk):
    desk("remind_tomorrow")
    clock = Timeout(CLOCK, 10**9)  # more than a day, in milliseconds

    # The clock has no effect to apply, so the timer is not due yet.
    for timeout in (clock, *desk.check.timeouts):
        desk.check.run(timeout, AT)
    assert (desk("rings"), desk.machine.time_ms) == ([], 0)

    # Each machine applies the clock entry itself.
    for machine in (desk.machine, desk.check.executor):
        machine.time_out([clock], AT)
    desk.check.run(*desk.check.timeouts, AT)
    assert desk("rings") == ["tomorrow"]


def test_an_effect_renews_a_lease(desk):
    renew = definition_of(Desk).lease_commands["renew lease"]
    desk.check.run(desk.name + renew.call((desk("reserve").id,), {}), AT)
    first, renewed = desk.check.timeouts
    desk.check.run(first, AT)  # the timeout from before the renewal
    assert desk("rings") == []
    desk.check.run(renewed, AT)
    assert desk("rings") == ["lease"]


def test_an_effect_clears_the_caches_of_queries_and_wakes_them(desk):
    for total in (6, 12):
        part = desk.machine.part_of(desk.name)
        [effect] = recorded(desk.machine, [desk.name + encoded(Desk, "add", 6)], 1)
        assert desk("sum") == total - 6  # fills the cache before the effect is applied
        desk.machine.apply_effect(effect.encoded(), Position(total, 0))
        assert desk.machine.part_of(desk.name) != part  # wakes waiting queries
        assert desk("sum") == total


def test_a_round_keeps_no_cache_or_precision_between_calls():
    machine = with_effects(Desk)
    # ("divide", 0) leaves the precision as it finds it.
    calls = [("add", 6), ("add", 6), ("divide", 2), ("divide", 0)]
    for _ in range(2):
        effects = recorded(machine, [encoded(Desk, *call) for call in calls], 1)
        found = [result(Desk, call[0], each.answer) for call, each in zip(calls, effects, strict=True)]
        assert found == [6, 12, Decimal("0.33"), Decimal(1) / 3]


def test_computing_effects_does_not_change_the_machine(desk):
    def observed():
        return (
            b"".join(machine.snapshot()),
            machine.part_of(desk.name),
            machine.has_changed(),
            machine.take_timers(),
        )

    machine = desk.machine
    desk("remind", "a")
    machine.has_changed()  # resets the flag
    before = observed()
    calls = [desk.name + encoded(Desk, *call) for call in (("draw",), ("remind", "b"), ("reserve",))]
    recorded(machine, [*calls, *desk.check.timeouts], 1)
    assert observed() == before


def test_the_seed_decides_the_random_numbers(desk):
    def drawn(seed, count=2):
        return [
            each.answer for each in recorded(desk.machine, [desk.name + encoded(Desk, "draw")] * count, seed)
        ]

    assert drawn(1, 1) == drawn(1, 1)
    assert len({*drawn(1), *drawn(2)}) == 4


def test_a_command_need_not_be_deterministic(desk):
    assert desk("make_id") != desk("make_id")


def test_keys_that_are_converted_or_unequal_to_themselves_are_found(desk):
    """The keys are NaN, a UUID as text, and 1.0 for 1. ``desk`` raises if an effect misses its key."""
    for step in range(4):
        desk("use_odd_keys", step)


def test_an_undone_transaction_drops_its_effects(desk):
    desk("add", 1)
    machine, digest = desk.machine, desk.machine.digest()
    effects = recorded(machine, [desk.name + encoded(Desk, *call) for call in (("add", 2), ("ring", "a"))], 1)
    mark = machine.begin()
    for effect in effects:
        machine.apply_effect(effect.encoded(), AT)
    machine.end(mark, undo=True)
    assert machine.digest() == digest


def test_effects_create_and_delete_the_objects_of_a_folder():
    def names():
        return result(Folder, "names", desk.machine.query(b"\0" + encoded(Folder, "names")))

    desk = DeskCaller(ObjectFolder, b"a\0")

    # "c" deletes itself, and the calls of "e" and of a private method fail.
    timers = [desk("remind", "a"), desk("remind", "b", name=b"b\0"), desk("remind", "c", True, name=b"c\0")]
    desk("add_and_remove", name=b"d\0")
    assert "ValueError" in raised(CommandFailed, lambda: desk("ring", "", name=b"e\0"))
    desk.check.run(b"a\0_private\0\x90", AT)
    assert names() == ["a", "b", "d"]
    for existed in (True, False):
        assert result(Folder, "delete", desk.check.run(b"\0" + encoded(Folder, "delete", "b"), AT)) is existed
    assert names() == ["a", "d"]

    # The timers of deleted objects are gone, and their numbers are not reused.
    timers.append(desk("remind", "a"))
    assert [timer for timer in timers if desk.machine.is_armed(timer)] == [1, 4]


# ---- cost ----------------------------------------------------------------------------------------------------


class Workshop(Replicated):
    def __init__(self):
        self.waiting: deque[Job] = deque(map(Job, range(60)))
        self.running: dict[int, list[Job]] = {}
        self.count: dict[str, int] = {"moves": 0}

    @command
    def move(self, worker: int) -> None:
        job = self.waiting.popleft()
        job.rank += 1
        self.waiting[0].rank += 1
        self.running.setdefault(worker, []).append(job)
        for _ in range(100):
            self.count["moves"] += 1


def test_the_size_of_an_effect_and_the_work_for_it_do_not_depend_on_the_state(monkeypatch):
    """``move`` touches the first two of 60 jobs, so computing its effect must never visit job 30."""
    machine, visited = restored(*begun(ObjectMachine(Workshop()))), []
    for worker in (1, 1, 2, 2):
        [effect] = recorded(machine, [encoded(Workshop, "move", worker)], 1)
        assert len(effect.encoded()) < 300
        machine.apply_effect(effect.encoded(), AT)
        assert not any(each is machine.object.waiting.content[30] for each in visited)
        if worker == 1:  # The first round gives the containers their locations.
            monkeypatch.setattr(
                locations,
                "node_in",
                lambda each, _find=locations.node_in: visited.append(each) or _find(each),
            )
    assert visited
