"""Notices that a ``with`` statement ended without its ``__exit__``.

A signal handler may raise an exception in any moment, also between the last line of a block and the first line of
``__exit__``. Then the statement drops the function that it would have called, and that function notices.
"""

import threading
from collections.abc import Callable
from functools import partial
from typing import Any

Leave = Callable[[Any, "Block", object, object, object], None]


class Block:
    """One execution of a ``with`` statement."""

    __slots__ = ("entered", "gained", "holder", "left")

    def __init__(self, holder: object) -> None:
        self.holder = holder
        self.entered = False
        self.gained: object = None
        """What this block holds, if several blocks share the holder."""
        self.left = False
        """Whether ``__exit__`` has begun to give up what the block held."""


class _Thread(threading.local):
    block = Block(None)
    """The block that this thread enters."""


_thread = _Thread()


def entered_by(holder: object) -> Block:
    """Returns the block whose ``__enter__`` is running."""
    return _thread.block if _thread.block.holder is holder else Block(holder)


class Exit:
    """An ``__exit__`` that calls ``leave``. If it is never called, the holder's ``_dropped`` is."""

    def __init__(self, leave: Leave) -> None:
        self._leave = leave

    def __get__(self, holder: Any, owner: type | None = None) -> Callable[..., None]:
        if holder is None:  # contextlib.ExitStack looks it up like this
            return lambda holder, *raised: self._leave(holder, Block(holder), *raised)
        block = _thread.block = Block(holder)
        return _Bound(self._leave, holder, block)


class _Bound(partial[None]):
    def __del__(self) -> None:
        holder, block = self.args
        if block.entered and not block.left:
            holder._dropped(block)
