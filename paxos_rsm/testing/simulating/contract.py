"""Checks the contract of a state machine without a cluster.

Several machines get the same commands and must agree on every answer and digest:

- *alone*: a single machine. Queries must not change its state, and its snapshots must restore it.
- *second machine*: a new machine on another day (``another_day.py``). It gets whole frames if it takes them.
- *restored*: a machine that is repeatedly replaced by one that restored its snapshot over an older state.
- *bad input*: two machines that get random and damaged bytes, which must not raise.
- *optional*: two machines whose timers expire, of which one restores snapshots (``optional_checks.py``).

A replicated object need not be deterministic, so no two runs of a command are compared. It is checked *alone*, and for
its *effects*: one machine runs the commands, and another one only applies their effects.
"""

import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from hashlib import blake2b
from random import Random
from typing import Any, NamedTuple, TypeVar

from paxos_rsm.lab.engine.another_day import another_day
from paxos_rsm.lab.engine.faults import rng_for
from paxos_rsm.machines.base import CLOCK, VERSION, Position, SimpleVersionedMachine, StateMachine, Timeout
from paxos_rsm.machines.effects import EffectStateMachine
from paxos_rsm.machines.interfaces import Interfaces, interfaces_of
from paxos_rsm.servicer.machine.service_machine import ServiceMachine
from paxos_rsm.testing.breach import Breach, short, short_pair
from paxos_rsm.testing.simulating.optional_checks import (
    CHECKED_INTERFACES,
    NOTICE_MS,
    DrivenMachine,
    compare,
    expire,
    expire_all,
)
from paxos_rsm.testing.simulating.shared_state import changed_values, shared_values
from paxos_rsm.util.running import OtherCode, run_as

POINTS_MAX = 16
"""Maximum number of commands after which queries are asked and snapshots taken."""
WAITING_MAX = 8
"""Maximum number of queries that are repeated after each change."""

T = TypeVar("T")


class LoggedCommand(NamedTuple):
    at: Position
    data: bytes


@dataclass(frozen=True)
class Case:
    commands: Sequence[LoggedCommand]
    queries: Sequence[bytes] = ()


def bad_input(rnd: Random, commands: Sequence[LoggedCommand]) -> list[bytes]:
    """Returns invalid commands: empty, random or huge bytes, and damaged copies of the given commands."""
    inputs = [b"", b"\0", b"\xff\xfe\xfd", b" ", b"-1", b"9" * 5_000]
    inputs += [rnd.randbytes(rnd.randint(1, 40)) for _ in range(4)]
    for _ in range(6 if commands else 0):
        data = rnd.choice(commands).data
        flipped = bytearray(data or b"\0")
        flipped[rnd.randrange(len(flipped))] ^= 1 << rnd.randrange(8)
        inputs += [data[: rnd.randint(0, len(data))], bytes(flipped), data + b" x", data + data]
    return inputs


def expect_bytes(what: str, result: object, at: Position | None, request: object = None) -> None:
    """Raises Breach unless the method ``what`` has answered ``request`` with bytes."""
    if type(result) is not bytes:
        to = "" if request is None else f", to {short(request)}"
        detail = f"{what} gave {short(result)}, which is {type(result).__name__}{to}"
        raise Breach("a result is not bytes", detail, at)


def with_notice(machine: StateMachine) -> StateMachine:
    """Gives a new SimpleVersionedMachine a time and its own version, as a cluster would, and returns the machine.

    Otherwise the checks without a cluster would never reach the newest commands.
    """
    if isinstance(machine, SimpleVersionedMachine):
        notice = [Timeout(CLOCK, NOTICE_MS), Timeout(VERSION, machine.versions[VERSION])]
        if isinstance(machine, ServiceMachine):
            notice += machine.announcements(machine.versions, None)
        try:
            machine.time_out(notice, Position(0, 0))
        except Exception as error:
            raise Breach("apply raised", f"at its first time, a new machine {raised(error)}") from error
    return machine


class Guarded:
    """Wraps a user's machine. Raises Breach if one of its methods raises, or returns something other than bytes."""

    def __init__(self, machine: StateMachine) -> None:
        self.machine = machine
        self._code = None if isinstance(machine, EffectStateMachine) else OtherCode.RAW  # as in a server

    @cached_property
    def interfaces(self) -> Interfaces:
        return interfaces_of(self.machine)

    def apply(self, command: LoggedCommand, what: str = "command") -> bytes:
        try:
            result = run_as(self._code, self.machine.apply, command.data, command.at)
        except Exception as error:
            detail = f"apply {raised(error)} on the {what} {short(command.data)}"
            raise Breach("apply raised", detail, command.at) from error
        expect_bytes("apply", result, command.at, command.data)
        return result

    def apply_frame(self, commands: Sequence[LoggedCommand]) -> list[bytes]:
        """Applies consecutive commands, with ``apply_batch`` if the machine has it. Returns the encoded results."""
        if (machine := self.interfaces.batch) is None:
            return [self.apply(each) for each in commands]
        first = commands[0]
        try:
            results = run_as(self._code, machine.apply_batch, [each.data for each in commands], first.at)
            encoded = [each if type(each) is bytes else machine.encode_result(each) for each in results]
        except Exception as error:
            detail = f"apply_batch or encode_result {raised(error)} on {short([c.data for c in commands])}"
            raise Breach("apply raised", detail, first.at) from error
        if len(encoded) != len(commands) or any(type(each) is not bytes for each in encoded):
            detail = f"{len(commands)} commands were answered {short(encoded)}"
            raise Breach("apply_batch is not apply", detail, first.at)
        return encoded

    def query(self, request: bytes, at: Position, *, may_raise: bool = False) -> bytes | None:
        try:
            result = self.machine.query(request)
        except Exception as error:
            if may_raise:
                return None
            detail = f"query {raised(error)} on the request {short(request)}"
            raise Breach("query raised", detail, at) from error
        expect_bytes("query", result, at, request)
        return result

    def digest(self, at: Position | None = None) -> bytes:
        """Returns the machine's digest. Asks twice, to check that it is stable."""
        try:
            digest, again = self.machine.digest(), self.machine.digest()
        except Exception as error:
            list(_slices(self.view(at), at))  # a digest is usually a hash of the dump, so blame that first
            raise Breach("digest is not stable", f"digest {raised(error)}", at) from error
        expect_bytes("digest", digest, at)
        if digest != again:
            detail = f"two calls with nothing in between gave {digest.hex()} and {again.hex()}"
            raise Breach("digest is not stable", detail, at)
        return digest

    def view(self, at: Position | None) -> Iterable[bytes]:
        """Takes a snapshot without reading its slices, except from a generator, which servers read at once."""
        try:
            view = self.machine.snapshot()
            return list(view) if self.interfaces.has_lazy_snapshot else view
        except Exception as error:
            raise Breach("snapshot raised", f"snapshot {raised(error)}", at) from error

    def restore(self, view: Iterable[bytes], at: Position | None) -> None:
        """Restores a snapshot. Also reads the slices that the machine has left, because reading them may fail."""
        slices = _slices(view, at)
        try:
            self.machine.restore(slices)
            for _ in slices:
                pass
        except Breach:
            raise
        except Exception as error:
            raise Breach("restore raised", f"restore {raised(error)}", at) from error


def _slices(view: Iterable[bytes], at: Position | None) -> Iterator[bytes]:
    """Yields the slices of a snapshot. Raises Breach if reading one fails, or if it is not bytes."""
    reading = iter(view)
    while True:
        try:
            each = next(reading)
        except StopIteration:
            return
        except Exception as error:
            detail = f"reading the slices of a snapshot {raised(error)}"
            raise Breach("snapshot raised", detail, at) from error
        expect_bytes("snapshot", each, at)
        yield each


def raised(error: Exception) -> str:
    """Describes an exception with the innermost line of user code: ``raised ValueError: ... (bank.py, line 7)``."""
    for frame in reversed(traceback.extract_tb(error.__traceback__)):
        if frame.filename != __file__ and "site-packages" not in frame.filename:
            file = frame.filename.rsplit("/", 1)[-1]
            return f"raised {type(error).__name__}: {error} ({file}, line {frame.lineno})"
    return f"raised {type(error).__name__}: {error}"


class EffectCheck:
    """Checks that applying a command's effect yields the state that the command left in the executor.

    All servers would lose a change that is missing in an effect, so no comparison of servers could find it.
    """

    def __init__(self, executor: Any, follower: Any) -> None:
        """Takes two machines of a replicated object in the same state."""
        self.executor = executor
        self.follower = follower
        self.timeouts = [Timeout(each.timer, each.armed) for each in follower.take_timers()]
        """A timeout for each timer that was set so far."""
        executor.take_timers()
        self._digest = follower.digest()

    def run(self, call: bytes | Timeout, at: Position, *, undoes: bool = True) -> bytes:
        """Returns the answer to a call. With ``undoes``, undoing is checked, too. Raises Breach."""
        executor, follower = self.executor, self.follower
        try:
            # 1. The follower runs and undoes the call, as a leader does that executes on its own state.
            if undoes:
                mark = follower.begin()
                follower.record(call, at)
                follower.end(mark, undo=True)
            is_undone = not undoes or follower.digest() == self._digest
            # 2. The executor keeps the state that the call leaves.
            mark = executor.begin()
            effect = executor.record(call, at)
            executor.end(mark, undo=False)
            # 3. The effect must yield the same state and timers.
            answer: bytes = follower.apply_effect(effect.encoded(), at)
            self._digest, timers = follower.digest(), follower.take_timers()
        except Exception as error:
            raise _incomplete(call, f"or its effect {raised(error)}", at) from error
        if not is_undone:
            raise _incomplete(call, "was undone, but left a change", at)
        if timers != executor.take_timers() or self._digest != executor.digest():
            raise _incomplete(call, "left another state or other timers than its effect", at)
        self.timeouts += [Timeout(each.timer, each.armed) for each in timers]
        return answer


def _incomplete(call: bytes | Timeout, detail: str, at: Position) -> Breach:
    advice = (
        "change the state only through its attributes, and keep __post_init__ of frozen classes idempotent"
    )
    return Breach("an effect is incomplete", f"{short(call)} {detail}", at, advice)


@dataclass
class Contract:
    """Checks the machines that ``make`` creates."""

    make: Callable[[], StateMachine]
    counts: Counter[str] = field(default_factory=Counter)
    digests: set[bytes] = field(default_factory=set)
    snapshots: set[bytes] = field(default_factory=set)
    """Hashes of all snapshots. If these differ, the digests should too."""

    def __post_init__(self) -> None:
        first = Guarded(with_notice(self.make()))
        self.has_effects = first.interfaces.effects is not None
        self._shared = shared_values(first.machine)
        self.empty = first.digest()
        """Digest of a new machine."""
        if first.interfaces.simple_versioned is not None:
            self._check_notice_is_stored(first)
        first.restore(first.view(None), None)
        if first.digest() != self.empty:
            detail = "after restoring the snapshot of a new machine, the digest differs"
            raise Breach("a restored machine is another", detail)

    def _check_notice_is_stored(self, original: Guarded) -> None:
        """Raises Breach if a snapshot loses the version or the time. A digest of the dump cannot show that."""
        restored = self.make()
        Guarded(restored).restore(original.view(None), None)
        for name in ("cluster_version", "time_ms"):
            if getattr(restored, name) != getattr(original.machine, name):
                advice = "store cluster_version and time_ms in dump, and set both in load"
                raise Breach("a restored machine is another", f"dump and load lose {name}", advice=advice)

    def check(self, case: Case, seed: int = 0) -> tuple[list[bytes], list[bytes]]:
        """Checks all clauses. Returns the result of each command and the digest after it. Raises Breach."""
        commands = case.commands
        rnd = rng_for(seed, "contract")
        indexes = range(len(commands))
        points = set(indexes if len(commands) <= POINTS_MAX else rnd.sample(indexes, POINTS_MAX))
        trial = _Trial(self, case, points, rnd)
        comparisons = trial.second_machine, trial.restored, trial.bad_input, trial.optional
        for phase in (trial.alone, *((trial.effects,) if self.has_effects else comparisons)):
            try:
                phase()
            except Breach as breach:
                breach.during = phase.__name__
                if phase == trial.bad_input:
                    breach.bad_inputs += trial.bad_inputs
                raise
        self.digests.update(trial.digests)
        return trial.results, trial.digests

    def check_digests(self) -> None:
        """Raises Breach if the digest was the same in all cases although the snapshots differed."""
        if self.digests <= {self.empty} and len(self.snapshots) > 1:
            detail = f"the digest was {self.empty.hex()} after every command, although the snapshots differed"
            raise Breach("digest tells nothing", detail)

    def shared(self) -> list[str]:
        """Returns the names of the class attributes, default arguments and globals that have changed."""
        return changed_values(self._shared, shared_values(self.make()))

    def fewest(self, case: Case, seed: int, breach: Breach) -> tuple[Case, Breach]:
        """Removes commands from a case while it still causes the same breach. Returns the new case and its breach."""
        if breach.bad_inputs:  # as ordinary commands, they become part of the result
            whole = Case([*case.commands, *map(LoggedCommand._make, breach.bad_inputs)], case.queries)
            try:
                self.check(whole, seed)
            except Breach as again:
                if again.check == breach.check and again.during != breach.during:
                    return self.fewest(whole, seed, again)[0], breach
        latest_breach = breach

        def breaks(commands: Sequence[LoggedCommand]) -> bool:
            nonlocal latest_breach
            try:
                self.check(Case(commands, case.queries), seed)
            except Breach as again:
                if (again.check, again.during) == (breach.check, breach.during):
                    latest_breach = again
                    return True
            return False

        commands = list(case.commands)
        up_to_breach = [each for each in commands if breach.at is None or each.at <= breach.at]
        if len(up_to_breach) < len(commands) and breaks(up_to_breach):
            commands = up_to_breach
        commands = fewest(commands, breaks)
        return Case(commands, case.queries), latest_breach


def fewest(items: Sequence[T], breaks: Callable[[Sequence[T]], bool], trials: int = 300) -> list[T]:
    """Removes items while ``breaks`` stays true: half of them at a time, then a quarter, down to single ones."""
    kept = list(items)
    size = max(1, len(kept) // 2)
    while trials and kept:
        start, smaller = 0, False
        while start < len(kept) and trials:
            without = kept[:start] + kept[start + size :]
            trials -= 1
            if breaks(without):
                kept, smaller = without, True
            else:
                start += size
        if size == 1 and not smaller:
            break
        size = max(1, size // 2)
    return kept


class _Trial:
    """The checks of one case. ``points`` are the numbers of the commands after which queries and snapshots follow.

    ``alone`` runs first and records the results and digests, with which the other phases compare their machines.
    """

    def __init__(self, contract: Contract, case: Case, points: set[int], rnd: Random) -> None:
        self._contract = contract
        self._commands = case.commands
        self._queries = case.queries
        self._points = points
        self._random = rnd
        self._counts = contract.counts
        self.results: list[bytes] = []
        self.digests: list[bytes] = []
        self.bad_inputs: list[LoggedCommand] = []
        self._first = Guarded(contract.make())

    def _new_machine(self) -> Guarded:
        machine = Guarded(with_notice(self._contract.make()))
        if not self._contract.has_effects and machine.digest() != self._contract.empty:
            detail = "the digest of a new machine is not that of the first new machine"
            if machine.digest() == with_notice(self._contract.make()).digest():
                detail += ": it may have inherited state, as from a file, but a new instance must start empty"
            raise self._blame(detail, None)
        return machine

    def _blame(self, detail: str, at: Position | None, otherwise: str = "not deterministic") -> Breach:
        """Returns a breach that blames the shared state that has changed, or else the clause ``otherwise``."""
        changed = self._contract.shared()
        if not changed:
            return Breach(otherwise, detail, at)
        return Breach("machines share state", f"{detail}; meanwhile, {' and '.join(changed)} changed", at)

    def alone(self) -> None:
        """Runs the commands on one machine. Each snapshot is also read late, after further commands."""
        machine = self._first = self._new_machine()
        late: tuple[Position, bytes, Iterable[bytes]] | None = None
        for number, command in enumerate(self._commands):
            self.results.append(machine.apply(command))
            self.digests.append(machine.digest(command.at))
            self._counts["commands checked alone"] += 1
            if number in self._points:
                if late is not None:
                    self._read_late(*late)
                self._check_queries(machine, command.at, self.digests[-1])
                late = self._check_snapshot(machine, command.at, self.digests[-1])
        if late is not None:
            self._read_late(*late)

    def _check_queries(self, machine: Guarded, at: Position, digest: bytes) -> None:
        """Checks for up to two queries that they repeat their answers and leave the state unchanged."""
        queries = self._queries
        for request in queries if len(queries) <= 2 else self._random.sample(queries, 2):
            answer, again = machine.query(request, at), machine.query(request, at)
            self._counts["queries"] += 1
            if answer != again and not self._contract.has_effects:
                first, second = short_pair(answer, again, request)
                detail = f"the query {short(request)} was first answered {first}, then {second}"
                raise Breach("not deterministic", detail, at)
            self._expect_unchanged(machine, f"the query {short(request)}", at, digest)

    def _expect_unchanged(self, machine: Guarded, what: str, at: Position, digest: bytes) -> None:
        after = machine.digest(at)
        if after != digest:
            detail = f"{what}: the digest was {digest.hex()} before it and {after.hex()} after it"
            raise Breach("query changed the state", detail, at)

    def _check_snapshot(
        self, machine: Guarded, at: Position, digest: bytes
    ) -> tuple[Position, bytes, Iterable[bytes]]:
        """Checks that a snapshot restores the state. Returns a second, unread one with its position and digest."""
        self._counts["snapshots restored"] += 1
        slices = list(_slices(machine.view(at), at))
        if self._contract.has_effects and (error := getattr(machine.machine, "packing_error", "")):
            raise Breach("a restored machine is another", error, at)  # a fallback format would hide this
        self._contract.snapshots.add(blake2b(b"".join(slices)).digest())
        if machine.digest(at) != digest:
            raise Breach("snapshot changed the state", "the digest changed while a snapshot was taken", at)
        restored = self._new_machine()
        if machine.digest(at) != digest:
            raise self._blame("creating a machine changed another one", at, "machines share state")
        restored.restore(slices, at)
        actual = restored.digest(at)
        if actual != digest:
            detail = f"the digest is {digest.hex()}, but {actual.hex()} in a new machine that restored the snapshot"
            raise Breach("a restored machine is another", detail, at)
        return at, digest, machine.view(at)

    def _read_late(self, at: Position, digest: bytes, view: Iterable[bytes]) -> None:
        """Checks that a snapshot still restores the state of its time, although commands have run since."""
        restored = self._new_machine()
        restored.restore(view, at)
        actual = restored.digest(at)
        if actual != digest:
            detail = (
                f"a snapshot was taken at digest {digest.hex()} and read after further commands: it restored to "
                f"{actual.hex()}; one that was read at once was right"
            )
            raise Breach("snapshot is no view", detail, at)

    def second_machine(self) -> None:
        """Checks that a second machine on another day agrees. If it agrees only today, blames the clock."""
        try:
            with another_day():
                self._compare_second_machine()
        except Breach as breach:
            if breach.check == "not deterministic" and self._agree_today():
                raise Breach("depends on the clock", breach.detail, breach.at) from None
            raise

    def _agree_today(self) -> bool:
        try:
            self._compare_second_machine()
        except Breach:
            return False
        return True

    def _compare_second_machine(self) -> None:
        """Runs the commands on a new machine, frame by frame, and compares its answers and digests with the first's."""
        second = self._new_machine()
        batched = second.interfaces.batch is not None
        for start, frame in self._frames():
            answers = second.apply_frame(frame)
            for offset, answer in enumerate(answers):
                if answer != self.results[start + offset]:
                    raise self._mismatch(start + offset, "answered", answer, batched)
            last = start + len(frame) - 1
            digest = second.digest(frame[-1].at)
            if digest != self.digests[last]:
                raise self._mismatch(last, "followed by the digest", digest, batched)
        if self.digests and self._first.digest() != self.digests[-1]:
            detail = "commands for one machine changed another one"
            raise self._blame(detail, self._commands[-1].at, "machines share state")

    def _frames(self) -> Iterator[tuple[int, list[LoggedCommand]]]:
        """Yields groups of commands that could have been in one frame, with the number of the first."""
        start = 0
        for end in range(1, len(self._commands) + 1):
            if end < len(self._commands):
                before, after = self._commands[end - 1].at, self._commands[end].at
                if after.slot == before.slot and after.index == before.index + 1:
                    continue
            yield start, list(self._commands[start:end])
            start = end

    def _mismatch(self, number: int, verb: str, actual: bytes, batched: bool) -> Breach:
        """Returns the breach for a different answer or digest at command ``number``, with its likeliest cause."""
        command = self._commands[number]
        expected = self.results[number] if verb == "answered" else self.digests[number]
        one, other = (
            short_pair(expected, actual, command.data)
            if verb == "answered"
            else (expected.hex(), actual.hex())
        )
        detail = (
            f"{short(command.data)} was {verb} {one} in one machine, and {other} in a second one "
            "that got the same commands"
        )
        agreed = batched and self._agree_unbatched()
        return self._blame(detail, command.at, "apply_batch is not apply" if agreed else "not deterministic")

    def _agree_unbatched(self) -> bool:
        return list(map(self._new_machine().apply, self._commands)) == self.results

    def restored(self) -> None:
        """Checks that restoring replaces all state: at each point, an older machine restores and then takes over."""
        machine, older = self._new_machine(), self._new_machine()
        since: Position | None = None
        for number, command in enumerate(self._commands):
            answer, digest = machine.apply(command), machine.digest(command.at)
            for verb, actual, known in (
                ("answered", answer, self.results[number]),
                ("followed by the digest", digest, self.digests[number]),
            ):
                if actual != known:
                    if since is None:
                        detail = f"{short(command.data)}: a third machine differs from the first two"
                        raise self._blame(detail, command.at)
                    one, other = short_pair(known, actual, command.data if verb == "answered" else b"")
                    detail = (
                        f"{short(command.data)} was {verb} {one}, but {other} in a machine that had "
                        f"restored a snapshot after slot {since.slot}, index {since.index}"
                    )
                    raise Breach("a restored machine is another", detail, command.at)
            if number in self._points:
                older.restore(list(_slices(machine.view(command.at), command.at)), command.at)
                actual = older.digest(command.at)
                if actual != digest:
                    detail = (
                        f"a snapshot with digest {digest.hex()} restored correctly in a new machine, but to "
                        f"{actual.hex()} in one that had an older state"
                    )
                    raise Breach("restore does not replace", detail, command.at)
                machine, older, since = older, machine, command.at
        self._last, self._other = machine, older

    def optional(self) -> None:
        """Checks the optional interfaces. At each point, an older machine restores, takes over, and time passes."""
        if not self._commands or CHECKED_INTERFACES.isdisjoint(self._first.interfaces.names):
            return
        queries = self._random.sample(self._queries, min(len(self._queries), WAITING_MAX))
        one, other, older = (DrivenMachine(self._new_machine().machine, queries) for _ in range(3))
        at = Position(0, 0)
        try:
            for each in (one, other, older):
                each.time_out((), (), at)
            for number, (at, data) in enumerate(self._commands):
                if number in self._points:
                    older.restore_from(one, at)
                    other, older = older, other
                    expire((one, other), at, self._random)
                    compare((one, other), at)
                for each in (one, other):
                    Guarded(each.machine).apply(LoggedCommand(at, data))
                    each.observe(at)
            older.restore_from(one, at)
            expire_all((one, other, older), at)
        except Breach:
            raise
        except Exception as error:
            advice = (
                "like apply, the optional methods must not raise, even for an outdated or repeated timeout"
            )
            raise Breach(
                "apply raised", f"as time passed, the machine {raised(error)}", at, advice
            ) from error

    def effects(self) -> None:
        """Checks for a replicated object that the effect of each command and timer reproduces the executor's state."""
        if not self._commands or not hasattr(self._first.machine, "record"):
            return
        executor, follower = self._new_machine(), self._new_machine()
        initial = list(_slices(executor.view(None), None))  # initial values may be random
        for each in (executor, follower):
            each.restore(initial, None)
        check = EffectCheck(executor.machine, follower.machine)
        for number, (at, data) in enumerate(self._commands):
            check.run(data, at, undoes=number in self._points)
            self._counts["effects checked"] += 1
        for timeout in check.timeouts.copy():
            check.run(timeout, self._commands[-1].at)

    def bad_input(self) -> None:
        """Checks that two machines in the same state answer invalid commands alike, without raising."""
        one, other = self._last, self._other
        slot = self._commands[-1].at.slot if self._commands else 0
        other.restore(list(_slices(one.view(None), None)), None)
        for data in bad_input(self._random, self._commands):
            slot += 1
            at = Position(slot, 0)
            bad = LoggedCommand(at, data)
            before = one.digest()
            one.query(data, at, may_raise=True)
            self._expect_unchanged(one, f"the query {short(data)}", at, before)
            self.bad_inputs.append(bad)
            results = one.apply(bad, "bad input"), other.apply(bad, "bad input")
            self._counts["bad inputs"] += 1
            if results[0] != results[1] or one.digest() != other.digest():
                detail = (
                    f"the bad input {short(data)} was answered {short(results[0])} and {short(results[1])} by two "
                    "machines in the same state, or left them in different states"
                )
                raise Breach("not deterministic", detail, at)
