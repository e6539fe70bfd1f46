"""Ends a server whose step hangs. The event loop is blocked then, and a regular expression blocks other threads too.

It counts signals instead of seconds, so a process that was frozen is not blamed.
"""

import os
import signal
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing import active_children
from types import FrameType

from paxos_rsm.services.machine.local_state import LocalState
from paxos_rsm.util.os.outputs import finish_outputs

HANG_S = 60
"""Maximum seconds of one step."""
TICK_S = 2
FRAMES_SHOWN = 12
DEBUGGERS = ("bdb", "pydevd", "debugpy")
HANGS = (
    "Error: {} has run for {} s in slot {}, so this member stops. If the cause is on this host, remove it and start "
    "the server again. Otherwise fix the method (docs/operate/runbook.md#a-command-stops-every-member)\n"
)


class HangWatch:
    """Looks at the running step at each signal."""

    def __init__(self, local: LocalState) -> None:
        self._local = local
        self._seen: tuple[str, int] | None = None
        self._ticks = 0

    def has_hung(self) -> bool:
        step = self._local.running_step
        self._ticks = self._ticks + 1 if step is self._seen else 0  # each step has its own tuple
        self._seen = step
        return step is not None and self._ticks * TICK_S >= HANG_S

    def look(self, _: int, frame: FrameType | None) -> None:
        if not self.has_hung() or self._seen is None or _is_in_debugger(frame):
            return
        name, slot = self._seen
        sys.stderr.write(
            "".join(traceback.format_stack(frame, FRAMES_SHOWN)) + HANGS.format(name, HANG_S, slot)
        )
        finish_outputs()
        for child in active_children():
            child.kill()
        os._exit(1)  # the user's code could catch an exception, and go on at this member alone


@contextmanager
def watching_for_hangs(local: LocalState) -> Iterator[None]:
    """Does nothing if the user's program has its own use for SIGALRM."""
    if signal.getsignal(signal.SIGALRM) is not signal.SIG_DFL:
        yield
        return
    signal.signal(signal.SIGALRM, HangWatch(local).look)
    signal.setitimer(signal.ITIMER_REAL, TICK_S, TICK_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)


def _is_in_debugger(frame: FrameType | None) -> bool:
    modules = [str(each.f_globals.get("__name__")) for each, _ in traceback.walk_stack(frame)]
    return any(each.lstrip("_").startswith(DEBUGGERS) for each in modules)
