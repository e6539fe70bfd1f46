"""One attempt of a task: from the result of the command that has started it, to the command with its outcome."""

import logging
from collections.abc import Collection, Hashable, Iterable
from inspect import getattr_static, isasyncgen, iscoroutine, isfunction, isgenerator
from typing import Any, NoReturn
from uuid import UUID

from paxos_rsm.services.machine.context import ContextMisused
from paxos_rsm.services.machine.scheduling.decorators import (
    CallOrder,
    ScheduledMethod,
    TaskCall,
    TaskMethod,
)
from paxos_rsm.services.messages.calls import FINISH_TASK, START_TASKS, encode_call, response_of
from paxos_rsm.services.state.declared.classes import StateClasses
from paxos_rsm.services.state.declared.marked_methods import MarkedMethod
from paxos_rsm.services.state.declared.problems import Unsavable
from paxos_rsm.services.state.declared.values import decode_values, encode_values
from paxos_rsm.v1.servicer_pb2 import TaskAttempts, TaskOutcome, TaskStart

__tracebackhide__ = True  # pytest: show only the user's lines

log = logging.getLogger(__name__)

FAILED = "attempt %d of the task %s with the ID %s has failed with %s: %s"
BUG_ERRORS = (AttributeError, NameError, TypeError)
"""The exceptions that mean a bug in a task, and not an outage. They are retried too, but they fail a test."""
HAS_BUG = "the task {} has a bug, which no retry will fix: {}: {}"
DROPPED = (
    "the task {} has raised an exception after it had scheduled {}, so that call is dropped. Do the I/O first, and "
    "then schedule and return. For a second step, schedule another task"
)
RETURNED = (
    "the task {} has returned a {}, which nothing receives. To store a result, pass it to a command with "
    "self.method.schedule(...), and return None"
)
NOT_BEGUN = (
    "it has returned a coroutine or a generator, whose code never runs. Use a plain `def`, or asyncio.run"
)
TOO_LATE = (
    "the task {} has already ended, so this call is not scheduled. Wait for your threads before you return"
)
NO_STATE = (
    "a task cannot use self.{}. Pass what it needs as arguments, and keep clients and constants in a module"
)


class TaskClass:
    """A task with what its attempts need of the service's class."""

    def __init__(self, service: type, classes: StateClasses, method: TaskMethod[Any]) -> None:
        self.service = service
        self.classes = classes
        self.method = method

    def start_command(
        self, count: int, busy_keys: Collection[Hashable] = (), late_ids: Iterable[UUID] = ()
    ) -> bytes:
        """Asks for up to ``count`` attempts. ``servicer.proto`` explains the other arguments."""
        method = self.method
        start = TaskStart(
            task=method.name,
            count=count,
            hold_ms=[method.timeout_ms + each for each in method.backoff_ms],
            busy_keys=encode_values(self.classes, {"keys": list(busy_keys)}),
            late_ids=[each.bytes for each in late_ids],
        )
        return encode_call(START_TASKS, start.SerializeToString())

    def attempts_in(self, result: bytes) -> list["TaskAttempt"]:
        """Returns those that a Start has begun. Raises StatusError if it was refused."""
        return [TaskAttempt(self, each) for each in TaskAttempts.FromString(response_of(result)).attempts]


class TaskAttempt:
    """An attempt that the log has counted. It shares nothing with the state, and is its own CallScheduler."""

    def __init__(self, task: TaskClass, started: TaskAttempts.Attempt) -> None:
        values = decode_values(task.classes, started.values)
        self.task = task
        self.id = UUID(bytes=started.id)
        self.key: Hashable = values.get("key", self.id)
        self.args: dict[str, Any] = values["args"]
        self.call = TaskCall(str(self.id), started.number, started.error)
        self.due_again_ms = started.due_ms
        """The logged time from which the call may get another attempt, unless an outcome arrives."""
        self.mistake: str | None = None
        """Describes a bug in the method, as opposed to an outage. A tester fails at it."""
        self.error: BaseException | None = None
        """What the method has raised. It is only kept with a mistake."""
        self._calls: list[TaskOutcome.Call] = []
        self._has_ended = False

    def run(self) -> bytes:
        """Calls the user's method in this thread, and returns the command with its outcome."""
        method = self.task.method
        try:
            result = method.function(_TaskSelf(self), self.call, **self.args)
            _require_done(result)
        except (Exception, SystemExit) as error:
            if self._calls:
                self._note_mistake(DROPPED.format(method.name, self._calls[0].method), error)
            elif isinstance(error, ContextMisused):
                self._note_mistake(str(error), error)
            elif isinstance(error, BUG_ERRORS):
                self._note_mistake(HAS_BUG.format(method.name, type(error).__name__, error), error)
            return self.failure(error)
        finally:
            self._has_ended = True
        if result is not None:
            self._note_mistake(RETURNED.format(method.name, type(result).__name__), None)
        return self.success()

    def success(self) -> bytes:
        """Returns the command that ends the call, with what the method has scheduled."""
        return self._finish_command(calls=self._calls)

    def failure(self, error: BaseException) -> bytes:
        """Logs an error, and returns the command that reports it. That omits its text, which may have secrets."""
        method, number, name = self.task.method, self.call.attempt, type(error).__name__
        shows_traceback = number == 1 and error.__traceback__ is not None
        log.warning(
            FAILED, number, method.name, self.id, name, error, exc_info=error if shows_traceback else None
        )
        retry_ms = method.backoff_ms[min(number, len(method.backoff_ms)) - 1]
        return self._finish_command(error=name, retry_ms=retry_ms)

    def _note_mistake(self, text: str, error: BaseException | None) -> None:
        log.error("%s", text)
        self.mistake = text
        self.error = error

    def _finish_command(self, **fields: Any) -> bytes:
        outcome = TaskOutcome(
            task=self.task.method.name, id=self.id.bytes, attempt=self.call.attempt, **fields
        )
        return encode_call(FINISH_TASK, outcome.SerializeToString())

    # ---- what the method calls -----------------------------------------------------------------------------

    def add(self, service: Any, order: CallOrder) -> None:
        if order.key is not None:
            raise ContextMisused(
                f"a task cannot give self.{order.method} a key. Schedule a command that does"
            )
        try:
            args = encode_values(self.task.classes, order.args)
        except Unsavable as error:
            raise ContextMisused(f"the arguments of {order.method} cannot be saved: {error}") from None
        call = TaskOutcome.Call(method=order.method, args=args, at_ms=order.at_ms, after_ms=order.after_ms)
        if self._has_ended:
            log.error("%s", TOO_LATE.format(self.task.method.name))  # a pool of threads hides the exception
            raise ContextMisused(TOO_LATE.format(self.task.method.name))
        self._calls.append(call)

    def cancel(self, service: Any, method: str, key: Hashable) -> NoReturn:
        raise ContextMisused(f"a task cannot use self.{method}.cancel. Schedule a command that does")

    def check_direct_call(self, method: MarkedMethod) -> NoReturn:
        raise ContextMisused(f"in a task, write self.{method.name}.schedule(...)")


def _require_done(result: object) -> None:
    """A decorator can hide an ``async def`` or a ``yield`` from ``@task``."""
    if iscoroutine(result):
        result.close()  # or Python would add a warning
    if iscoroutine(result) or isgenerator(result) or isasyncgen(result):
        raise TypeError(NOT_BEGUN)


class _TaskSelf:
    """The ``self`` of a task. It has the class's functions and marked methods, and nothing that looks like state."""

    __slots__ = ("attempt",)

    def __init__(self, attempt: TaskAttempt) -> None:
        object.__setattr__(self, "attempt", attempt)

    def __getattribute__(self, name: str) -> Any:
        attempt = object.__getattribute__(self, "attempt")
        if name == "_rsm_scheduler":
            return attempt
        service = attempt.task.service
        if name == "__class__":  # super() checks it
            return service
        attribute = getattr_static(service, name, None)
        if isfunction(attribute) or isinstance(attribute, ScheduledMethod | staticmethod | classmethod):
            return attribute.__get__(self, service)
        raise ContextMisused(NO_STATE.format(name))

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise ContextMisused(NO_STATE.format(name))
