"""What signals mean to a server. SIGTERM and SIGINT end it (process.py).

**SIGHUP** ends a server whose terminal has closed, unless `nohup` protects it. Any other SIGHUP, such as that of
`systemctl reload`, asks for a reload.

**SIGUSR1** shows on stderr what the process is doing, in two steps:

1. ``faulthandler`` writes the stack of the event loop at once. It runs no Python code, so this works even if the loop
   is stuck. If stderr is not a file, a thread copies the stack there, which waits while C code holds the GIL.
2. When the event loop runs again, it writes the stacks of all threads, and logs each location at which tasks wait.
   The signal handler cannot do this, because reading the stack of a running thread may crash.

If the process crashes, or systemd's watchdog ends it with SIGABRT, ``faulthandler`` writes the stack of one thread,
usually that of the event loop.
"""

import asyncio
import contextlib
import faulthandler
import logging
import os
import signal
import stat
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any

log = logging.getLogger(__name__)

LINES_MAX = 100
"""Maximum number of different stacks of tasks that are logged."""


def on_hang_up(end: Callable[[], None], reload: Callable[[], None]) -> None:
    """Calls ``end`` when the terminal of this process closes, and ``reload`` at any other SIGHUP.

    Call it on the event loop of the main thread.
    """
    is_protected = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    needs_terminal = _has_terminal() and not is_protected

    def decide() -> None:
        if needs_terminal and not _has_terminal():
            end()
        else:
            reload()

    asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, decide)


def _has_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY))
    except OSError:
        return False
    return True


def show_on_signal() -> None:
    """Shows the activity of this process at each SIGUSR1. Call it on the event loop of the main thread."""
    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, _show)
    # This fails if stderr is closed or not a file.
    with contextlib.suppress(ValueError, OSError, RuntimeError, AttributeError):
        faulthandler.enable(all_threads=False)
        faulthandler.register(signal.SIGUSR1, _descriptor_for_stacks(), all_threads=False, chain=True)


def _descriptor_for_stacks() -> int:
    """Returns stderr if it is a file. Else it may block, so returns a pipe that a thread copies to ``sys.stderr``."""
    if stat.S_ISREG(os.fstat(sys.stderr.fileno()).st_mode):
        return sys.stderr.fileno()
    source, stacks = os.pipe()
    # While faulthandler writes, the thread cannot read. No other process has this pipe.
    os.set_blocking(stacks, False)

    def copy() -> None:
        with open(source, encoding="ascii", errors="replace") as lines:
            for line in lines:
                sys.stderr.write(line)

    threading.Thread(target=copy, name="stacks", daemon=True).start()
    return stacks


def _show() -> None:
    """Writes the stacks of all threads to stderr, and logs where the tasks wait."""
    # The stacks do not pass through the copying thread, whose lines are lost if the process ends soon.
    with contextlib.suppress(OSError):
        source, stacks = os.pipe()
        with open(source, encoding="ascii", errors="replace") as text:
            with open(stacks, "wb") as file:
                os.set_blocking(stacks, False)
                faulthandler.dump_traceback(file)
            sys.stderr.write(text.read())
    log_tasks()


def log_tasks() -> None:
    """Logs where the tasks of the running event loop wait, the most frequent stacks first."""
    stacks = Counter(" > ".join(_stack(task.get_coro())) for task in asyncio.all_tasks())
    log.warning("tasks", extra={"tasks": stacks.total(), "places": len(stacks)})
    for stack, count in stacks.most_common(LINES_MAX):
        log.warning("waiting", extra={"tasks": count, "at": stack})


def _stack(waiting: Any) -> Iterator[str]:
    """Yields the frames of a coroutine, outermost first, by following what each one awaits."""
    while waiting is not None:
        for kind in ("cr", "gi", "ag"):  # coroutine, generator, async generator
            frame: FrameType | None = getattr(waiting, f"{kind}_frame", None)
            if frame is not None:
                code = frame.f_code
                yield f"{code.co_qualname}:{os.path.basename(code.co_filename)}:{frame.f_lineno}"
                waiting = getattr(waiting, "gi_yieldfrom" if kind == "gi" else f"{kind}_await", None)
                break
        else:
            return
