"""The functions that a method with :func:`not_replicated` has given to ``context.add_callback``."""

import logging
from collections.abc import Callable, Iterable
from threading import Lock
from typing import TypeAlias

log = logging.getLogger(__name__)

Callback: TypeAlias = Callable[[], object]


class EndCallbacks:
    """Collects the callbacks of one call from any thread. Each accepted callback is handed out exactly once."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._callbacks: list[Callback] = []
        self._is_closed = False

    def add(self, callback: Callback) -> bool:
        """Returns False, and drops the callback, after :meth:`close`."""
        with self._lock:
            if self._is_closed:
                return False
            self._callbacks.append(callback)
            return True

    def close(self) -> list[Callback]:
        """Returns the callbacks in their order. A second call returns none."""
        with self._lock:
            self._is_closed = True
            callbacks = self._callbacks
            self._callbacks = []
            return callbacks


def run_callbacks(callbacks: Iterable[Callback]) -> None:
    """Runs all callbacks, even if some raise."""
    for callback in callbacks:
        try:
            callback()
        except BaseException:
            log.exception("a callback of context.add_callback raised an exception")
