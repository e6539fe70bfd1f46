"""Linux system calls that a server can do without. They are skipped if a seccomp filter forbids them."""

import os
import struct
import sys
import threading
from collections.abc import Callable
from functools import cache
from typing import Any

CLOCK_IS_NOT_SYNCHRONISED = 5
"""TIME_ERROR, which adjtimex(2) returns."""
TIMEX_BYTES = 512
"""Size of a buffer that is large enough for ``struct timex``."""

SCHED_SETATTR = {"x86_64": 314, "aarch64": 274, "riscv64": 274}
"""Number of the system call sched_setattr(2), for which many C libraries have no function."""
TIME_SLICE_NS = 100_000
"""Shortest time slice of Linux, in nanoseconds."""

PR_SET_DUMPABLE = 4
"""Operation of prctl(2) that says whether a killed process leaves a core dump."""


def clock_is_synchronised() -> bool | None:
    """Whether NTP or a similar service keeps the clock synchronised. None: the system does not say."""
    state = _clock_state() if sys.platform == "linux" and _is_permitted(_clock_state) else -1
    return None if state < 0 else state != CLOCK_IS_NOT_SYNCHRONISED


def shorten_time_slices() -> None:
    """Asks Linux for short time slices for this thread and those that it starts. They then wait less after a wake-up.

    Their share of the CPU stays the same. Linux before 6.12 and other systems ignore this.
    """
    if sys.platform == "linux" and _is_permitted(_set_time_slice):
        _set_time_slice()


def lower_priority() -> None:
    """Lets other processes have the CPU first."""
    if _is_permitted(_be_nice):
        _be_nice()


def try_optional_calls() -> None:
    """Checks and caches which optional system calls a seccomp filter permits. Call it before threads start."""
    if sys.platform == "linux":
        _is_permitted(_clock_state)
        _is_permitted(_set_time_slice)
        _is_permitted(_be_nice)


@cache
def _is_permitted(call: Callable[[], object]) -> bool:
    """Whether this process can make the system calls of ``call`` without being killed.

    A filter such as systemd's ``SystemCallFilter`` may kill a process for a call, and the process cannot read its
    rules. So a child process tries the call first.
    """
    if not _has_call_filter():
        return True
    if threading.active_count() > 1:
        return False  # the child might wait for a lock of another thread
    try:
        child = os.fork()
        if child == 0:
            try:
                _libc().prctl(PR_SET_DUMPABLE, 0, 0, 0, 0)
                call()
            finally:
                os._exit(0)
        return os.waitpid(child, 0)[1] == 0
    except OSError:
        return False


def _has_call_filter() -> bool:
    try:
        with open("/proc/self/status", "rb") as status:
            return b"\nSeccomp:\t2" in status.read()
    except OSError:
        return True  # a sandbox hides the file


def _libc() -> Any:
    import ctypes  # takes some milliseconds, which clients save

    return ctypes.CDLL(None)


def _clock_state() -> int:
    """Returns the result of adjtimex(2), which is negative after an error."""
    import ctypes

    adjtimex = getattr(_libc(), "adjtimex", None)
    # Zeros ask for the state and change nothing.
    return -1 if adjtimex is None else int(adjtimex(ctypes.create_string_buffer(TIMEX_BYTES)))


def _be_nice() -> None:
    os.nice(10)


def _set_time_slice() -> None:
    """Calls sched_setattr(2) with the shortest time slice, unless the process has a special scheduling policy."""
    number = SCHED_SETATTR.get(os.uname().machine)
    if sys.platform != "linux" or number is None or os.sched_getscheduler(0) != os.SCHED_OTHER:
        return
    priority = os.getpriority(os.PRIO_PROCESS, 0)
    # struct sched_attr: size, policy, flags, nice, priority, runtime, deadline, period
    attributes = struct.pack("IIQiIQQQ", 48, os.SCHED_OTHER, 0, priority, 0, TIME_SLICE_NS, 0, 0)
    _libc().syscall(number, 0, attributes, 0)
