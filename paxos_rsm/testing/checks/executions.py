"""Checks sessions and state machines: each command is executed once, in order, with the same result on all servers.

:class:`_Sessions` is a second, naive implementation of the rules of sessions. A server must pass exactly the resulting
commands and timeouts to its state machine (rules 7 and 11). The first server to apply a slot decides which effects are
stale. The others must agree, and the workload judges the results.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from typing import Any, NamedTuple

from paxos_rsm.machines.base import BatchStateMachine, Caller, Position, StateMachine, Timeout
from paxos_rsm.machines.frames import BadFrame
from paxos_rsm.machines.interfaces import MachineWrapper, interfaces_of
from paxos_rsm.paxos.types import Batch, Entry, NodeId, Noop, Slot, split_frames
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.testing.checks.marks import Marks
from paxos_rsm.testing.checks.workload import KvWorkload, Workload
from paxos_rsm.testing.engine.failure import Broken


class _Batch(NamedTuple):
    """A *run*: the commands or timeouts of one frame, which a state machine gets in one call."""

    session: int
    first_seq: int
    position: int
    """Position of the first command in its slot."""
    commands: list[bytes]
    timeouts: tuple[Timeout, ...] = ()
    caller: Caller | None = None


class _Sessions:
    """The next sequence number of each session, which decides what is executed."""

    def __init__(self, earlier: "_Sessions | None" = None) -> None:
        self.next_seq: dict[int, int] = dict(earlier.next_seq) if earlier else {}
        self.ended: set[int] = set(earlier.ended) if earlier else set()

    def runs(self, slot: Slot, entry: Entry, results: Sequence[Sequence[Any]] = ()) -> list[_Batch]:
        """Updates the sessions by an entry, and returns the runs that a state machine must execute for it.

        ``results`` has the known results, by run. A run with fewer results than commands ended at a stale effect.
        """
        runs: list[_Batch] = []
        index = 0
        frames = split_frames(entry.data) if type(entry) is Batch else ()
        for frame_index, data in enumerate(frames):
            frame = decode_frame(data)
            if isinstance(frame, BadFrame):
                continue
            if frame.register is not None:
                self.next_seq[slot << 16 | frame_index] = 1  # the key is the id of the new session
            elif frame.expire is not None:
                if self.next_seq.get(frame.expire.session) == frame.expire.last_seq + 1:
                    del self.next_seq[frame.expire.session]
                    self.ended.add(frame.expire.session)
            elif frame.timeouts:
                runs.append(_Batch(0, 0, index, [], tuple(frame.timeouts)))  # timeouts have no session
            else:
                expected = self.next_seq.get(frame.session)
                count = len(frame.commands)
                if expected is not None and frame.first_seq <= expected < frame.first_seq + count:
                    known = expected - frame.first_seq
                    commands = list(frame.commands[known:])
                    executed = results[len(runs)] if len(runs) < len(results) else commands
                    runs.append(_Batch(frame.session, expected, index + known, commands, caller=frame.caller))
                    self.next_seq[frame.session] = expected + len(executed)
                index += count
        return runs


class Executions:
    """The commands that each slot must execute, and their results."""

    def __init__(self, workload: Workload) -> None:
        self.workload = workload
        self._timed_out: Callable[[Sequence[Timeout]], None] | None = getattr(workload, "timed_out", None)
        self._sessions = _Sessions()
        self._newest: tuple[_Sessions, Entry] = self._sessions, Noop()
        """The newest entry, with the sessions before it."""
        self.stale = 0
        """Number of frames that ended at a stale or missing effect."""
        self._runs: list[list[_Batch]] = [[]]
        self._results: list[list[list[Any]]] = [[]]
        """Results of the runs of each slot on the first server that executed them."""
        self._answers: dict[tuple[int, int], tuple[bytes, Any]] = {}
        self._executions_of: defaultdict[bytes, list[tuple[int, int]]] = defaultdict(list)
        """Session and sequence number of each execution, by command."""

    def applies(self, slot: Slot, entry: Entry) -> list[_Batch]:
        """Returns what a server must execute in ``slot``."""
        if slot == len(self._runs):
            self._newest = _Sessions(self._sessions), entry
            self._runs.append(self._sessions.runs(slot, entry))
            self._results.append([])
        return self._runs[slot]

    def length_of(self, slot: Slot, nth: int) -> int:
        """Returns the number of commands in the ``nth`` run of a slot, or 0 if there is no such run."""
        return len(self._runs[slot][nth].commands) if nth < len(self._runs[slot]) else 0

    def executes(
        self,
        host: NodeId,
        at: Position,
        nth: int,
        commands: Sequence[bytes],
        results: list[Any],
        caller: Caller | None = None,
    ) -> None:
        """Checks the ``nth`` run of a slot on a server. All servers must get the results of the first one."""
        slot = at.slot
        run = self._runs[slot][nth] if nth < len(self._runs[slot]) else None
        if run is None or run.position != at.index or run.commands != list(commands):
            expected = "nothing more" if run is None else f"{run.commands!r} at {run.position}"
            actual = f"{list(commands)!r} at {at.index} in slot {slot}"
            raise Broken("11", f"{host:x} executes {actual}, not {expected}")
        if run.caller != caller:
            raise Broken("permissions", f"{host:x} executes commands of {run.caller} for {caller}")
        known = self._results[slot]
        if nth < len(known):
            if known[nth] != results:
                raise Broken("7", f"{host:x} got {results!r} in slot {slot}, others got {known[nth]!r}")
            return
        known.append(list(results))
        if len(results) < len(commands):  # a stale effect ended the run: plan the slot again
            self.stale += 1
            before, entry = self._newest
            self._sessions = _Sessions(before)
            self._runs[slot] = self._sessions.runs(slot, entry, known)
        for offset, result in enumerate(results):
            session_seq = run.session, run.first_seq + offset
            self._answers[session_seq] = run.commands[offset], result
            self._executions_of[run.commands[offset]].append(session_seq)
            if caller is None:
                self.workload.executed(run.commands[offset], result)
            elif isinstance(self.workload, KvWorkload):
                self.workload.executed(run.commands[offset], result, caller)

    def times_out(self, host: NodeId, at: Position, nth: int, timeouts: Sequence[Timeout]) -> None:
        """Checks that a server has correctly executed the ``nth`` run of a slot, which has timeouts."""
        runs = self._runs[at.slot]
        if nth >= len(runs) or runs[nth].timeouts != tuple(timeouts) or runs[nth].position != at.index:
            raise Broken("11", f"{host:x} executes {list(timeouts)!r} in slot {at.slot}, which has {runs!r}")
        known = self._results[at.slot]
        if nth == len(known):
            known.append([])
            if self._timed_out is not None:
                self._timed_out(timeouts)

    def applied(self, host: NodeId, slot: Slot, ran: int) -> None:
        if ran != (expected := len(self._runs[slot])):
            raise Broken("7", f"{host:x} executed {ran} of {expected} runs of commands in slot {slot}")

    def expired(self, session: int) -> None:
        if session not in self._sessions.ended:
            why = f"a client was told that session {session:x} has ended, but the log has not ended it"
            raise Broken("11", why)

    def outcome(self, session: int, seq: int) -> tuple[bytes, Any] | None:
        return self._answers.get((session, seq))

    def execution_of(self, command: bytes) -> tuple[int, int] | None:
        """Returns the session and sequence number of a unique command, or None if it was never executed.

        Raises Broken if it was executed twice.
        """
        seqs = self._executions_of.get(command, ())
        if len(seqs) > 1:
            raise Broken("11", f"{command!r} was made once, but executed {len(seqs)} times, as {seqs}")
        return seqs[0] if seqs else None

    def answered(self, session: int, seq: int, command: bytes, result: Any) -> Any:
        """Checks a result that a client has received. Returns it unencoded, as the state machine returned it."""
        what = f"command {seq} of session {session:x}"
        if (session, seq) not in self._answers:
            raise Broken("11", f"{what} was answered but never executed")
        executed, expected = self._answers[session, seq]
        if executed != command:
            raise Broken("11", f"{executed!r} was executed as {what}, not {command!r}")
        # A result that went through a snapshot is encoded.
        if expected != result and not (type(result) is bytes and self._encoded(expected) == result):
            raise Broken("11", f"{what} was answered {result!r}, not {expected!r}")
        return expected

    def _encoded(self, result: Any) -> Any:
        if type(result) is bytes or self._encoder is None:
            return result
        return self._encoder.encode_result(result)

    @cached_property
    def _encoder(self) -> BatchStateMachine | None:
        return interfaces_of(self.workload.machine()).batch


class WatchedMachine(MachineWrapper):
    """Wraps a state machine, and reports each execution for checking."""

    def __init__(
        self, host: NodeId, machine: StateMachine, executions: Executions, marks: Marks | None = None
    ) -> None:
        super().__init__(machine)
        self._host = host
        self._executions = executions
        self.marks = marks
        """None if this scenario needs no marks."""
        self.ran = 0
        """Number of runs executed in the present slot."""
        self._begun: tuple[list[bytes], list[Any]] = [], []
        """The commands and results so far of a run that the machine gets one command at a time."""

    def apply(self, command: bytes, at: Position) -> bytes:
        result: bytes = self.machine.apply(command, at)
        commands, results = self._begun
        commands.append(command)
        results.append(result)
        if len(commands) >= self._executions.length_of(at.slot, self.ran):
            self._begun = [], []
            self._report(Position(at.slot, at.index + 1 - len(commands)), commands, results)
        return result

    def apply_batch(self, commands: Sequence[bytes], at: Position) -> list[Any]:
        return self._report(at, commands, self.machine.apply_batch(commands, at))

    def apply_as(self, caller: Caller, commands: Sequence[bytes], at: Position) -> list[Any]:
        return self._report(at, commands, self.machine.apply_as(caller, commands, at), caller)

    def apply_effects(
        self, caller: Caller | None, commands: Sequence[bytes], effects: Sequence[bytes], at: Position
    ) -> list[Any]:
        return self._report(at, commands, self.machine.apply_effects(caller, commands, effects, at), caller)

    def _report(
        self, at: Position, commands: Sequence[bytes], results: list[Any], caller: Caller | None = None
    ) -> list[Any]:
        self._executions.executes(self._host, at, self.ran, commands, results, caller)
        self.ran += 1
        return results

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        self.machine.time_out(timeouts, at)
        self._report_timeouts(timeouts, at)

    def apply_timeouts(self, timeouts: Sequence[Timeout], effects: Sequence[bytes], at: Position) -> bool:
        are_fresh: bool = self.machine.apply_timeouts(timeouts, effects, at)
        self._report_timeouts(timeouts, at)
        return are_fresh

    def _report_timeouts(self, timeouts: Sequence[Timeout], at: Position) -> None:
        self._executions.times_out(self._host, at, self.ran, timeouts)
        self.ran += 1

    def snapshot(self) -> Iterable[bytes]:
        slices: Iterable[bytes] = self.machine.snapshot()
        return slices if self.marks is None else self.marks.prepend_to(slices)

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.machine.restore(chunks if self.marks is None else self.marks.strip_from(chunks))

    def digest(self) -> bytes:
        """Returns a digest without the flaw (marks.py), which changes no answer."""
        digest: bytes = self.machine.digest()
        return digest if self.marks is None else digest + bytes([self.marks.beginning])

    def running_digest(self) -> bytes:
        digest: bytes = self.machine.running_digest()
        return digest if self.marks is None else digest + self.marks.packed()
