"""Prints each new call of ``paxos-rsm dev``: its line, its traceback, what it has changed, and then any warnings."""

import time
from collections.abc import Callable

from paxos_rsm.cli.dev.calls import DevCall, DevCallKind
from paxos_rsm.cli.dev.checks import CallChecks, SeenState
from paxos_rsm.cli.dev.printer import CallPrinter
from paxos_rsm.cli.dev.runner import EntryRunner
from paxos_rsm.cli.dev.stalls import StallWatch
from paxos_rsm.cli.dev.terminal import say_call
from paxos_rsm.services.messages.calls import decode_result
from paxos_rsm.services.port.counts import SENT_AGAIN
from paxos_rsm.util.tracebacks import users_traceback

QUERY_HAS_CHANGED = "the query {} has changed the state, which would change only one member"
FAILED_AFTER_CHANGE = "{} has failed after a change, which stays"


class CallReporter:
    """Surrounds a call with the checks, and prints what has happened. It never changes a result or an exception."""

    def __init__(
        self,
        runner: EntryRunner,
        printer: CallPrinter,
        checks: CallChecks,
        stalls: StallWatch,
        *,
        is_service: bool,
    ) -> None:
        self._runner = runner
        self._printer = printer
        self._checks = checks
        self._stalls = stalls
        self._is_service = is_service

    def run(self, call: DevCall, execute: Callable[[], bytes]) -> bytes:
        before = self._checks.before_call()
        began_s = time.monotonic()
        self._stalls.note_start(call.name)
        try:
            result = execute()
        except Exception as error:
            _say_exception(call, error, took_s=time.monotonic() - began_s)
            raise
        finally:
            self._stalls.note_end()
        self._say_outcome(call, result, before, took_s=time.monotonic() - began_s)
        self._checks.say_warnings()
        return result

    def _say_outcome(self, call: DevCall, result: bytes, before: SeenState | None, took_s: float) -> None:
        if self._runner.was_quit_in_debugger:  # that is no mistake in the code
            self._runner.forget_exception()
            warning = None
        else:
            warning = self._warning_if_changed(call, result)
        attribute = self._runner.take_written_attribute()
        if attribute is not None:  # the service has taken the change back, so the checks cannot see it
            self._checks.warn(QUERY_HAS_CHANGED.format(call.method), f"self.{attribute}")
        details = self._runner.take_traceback()
        details += self._checks.after_call(call.kind, before, warning)
        if call.kind is DevCallKind.SCHEDULED:
            self.say_scheduled_commands(details)
        elif call.kind is DevCallKind.TIMEOUTS:
            say_call(call.name, "", took_s, *details)
            self.say_scheduled_commands([])
        elif details or not self._is_silent(call, result):
            say_call(call.name, self._printer.answer_of(call.request, result), took_s, *details)

    def say_scheduled_commands(self, changes: list[str]) -> None:
        if self._runner.background is not None:
            self._runner.background.say_commands(changes)

    def _warning_if_changed(self, call: DevCall, result: bytes) -> str | None:
        """Returns the warning for a call that must have left the state alone, or None if it may change the state."""
        if call.kind is DevCallKind.QUERY:
            return QUERY_HAS_CHANGED.format(call.method)
        if self._is_service and decode_result(result).code:
            return FAILED_AFTER_CHANGE.format(call.method)
        return None

    def _is_silent(self, call: DevCall, result: bytes) -> bool:
        """Whether a service's query has no outcome for its caller yet, and thus gets no line."""
        if call.kind is not DevCallKind.QUERY or not self._is_service:
            return False
        if result.endswith(SENT_AGAIN):  # a ServiceChannel has tried a command as a query
            return True
        decoded = decode_result(result)
        has_outcome = decoded.HasField("response") or decoded.code or decoded.streamed
        return not has_outcome


def _say_exception(call: DevCall, error: Exception, took_s: float) -> None:
    """Only a query gets its traceback here. Any other exception ends the worker, which then prints it."""
    traceback = users_traceback(error) if call.kind is DevCallKind.QUERY else []
    say_call(call.name, f"raised {type(error).__name__}", took_s, *traceback)
