"""Tells a process from its forks, and lets a child drop what it has inherited.

A child must not close an inherited socket or event loop in the usual way. That would write to the parent's connection,
and remove it from the epoll object that both share. So the child replaces the descriptors by the null device.

Python reports most forks at once. The others, as in a web server that is written in C, are noticed by the next call
of :func:`this_process`.
"""

import os
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, TypeVar
from weakref import WeakKeyDictionary

T = TypeVar("T")

_pid = _noticing_pid = os.getpid()
_forks = 0
"""Number of forks between the first process and this one. Unlike a process id, an ancestor never had the same."""
_noticing: dict[int, threading.RLock] = {}
"""By process id, because a thread of the parent may have held its lock during the fork."""
_calls: WeakKeyDictionary[Any, Callable[[Any], object]] = WeakKeyDictionary()
_sockets: dict[int, os.stat_result] = {}
"""Descriptors that children close, with the socket that each was. The number may be in other use by now."""


def this_process() -> int:
    """Returns a number that differs in every descendant of this process.

    Remember it when you start something, such as a task. If it differs later, the parent has started that, and it does
    not run here. To go on in the child, start it again from the call that noticed the difference.
    """
    if os.getpid() != _pid:
        _notice_fork()
    return _forks


def after_fork(owner: T, call: Callable[[T], object]) -> None:
    """Calls ``call(owner)`` in each child while ``owner`` exists, before :func:`this_process` returns there.

    ``call`` should only replace inherited state. Most children never use it, so it must not start threads or connect.
    """
    _calls[owner] = call


def set_inherited(event: threading.Event) -> None:
    """Sets an event in a child. A thread of the parent may have held its lock during the fork."""
    threading.Event.__init__(event)
    event.set()


def close_in_children(socket: Any) -> None:
    """Makes children drop this socket without a trace. Ignores anything that has no descriptor."""
    with suppress(AttributeError, OSError, ValueError):
        descriptor = socket if isinstance(socket, int) else socket.fileno()
        _sockets[descriptor] = os.fstat(descriptor)


def _notice_fork() -> None:
    global _pid, _noticing_pid, _forks
    pid = os.getpid()
    with _noticing.setdefault(pid, threading.RLock()):
        if _noticing_pid == pid:
            return
        _noticing_pid, _forks = pid, _forks + 1
        try:
            _close_sockets()
            for owner, call in list(_calls.items()):
                call(owner)
        finally:
            _pid = pid


def _close_sockets() -> None:
    """The descriptors stay in use, so that the inherited socket objects cannot reach a new file with their number."""
    while _sockets:
        descriptor, socket = _sockets.popitem()
        with suppress(OSError):
            if os.path.samestat(os.fstat(descriptor), socket):
                null = os.open(os.devnull, os.O_RDWR)
                os.dup2(null, descriptor, inheritable=False)
                os.close(null)


if hasattr(os, "register_at_fork"):  # Windows has no forks
    os.register_at_fork(after_in_child=this_process)
