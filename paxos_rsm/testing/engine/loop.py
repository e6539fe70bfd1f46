"""The simulated event loop and its processes. The seed decides the order and time of everything.

A process is everything that was started in its context: tasks, callbacks and connections. None of the callbacks of a
killed process runs again, so it cannot clean up.

Time advances only when no callback is ready. Each process sees the clock of its machine, so timers are converted to
true time.

Within a process, callbacks run in the order in which they were scheduled, as asyncio guarantees. The order of the
processes is random. Some libraries wake tasks in the order of a set, which differs between runs. So tasks that are
woken by the same callback run in the order of their creation.
"""

import asyncio
import heapq
import itertools
from asyncio import base_events
from collections import defaultdict, deque
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from contextvars import Context, ContextVar, copy_context
from functools import partial
from inspect import CORO_CREATED, getcoroutinestate
from random import Random
from types import BuiltinMethodType
from typing import Any, Protocol

from paxos_rsm.testing.engine.machine import Machine

CURRENT: ContextVar["Process | None"] = ContextVar("process", default=None)
"""The process whose code runs. None for the world itself."""

START_S = 1_000.0
"""True time at which a loop starts."""
ROUND_S = 2e-6
"""Seconds that pass in each round of callbacks, so that a program which polls does not stop the clock."""
JOB_S = 1e-4
"""Seconds until a thread has done its job."""


def here() -> "Process":
    """Returns the simulated process whose code is running."""
    process = CURRENT.get()
    if process is None:
        raise RuntimeError("this code does not run in a process of the simulated world")
    return process


class Connected(Protocol):
    def process_died(self, silently: bool) -> None:
        """Closes the socket. With ``silently``, the peer is not notified, as after a power failure."""


class Process:
    """A simulated process. Its ``context`` marks the tasks and callbacks that belong to it."""

    def __init__(self, loop: "SimulatedLoop", name: str, machine: Machine) -> None:
        self.loop = loop
        self.name = name
        self.machine = machine
        self.is_alive = True
        self.is_frozen = False
        self.held: list[asyncio.Handle] = []
        """Callbacks that wait until the process is thawed. Those of a killed process stay here."""
        self.jobs: deque[tuple[Callable[[], Any], asyncio.Future[Any]]] = deque()
        """Work for threads, with the futures of the results. One job is done after the other."""
        self.draw_job_s: Callable[[], float] = lambda: JOB_S
        self._job_timer: asyncio.TimerHandle
        self.sockets: dict[Connected, None] = {}
        self._tasks: list[asyncio.Task[Any]] = []
        """References to the tasks. Otherwise Python could free them."""
        self.context = Context()
        self.context.run(CURRENT.set, self)

    def run(self, main: Coroutine[Any, Any, Any]) -> "asyncio.Task[Any]":
        task = self.context.copy().run(self.loop.create_task, main)
        self._tasks.append(task)
        return task

    def call(self, callback: Callable[..., Any], *arguments: Any) -> None:
        self.loop.call_soon(callback, *arguments, context=self.context.run(copy_context))

    def call_now(self, callback: Callable[..., Any], *arguments: Any) -> None:
        """Runs a callback in this process at once, then all that become ready there. For callers outside it."""
        self.context.copy().run(callback, *arguments)
        self.loop.settle(self)

    def add_job(self, work: Callable[[], Any]) -> "asyncio.Future[Any]":
        """Queues a function that a real process would run in a thread. Returns the future of its result."""
        future = self.loop.create_future()
        self.jobs.append((work, future))
        if len(self.jobs) == 1:
            self._schedule_job()
        return future

    def finish_jobs(self) -> None:
        """Runs all queued jobs at once, including those that they cause. For callers outside this process."""
        self.loop.settle(self)
        while self.jobs and self.is_alive:
            self._job_timer.cancel()
            self.call_now(self._do_job)

    def _schedule_job(self) -> None:
        self._job_timer = self.loop.call_later(self.draw_job_s(), self._do_job)

    def _do_job(self) -> None:
        work, future = self.jobs.popleft()
        if self.jobs:
            self._schedule_job()
        if future.cancelled():
            return
        try:
            future.set_result(work())
        except Exception as error:
            future.set_exception(error)

    def kill(self, *, silently: bool = False) -> None:
        """Ends the process and closes its sockets. With ``silently``, peers are not notified."""
        if not self.is_alive:
            return
        self.is_alive = False
        self.loop.on_killed(self)
        for socket in list(self.sockets):
            socket.process_died(silently)
        self.sockets.clear()
        self.machine.files.kill()

    def freeze(self) -> None:
        self.is_frozen = True

    def thaw(self) -> None:
        if self.is_frozen:
            self.is_frozen = False
            held, self.held = self.held, []
            self.loop.resume(self, held)


class _Handle(asyncio.Handle):
    """A callback that knows which callback scheduled it. ``scheduled_by`` is the loop's count of callbacks then."""

    __slots__ = ("scheduled_by",)

    scheduled_by: int


class _SimulatedTask(asyncio.Task[Any]):
    """A task that knows its process and its position in the order of creation.

    That position is also its hash, so sets of tasks, such as those of ``asyncio.wait``, have one order in every run.
    """

    def __init__(self, coroutine: Coroutine[Any, Any, Any], serial: int, **options: Any) -> None:
        self.serial, self.process = serial, CURRENT.get()
        super().__init__(coroutine, **options)

    def __hash__(self) -> int:
        return self.serial


class SimulatedLoop(base_events.BaseEventLoop):
    is_simulated = True  # tells lower layers that this loop has no real sockets and no eager tasks

    def __init__(self, random: Random) -> None:
        self.now = START_S
        """True time in seconds."""
        super().__init__()
        self.random = random
        self.rounds = 0
        self.callbacks = 0
        """Number of callbacks that have run."""
        self._runnable: defaultdict[Process | None, list[asyncio.Handle]] = defaultdict(list)
        """The callbacks that are ready, by process."""
        self._timers: list[tuple[float, int, asyncio.Handle]] = []
        self._serial = itertools.count()
        self._outside = Context()
        """The context of callbacks that belong to no process."""
        self.set_task_factory(self._make_task)  # type: ignore[arg-type]

    def time(self) -> float:
        """Returns the monotonic clock of the machine whose code is running."""
        process = CURRENT.get()
        return self.now if process is None else process.machine.monotonic(self.now)

    def after(self, delay_s: float, callback: Callable[..., Any], *arguments: Any) -> None:
        """Schedules a callback in true time, outside all processes."""
        self.at(self.now + delay_s, callback, *arguments)

    def at(self, true_s: float, callback: Callable[..., Any], *arguments: Any) -> None:
        """Like :meth:`after`. Callbacks for the same time run in the order in which they were scheduled."""
        self._push(true_s, asyncio.Handle(callback, arguments, self, self._outside))

    def set_clock_rate(self, machine: Machine, rate: float) -> None:
        """Changes the speed of a machine's clocks, and of its timers."""
        machine.set_clock_rate(rate, self.now)
        self._timers = [
            (_true_time_of(handle) if isinstance(handle, asyncio.TimerHandle) else when, serial, handle)
            for when, serial, handle in self._timers
        ]
        heapq.heapify(self._timers)

    def timer_owners(self) -> Iterator[tuple[Any, object]]:
        """Yields the process of each pending timer, and the object whose method the timer calls (or None)."""
        for _, _, timer in self._timers:
            if not timer.cancelled():
                yield timer._context.get(CURRENT), getattr(timer._callback, "__self__", None)  # type: ignore[attr-defined]

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        self._check_closed()  # type: ignore[attr-defined]
        handle = _Handle(callback, args, self, context)
        handle.scheduled_by = self.callbacks
        self._runnable[handle._context.get(CURRENT)].append(handle)  # type: ignore[attr-defined]
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        timer = asyncio.TimerHandle(when, callback, args, self, context)
        self._push(_true_time_of(timer), timer)
        return timer

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> Any:  # type: ignore[override]
        return here().add_job(partial(func, *args))

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:
        """Does nothing: there are no threads."""

    def add_signal_handler(self, sig: int, callback: Any, *args: Any) -> None:  # type: ignore[override]
        """Does nothing: there are no signals, and processes are killed."""

    def remove_signal_handler(self, sig: int) -> bool:
        return True

    def on_killed(self, process: Process) -> None:
        """Closes the coroutines that the process has not started, or Python would warn when it frees them."""
        for task in asyncio.all_tasks(self):
            main: Any = task.get_coro()
            if getattr(task, "process", None) is process and getcoroutinestate(main) == CORO_CREATED:
                main.close()

    def resume(self, process: Process, handles: list[asyncio.Handle]) -> None:
        """Makes the held callbacks of a thawed process ready, ahead of its other callbacks."""
        self._runnable[process][:0] = handles

    def settle(self, process: Process) -> None:
        """Runs the callbacks of one process until none is ready. No time passes."""
        while process in self._runnable:
            self._run_ready(process)

    def install(self) -> None:
        """Makes this the event loop of a forked child, whose parent may have been running another loop."""
        asyncio._set_running_loop(None)
        asyncio.set_event_loop(self)

    @contextmanager
    def as_running(self) -> Iterator[None]:
        """Makes this the running loop for a caller that runs the rounds itself, even in a task of another loop."""
        outer = asyncio._get_running_loop()
        task = asyncio.current_task() if outer is not None else None
        if task is not None:
            asyncio._leave_task(task.get_loop(), task)
        asyncio._set_running_loop(self)
        try:
            yield
        finally:
            asyncio._set_running_loop(outer)
            if task is not None:
                asyncio._enter_task(task.get_loop(), task)

    def _run_once(self) -> None:
        self.advance()
        self.run_round()

    def advance(self) -> None:
        """Makes the timers ready that are due. If no callback is ready, time passes until the next timer."""
        timers, runnable = self._timers, self._runnable  # a timer is (due time, serial, handle)
        if not runnable:
            while timers and timers[0][2].cancelled():
                heapq.heappop(timers)
            if not timers:
                raise RuntimeError("everything waits, but nothing is scheduled any more")
            self.now = max(self.now, timers[0][0])
        while timers and timers[0][0] <= self.now:
            handle = heapq.heappop(timers)[2]
            runnable[handle._context.get(CURRENT)].append(handle)  # type: ignore[attr-defined]

    def run_round(self) -> None:
        """Runs all callbacks that are ready, process by process."""
        order = list(self._runnable)
        if len(order) > 1:
            self.random.shuffle(order)
        for process in order:
            self._run_ready(process)
        self.rounds += 1
        self.now += ROUND_S

    def _run_ready(self, process: Process | None) -> None:
        """Runs the ready callbacks of one process. Holds them back if it is frozen or dead."""
        handles = self._runnable.pop(process, [])
        for handle in _in_stable_order(handles) if len(handles) > 1 else handles:
            if process is not None and (process.is_frozen or not process.is_alive):
                process.held.append(handle)
            elif not handle.cancelled():
                self.callbacks += 1
                handle._run()

    def _push(self, when: float, handle: asyncio.Handle) -> None:
        heapq.heappush(self._timers, (when, next(self._serial), handle))

    def _make_task(
        self, loop: asyncio.AbstractEventLoop, coroutine: Coroutine[Any, Any, Any], **options: Any
    ) -> "asyncio.Task[Any]":
        return _SimulatedTask(coroutine, next(self._serial), loop=loop, **options)

    def __del__(self, *_: object) -> None:
        """Does not warn: a simulated loop has nothing to close."""

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Does nothing: cancelled timers stay in the heap and are skipped later."""


def _true_time_of(timer: asyncio.TimerHandle) -> float:
    """Returns the true time at which the clock of the timer's machine reaches the timer's time."""
    process = timer._context.get(CURRENT)  # type: ignore[attr-defined]
    return timer.when() if process is None else process.machine.true_time(timer.when())


def _in_stable_order(handles: list[asyncio.Handle]) -> list[asyncio.Handle]:
    """Sorts tasks that were woken by the same callback by their creation."""
    ordered: list[asyncio.Handle] = []
    for _, group in itertools.groupby((each for each in handles if not each.cancelled()), _woken_by):
        woken = list(group)
        if len(woken) > 1:
            woken.sort(key=_task_serial)
        ordered += woken
    return ordered


def _task_serial(handle: Any) -> int:
    return getattr(handle._callback.__self__, "serial", 0)


def _woken_by(handle: asyncio.Handle) -> object:
    """Returns a key that is equal for tasks that the same callback has woken, and unique for other handles."""
    callback = handle._callback  # type: ignore[attr-defined]
    # The first step of a task, and a step after `sleep(0)`, are other kinds of callbacks than a wake-up by a future.
    is_woken = isinstance(callback, BuiltinMethodType) and isinstance(callback.__self__, asyncio.Task)
    return handle.scheduled_by if is_woken and isinstance(handle, _Handle) else handle
