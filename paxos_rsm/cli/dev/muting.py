"""Runs the user's code without its output, its log records and its breakpoints.

Replays and checks run that code far more often than the user has called it. Only the thread that runs them loses its
output, because methods with ``@not_replicated`` keep running in other threads.
"""

import pdb
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from paxos_rsm.util.muted_logs import muted_logs

_muted_threads: set[int] = set()


def allow_muting() -> None:
    """Lets :func:`muted` drop output. Call it before the user's code can keep a stream."""
    sys.stdout = _MutingStream(sys.stdout)
    sys.stderr = _MutingStream(sys.stderr)


@contextmanager
def muted() -> Iterator[None]:
    """Mutes the code that runs in this block."""
    if _is_muted():
        yield
        return
    with _without_output(), muted_logs(), _without_breakpoints(), _without_debugpy():
        yield


def _is_muted() -> bool:
    return threading.get_ident() in _muted_threads


class _MutingStream:
    """Stands in for standard output or error, and drops what muted threads write."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> int:
        if _is_muted():
            return len(text)
        return self._stream.write(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


@contextmanager
def _without_output() -> Iterator[None]:
    _muted_threads.add(threading.get_ident())
    try:
        yield
    finally:
        _muted_threads.discard(threading.get_ident())


@contextmanager
def _without_breakpoints() -> Iterator[None]:
    """Disables ``breakpoint()`` and ``pdb.set_trace()``."""
    breakpointhook = sys.breakpointhook
    set_trace = pdb.set_trace
    sys.breakpointhook = _do_nothing
    pdb.set_trace = _do_nothing
    try:
        yield
    finally:
        sys.breakpointhook = breakpointhook
        pdb.set_trace = set_trace


def _do_nothing(*_arguments: object, **_options: object) -> None:
    pass


@contextmanager
def _without_debugpy() -> Iterator[None]:
    """Disables the breakpoints of an editor that is attached through debugpy."""
    debugpy = sys.modules.get("debugpy")
    if debugpy is None or not debugpy.is_client_connected():
        yield
        return
    debugpy.trace_this_thread(False)
    try:
        yield
    finally:
        debugpy.trace_this_thread(True)
