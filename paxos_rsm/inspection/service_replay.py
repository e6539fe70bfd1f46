"""Replays the log of a service without running a call and its repetition.

The log has every attempt of a call, but not its result. After an exception, the later commands of that method in the
slot get "not executed" (protocol.md, "The undo"), and their callers may repeat them. A skipped command or changed code
can remove or add such an exception, which must not change which attempts count.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any

from paxos_rsm.core.codec.frames import decode_frame
from paxos_rsm.core.paxos.types import Batch, Slot, split_frames
from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import Caller, Position
from paxos_rsm.machines.frames import Frame
from paxos_rsm.server.bootstrap.replaying import LogReplay
from paxos_rsm.server.bootstrap.stored_log import StoredLog
from paxos_rsm.servicer.machine.service_machine import (
    ServiceMachine,
    declared_codec_of,
    local_state_of,
    upgrades_of,
)
from paxos_rsm.servicer.messages.calls import STARTING, decode_call, key_in, metadata_of

FIRST_PASS = (
    "the log first runs without --skip, to find the commands that were not executed. If a command hangs, stop before "
    "its slot with --until instead"
)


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
        elif not key:
            self._note_run(command, at, shares_slot=shares_slot)
        return result

    def _note_run(self, command: bytes, at: Position, *, shares_slot: bool) -> None:
        earlier = self._doubtful.get(command)
        if earlier is not None and earlier.slot < at.slot and self.possible_repetition is None:
            self.possible_repetition = earlier, at
        terms = upgrades_of(self._service).terms
        if shares_slot and terms is not None and terms.undoes_exceptions:
            self._doubtful.setdefault(command, at)


def _ignore(_line: str) -> None:
    pass
