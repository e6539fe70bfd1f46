"""Replays the log of a service without running a call and its repetition.

The log has every attempt of a call, but not its result. After an exception, the later commands of that method in the
slot get "not executed" (protocol.md, "The undo"), and their callers may repeat them. A skipped command or changed code
can remove or add such an exception, which must not change which attempts count.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import Caller, Position
from paxos_rsm.machines.frames import Frame
from paxos_rsm.paxos.types import Batch, Slot, split_frames
from paxos_rsm.server.bootstrap.replaying import LogReplay
from paxos_rsm.server.bootstrap.stored_log import StoredLog
from paxos_rsm.services.machine.observer import CallObserver
from paxos_rsm.services.machine.scheduling.schedule import CallSchedule
from paxos_rsm.services.machine.scheduling.task_commands import COUNTED
from paxos_rsm.services.machine.service_machine import (
    ServiceMachine,
    declared_codec_of,
    local_state_of,
    upgrades_of,
)
from paxos_rsm.services.messages.calls import (
    STARTING,
    decode_call,
    key_in,
    metadata_of,
)
from paxos_rsm.services.messages.task_text import failure_text, task_request_in
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.testing.inspection.pending_calls import arguments_text, schedule_of
from paxos_rsm.util.printable import printable
from paxos_rsm.v1.servicer_pb2 import TaskOutcome, TaskStart

FIRST_PASS = (
    "the log first runs without --skip, to find the commands that were not executed. If a command hangs, stop before "
    "its slot with --until instead"
)


class _ScheduledCallLines(CallObserver):
    """Shows scheduled commands. They have no index in their slot, and cannot be skipped."""

    def __init__(self, machine: ServiceMachine, schedule: CallSchedule, show: Callable[[str], None]) -> None:
        self._machine = machine
        self._schedule = schedule
        self._show = show

    def note_scheduled_call(self, method: str, key: Hashable, args: Mapping[str, Any]) -> None:
        self._show(f"> {self._name_of(method, args)}")

    def note_postponed_call(
        self, method: str, key: Hashable, entry: Mapping[str, Any], error: Exception
    ) -> None:
        failure = failure_text(repr(error), entry["due_ms"] - self._machine.time_ms)
        self._show(f"< {self._name_of(method, entry['args'])} {failure}")

    def _name_of(self, method: str, args: Mapping[str, Any]) -> str:
        return f"scheduled {type(self._machine).__name__}/{method} {arguments_text(self._schedule, args)}"


class ServiceReplay(LogReplay):
    def __init__(
        self, log: StoredLog, machine: ServiceMachine, skip: Iterable[Position], show: Callable[[str], None]
    ) -> None:
        super().__init__(log, machine, skip, show)
        self._service = machine
        self._original: ServiceReplay | None = None
        """A replay from the same state that skips nothing, until it has run."""
        self._unexecuted: set[Position] = set()
        """The commands that get "not executed"."""
        self._skipped_keys: set[tuple[str, Any]] = set()
        """The method and the idempotency key of each skipped call. Its later attempts are skipped too."""
        self._latest_slots: dict[str, Slot] = {}
        """By method, the slot of its latest command."""
        self._doubtful: dict[bytes, Position] = {}
        """The commands without a key that have run after another one of their method in their slot."""
        self.possible_repetition: tuple[Position, Position] | None = None
        """The first such command that has run again in a later slot, and the position of that run."""
        self._finished_ids: set[bytes] = set()
        """The calls of tasks that have had a success."""
        self.unmatched_successes: list[Position] = []
        """The logged successes of tasks that have found no call."""
        schedule = schedule_of(machine)
        if schedule is not None:
            local_state_of(machine).observer = _ScheduledCallLines(machine, schedule, self._show_in_slot)

    def _show_in_slot(self, text: str) -> None:
        self._show(printable(f"{self.applied_slot + 1} {text}"))

    def begin(self, base: Slot) -> None:
        super().begin(base)
        if self.to_skip and declared_codec_of(self._service) is not None:  # no other state has an undo
            machine = type(self._service)()
            self._log.check(machine)
            self._original = ServiceReplay(self._log, machine, skip=(), show=_ignore)
            self._original.begin(base)

    def run_through(self, last_slot: Slot, report: Callable[[str], object]) -> None:
        self._learn_from_original(last_slot, report)
        super().run_through(last_slot, report)

    def _learn_from_original(self, last_slot: Slot, report: Callable[[str], object]) -> None:
        """Makes this replay refuse exactly the attempts that a replay without skips refuses."""
        original, self._original = self._original, None
        if original is None:
            return
        shared_slot = self._last_shared_slot(last_slot)
        if not shared_slot:
            return
        report(FIRST_PASS)
        with suppress(MachineFailed):  # the servers have stopped there too
            original.run_through(shared_slot, report=_ignore)
        self._unexecuted = original._unexecuted  # noqa: SLF001
        local_state_of(self._service).limits_undos = False

    def _last_shared_slot(self, last_slot: Slot) -> Slot:
        """Returns the last slot with several commands, from the first skip on, or 0."""
        for slot in reversed(range(min(self.to_skip).slot, last_slot + 1)):
            entry = self._log.directory.recovered.slots[slot].entry
            frames = map(decode_frame, split_frames(entry.data) if isinstance(entry, Batch) else ())
            if sum(len(each.commands) for each in frames if isinstance(each, Frame)) > 1:
                return slot
        return 0

    def _run(self, commands: Sequence[bytes], at: Position, caller: Caller | None) -> list[Any]:
        return [
            self._run_one(command, Position(at.slot, index), caller)
            for index, command in enumerate(commands, at.index)
        ]

    def _run_one(self, command: bytes, at: Position, caller: Caller | None) -> Any:
        call = decode_call(command)
        key = key_in(metadata_of(call.metadata))
        if key and at in self.to_skip:
            self._skipped_keys.add((call.path, key))
        elif (call.path, key) in self._skipped_keys:
            self.to_skip.add(at)
        shares_slot = self._latest_slots.get(call.path) == at.slot
        self._latest_slots[call.path] = at.slot

        if at in self.to_skip:
            return super()._run([command], at, caller)[0]
        if at in self._unexecuted:
            self._print(at, ">", command)
            self._print(at, "<", command, STARTING)
            return STARTING
        [result] = super()._run([command], at, caller)
        if result == STARTING:
            self._unexecuted.add(at)
        elif (request := task_request_in(command)) is not None:  # no undo delays these
            self._note_task_command(request, result, at)
        elif not key:
            self._note_run(command, at, shares_slot=shares_slot)
        return result

    def _note_task_command(self, request: TaskStart | TaskOutcome, result: bytes, at: Position) -> None:
        if isinstance(request, TaskStart) or request.error or request.id in self._finished_ids:
            return
        self._finished_ids.add(request.id)
        if result != COUNTED:
            self.unmatched_successes.append(at)

    def _note_run(self, command: bytes, at: Position, *, shares_slot: bool) -> None:
        earlier = self._doubtful.get(command)
        if earlier is not None and earlier.slot < at.slot and self.possible_repetition is None:
            self.possible_repetition = earlier, at
        terms = upgrades_of(self._service).terms
        if shares_slot and terms is not None and terms.undoes_exceptions:
            self._doubtful.setdefault(command, at)


def _ignore(_line: str) -> None:
    pass
