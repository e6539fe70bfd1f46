"""Names the lines of a command that read a clock, draw random numbers, wait, start a thread or use the network.

In a service's step, wall clocks and random functions return logged values, so they are not suspect there. The watcher
only reports the others, because such a value may never reach the state. Only test tools switch it on. It uses
``sys.setprofile``, because audit hooks see no clocks, and ``sys.monitoring`` needs Python 3.12.
"""

import linecache
import os
import random
import sys
import sysconfig
import traceback
import warnings
from collections.abc import Callable, Container
from contextlib import suppress
from datetime import date
from functools import cache, partial
from pathlib import Path
from socket import socket
from types import FrameType
from typing import Any, TypeVar

from paxos_rsm.util.running import FINDINGS_VARIABLE, RUNNING

T = TypeVar("T")

ACCEPTED = "# paxos-rsm: ok"
"""The comment that accepts a line, and everything that the line calls."""
EVENTS_MAX, RUN_EVENTS_MAX = 5_000_000, 200_000
"""Maximum calls and returns to watch in all, and in one run. Watching is slow, and must not cause an election."""

CLOCK = (
    "reads the clock. In a raw state machine, derive from SimpleVersionedMachine, use its time_ms, and store that in "
    "the dump. Two commands can then get the same time, so an ID needs a counter"
)
MONOTONIC = "reads the monotonic clock, which differs between members. Store time.time(), and measure with perf_counter"
TIMED_UUID = (
    "makes a UUID from the clock and from values of its process, which differ between members. Use uuid4"
)
CAPTURED = (
    "draws random values through a function that its module stored too early, as in a default. Import "
    "paxos_rsm.grpcio before that module"
)
WAIT = "waits, which blocks its member. Let a query wait with context.retry_on_change(), or use @scheduled"
RANDOM = "draws random values. In a raw state machine, derive them from `at`"
THREAD = "starts a thread or a task, which runs outside the log. Schedule timed work, and do the rest at once"
NETWORK = (
    "uses the network or another program, on every member and at each replay. Move that to a method with @task "
    "or @not_replicated, or to a client"
)
BY_PRIORITY = (CLOCK, MONOTONIC, RANDOM, CAPTURED, WAIT, THREAD, NETWORK, TIMED_UUID)
"""A line is blamed for the last of its causes. An HTTP request, for example, also reads the clock."""

CAUSE_OF_FUNCTION = {
    **dict.fromkeys(["time.time", "time.time_ns", "time.monotonic", "time.monotonic_ns"], CLOCK),
    "time.sleep": WAIT,
    **dict.fromkeys(["posix.urandom", "nt.urandom", "_uuid.generate_time_safe"], RANDOM),
    **dict.fromkeys(["_thread.start_new_thread", "_thread.start_joinable_thread"], THREAD),
    **dict.fromkeys(["_socket.getaddrinfo", "_socket.gethostbyname"], NETWORK),
    **dict.fromkeys(["_posixsubprocess.fork_exec", "posix.posix_spawn", "posix.system"], NETWORK),
}
CAUSE_OF_MODULE = {
    **dict.fromkeys(["asyncio.base_events", "concurrent.futures.thread"], THREAD),
    **dict.fromkeys(["grpc._channel", "paxos_rsm.client.background"], NETWORK),
}
"""The modules that pass their work to compiled code or to another thread, where no profiler sees it."""
HARMLESS = (
    *("importlib.", "logging.", "pdb.", "paxos_rsm.util.os.spool."),  # the last one prints in a server
    *("loguru.", "opentelemetry.", "prometheus_client.", "sentry_sdk.", "structlog."),
)
"""The packages and modules that may use clocks and threads, because they return nothing of that."""
SOURCES_MODULE = "paxos_rsm.services.machine.sources"
NOT_A_FILE_OF_USERS = "<", sysconfig.get_path("stdlib")
GLOBAL_GENERATOR = random.random.__self__  # type: ignore[attr-defined]


class DeterminismWarning(UserWarning):
    """A command may act differently on each member.

    It becomes an error only through a filter that names this class, so ``-W error`` still only shows it.

    The check that finds the line makes function calls up to 20 times slower. So it stops after 100,000 calls in one
    batch of commands, or 2.5 million in one member or tester. On Python 3.11, it also yields to a profiler.
    """


def warn(finding: str, category: type[Warning] = DeterminismWarning) -> None:
    """Raises only a DeterminismWarning, and only if a filter names that class."""
    try:
        warnings.warn_explicit(finding, category, "paxos_rsm", 0)
    except category:
        errors = [kind for action, _, kind, *_ in warnings.filters if action == "error"]
        if category is DeterminismWarning and category in errors:
            raise
        warnings.showwarning(finding, category, "paxos_rsm", 0)


class CommandWatcher:
    """Runs commands, and notes their suspect lines. It raises nothing in them, and yields to another profiler."""

    def __init__(self, report: Callable[[str], object] = lambda finding: None) -> None:
        """``report`` gets each new finding, after the run that has caused it."""
        self.findings: dict[str, str] = {}
        """The message for each place."""
        self._report = report
        self._causes: dict[str, str] = {}
        """What each place of the current run has done."""
        self._events = self._events_max = 0

    def create(self, make: Callable[[], T]) -> T:
        """Runs a constructor. Only threads are suspect there, because they can change the state at any later time."""
        return self.run(make, causes=(THREAD,))

    def run(self, function: Callable[..., T], *arguments: Any, causes: Container[str] = BY_PRIORITY) -> T:
        if self._events >= EVENTS_MAX or sys.getprofile() is not None:  # cProfile could not be put back
            return function(*arguments)
        self._events_max = self._events + RUN_EVENTS_MAX
        check = self._check  # each access would make another bound method
        sys.setprofile(check)
        try:
            return function(*arguments)
        finally:
            if sys.getprofile() is check:
                sys.setprofile(None)
            self._report_new(causes)

    def _check(self, frame: FrameType, event: str, function: Any) -> None:
        self._events += 1
        if self._events > self._events_max:
            sys.setprofile(None)
        elif event == "c_call":
            cause = _cause_of(frame, function)
            if cause and RUNNING.step is not None:
                cause = _cause_in_step(frame, function, cause)
            if cause:
                self._note(cause, _place_of(frame))

    def _note(self, cause: str, place: str | None) -> None:
        """Keeps the most important cause of each place in the user's code."""
        if place:
            self._causes[place] = max(cause, self._causes.get(place, cause), key=BY_PRIORITY.index)

    def _report_new(self, causes: Container[str]) -> None:
        found, self._causes = self._causes, {}
        for place, cause in found.items():
            if place not in self.findings and cause in causes:
                self.findings[place] = (
                    f"{place}: replicated code {cause}. If this is harmless, add `{ACCEPTED}`"
                )
                self._report(self.findings[place])


def reporting_to(path: Path) -> CommandWatcher:
    """Returns a watcher that appends its findings to a file, one per line."""
    return CommandWatcher(partial(_append_once, path))


def skip_breakpoint(*_arguments: object, **_options: object) -> None:
    """Replaces ``breakpoint()`` in a member of a local cluster, through PYTHONBREAKPOINT, and reports its line."""
    caller = traceback.extract_stack(limit=2)[0]
    if path := os.environ.get(FINDINGS_VARIABLE):
        why = "breakpoint() is skipped, because the members have no terminal. Debug with `paxos-rsm dev`"
        _append_once(Path(path), f"{caller.filename}:{caller.lineno}: {why}")


@cache
def _append_once(path: Path, finding: str) -> None:
    with suppress(OSError), path.open("a", encoding="utf-8", errors="replace") as file:
        file.write(f"{finding}\n")


def _cause_of(frame: FrameType, function: Any) -> str | None:
    """Says what is wrong with a call of a built-in function from ``frame``, if anything."""
    owner, name, module = function.__self__, function.__name__, frame.f_globals.get("__name__", "")
    if name in ("now", "utcnow", "today") and isinstance(owner, type) and issubclass(owner, date):
        return CLOCK
    if owner is GLOBAL_GENERATOR or (
        name == "seed" and module == "random" and frame.f_locals.get("a") is None
    ):
        return RANDOM
    if name == "acquire" and module == "threading" and frame.f_code.co_name == "wait":
        return WAIT  # events, queues and futures all wait in a Condition
    if name.startswith(("connect", "send")) and isinstance(owner, socket):
        return NETWORK
    return CAUSE_OF_MODULE.get(module) or CAUSE_OF_FUNCTION.get(f"{function.__module__}.{name}")


def _cause_in_step(frame: FrameType, function: Any, cause: str) -> str | None:
    """Says what is still wrong with a call if it happens in a step, which has logged clocks and random values."""
    if function.__module__ == "_uuid":
        return TIMED_UUID
    if cause is CLOCK:
        if function.__name__.startswith("monotonic"):
            return MONOTONIC
        return TIMED_UUID if frame.f_globals.get("__name__") == "uuid" else None
    if cause is not RANDOM:
        return cause
    caller: FrameType | None = frame
    while caller is not None and caller.f_globals.get("__name__") == "random":
        caller = caller.f_back
    if caller is not None and caller.f_globals.get("__name__") == SOURCES_MODULE:
        return None  # a stand-in follows the terms of format 3
    return CAPTURED


def _place_of(frame: FrameType | None) -> str | None:
    """Returns the innermost line of the user, as ``file:number``. None if there is none, or the call is accepted."""
    places: list[tuple[str, bool, str]] = []
    while frame is not None and (code := frame.f_code) is not CommandWatcher.run.__code__:
        file, module = code.co_filename, f"{frame.f_globals.get('__name__')}."
        # The garbage collector may run any object's finalizer in the middle of a command.
        if code.co_name == "__del__":
            return None
        package, is_installed = module.partition(".")[0], "-packages" in file
        if module.startswith(HARMLESS):
            # Code that such a library calls is harmless too, unless a decorator's wrapper (a nested function) calls it.
            if not (places and "<locals>" in code.co_qualname):
                return None
        elif package != "paxos_rsm" and (is_installed or not file.startswith(NOT_A_FILE_OF_USERS)):
            if ACCEPTED in linecache.getline(file, frame.f_lineno or 0):
                return None
            places.append((package, is_installed, f"{file}:{frame.f_lineno}"))
        frame = frame.f_back
    # Installed packages are libraries, except the service's own, and that of the outermost place, which is the command.
    own = [package for package, _, _ in places[-1:]]
    if isinstance(RUNNING.code, tuple):
        own.append(type(RUNNING.code[0]).__module__.partition(".")[0])
    return next((place for package, installed, place in places if not installed or package in own), None)
