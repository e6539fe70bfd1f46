"""Decides which hold of a shared lock object a caller may end, and which one it sees.

A *caller* is a task or a thread. Its *ancestors* are the callers whose context it has inherited, such as the task that
started it. A hold is *plain* if it comes from ``acquire`` rather than a ``with`` block. It is *live* until it is lost
or released.

A block ends the hold that it began; see ``blocks.py``. If ``__exit__`` is called directly, it ends the caller's block.
If the caller has none, no hold ends until all blocks have exited.

``release`` follows the first of these rules that applies:

1. With a token, it ends the hold that has this token.
2. It ends the caller's own hold.
3. In a task that was started after its parent's latest ``acquire``, it ends that hold, if the parent has no other live
   one. ``asyncio.shield`` and ``wait_for`` start such tasks.
4. It is refused after the caller's own attempt has failed. Once callers have competed for the object, it is refused
   after any attempt by the caller.
5. It may mean any plain hold of the caller's ancestor, or else of the whole object. It may also be the late release of
   a lost hold. A single candidate ends at once. For several, see ``release_count.py``.

Properties such as ``held`` end nothing, so their rule is looser. A caller sees its own hold, or that of its ancestor,
or else the oldest one.
"""

import asyncio
import logging
import threading
from contextvars import ContextVar
from weakref import WeakKeyDictionary, WeakValueDictionary, ref

from paxos_rsm.client.coordination.blocks import Block
from paxos_rsm.client.coordination.hold import HoldAttempt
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

    def add(self, hold: HoldAttempt) -> None:
        self.holds.setdefault(hold.full_name, HoldSet()).add(hold)


_lineage: ContextVar[tuple[HoldCaller, ...]] = ContextVar("paxos_rsm callers", default=())
"""The present caller, then those that started it. A blocking client copies the context to its event loop."""
_attempted_at: ContextVar[dict[HoldCaller, int]] = ContextVar("paxos_rsm attempts")
"""The logical time of the latest attempt by each caller in ``_lineage``.

A task has a copy of its parent's context, so it does not see attempts that the parent makes after starting it.
"""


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
    """A set of unreleased holds, with the subsets that a release without a token needs."""

    def __init__(self) -> None:
        super().__init__()
        self.plain, self.lost = HoldSet(), HoldSet()
        """Those from a successful ``acquire`` outside a block, and the lost ones among them."""

    @property
    def live_count(self) -> int:
        """Number of holds from ``acquire`` that are neither lost nor released."""
        return len(self.plain) - len(self.lost)


class _Attempts(_OpenHolds):
    """The open holds of one caller on one lock object."""

    last: HoldAttempt | None = None
    """Its last attempt, which may have failed or never begun."""
    last_at = 0
    blocks: tuple[Block, ...] = ()
    """Its blocks, the innermost last. Those that have ended are removed later."""


class HoldOwners:
    """Tracks which task or thread owns each hold of one lock object, and applies the module's rules.

    Ending the wrong hold would admit a second holder while the first still works. So a release that could mean several
    holds ends none of them, until there have been as many releases as holds.

    This class selects the holds, and :class:`LockState` ends them. A released hold removes itself from all sets.
    Callers are referenced weakly, so that the records of finished tasks do not accumulate.
    """

    def __init__(self) -> None:
        self._open = _OpenHolds()
        self._attempts: WeakKeyDictionary[HoldCaller, _Attempts] = WeakKeyDictionary()
        self._seen: WeakKeyDictionary[HoldCaller, HoldAttempt] = WeakKeyDictionary()
        """The hold that :meth:`shown` last returned to each caller that has no hold itself."""
        self._count = ReleaseCount()
        self._is_contended = False
        """Whether two callers have ever held or waited at the same time. Never reset."""

    def note_attempt(self, caller: HoldCaller, hold: HoldAttempt) -> None:
        """Records ``hold`` as the caller's latest attempt, both here and in the context that its new tasks inherit.

        It must run in the caller's task or thread, before :meth:`begin`. An attempt that is cancelled in between then
        counts as failed, so the caller's ``release`` cannot end another caller's hold.
        """
        attempts = self._attempts.setdefault(caller, _Attempts())
        if attempts.last is not None and attempts.last.loss is not None:
            attempts.last.successor = hold
        attempts.last, attempts.last_at = hold, next(moments)
        known = _attempted_at.get({}) | {caller: attempts.last_at}
        _attempted_at.set({each: known.get(each, 0) for each in _lineage.get()})
        self._seen.pop(caller, None)

    def begin(self, caller: HoldCaller, hold: HoldAttempt, block: Block | None) -> None:
        """Registers a hold that starts now. ``block`` is its ``with`` block, or None for a plain ``acquire``.

        An ``acquire`` inside a block that has released its hold becomes that block's new hold. Any other ``acquire``
        joins the ``plain`` sets when it is admitted, and the ``lost`` sets when it is lost.
        """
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

    def of(self, caller: HoldCaller) -> list[HoldAttempt]:
        """Returns the caller's open holds, oldest first."""
        return [each for each in self._attempts.get(caller, ()) if not each.is_released]

    def inherited(self) -> _Attempts | None:
        """Returns the attempts of the current caller, or else of its nearest ancestor that has any."""
        return next((self._attempts[each] for each in _lineage.get() if each in self._attempts), None)

    def named(self, token: int) -> list[HoldAttempt] | None:
        """Returns the hold that has this fencing token, in a list like :meth:`to_release`. None if there is none."""
        return next(([each] for each in self._open if each.token == token and each.was_admitted), None)

    def to_release(self, caller: HoldCaller) -> list[HoldAttempt] | None:
        """Returns the holds that a release without a token ends now, or None if the caller may not release.

        A release that could mean several holds is only counted, and the result is empty. The release that completes the
        count returns them all. Until then, a release that could mean both a lost and a live hold raises
        InvalidArgument, but still counts.
        """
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
        """Returns the sets of holds that the caller's release without a token could mean, and whether to refuse it.

        The first set has the candidates, and is empty if the caller may not release. If a candidate is live while any
        plain hold is lost, the lost holds follow as a second set, and the release must be refused.
        """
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

    def _own_hold(self, caller: HoldCaller) -> HoldAttempt | None:
        """Returns the hold that certainly belongs to the caller, or None.

        For a caller that has made attempts, this is its latest admitted and unreleased hold. Any other caller gets its
        parent's latest hold, if that is the parent's only live one and was requested before the caller started.
        """
        if (own := self._attempts.get(caller)) is not None:
            return next((each for each in reversed(own) if each.was_admitted and not each.is_released), None)
        if (parent := next((each for each in _lineage.get() if each in self._attempts), None)) is None:
            return None
        holds = self._attempts[parent]
        is_only = holds.live_count == 1 and holds.last in holds.plain and holds.last not in holds.lost
        return holds.last if is_only and _attempted_at.get({}).get(parent, 0) >= holds.last_at else None

    def shown(self) -> HoldAttempt | None:
        """Returns the hold that properties such as ``held`` describe for the current caller. It may have ended.

        This is the hold of the caller or of the task that started it. A caller without one keeps seeing the hold that
        it saw last, so that it notices a loss. After that hold's release, it sees the oldest one.
        """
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


def is_plain(hold: HoldAttempt) -> bool:
    """Whether the hold comes from a successful ``acquire``, and no block will release it."""
    return hold.was_admitted and not hold.in_block


def _admitted_or_first(holds: list[HoldAttempt]) -> HoldAttempt | None:
    """Returns the first unreleased hold, preferring one that was admitted to one that still waits."""
    first = next((each for each in holds if not each.is_released), None)
    return next((each for each in holds if each.was_admitted and not each.is_released), first)


class OpenBlocks:
    """The blocks of one lock object that have begun, and whose holds have not been ended.

    Each exit ends the hold of its own block. An exit that cannot be matched to a block is only counted, and the holds
    end when there have been as many exits as blocks. So no hold ends while its block may still be running.
    """

    def __init__(self) -> None:
        self._blocks: dict[Block, None] = {}
        self._unknown_exits = 0
        """Number of these blocks that have exited without saying which they are."""

    def add(self, block: Block, caller: HoldCaller, hold: HoldAttempt) -> None:
        block.caller, block.hold, hold.in_block = caller, hold, True
        self._blocks[block] = None

    def exit(self, block: Block, caller: HoldCaller) -> list[HoldAttempt]:
        """Records the exit of a block, and returns the holds to end.

        If the program calls ``__exit__`` directly, ``block`` was never entered, so the caller's innermost block exits
        instead. If the caller has none, the exit is counted as unknown; see :meth:`remove`.
        """
        if block not in self._blocks and (entered := self._entered()):
            block = next((each for each in reversed(entered) if each.caller is caller), block)
            self._unknown_exits += block not in self._blocks
            if 0 < self._unknown_exits < len(entered) and block not in self._blocks:
                log.warning(AMBIGUOUS, entered[0].hold.claim)
        return self.remove(block)

    def remove(self, block: Block) -> list[HoldAttempt]:
        """Removes ``block``, and returns the holds to end. Idempotent.

        If there have been as many unknown exits as there are other entered blocks, all of those have exited. They are
        then removed, too.
        """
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
