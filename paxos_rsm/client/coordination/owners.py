"""The holds of one lock object: which one a caller may end, and which one it sees.

A hold is ended only by its owner, and nothing is guessed:

1. A block ends the hold that it began; see ``blocks.py``. If ``__exit__`` is called directly, it ends the
   caller's block. If the caller has none, no hold ends until all blocks have exited.
2. ``release`` ends the hold with the given token, or else the caller's hold. A task that was started after its parent's
   latest ``acquire`` means that hold, if it is the parent's only live one. Any other caller may mean a plain
   ``acquire`` that it has inherited, or else any. It may also be late for a lost one. If it could mean several, see
   ``release_count.py``. A caller may not release after a failed attempt, or after any attempt on an object for which
   callers have competed.

Seeing ends nothing. A caller sees its own hold, or that of the task that started it, or else the oldest one.
"""

import asyncio
import logging
import threading
from contextvars import ContextVar
from weakref import WeakKeyDictionary, WeakValueDictionary, ref

from paxos_rsm.client.coordination.blocks import Block
from paxos_rsm.client.coordination.hold import HoldDriver
from paxos_rsm.client.coordination.release_count import CountedRelease, HoldSet, ReleaseCount, moments
from paxos_rsm.errors import InvalidArgument

ANCESTORS_MAX = 16
"""Number of callers that a context remembers, so that a chain of tasks does not grow without end."""
REPLACED_MAX = 100
"""Number of a caller's replaced holds whose release is still expected. Some programs never release a lost hold."""
AMBIGUOUS = (
    "cannot tell which hold of %s has ended, so all stay until each has; make one lock object per request"
)

log = logging.getLogger(__name__)


class HoldCaller:
    """A task or a thread within one context. A pool's thread is a new caller for each context that it is given."""

    def __init__(self, identity: object) -> None:
        self.identity = identity
        self.holds: WeakValueDictionary[bytes, HoldSet] = WeakValueDictionary()
        """Its holds of all lock objects, by name."""

    def add(self, hold: HoldDriver) -> None:
        self.holds.setdefault(hold.full_name, HoldSet()).add(hold)


_lineage: ContextVar[tuple[HoldCaller, ...]] = ContextVar("paxos_rsm callers", default=())
"""The present caller, then those that started it. A blocking client copies the context to its event loop."""
_attempted_at: ContextVar[dict[HoldCaller, int]] = ContextVar("paxos_rsm attempts")
"""The moment of each of these callers' latest attempt. A task does not see those that follow its start."""


def this_caller() -> HoldCaller:
    """Returns the current task, thread or callback of an event loop, and records it in its context."""
    lineage = _lineage.get()
    try:
        identity: object = (task := asyncio.current_task()) and ref(task)
    except RuntimeError:  # no event loop runs in this thread
        identity = threading.get_ident()
    if not lineage or identity != lineage[0].identity:
        _lineage.set(lineage := (HoldCaller(identity), *lineage[: ANCESTORS_MAX - 1]))
    return lineage[0]


class _OpenHolds(HoldSet):
    def __init__(self) -> None:
        super().__init__()
        self.plain, self.lost = HoldSet(), HoldSet()
        """Those from a successful ``acquire`` outside a block, and the lost ones among them."""

    @property
    def live_count(self) -> int:
        return len(self.plain) - len(self.lost)


class _Attempts(_OpenHolds):
    """The open holds of one caller on one lock object."""

    last: HoldDriver | None = None
    """Its last attempt, which may have failed or never begun."""
    last_at = 0
    blocks: tuple[Block, ...] = ()
    """Its blocks, the innermost last. Those that have ended are removed later."""


class HoldOwners:
    """Tracks which task or thread owns each hold of one lock object."""

    def __init__(self) -> None:
        self._open = _OpenHolds()
        self._attempts: WeakKeyDictionary[HoldCaller, _Attempts] = WeakKeyDictionary()
        self._seen: WeakKeyDictionary[HoldCaller, HoldDriver] = WeakKeyDictionary()
        """What callers without a hold were shown."""
        self._count = ReleaseCount()
        self._is_contended = False

    def note_attempt(self, caller: HoldCaller, hold: HoldDriver) -> None:
        """Records the caller's latest attempt. Runs in the caller, so an attempt that never begins counts as failed."""
        attempts = self._attempts.setdefault(caller, _Attempts())
        if attempts.last is not None and attempts.last.loss is not None:
            attempts.last.successor = hold
        attempts.last, attempts.last_at = hold, next(moments)
        known = _attempted_at.get({}) | {caller: attempts.last_at}
        _attempted_at.set({each: known.get(each, 0) for each in _lineage.get()})
        self._seen.pop(caller, None)

    def begin(self, caller: HoldCaller, hold: HoldDriver, block: Block | None) -> None:
        """Registers a hold that starts now. ``block`` is its ``with`` block, or None for a plain ``acquire``."""
        attempts = self._attempts[caller]
        if len(attempts) > REPLACED_MAX and (oldest := next(iter(attempts))).is_released:
            oldest.abandon()
        if not self._is_contended and len(self._open) > len(attempts):
            self._is_contended = any(each not in attempts and not each.is_released for each in self._open)
        attempts.add(hold)
        self._open.add(hold)
        blocks = attempts.blocks = tuple(each for each in attempts.blocks if each.caller is caller)
        if block is not None:
            attempts.blocks += (block,)
        elif blocks and blocks[-1].hold.is_released:
            blocks[-1].hold, hold.in_block = hold, True  # the block has released its hold, and acquires again
        elif not hold.in_block:
            hold.on_admitted += attempts.plain.add, self._open.plain.add
            hold.on_lost += attempts.lost.add, self._open.lost.add
            hold.on_unlisted.append(self._count.cancel_refused)

    def of(self, caller: HoldCaller) -> list[HoldDriver]:
        """Returns the caller's open holds, oldest first."""
        return [each for each in self._attempts.get(caller, ()) if not each.is_released]

    def inherited(self) -> _Attempts | None:
        """Returns the attempts of the current caller, or else of its nearest ancestor that has any."""
        return next((self._attempts[each] for each in _lineage.get() if each in self._attempts), None)

    def named(self, token: int) -> list[HoldDriver] | None:
        """Returns the hold with this token."""
        return next(([each] for each in self._open if each.token == token and each.was_admitted), None)

    def to_release(self, caller: HoldCaller) -> list[HoldDriver] | None:
        """Returns the holds that a release without a token ends now, or None if the caller may not release."""
        count, (sets, is_refused) = self._count, self._meant_by(caller)
        if (first := next(iter(sets[0]), None)) is None:
            return None
        release = CountedRelease(sets, next(moments))
        if len(sets[0]) == 1 and not is_refused:
            count.cancel_refused(first)
            return (count.completed_by(release) if count.accepted and not count.refused else []) or [first]
        if ended := count.completed_by(release):
            return ended
        if is_refused:
            count.refused.append(release)
            raise InvalidArgument(
                f"this release could mean a lost hold of {first.claim} or a live one, so the lock stays held "
                "until each has had a release; call release(token=...) with the result of acquire()"
            )
        count.accepted.append(release)
        log.warning(AMBIGUOUS, first.claim)
        return []

    def _meant_by(self, caller: HoldCaller) -> tuple[list[HoldSet], bool]:
        """Returns the holds that a release without a token could mean, and whether some are lost and some live."""
        if own := self._own_hold(caller):
            return [HoldSet({own: 0})], False
        holds = self._open
        if (attempts := self.inherited()) is not None:
            if caller not in self._attempts and attempts.plain:
                holds = attempts
            elif self._is_contended or not (attempts.last and attempts.last.was_admitted):
                return [HoldSet()], False
        if holds.live_count and self._open.lost:
            return [holds.plain, self._open.lost], True
        return [holds.plain], False

    def _own_hold(self, caller: HoldCaller) -> HoldDriver | None:
        """Returns the caller's latest hold, or the only live hold of a parent that has started it since."""
        if (own := self._attempts.get(caller)) is not None:
            return next((each for each in reversed(own) if each.was_admitted and not each.is_released), None)
        if (parent := next((each for each in _lineage.get() if each in self._attempts), None)) is None:
            return None
        holds = self._attempts[parent]
        is_only = holds.live_count == 1 and holds.last in holds.plain and holds.last not in holds.lost
        return holds.last if is_only and _attempted_at.get({}).get(parent, 0) >= holds.last_at else None

    def shown(self) -> HoldDriver | None:
        """Returns the hold that the caller sees: its own, the one it saw last, or the oldest. It may have ended."""
        if (attempts := self.inherited()) is not None:
            if (hold := _admitted_or_first(list(attempts)[::-1])) is not None:
                return hold
            if (hold := attempts.last) is not None and (hold.loss is not None or self._is_contended):
                return hold
        hold = self._seen.get(caller := this_caller())
        # A loss is shown until its owner acquires again.
        while hold is not None and hold.successor is not None:
            hold = hold.successor
        if hold is None or not (hold in self._open or (hold.loss is not None and not hold.is_inherited)):
            hold = _admitted_or_first(list(self._open))
        if hold is not None:
            self._seen[caller] = hold
        return hold


def is_plain(hold: HoldDriver) -> bool:
    """Whether the hold comes from a successful ``acquire``, and no block will release it."""
    return hold.was_admitted and not hold.in_block


def _admitted_or_first(holds: list[HoldDriver]) -> HoldDriver | None:
    first = next((each for each in holds if not each.is_released), None)
    return next((each for each in holds if each.was_admitted and not each.is_released), first)


class OpenBlocks:
    """The blocks of one lock object that have begun, and whose holds have not been ended."""

    def __init__(self) -> None:
        self._blocks: dict[Block, None] = {}
        self._unknown_exits = 0
        """Number of these blocks that have exited without saying which they are."""

    def add(self, block: Block, caller: HoldCaller, hold: HoldDriver) -> None:
        block.caller, block.hold, hold.in_block = caller, hold, True
        self._blocks[block] = None

    def exit(self, block: Block, caller: HoldCaller) -> list[HoldDriver]:
        """Returns the holds to end. After a direct call of ``__exit__``, ``block`` is unknown; uses the caller's."""
        if block not in self._blocks and (entered := self._entered()):
            block = next((each for each in reversed(entered) if each.caller is caller), block)
            self._unknown_exits += block not in self._blocks
            if 0 < self._unknown_exits < len(entered) and block not in self._blocks:
                log.warning(AMBIGUOUS, entered[0].hold.claim)
        return self.remove(block)

    def remove(self, block: Block) -> list[HoldDriver]:
        """Removes ``block``, and all others if each has had an anonymous exit. Returns their holds. Idempotent."""
        ended = [block] if block in self._blocks else []
        if self._unknown_exits:
            others = [each for each in self._entered() if each is not block]
            if self._unknown_exits >= len(others):
                ended, self._unknown_exits = others + ended, 0
        for each in ended:
            del self._blocks[each]
            each.caller, each.hold.in_block = None, False
        return [each.hold for each in ended]

    def _entered(self) -> list[Block]:
        return [each for each in self._blocks if each.is_entered]
