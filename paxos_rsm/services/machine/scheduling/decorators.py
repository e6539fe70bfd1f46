"""``@scheduled`` and ``@task``, which mark the methods that a service calls by itself, now or later."""

import math
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from functools import partial
from typing import Any, Generic, NamedTuple, Never, Protocol, Self, TypeAlias, TypeVarTuple, overload

from paxos_rsm.services.state.declared.marked_methods import MarkedMethod
from paxos_rsm.util.cron import CronTimes

__tracebackhide__ = True  # pytest: show only the user's lines

Ts = TypeVarTuple("Ts")
Duration: TypeAlias = float | timedelta
"""A number counts as seconds."""

BACKOFF_S = (1, 2, 4, 8, 15, 30, 60, 120, 300)
EPOCH = datetime.fromtimestamp(0, UTC)
MILLISECOND = timedelta(milliseconds=1)
NEVER_MS = (datetime.max.replace(tzinfo=UTC) - EPOCH) // MILLISECOND
"""The latest time of a call, which is the end of the year 9999."""
EVERY = 'write every=60 for seconds, or every="0 3 * * *" with a time zone such as tz="UTC"'
NAMED_ARGUMENT = (
    "self.{}.schedule has no option {}. Pass the method's arguments by position, and then at, after or key"
)
UNKNOWN_OPTION = (
    "@task has no option {}. To repeat a task, schedule it in a method with @scheduled(every=...). To limit its "
    "retries, check call.attempt"
)


@dataclass(frozen=True)
class TaskCall:
    """What a task gets as ``call``."""

    id: str
    """The same in all attempts. Give it to the other system as an idempotency key."""
    attempt: int
    """The number of this attempt, from 1."""
    error: str
    """Why the previous attempt failed, or empty in the first one.

    It is the name of the exception's class, ``TimeoutError``, or ``Interrupted`` if the attempt's member has stopped.
    """


class CallOrder(NamedTuple):
    """What ``schedule`` was asked for. The call is due ``after_ms`` after the logged time, but not before ``at_ms``."""

    method: str
    key: Hashable
    args: dict[str, Any]
    at_ms: int
    after_ms: int


class CallScheduler(Protocol):
    """Takes the orders of a command, or those of a task's attempt. A ``self`` has it as ``_rsm_scheduler``."""

    def add(self, service: Any, order: CallOrder) -> None: ...

    def cancel(self, service: Any, method: str, key: Hashable) -> bool: ...

    def check_direct_call(self, method: MarkedMethod) -> None: ...


class ScheduledMethod(MarkedMethod, Generic[*Ts]):
    """A method with :func:`scheduled`, as an attribute of its class."""

    interval_ms = 0
    cron: CronTimes | None = None

    def __init__(
        self,
        function: Callable[..., None],
        every: Duration | str | None = None,
        tz: str | tzinfo | None = None,
    ) -> None:
        super().__init__(function)
        if isinstance(every, str):
            self._repeat_by_cron(every, tz)
        elif tz is not None:
            raise TypeError(f"only a cron expression has a time zone: {EVERY}")
        elif every is not None:
            self.interval_ms = _positive_ms("every", every)
            self.every = f"{self.interval_ms} ms"
        if self.every and self.required:
            raise TypeError(
                f"{function.__name__} repeats, so its parameter {min(self.required)} needs a default"
            )

    def _repeat_by_cron(self, expression: str, tz: str | tzinfo | None) -> None:
        if tz is None:
            raise TypeError(f"every={expression!r} must be a cron expression with a time zone: {EVERY}")
        self.cron = CronTimes(expression, tz)
        self.every = self.cron.text.removeprefix("0 ")  # the usual five fields, unless it has seconds

    def arguments_of(self, args: tuple[Any, ...]) -> dict[str, Any]:
        """Names the arguments of ``schedule``. Raises TypeError."""
        if not len(self.required) <= len(args) <= len(self.parameters):
            raise TypeError(
                f"self.{self.name}.schedule needs the arguments ({', '.join(self.parameters)}), but got {len(args)}"
            )
        return dict(zip(self.parameters, args, strict=False))

    @overload
    def __get__(self, service: None, owner: type | None = None) -> Self: ...
    @overload
    def __get__(self, service: object, owner: type | None = None) -> "BoundScheduled[*Ts]": ...
    def __get__(self, service: object, owner: type | None = None) -> Any:
        return self if service is None else BoundScheduled(self, service)


class TaskMethod(ScheduledMethod[*Ts]):
    """A method with :func:`task`. Only the member that runs an attempt reads these limits."""

    is_task = True

    def __init__(
        self, function: Callable[..., None], timeout: object, backoff: object, concurrency: object
    ) -> None:
        super().__init__(function)
        if not isinstance(backoff, Sequence) or not backoff:
            raise TypeError(f"backoff must be a list of delays, such as [1, 10, 60], and not {backoff!r}")
        if not isinstance(concurrency, int) or concurrency < 1:
            raise ValueError(f"concurrency must be a positive integer, and not {concurrency!r}")
        self.timeout_ms = _positive_ms("timeout", timeout)
        self.backoff_ms = [_positive_ms("backoff", each) for each in backoff]
        self.concurrency = concurrency


class BoundScheduled(Generic[*Ts]):
    """A method with :func:`scheduled` or :func:`task`, as an attribute of ``self``."""

    __slots__ = ("_method", "_scheduler", "_service")

    def __init__(self, method: ScheduledMethod[*Ts], service: Any) -> None:
        self._method = method
        self._service = service
        self._scheduler: CallScheduler = service._rsm_scheduler  # noqa: SLF001

    def __call__(self, *args: *Ts, **named: Any) -> None:
        """Runs a scheduled command at once, like any helper."""
        self._scheduler.check_direct_call(self._method)
        self._method.function(self._service, *args, **named)

    def schedule(
        self,
        *args: *Ts,
        at: datetime | None = None,
        after: Duration = 0,
        key: Hashable = None,
        **named: Never,
    ) -> None:
        """Calls the method with copies of these positional arguments, once ``at`` has come and ``after`` has passed.

        Only commands and tasks can schedule, and only commands can give a ``key``. If the method has a pending call
        with that key and equal arguments, that call moves to the new time. A task that has begun cannot move. It stays
        if the new time is now. Otherwise it is cancelled, and a call with a new ID follows it.

        :param at: a time with a time zone.
        :param after: seconds, or a ``timedelta``.
        :raises ValueError: the pending call with this key has other arguments. To replace it, :meth:`cancel` it first.
        :raises TypeError: the arguments do not suit the method, or cannot be saved.
        """
        method = self._method
        if named:
            raise TypeError(NAMED_ARGUMENT.format(method.name, min(named)))
        at_ms = 0 if at is None else _time_ms(at)
        order = CallOrder(method.name, key, method.arguments_of(args), at_ms, _duration_ms("after", after))
        self._scheduler.add(self._service, order)

    def cancel(self, key: Hashable) -> bool:
        """Returns True if a call with this key was pending, and now never runs.

        For a task that has begun, it returns False. That task gets no further attempt, but a running attempt still
        delivers its result.
        """
        return self._scheduler.cancel(self._service, self._method.name, key)


@overload
def scheduled(function: Callable[[Any, *Ts], None], /) -> ScheduledMethod[*Ts]: ...
@overload
def scheduled(
    *, every: Duration | str, tz: str | tzinfo | None = None
) -> Callable[[Callable[[Any], None]], ScheduledMethod[()]]: ...
def scheduled(
    function: Any = None, /, *, every: Duration | str | None = None, tz: str | tzinfo | None = None
) -> Any:
    """Makes a method of a ServiceMachine a command that ``self.method.schedule(...)`` calls later.

    Each call takes effect exactly once, on every member, under the rules of a command. If it raises an exception, it
    is undone, stays pending, and runs again later. Its parameters need annotations, because pending calls are state.

    :param every: also calls it at each multiple of this duration, or at the times of this cron expression. A number
        counts as seconds. Missed times give one run.
    :param tz: the time zone of a cron expression, such as ``"Europe/Berlin"``.
    """
    mark = partial(ScheduledMethod, every=every, tz=tz)
    return mark if function is None else mark(function)


class _TaskMark(Protocol):
    def __call__(self, function: Callable[[Any, TaskCall, *Ts], None], /) -> TaskMethod[*Ts]: ...


def task(
    *_: Never,
    timeout: Duration,
    backoff: Sequence[Duration] = BACKOFF_S,
    concurrency: int = 8,
    **unknown: Never,
) -> _TaskMark:
    """Like :func:`scheduled`, for a method that does I/O. It runs in a thread of the leader, until an attempt returns.

    Its first parameter is ``call``, a :class:`TaskCall`. Its ``self`` has no state, so it delivers a result by
    scheduling a command. Only the calls of the first attempt that returns are scheduled.

    :param timeout: the seconds after which an attempt counts as failed, even if its member has died. It has no
        default, because the next attempt repeats the work while a slow one may still run.
    :param backoff: the seconds to wait after each failed attempt. The last delay repeats forever.
    :param concurrency: the maximum number of attempts that one member runs at a time. One that is past its timeout
        no longer counts, so give your I/O a shorter timeout.
    """
    if unknown:
        raise TypeError(UNKNOWN_OPTION.format(min(unknown)))
    return partial(TaskMethod, timeout=timeout, backoff=backoff, concurrency=concurrency)


def _time_ms(at: object) -> int:
    """Rounds up, so that no call is early."""
    if not isinstance(at, datetime) or at.utcoffset() is None:
        raise TypeError(
            f"`at` must be a datetime with a time zone, such as datetime.now(UTC), and not {at!r}"
        )
    return max(0, -((EPOCH - at) // MILLISECOND))


def _duration_ms(name: str, duration: object) -> int:
    """A negative duration counts as none."""
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isinstance(seconds, int | float) or math.isnan(seconds):
        raise TypeError(f"{name} must be seconds or a timedelta, and not {duration!r}")
    return round(min(max(1000 * seconds, 0), NEVER_MS))


def _positive_ms(name: str, duration: object) -> int:
    duration_ms = _duration_ms(name, duration)
    if duration_ms < 1:
        raise ValueError(f"{name} must be at least one millisecond, and not {duration!r}")
    return duration_ms
