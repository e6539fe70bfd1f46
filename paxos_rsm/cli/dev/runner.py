"""Executes the entries of the journal on the user's machine, for ``paxos-rsm dev``."""

from bdb import BdbQuit
from collections.abc import Callable, Hashable, Mapping
from contextlib import AbstractContextManager
from typing import Any

from paxos_rsm.cli.dev.background import BackgroundPrinter
from paxos_rsm.cli.dev.journal import JournalEntry
from paxos_rsm.cli.dev.muting import muted
from paxos_rsm.cli.dev.printer import CallPrinter
from paxos_rsm.cli.dev.terminal import readable
from paxos_rsm.machines.base import Position, StateMachine, Timeout
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.services.machine.execution import RAISED
from paxos_rsm.services.machine.observer import CallObserver, Responses
from paxos_rsm.services.messages.calls import decode_result
from paxos_rsm.services.messages.schema import UserMethod
from paxos_rsm.util.printable import printable
from paxos_rsm.util.tracebacks import users_traceback


class EntryRunner(CallObserver):
    """Runs new entries and replayed ones in the same way, so that their results can be compared.

    A service catches the exceptions of its methods. As the service's observer, the runner keeps the latest exception
    until its traceback is taken, or the next entry begins.
    """

    def __init__(self, machine: StateMachine, printer: CallPrinter) -> None:
        self._machine = machine
        self._timers = interfaces_of(machine).timed
        self._printer = printer
        self._exception: Exception | None = None
        self._written_attribute: str | None = None
        self.background: BackgroundPrinter | None = None
        """Gets the scheduled commands that run. None during the replay."""

    def execute(self, entry: JournalEntry, call: Callable[..., Any]) -> JournalEntry:
        """Returns the entry with its result on this code. ``call(method, *arguments)`` must call the user's method."""
        self.forget_exception()
        at = Position(entry.slot, entry.position)
        if entry.is_command:
            return self._execute_command(entry, at, call)
        if self._timers is not None:  # an edit may have changed the base class
            timeouts = [Timeout(timer, armed) for timer, armed in entry.timeouts]
            call(self._timers.time_out, timeouts, at)
        return entry

    def _execute_command(self, entry: JournalEntry, at: Position, call: Callable[..., Any]) -> JournalEntry:
        command = bytes.fromhex(entry.command)
        result = call(self._machine.apply, command, at)
        if type(result) is not bytes:
            raise TypeError(f"apply must return bytes, not {type(result).__name__}")
        result = self.with_exception_text(result)
        if entry.answer and result.hex() == entry.result:  # a replay saves the time to write the same answer
            return entry
        return entry._replace(result=result.hex(), answer=self._printer.answer_of(command, result))

    # ---- the latest exception ------------------------------------------------------------------------------

    def with_exception_text(self, result: bytes) -> bytes:
        """Adds the exception to the result of a method that raised. A cluster cannot, because the text may vary."""
        if self._exception is None:
            return result
        decoded = decode_result(result)
        if decoded.details != RAISED:
            return result
        decoded.details = readable(printable(f"the method raised {self._exception!r}"))
        return decoded.SerializeToString()

    @property
    def was_quit_in_debugger(self) -> bool:
        """Whether the debugger's ``q`` has ended the latest call."""
        return isinstance(self._exception, BdbQuit)

    def take_traceback(self) -> list[str]:
        """Returns the user's lines of the latest exception, and forgets it. Empty if there is none."""
        exception = self._exception
        if exception is None:
            return []
        self.forget_exception()
        return users_traceback(exception)

    def forget_exception(self) -> None:
        self._exception = None

    def take_written_attribute(self) -> str | None:
        """Returns the attribute whose change has failed the latest query, and forgets it."""
        attribute, self._written_attribute = self._written_attribute, None
        return attribute

    # ---- what a service calls ------------------------------------------------------------------------------

    def note_exception(self, error: Exception) -> None:
        self._exception = error

    def note_scheduled_call(self, method: str, key: Hashable, args: Mapping[str, Any]) -> None:
        if self.background is not None:
            self.background.note_call(method, key, args)

    def note_postponed_call(
        self, method: str, key: Hashable, entry: Mapping[str, Any], error: Exception
    ) -> None:
        if error is self._exception:  # its own line has the traceback
            self.forget_exception()
        if self.background is not None:
            self.background.note_failure(method, key, entry, error)

    def note_writing_query(self, method: UserMethod, attribute: str) -> None:
        self._written_attribute = attribute

    def repeating(self) -> AbstractContextManager[None]:
        return muted()

    def watch_responses(self, method: UserMethod, request: bytes, responses: Responses) -> Responses:
        return self._printer.print_responses(method, request, responses)
