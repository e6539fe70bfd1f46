"""The one way by which the log changes a service's state.

A *step* is a command, a run of ``on_deadline``, a scheduled command, or another change to the pending calls.

A step is a function with its arguments. It is called as ``function(machine, inputs, *arguments)``, and:

1. It gets its own microsecond, and logged clocks and random values. Before format 3, it gets neither.
2. If it returns, the undo log keeps it, and a later undo may call it again. So its arguments must hold no object of
   the state, and it must change nothing but the state. Its result must be hashable.
3. If it raises StepFailed, the exception is reported, and its changes are undone if the terms say so. A batch of
   scheduled commands takes these parts one by one, so that its failures share an undo.
4. A RecursionError counts as StepFailed if every member must raise it. Any other exception stops the member.
"""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, TypeVar

from paxos_rsm.machines.upgrade import FORMAT, THIRD_FORMAT
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.machine import execution
from paxos_rsm.services.machine.host_errors import HOST_ERRORS, on_new_stack
from paxos_rsm.services.machine.local_state import LocalState
from paxos_rsm.services.machine.service import UsersService
from paxos_rsm.services.machine.sources import LoggedSources, run_step
from paxos_rsm.services.machine.step_failure import StepFailed
from paxos_rsm.services.machine.terms import Terms
from paxos_rsm.services.machine.undo import undo
from paxos_rsm.services.machine.undo_log import UndoLog
from paxos_rsm.services.machine.upgrades import Upgrades
from paxos_rsm.services.messages.calls import failure
from paxos_rsm.services.write_checks import LOOSE, passes_through_cache, stored_loose_value
from paxos_rsm.util.muted_logs import muted_logs
from paxos_rsm.util.running import RUNNING

log = logging.getLogger(__name__)

T = TypeVar("T")

RAISED = "%s raised an exception"
RAISED_AND_KEPT = "%s raised an exception, and its changes so far remain"
REMEDY = "End expected failures with context.abort, which needs no undo before the first write"
OVERFLOW = "a stack overflow"
FAILED = failure(StatusCode.UNKNOWN, execution.RAISED)


class Steps:
    """Runs the steps of one machine.

    Invariant: ``undone_in`` follows from the log alone, even if an undo has not worked on this member.
    """

    def __init__(
        self, upgrades: Upgrades, sources: LoggedSources, undo_log: UndoLog | None, local: LocalState
    ) -> None:
        """Only a declared state has an ``undo_log``."""
        self._upgrades = upgrades
        self._sources = sources
        self.undo_log = undo_log
        self._local = local
        self.undone_in: dict[str, int] = {}
        """By the name of a step, the latest slot in which an undo has ended its turn."""
        self.aborted_in: dict[str, int] = {}
        """By the path of a method, the latest slot in which a command has aborted."""

    @property
    def format(self) -> int:
        terms = self._upgrades.terms
        return 0 if terms is None else terms.format

    def run(
        self,
        machine: UsersService,
        name: str,
        slot: int,
        function: Callable[..., T],
        arguments: tuple[Any, ...],
        arguments_bytes: int = 0,
    ) -> T:
        """Returns the function's result, or passes on its StepFailed. ``name`` is the path of its method."""
        try:
            return self.execute(machine, function, arguments, arguments_bytes, (name, slot))
        except StepFailed as failed:
            terms = self._upgrades.terms
            if terms is not None and terms.undoes_exceptions:
                self.report(machine, name, failed.error, RAISED)
                self.undo(machine, name, slot, REMEDY)
            else:
                self.report(machine, name, failed.error, RAISED_AND_KEPT)
            raise

    def execute(
        self,
        machine: UsersService,
        function: Callable[..., T],
        arguments: tuple[Any, ...],
        arguments_bytes: int = 0,
        place: tuple[str, int] | None = None,
    ) -> T:
        """Like :meth:`run`, but after a StepFailed the caller must report it, and undo it before the next step.

        A step of the user's code has a ``place``, which is its method and its slot.
        """
        if place is not None:
            self._upgrades.results.note_step(place[0])
        terms = self._upgrades.terms
        undo_log = self._prepare_undo(machine, terms)
        time_ms = vars(machine).get("time_ms", 0)  # the property would count this as a read by the user
        RUNNING.step_ms = time_ms
        RUNNING.format = terms_format = 0 if terms is None else terms.format
        local = self._local
        began_at = local.clock()
        try:
            if terms_format < THIRD_FORMAT:
                return function(machine, (time_ms, b"", 0), *arguments)
            inputs = self._sources.next_step(time_ms)
            if terms_format >= FORMAT:  # an older log may have a step that has taken longer than the limit
                local.running_step = place
            try:
                result = run_step(inputs, function, machine, inputs, *arguments)
            except RecursionError as error:
                self._fail_if_inevitable(
                    machine, error, partial(run_step, inputs, function, machine, inputs, *arguments)
                )
                raise
            if LOOSE.values is not None:
                self._refuse_loose_values(machine)
        finally:
            RUNNING.step_ms, RUNNING.format, local.running_step = None, 0, None
        if undo_log is not None:
            step = (function, arguments, inputs, machine.cluster_version, terms_format, hash(result))
            undo_log.add(step, arguments_bytes, local.clock() - began_at)
        return result

    def try_out(
        self,
        machine: UsersService,
        function: Callable[..., Any],
        arguments: tuple[Any, ...],
        place: tuple[str, int],
    ) -> None:
        """Runs a step between a failed one and its undo, only to learn whether it raises StepFailed too."""
        inputs = self._sources.next_step(machine.time_ms)
        step = partial(run_step, inputs, function, machine, inputs, *arguments)
        RUNNING.format = self.format
        if self.format >= FORMAT:
            self._local.running_step = place
        with muted_logs(), self._local.observer.repeating():
            try:
                step()
            except RecursionError as error:
                self._fail_if_inevitable(machine, error, step)
                raise
            finally:
                RUNNING.format, self._local.running_step = 0, None

    def _fail_if_inevitable(
        self, machine: UsersService, error: RecursionError, step: Callable[[], object]
    ) -> None:
        """Raises StepFailed if the step also overflows a new stack.

        The stacks of members differ by a few levels. But each has less room than a new one, so none can then succeed.
        """
        terms, undo_log, local = self._upgrades.terms, self.undo_log, self._local
        if (
            machine.fatal_errors is not HOST_ERRORS
            or undo_log is None
            or not (terms and terms.undoes_exceptions)
        ):
            return
        place, local.running_step = local.running_step, None
        if not undo(machine, undo_log, local, OVERFLOW, REMEDY):
            return
        local.running_step = place
        try:
            on_new_stack(step)
        except RecursionError as overflow:
            if passes_through_cache(error) or passes_through_cache(overflow):
                return
            local.running_step = None
            # How far the step has got depends on the stack, so its changes must not stay.
            if undo(machine, undo_log, local, OVERFLOW, REMEDY):
                raise StepFailed(error, FAILED) from None
        except StepFailed:
            pass  # with a larger stack, its result is another one

    def _refuse_loose_values(self, machine: UsersService) -> None:
        terms, undo_log = self._upgrades.terms, self.undo_log
        if undo_log is None or not (terms and terms.undoes_exceptions):
            LOOSE.values = None
            return
        error = stored_loose_value(undo_log.declaration, machine)
        if error is not None:
            raise StepFailed(error, FAILED)

    def report(self, machine: UsersService, name: str, error: Exception, message: str) -> None:
        """Shows an uncaught exception in the log, to the observer, and in the metrics."""
        with _as_part_of_step(machine):
            log.error(message, name, exc_info=error)
        self._local.observer.note_failed_step(name, error)
        self.count_exception(machine, name)

    def count_exception(self, machine: UsersService, name: str) -> None:
        self._local.exceptions.add(name, machine.time_ms)
        self._upgrades.results.note_exception()

    def undo(self, machine: UsersService, name: str, slot: int, remedy: str) -> None:
        """Takes back all changes since the latest step that has returned. The terms must undo exceptions."""
        self.take_back(machine, name, slot, remedy)
        self.undone_in[name] = slot

    def take_back(self, machine: UsersService, name: str, slot: int, remedy: str) -> None:
        """The part of :meth:`undo` that changes no later result."""
        began_at = self._local.clock()
        if self.undo_log is not None:
            with _as_part_of_step(machine):
                undo(machine, self.undo_log, self._local, name, remedy)
        self._upgrades.undone_slot = slot
        self._local.rests.add(name, began_at, self._local.clock())

    def _prepare_undo(self, machine: UsersService, terms: Terms | None) -> UndoLog | None:
        """Returns None unless the terms undo exceptions."""
        if self.undo_log is None:
            return None
        if terms is None or not terms.undoes_exceptions:
            self.undo_log.begin_with(None)
            return None
        self.undo_log.prepare(machine)
        return self.undo_log

    def begin_new_format(self, machine: Any) -> None:
        """Forgets what has come about under the earlier rules, and may have another order of sets on each member."""
        if self.undo_log is None:
            return
        dump = self.undo_log.try_dump(machine)
        if dump is None:
            self.undo_log.begin_with(None)
            return
        machine.load(dump)  # drops each cached property
        self.undo_log.begin_with(dump)

    def begin_after_load(self, dump: bytes | None) -> None:
        """Call this when a snapshot has replaced the state. ``dump`` is None if it had to be converted."""
        self.aborted_in.clear()
        self.undone_in.clear()  # a cluster that was restored from a backup repeats slots
        self._upgrades.undone_slot = 0
        if self.undo_log is not None:
            self.undo_log.begin_with(dump)


@contextmanager
def _as_part_of_step(machine: UsersService) -> Iterator[None]:
    """Lets a server mark the log lines that it repeats after a restart."""
    RUNNING.step_ms = machine.time_ms
    try:
        yield
    finally:
        RUNNING.step_ms = None
