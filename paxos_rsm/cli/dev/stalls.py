"""Tells the user of ``paxos-rsm dev`` where a call hangs."""

import sys
import threading
import time
import traceback
from typing import NoReturn

from paxos_rsm.cli.dev.terminal import say
from paxos_rsm.util.structs import mutable
from paxos_rsm.util.tracebacks import users_frames

STALL_S = 2.0
"""Seconds between two looks at the running call. A call that is running at both is reported."""
DEBUGGER_FILES = ("/bdb.py", "/pydevd.py")


@mutable
class _RunningCall:
    """Each call gets a new instance, so ``is`` tells two calls with the same name apart."""

    name: str
    is_reported: bool = False


class StallWatch:
    """Reports each call that takes long, once. Such a call blocks the event loop, so another thread has to look.

    The main thread notes the start and the end of its calls, and that other thread runs :meth:`watch_forever`.
    """

    def __init__(self) -> None:
        self._running: _RunningCall | None = None

    def note_start(self, name: str) -> None:
        self._running = _RunningCall(name)

    def note_end(self) -> None:
        self._running = None

    def watch_forever(self) -> NoReturn:
        while True:
            call = self._running
            time.sleep(STALL_S)
            if call is not None and call is self._running and not call.is_reported:
                call.is_reported = True
                _say_where_it_hangs(call.name)


def _say_where_it_hangs(name: str) -> None:
    """Prints the user's frames of the main thread, unless a debugger has paused it."""
    main_thread_id = threading.main_thread().ident or 0
    innermost = sys._current_frames()[main_thread_id]  # noqa: SLF001
    frames = users_frames(traceback.extract_stack(innermost))
    if any(frame.filename.endswith(DEBUGGER_FILES) for frame in frames):
        return
    lines = "".join(traceback.format_list(frames)).splitlines()
    say(f"warning: {name} is still running, and blocks all other calls. Fix it, and save", *lines)
