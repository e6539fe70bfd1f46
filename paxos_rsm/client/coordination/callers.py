"""Tells which hold of a shared lock object a thread or a task means.

1. A caller sees the hold that it has acquired.
2. A task without one sees the hold of the task that started it, as in ``guard(work)``.
3. Any other caller sees the oldest hold. So one thread may acquire, and another one may monitor or release.

After its release a caller falls back to rule 3, unless it lost its hold or callers have competed for the object.
The caller's context identifies it. A blocking client copies that context to its event loop, where all methods run.
"""

import asyncio
import threading
from contextvars import ContextVar
from weakref import WeakKeyDictionary, ref

from paxos_rsm.client.coordination.hold import AsyncHold

ANCESTORS_MAX = 16
"""Number of callers that a context remembers, so that a chain of tasks does not grow without end."""


class HoldCaller:
    """A task or a thread that has used a lock. It lives as long as its context, or one that was copied from it."""

    def __init__(self) -> None:
        self._identity = _identity()

    @property
    def is_running(self) -> bool:
        return self._identity == _identity()


def _identity() -> object:
    try:
        task = asyncio.current_task()
    except RuntimeError:
        task = None
    return threading.get_ident() if task is None else ref(task)


_lineage: ContextVar[tuple[HoldCaller, ...]] = ContextVar("paxos_rsm callers", default=())
"""The present caller, then those that started it."""


def this_caller() -> HoldCaller:
    """Returns the running task or thread, and notes it in its context."""
    lineage = _lineage.get()
    if not lineage or not lineage[0].is_running:
        lineage = (HoldCaller(), *lineage[: ANCESTORS_MAX - 1])
        _lineage.set(lineage)
    return lineage[0]


class HoldsByCaller:
    """The holds of one lock object."""

    def __init__(self) -> None:
        self._own: WeakKeyDictionary[HoldCaller, list[AsyncHold]] = WeakKeyDictionary()
        """For each caller, its open holds and its last one, the newest first."""
        self._open: dict[AsyncHold, None] = {}
        """The holds of all callers, the oldest first. Released ones are removed later."""
        self._blocks: dict[AsyncHold, None] = {}
        """The holds whose ``with`` block has not ended."""
        self._is_contended = False

    def add(self, caller: HoldCaller, hold: AsyncHold, *, for_block: bool) -> None:
        self._own[caller] = [hold, *(each for each in self.of(caller) if self._is_open(each))]
        self._open = {
            each: None for each in self._open if each in self._blocks or not (each.is_released or each.loss)
        }
        self._is_contended |= any(each not in self._own[caller] for each in self._open)
        self._open[hold] = None
        if for_block:
            self._blocks[hold] = None

    def _is_open(self, hold: AsyncHold) -> bool:
        return not hold.is_released or hold in self._blocks

    def of(self, caller: HoldCaller) -> list[AsyncHold]:
        return self._own.get(caller, [])

    def oldest(self) -> AsyncHold | None:
        """Returns the oldest admitted hold, or else the oldest waiting one."""
        holds = [each for each in self._open if not each.is_released]
        return next(filter(_is_admitted, holds), holds[0] if holds else None)

    def stays_oldest(self, hold: AsyncHold) -> bool:
        """Whether no earlier hold is open. An earlier one that still waits could be admitted later."""
        return next((each for each in self._open if not each.is_released), None) is hold

    def current(self) -> AsyncHold | None:
        """Returns the hold that the caller sees."""
        last = None
        for caller in _lineage.get():
            if own := self.of(caller):
                if hold := next(filter(_is_admitted, own), None):
                    return hold
                if own[0].loss is not None or any(map(self._is_open, own)):
                    return own[0]
                last = last or own[0]
        return last if last is not None and self._is_contended else self.oldest()

    def to_release(self) -> AsyncHold | None:
        """Returns the hold that ``release`` means. Outside of a block, any caller may release an ``acquire``."""
        hold = self.current()
        if hold is not None and _is_admitted(hold):
            return hold
        if hold in self._blocks:
            return None
        return next((each for each in self._open if _is_admitted(each) and each not in self._blocks), None)

    def end_block(self, hold: AsyncHold | None = None) -> AsyncHold | None:
        """Ends the block of ``hold``, or that of the caller. Returns the hold that the block must release."""
        for caller in _lineage.get():
            own = self.of(caller)
            for index, each in enumerate(own):
                if each in self._blocks and hold in (None, each):
                    del self._blocks[each]
                    # The block may have released its hold and acquired another one.
                    return next(filter(_is_admitted, reversed(own[: index + 1])), each)
        hold = hold or next(
            (each for each in self._blocks if each.was_admitted), None
        )  # entered in another task
        if hold is not None:
            self._blocks.pop(hold, None)
        return hold


def _is_admitted(hold: AsyncHold) -> bool:
    return hold.was_admitted and not hold.is_released
