"""Pairs the end of each ``with`` block with its beginning, although many blocks share one context manager.

A ``with`` statement and ``ExitStack`` both look up ``__exit__`` just before they call ``__enter__``. The lookup creates
a :class:`Block`. ``__enter__`` takes that block, and the function that was looked up passes it to ``__exit__``.
"""

import threading
from collections.abc import Callable
from functools import partial
from typing import Any, Generic, TypeVar

T = TypeVar("T")


class Block:
    """One execution of a ``with`` statement."""

    caller: object = None
    hold: Any = None
    """The HoldAttempt that the block releases when it exits."""
    is_entered = False


class _Thread(threading.local):
    block: Block | None = None
    """The block whose ``__exit__`` this thread has looked up, until it is entered or left."""


_thread = _Thread()


def entered_block() -> Block:
    """Returns the block that the preceding lookup of ``__exit__`` created. Call it once, in ``__enter__``.

    Returns a new block if there was no lookup, because the program calls ``__enter__`` directly.
    """
    block, _thread.block = _thread.block, None
    return block or Block()


class PairedExit(Generic[T]):
    """Decorates ``__exit__`` or ``__aexit__``, which then receives its :class:`Block` as the first argument."""

    def __init__(self, leave: Callable[[Any, Block, object, object, object], T]) -> None:
        self._leave = leave

    def __get__(self, manager: object, owner: type | None = None) -> Callable[..., T]:
        """Creates the block for the ``__enter__`` that follows, and returns ``__exit__`` bound to that block."""
        block = _thread.block = Block()
        leave = partial(self._call, block)
        return leave if manager is None else partial(leave, manager)

    def _call(self, block: Block, manager: object, kind: object, error: object, traceback: object) -> T:
        if _thread.block is block:  # the program calls __exit__ directly, so no __enter__ follows
            _thread.block = None
        return self._leave(manager, block, kind, error, traceback)
