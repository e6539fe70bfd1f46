"""Undoes the commands that abort, or that set a code (terms of format 4).

An abort causes an undo only if its command may have written (``services/write_checks/``). Otherwise the command stays
in the undo log like one that has succeeded. So a write that the checks miss is kept alike by every member.

Members may differ in whether they undo, because one may write to fill its own cache. No result depends on that.
"""

from typing import Any

from paxos_rsm.services.machine.execution import execute_command
from paxos_rsm.services.machine.local_state import LocalState
from paxos_rsm.services.machine.service import UsersService
from paxos_rsm.services.machine.steps import Steps
from paxos_rsm.services.machine.undo_log import UndoLog
from paxos_rsm.services.messages.calls import SUCCESS_PREFIX, decode_call
from paxos_rsm.services.messages.schema import UserMethod, schema_of
from paxos_rsm.services.write_checks import CheckedProgram, CommandWatch

REMEDY = "It has aborted after a possible write ({}). An abort before the first write needs no undo"
UNCHECKED = "a method without write checks"


class Aborts:
    """Runs the commands whose aborts the terms undo.

    A burst of such commands must not fill a slot with undos. So if a method aborts for the second time in a slot, and
    that command has really written to the state, the method's later commands in the slot are deferred. The first abort
    is exempt, because learning that for certain takes a watch of the whole command and a search.
    """

    def __init__(self, steps: Steps, undo_log: UndoLog, local: LocalState, program: CheckedProgram) -> None:
        self._steps = steps
        self._undo_log = undo_log
        self._local = local
        self._program = program
        self._watch = CommandWatch(undo_log.declaration)
        names = [method.name for method in schema_of(undo_log.declaration.cls).served.values()]
        self._never_aborting = {name for name in names if not program.may_abort(name)}

    def run(
        self,
        machine: UsersService,
        method: UserMethod,
        slot: int,
        command: bytes,
        arguments: tuple[Any, ...],
        size_bytes: int,
    ) -> bytes:
        """Like ``Steps.run`` with ``execute_command``."""
        steps, watch, path = self._steps, self._watch, method.path
        has_aborted_before = steps.aborted_in.get(path) == slot
        is_watched = method.name not in self._never_aborting
        if is_watched:
            watch.begin(machine, keeps_targets=has_aborted_before)
        try:
            result = steps.run(machine, path, slot, execute_command, arguments, size_bytes)
        finally:
            targets = watch.end() if is_watched else ()
        if result.startswith(SUCCESS_PREFIX):
            return result

        steps.aborted_in[path] = slot
        place = UNCHECKED
        if is_watched and self._program.is_complete:
            place = watch.place_of_write(getattr(machine, method.name))
        if place:
            self._local.rests.note_cause(path, decode_call(command).request)
            self._local.observer.note_undone_abort(place)
            if not has_aborted_before:
                self._undo(machine, path, slot, place)
            elif watch.is_any_stored(machine, targets):
                self._undo(machine, path, slot, place)
                steps.undone_in[path] = slot
            else:  # unknown code may have written
                changed_dump = self._undo_log.try_dump(machine)
                self._undo(machine, path, slot, place)
                if changed_dump != self._undo_log.try_dump(machine):
                    steps.undone_in[path] = slot
        return result

    def _undo(self, machine: UsersService, path: str, slot: int, place: str) -> None:
        self._undo_log.steps.pop()
        self._steps.take_back(machine, path, slot, REMEDY.format(place))
