"""The internal state of lock and election objects, which the classes for asyncio and for threads share."""

import abc
import asyncio
import copy
import logging
from collections.abc import Awaitable, Collection
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import replace
from typing import Self, TypeVar
from weakref import WeakSet

from paxos_rsm.client.coordination.blocks import Block
from paxos_rsm.client.coordination.hold import HoldAttempt
from paxos_rsm.client.coordination.hold_request import HoldRequest, checked_lock_wait, owner_value
from paxos_rsm.client.coordination.owners import HoldCaller, HoldOwners, OpenBlocks, is_plain, this_caller
from paxos_rsm.client.leases import AsyncLease
from paxos_rsm.client.types import StrOrBytes
from paxos_rsm.errors import Busy, InvalidArgument, LeaseLost
from paxos_rsm.store.locking.admission import Admission
from paxos_rsm.util.arguments import checked_flag
from paxos_rsm.util.os.forks import reset_if_forked

T = TypeVar("T")

log = logging.getLogger(__name__)

_unpinned: ContextVar[Collection["LockState"]] = ContextVar("paxos_rsm unpinned locks", default=())
"""The pinned copies (see ``LockState.entered``) through which the current context has acquired the lock again.

In this context, they no longer stand for their block's hold. In tasks that it started earlier, they still do.
"""


class ContenderState(abc.ABC):
    """Creates the holds of a lock or an election, and decides which hold a caller sees."""

    def __init__(self, claim: HoldRequest, raise_if_lost: bool) -> None:
        self.claim = claim
        self.raise_if_lost = checked_flag("raise_if_lost", raise_if_lost)
        self.upcoming: list[HoldAttempt] = []
        """The next hold, if a caller has already asked for its ``lost`` event."""

    @abc.abstractmethod
    def current(self) -> HoldAttempt | None:
        """Returns the hold that the caller sees. It may be waiting, lost or released."""

    def require_hold(self) -> HoldAttempt:
        """Returns the caller's hold, even a lost one. Raises LeaseLost if there is none or it was released.

        A hold inherited through a fork counts as released, but is returned so that its error can name the fork.
        """
        hold = self.current()
        if hold is None or (hold.is_released and not hold.is_inherited):
            raise LeaseLost(f"{self.claim} is not held")
        return hold

    @property
    def is_held(self) -> bool:
        return (hold := self.current()) is not None and hold.held

    @property
    def key(self) -> bytes:
        return b"" if (hold := self.current()) is None else hold.key

    @property
    def lease(self) -> AsyncLease | None:
        return self.claim.lease if (hold := self.current()) is None else hold.lease

    def at_risk(self) -> HoldAttempt:
        """Returns the hold that supplies the caller's ``lost`` event.

        This is the caller's hold if that is waiting, held or lost. Otherwise, the next hold is created in advance, so
        that an event obtained before ``acquire`` reports the loss of that acquisition.
        """
        hold = self.current()
        if hold is not None and (hold.loss is not None or hold.is_open):
            return hold
        self.upcoming.append(hold := self.new_hold(b""))
        return hold

    def new_hold(self, value: bytes) -> HoldAttempt:
        """Returns an unstarted hold whose key will have ``value``.

        If :meth:`at_risk` has created one in advance, returns that one, because callers already have its ``lost``
        event.
        """
        with suppress(IndexError):  # other threads pop, too
            if self.upcoming:
                (hold := self.upcoming.pop()).value = value
                return hold
        return HoldAttempt(self.claim, value)

    def refuse_second(self, hold: HoldAttempt) -> None:
        """Raises InvalidArgument if an earlier hold of the caller is held or waits."""
        if hold.held or (hold.is_open and not hold.was_admitted):
            advice = ". To hold or hand over several permits, make a new semaphore object for each"
            raise InvalidArgument(
                f"{self.claim} is held or waited for by this object already, and it is not reentrant; "
                f"release it first{advice if self.claim.admission.limit > 1 else ''}"
            )


class ElectionState(ContenderState):
    """An election object is one candidate, so all callers see the same hold."""

    candidacy: HoldAttempt | None = None
    is_used = False
    """Whether a caller has campaigned or asked for the leader since the last block ended."""

    def current(self) -> HoldAttempt | None:
        return self.candidacy

    def refuse_unused_block(self, error: object) -> None:
        """Raises InvalidArgument at the end of a block that may have mistaken the election for a lock."""
        was_used, self.is_used = self.is_used, False
        if not was_used and error is None:
            raise InvalidArgument(
                f"the block of the election {self.claim} never campaigned, so it ran without being the leader; "
                "call campaign() in it, or use lock(), whose block acquires"
            )


class LockState(ContenderState):
    """The holds and ``with`` blocks of a lock object, which many tasks or threads may share.

    Each attempt gets a new :class:`HoldAttempt`. :class:`HoldOwners` and :class:`OpenBlocks` record who started it, so
    that a release ends the intended hold. ``with lock as mine`` makes a *pinned* copy of this state, which shares those
    records but refers to the block's hold, whichever task or thread uses it.

    A blocking Lock calls :meth:`attempt` and :meth:`entered` in the caller's thread, and changes holds on the loop.
    """

    def __init__(
        self, claim: HoldRequest, raise_if_lost: bool, timeout_s: float | None, owner: StrOrBytes | None
    ) -> None:
        """``timeout_s`` is the default wait for the lock. ``owner`` names the holder, by default this process.

        With ``raise_if_lost``, a block whose hold was lost raises LeaseLost when it exits.
        """
        super().__init__(claim, raise_if_lost)
        if owner is not None:
            owner_value(owner)  # raises if it is invalid
        self.owner, self.timeout_s = owner, checked_lock_wait(timeout_s)
        self._holds, self._blocks = HoldOwners(), OpenBlocks()
        self._pinned_hold: HoldAttempt | None = None

    def _pinned(self) -> HoldAttempt | None:
        """Returns the block's hold if this state belongs to the ``mine`` of ``with lock as mine``, and otherwise None.

        Also returns None to a caller that has since acquired the lock again through ``mine``.
        """
        reset_if_forked()
        return None if self in _unpinned.get() else self._pinned_hold

    def current(self) -> HoldAttempt | None:
        """Returns the block's hold for a pinned copy, and otherwise the hold that this task or thread sees."""
        return self._pinned() or self._holds.shown()

    def at_risk(self) -> HoldAttempt:
        """Returns the hold that supplies the caller's ``lost`` event. A pinned copy uses its block's hold."""
        return self._pinned() or super().at_risk()

    def abandon(self) -> "asyncio.Future[bytes] | None":
        """Gives up the caller's hold or wait at once. Returns the pending removal of its key, if there is one.

        A wait or a block's hold is ended directly if it belongs to the caller, or to the task that started the caller.
        A hold from ``acquire`` is selected as for a release without a token.
        """
        hold, caller, inherited = self.current(), this_caller(), self._holds.inherited() or ()
        # A task that may have been handed a plain acquire must not end its parent's next wait or block.
        within_reach = self._holds.of(caller) if any(map(is_plain, inherited)) else inherited
        if hold and (self._pinned() or (hold in within_reach and not is_plain(hold))):
            return hold.abandon()
        return _last([hold.abandon() for hold in self._holds.to_release(caller) or ()])

    def attempt(self) -> tuple[HoldCaller, HoldAttempt]:
        """Creates the hold for a new attempt, and records it for the current caller. Returns both."""
        caller, hold = this_caller(), self.new_hold(owner_value(self.owner))
        self._holds.note_attempt(caller, hold)
        if self._pinned():
            _unpinned.set(WeakSet([*_unpinned.get(), self]))
        return caller, hold

    def begin(
        self,
        caller: HoldCaller,
        hold: HoldAttempt,
        timeout_s: float | None = None,
        waits: bool = True,
        *,
        block: Block | None = None,
        is_direct: bool = True,
    ) -> Awaitable[int]:
        """Starts to acquire ``hold``, and returns an awaitable for its fencing token. ``waits`` is false for a try.

        ``is_direct`` means that the caller itself waits, not a task that it has started. Such a caller gets
        InvalidArgument if it would wait for a lock that it holds.
        """
        if checked_lock_wait(timeout_s) is None and waits:
            timeout_s = self.timeout_s
        for earlier in self._holds.of(caller) if is_direct else ():
            self.refuse_second(earlier)
            earlier.replace()
        may_deadlock = is_direct and waits and timeout_s is None and self._may_block_itself(caller, hold)
        self._register(caller, hold, block)
        acquired = hold.start(timeout_s, waits=waits and not may_deadlock)
        return self._refuse_deadlock(acquired) if may_deadlock else acquired

    def _register(self, caller: HoldCaller, hold: HoldAttempt, block: Block | None) -> None:
        """Records that ``hold`` belongs to ``caller``, and to its ``with`` block if there is one."""
        caller.add(hold)
        self._holds.begin(caller, hold, block)
        if block is not None:
            self._blocks.add(block, caller, hold)

    def _may_block_itself(self, caller: HoldCaller, hold: HoldAttempt) -> bool:
        """Whether the caller already holds all permits of this name, in holds that no other caller can release."""
        own, limit = caller.holds.get(hold.full_name, ()), self.claim.admission.limit
        if len(own) < limit:
            return False
        held = [each for each in own if each.held and each.core is hold.core]
        if sum(each.in_block or each.claim.origin is self.claim.origin for each in held) >= limit:
            return True
        if len(held) >= limit and not self.claim.admission.reads:
            log.warning(
                "%s is held by this caller already, so it waits until another one releases it", self.claim
            )
        return False

    async def _refuse_deadlock(self, acquired: Awaitable[int]) -> int:
        """Awaits the non-waiting attempt of a caller that already holds the lock, and returns its token.

        Busy means that the caller would have waited for itself, so it becomes an InvalidArgument that says so.
        """
        with suppress(Busy):
            return await acquired
        raise InvalidArgument(
            f"{self.claim} is held by this caller already, which would wait for itself; release it first"
        )

    def entered(self, block: Block) -> Self:
        """Marks the block as entered. Returns a copy that stands for the block's hold in every thread."""
        block.is_entered = True
        pinned: Self = copy.copy(self)
        pinned._pinned_hold = block.hold
        return pinned

    def release(self, caller: HoldCaller, wait_s: float | None, token: int | None) -> Awaitable[None] | None:
        """Releases the hold with ``token``, or else the caller's hold. Returns what to await, if anything."""
        if token is not None:
            holds = self._holds.named(token)
        elif pinned := self._pinned():
            holds = None if pinned.is_released else [pinned]
        else:
            holds = self._holds.to_release(caller)
        if holds is None:
            if (seen := self.current()) is not None and seen.is_inherited:
                return None
            if token is not None:
                raise InvalidArgument(f"this lock object for {self.claim} has no hold with token={token!r}")
            raise InvalidArgument(
                f"the lock {self.claim} was not acquired by this caller, or is released. A thread or task cannot "
                "release another one's block, nor any hold after its own attempt has failed, without a valid token="
            )
        return _last([hold.end_by_call(wait_s, self.raise_if_lost) for hold in holds])

    def leave(self, block: Block, caller: HoldCaller, error: object) -> Awaitable[None] | None:
        """Releases the hold of a block that exits with ``error``. Returns what to await, if anything."""
        # After a plain acquire, a caller may leave the release to ``ExitStack.push``.
        own = [] if block.is_entered else self._holds.of(caller)
        holds = list(filter(is_plain, own))[-1:] or self._blocks.exit(block, caller)
        return _last([hold.end_block(error, self.raise_if_lost) for hold in holds if not hold.is_released])

    def drop(self, block: Block) -> None:
        """Ends a block whose entry has failed, or whose exit a signal has interrupted."""
        for hold in self._blocks.remove(block):
            hold.abandon()


def _last(releases: list[T]) -> T | None:
    """Returns the last release, if any. The session keeps their order, so only that one needs to be awaited."""
    return releases[-1] if releases else None


class SideState(LockState):
    """The state of a lock that a read-write lock's ``read()`` or ``write()`` has returned.

    Each call returns a new lock object, but ``rw.write().release()`` must find the hold of ``rw.write().acquire()``. So
    all locks of one *side*, reading or writing, also record their holds in the shared ``holds`` and ``blocks``.
    """

    def __init__(
        self, plain: LockState, timeout_s: float | None, holds: HoldOwners, blocks: OpenBlocks, *, reads: bool
    ) -> None:
        """``plain`` supplies the name, the options and the default timeout. ``reads`` selects the side."""
        claim = replace(plain.claim, admission=Admission(reads=reads))
        wait_s = plain.timeout_s if timeout_s is None else timeout_s
        super().__init__(claim, plain.raise_if_lost, wait_s, plain.owner)
        self._side, self._blocks = holds, blocks
        self._holds = self._side
        """Until its first attempt, the holds of all locks of this side. So ``write().release()`` works."""
        self._own_holds = HoldOwners()

    def attempt(self) -> tuple[HoldCaller, HoldAttempt]:
        """Also records the attempt for the whole side. From now on, this lock object sees only its own holds."""
        self._holds = self._own_holds
        self._side.note_attempt(*(attempt := super().attempt()))
        return attempt

    def _register(self, caller: HoldCaller, hold: HoldAttempt, block: Block | None) -> None:
        """Also records the hold for the whole side, so that the side's other lock objects can find it."""
        super()._register(caller, hold, block)
        self._side.begin(caller, hold, None)
