"""Lets the children that a server's user code forks handle SIGTERM and SIGINT as those of a plain Python program do.

A child inherits the server's handlers. It would ignore SIGTERM, so that ``with multiprocessing.Pool()`` hangs. It would
also pass its signals on to the server, through asyncio's wake-up descriptor.
"""

import os
import signal
import sys
import threading
from collections.abc import Iterable
from typing import Any

PYTHONS_HANDLERS: dict[int, Any] = {signal.SIGTERM: signal.SIG_DFL, signal.SIGINT: signal.default_int_handler}
"""SIGUSR1 is not among them. Its default would kill the supervisor of objects, which is a fork too."""


def give_forks_default_signals() -> None:
    """Call this before the user's module loads, so that the fork hooks of that module have the last word."""
    if sys.platform != "win32":
        hooks = _ForkHooks()
        os.register_at_fork(before=hooks.block, after_in_parent=hooks.unblock, after_in_child=hooks.reset)


class _ForkHooks:
    """Resets the signals in each child of this process, but not in grandchildren, whose parent may have own handlers.

    The signals are blocked during the fork. Python would drop one that arrives before the child's first line, as after
    an immediate ``terminate()``.
    """

    def __init__(self) -> None:
        self._owner = os.getpid()
        self._masks: dict[int, Iterable[int]] = {}
        """The earlier signal mask of each thread that is forking now."""

    def block(self) -> None:
        if sys.platform != "win32" and os.getpid() == self._owner:
            self._masks[threading.get_ident()] = signal.pthread_sigmask(signal.SIG_BLOCK, PYTHONS_HANDLERS)

    def unblock(self) -> None:
        mask = self._masks.pop(threading.get_ident(), None)
        if sys.platform != "win32" and mask is not None:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def reset(self) -> None:
        if threading.get_ident() not in self._masks:  # a grandchild
            return
        signal.set_wakeup_fd(-1)
        for number, handler in PYTHONS_HANDLERS.items():
            signal.signal(number, handler)
        self.unblock()
        self._masks.clear()  # the other threads do not exist here, and a new one may get the same ID
