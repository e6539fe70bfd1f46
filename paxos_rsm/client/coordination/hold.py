"""One acquisition of a lock or a leadership. Drives ``hold_machine.py``, which you should read first."""

import asyncio
import logging
import math
import threading
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

from paxos_rsm.client.coordination.acquisition import Acquisition, settle
from paxos_rsm.client.coordination.hold_key import HoldKey
from paxos_rsm.client.coordination.hold_machine import (
    RELEASED,
    REMOVED_BY_RELEASE,
    Action,
    Event,
    HoldMachine,
    State,
)
from paxos_rsm.client.coordination.hold_request import HoldRequest
from paxos_rsm.client.leases import AsyncLease
from paxos_rsm.errors import ClientError, InvalidArgument, LeaseLost, Unavailable
from paxos_rsm.store.locking.kept_alive import LossEvent, guarded
from paxos_rsm.store.locking.lock_queue import gone
from paxos_rsm.util.os.forks import reset_if_forked, set_inherited
from paxos_rsm.util.tasks import start_task

T = TypeVar("T")
ErrorFor = Callable[[ClientError | None], ClientError | None]
"""Turns the failure of a release, if any, into the error to raise."""
Observers = list[Callable[["HoldAttempt"], None]]
"""Functions that are called once with the hold."""

AFTER_LOSS = (
    "Another holder may have run at the same time; catch LeaseLost, or pass raise_if_lost=False if the work fences its "
    "writes or handles the loss itself"
)

log = logging.getLogger(__name__)


class AsyncHold:
    """One acquisition of a lock. Its state and token never reflect any other acquisition."""

    def __init__(self, driver: "HoldAttempt") -> None:
        self._driver = driver

    @property
    def held(self) -> bool:
        """Whether the lock is held, according to the local clock and the last known state of its key.

        It becomes False as soon as ``lost`` is set. If the work was only asked to stop, as in a planned hand-over,
        :meth:`check` and the fencing token stay valid until the release.
        """
        return self._driver.held

    @property
    def lost(self) -> asyncio.Event:
        """Set when the work must stop. Not set by a release."""
        return self._driver.lost

    @property
    def key(self) -> bytes:
        """The hold's key, NAME/LEASE. Empty if it is not in the lock's queue."""
        return self._driver.key

    @property
    def lease(self) -> AsyncLease | None:
        """The lease that the hold's key is attached to, or None."""
        return self._driver.lease

    @property
    def loss(self) -> LeaseLost | None:
        """The reason why the hold was lost, or None if it was not."""
        return self._driver.loss

    @property
    def is_released(self) -> bool:
        """Whether the owner has given up the hold."""
        return self._driver.is_released

    @property
    def fencing_token(self) -> int:
        """Create revision of the hold's key, which is higher for each later holder. Raises LeaseLost if not held."""
        return self._driver.fencing_token

    def check(self) -> None:
        """Raises LeaseLost if the lock is not held."""
        self._driver.check()

    async def guard(self, work: Awaitable[T]) -> T:
        """Awaits ``work`` and returns its result. Cancels it and raises LeaseLost when ``lost`` is set."""
        return await self._driver.guard(work)


class HoldAttempt:
    """One attempt to acquire a lock, from its request until its release. Users see it through :class:`AsyncHold`.

    The driver passes events to a :class:`HoldMachine`, and performs the actions that the machine returns.

    A lock object outlives its holds, and tasks or threads may share it. Suppose that job A loses its hold, job B
    acquires the same lock object, and A then releases. If that ended B's hold, a third job could enter while B still
    works. So each attempt has a separate driver, and every release first selects the driver that it means.

    The *owner* is the ``with`` block, caller of ``acquire``, election or runner that started the hold. The driver does
    not check who calls it. ``owners.py`` selects the driver for a caller, and relies on these invariants:

    1. A driver is admitted at most once, and is never reused. Its token and its loss never describe another hold.
    2. A driver removes only its own key, so releasing it late or twice cannot end another hold. Holds that share a
       lease and a name would have the same key, so they take turns (:meth:`_take_turn`).
    3. A loss is not a release. A lost hold stays in its owner's sets (``listed_in``), so that a late release is not
       mistaken for that of a live hold. See :meth:`replace` for an owner that acquires again first.
    4. A forked child owns none of its parent's holds, and never removes their keys.

    Only the client's event loop changes the state. Any thread may read ``held`` and the token, or call :meth:`check`.
    """

    _acquisition: Acquisition
    _key: HoldKey
    """``_acquisition`` and ``_key`` exist until :meth:`_forget`. Each retry creates a new ``_key``."""

    def __init__(self, claim: HoldRequest, value: bytes) -> None:
        """``claim`` has the lock's name and options, and ``value`` is stored in the hold's key."""
        self.lost: asyncio.Event = LossEvent(self.is_overdue)
        self.key, self.lease = b"", claim.lease
        self.loss: LeaseLost | None = None
        self.was_admitted = False
        self.in_block = False
        """Whether the hold belongs to a ``with`` block that has not ended."""
        self.lost_for_threads = threading.Event()
        self.claim, self.value, self.core = claim, value, claim.client.core
        self.full_name = claim.client.namespace.key(claim.name)
        self._machine = HoldMachine(owns_lease=claim.lease is None)
        self.is_inherited = False
        """Whether this process is a fork of the holder. Then the hold counts as released, and ``lost`` is set."""
        self.listed_in: list[dict[HoldAttempt, int]] = []
        """The sets from which the hold removes itself when it is released."""
        self.on_admitted: Observers = []
        self.on_lost: Observers = []
        self.on_unlisted: Observers = []
        self.has_exceeded_max_hold = False
        self.successor: HoldAttempt | None = None
        """The next attempt of its owner, if this one was lost."""
        self.token = 0
        self._loop: asyncio.AbstractEventLoop | None = None
        self._hold_until = math.inf
        """The time of ``_loop`` at which ``max_hold_s`` runs out."""
        self._end_activity: Callable[[], object] | None = None
        """Ends the read, the wait or the timer of the present state."""

    # ---- for the work. Any thread may ask ------------------------------------------------------------------

    @property
    def held(self) -> bool:
        """Whether the lock is held, and the work has not been asked to stop."""
        return self.was_admitted and not self.lost.is_set() and self._machine.state is State.HELD

    @property
    def is_released(self) -> bool:
        """Whether the owner has given up the hold, or its acquisition has failed. Its key may still exist."""
        reset_if_forked()
        return self._machine.state in RELEASED

    @property
    def is_open(self) -> bool:
        """Whether the hold has started, and is not released."""
        return (self.was_admitted or self in self.core.holds) and not self.is_released

    def check(self) -> None:
        """Raises LeaseLost if the lock is not held."""
        if self.is_overdue() or not (self.was_admitted and self._machine.state is State.HELD):
            is_lost = self.is_inherited or (self.was_admitted and not self.is_released)
            raise self._why_stopped() if is_lost else LeaseLost(f"{self.claim} is not held")

    @property
    def fencing_token(self) -> int:
        self.check()
        return self.token

    async def guard(self, work: Awaitable[T]) -> T:
        """Awaits ``work`` and returns its result. Cancels it and raises LeaseLost when ``lost`` is set."""
        return await guarded(work, self.held, self.lost, self._why_stopped)

    def is_overdue(self) -> bool:
        """Whether the lease or ``max_hold_s`` has run out while the state is still HELD. Timers may run late."""
        if (lease := self.lease) is None or self._machine.state is not State.HELD:
            return False
        return lease.lost.is_set() or (self._loop is not None and self._loop.time() >= self._hold_until)

    def _why_stopped(self) -> LeaseLost:
        """Returns the error that tells the work why it no longer holds the lock."""
        if self.loss is None and self.is_overdue():
            return LeaseLost(f"{self.claim} is lost: its lease or its max_hold_s has run out")
        return LeaseLost(str(self.loss or f"{self.claim} is not held, or is being handed over"))

    # ---- for its owner -------------------------------------------------------------------------------------

    def start(self, timeout_s: float | None = None, *, waits: bool = True) -> "asyncio.Future[int]":
        """Begins to acquire, and returns a future for the fencing token. To stop waiting, call :meth:`abandon`.

        With ``waits=False`` or a timeout of 0, the future fails with Busy instead of waiting for other holders.
        """
        self._acquisition = Acquisition(self.claim, timeout_s, partial(self.handle, Event.ABORT))
        token = self._acquisition.token
        self._machine.waits = waits and (timeout_s is None or timeout_s > 0)
        self.core.holds[self] = None
        if self.core.closed:
            self.client_closed()
        elif self.lease is None:
            self.handle(Event.START)
        else:
            self._take_turn(self.lease)
        return token

    def _take_turn(self, lease: AsyncLease) -> None:
        """Starts a hold that uses the caller's lease, or queues it behind that lease's other holds of this lock.

        The key is NAME/LEASE, so only one of these holds can be in the store at a time. :meth:`_forget` starts the next
        one. The hold fails if the lease is lost, if another lock object uses the lease for this name, or if it may not
        wait for an earlier hold.
        """
        turns = lease.uses.setdefault(self.full_name, OrderedDict())
        other = next((each for each in turns if not each.is_released and each.loss is None), None)
        turns[self] = None
        if not lease.alive:
            self.handle(Event.ABORT, lease.loss())
        elif len(turns) == 1:
            self.handle(Event.START)
        elif other is None:
            pass  # its turn comes when the last key is removed
        elif other.claim.origin is not self.claim.origin:
            text = f"lease {lease.id:x} holds or waits for {self.claim} already; every contender needs its own lease"
            self.handle(Event.ABORT, InvalidArgument(text))
        elif not self._machine.waits:
            self.handle(Event.BLOCKED, self.claim.busy(other.value))
        else:
            self._acquisition.queued()

    async def acquire(self, timeout_s: float | None = None) -> int:
        """Waits for the lock, and returns the fencing token. An error or a cancellation releases the hold."""
        try:
            return await self.start(timeout_s)
        except BaseException:
            self.abandon()
            raise

    def abandon(self) -> "asyncio.Future[bytes] | None":
        """Releases the hold without waiting. Returns the pending removal of its key, or None if there is none."""
        reset_if_forked()
        key = self._key if self._machine.state in REMOVED_BY_RELEASE else None
        self._detach()
        if self in self.core.holds:
            self.handle(Event.RELEASE)
        else:  # it has not started, or has no key any more
            self._machine.handle(Event.RELEASE)
        return None if key is None else key.removal

    def replace(self) -> None:
        """Ends a lost hold because its owner acquires the lock again.

        A hold from ``acquire`` stays in its owner's sets. The job that lost it may still call ``release``, and that
        call must not be mistaken for a release of the new hold. A block knows its hold, so it needs no such record.
        """
        self._notify(self.on_lost)  # the timer that reports the loss may be late
        listed_in, self.listed_in = ([], self.listed_in) if self.in_block else (self.listed_in, [])
        self.abandon()
        self.listed_in = listed_in

    def release(
        self, timeout_s: float | None, error_for: ErrorFor = lambda failure: failure
    ) -> Awaitable[None]:
        """Releases the hold at once, and returns an awaitable that waits up to ``timeout_s`` for the key's removal.

        ``error_for`` gets the removal's error, or None. It returns the error that the awaitable raises, or None.
        """
        released: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        timeout_s, lease = self.claim.client.timeout(timeout_s), self.claim.lease
        reset_if_forked()
        if self._machine.state in REMOVED_BY_RELEASE and (lease is None or lease.alive):
            self._key.await_removal(timeout_s, lambda failure: settle(released, None, error_for(failure)))
        else:
            settle(released, None, error_for(None))
        self.abandon()
        return released

    def end_by_call(self, timeout_s: float | None, raise_if_lost: bool) -> Awaitable[None]:
        """Releases the hold for ``release`` or ``resign``. A loss takes precedence over the failure of the release."""
        if not raise_if_lost:
            return self.release(timeout_s)
        key = self._begin_loss_check(timeout_s)

        def error_for(failure: ClientError | None) -> ClientError | None:
            self._finish_loss_check(key)
            if self.loss is None or self.is_inherited:
                return failure
            return LeaseLost(f"{self.loss}. {AFTER_LOSS}")

        return self.release(timeout_s, error_for)

    def end_block(self, error: object, raise_if_lost: bool) -> Awaitable[None]:
        """Releases the hold at the end of a block. A failed release is only logged, because the work is done."""
        key = self._begin_loss_check(None)
        loss = self.loss_in_block(error, raise_if_lost)

        def error_for(failure: ClientError | None) -> ClientError | None:
            if failure is not None:
                log.warning("%s", failure)
            return self._block_error(error, raise_if_lost) if self._finish_loss_check(key) else loss

        return self.release(None, error_for)

    def _begin_loss_check(self, timeout_s: float | None) -> HoldKey | None:
        """Looks for a loss that the hold has not noticed, just before its release. Returns the key under check."""
        reset_if_forked()
        self.report_overdue()
        if self._machine.state is not State.HELD:
            return None
        self._key.check_presence(self.claim.client.timeout(timeout_s))
        return self._key

    def _finish_loss_check(self, key: HoldKey | None) -> bool:
        """Records the loss if ``key`` was gone before the release, and returns whether it was."""
        if key is None or not key.was_gone:
            return False
        self.loss = LeaseLost(f"{self.claim} is lost: {gone(key.key)}")
        self.ask_to_stop()
        return True

    def loss_in_block(self, error: object, raise_if_lost: bool) -> LeaseLost | None:
        """Reports a loss that is known at the end of the hold's block. Returns the error to raise, if any."""
        if self.loss is None or self.is_released:
            return None
        return self._block_error(error, raise_if_lost)

    def _block_error(self, error: object, raise_if_lost: bool) -> LeaseLost | None:
        """Logs a warning that the hold was lost before its block ended, and returns the error to raise, if any.

        The result is LeaseLost only with ``raise_if_lost``, and only if the block is not already raising ``error``.
        """
        log.warning("%s was lost before its block ended: %s", self.claim, self.loss)
        if error is not None or not raise_if_lost:
            return None
        return LeaseLost(f"{self.loss}. {AFTER_LOSS}")

    def ask_to_stop(self) -> None:
        """Asks the work to stop. The hold stays valid until it is released or lost."""
        self.lost.set()
        self.lost_for_threads.set()

    # ---- events --------------------------------------------------------------------------------------------

    def lease_ended(self, loss: LeaseLost) -> None:
        self.handle(Event.LEASE_LOST, loss)

    def key_lost(self, loss: LeaseLost) -> None:
        """Reports that a request has found the hold's key gone. Does nothing unless the lock is held."""
        if self._machine.state is State.HELD:
            self._key.lose(loss)

    def client_closed(self) -> None:
        if self.was_admitted:
            self.handle(Event.ABORT, LeaseLost("the client was closed"))
        else:
            self.handle(Event.ABORT, Unavailable(f"the client was closed before {self.claim} was acquired"))

    def _max_hold_expired(self) -> None:
        why = f"it was held for longer than max_hold_s={self.claim.max_hold_s:g}"
        log.warning("%s is lost: %s. Its work may still be running", self.claim, why)
        self.has_exceeded_max_hold = True
        self.handle(Event.ABORT, LeaseLost(why))

    def report_overdue(self) -> None:
        """Reports the loss now if the lease or ``max_hold_s`` has run out, but its timer has not fired yet."""
        if self.is_overdue() and self._key.lease.alive:  # ``alive`` itself reports an expired lease
            self._max_hold_expired()

    def forked(self) -> None:
        """Marks the hold as lost in a forked child, without touching the parent's key or event loop."""
        if not self.is_released:
            self.is_inherited, self.lost = True, asyncio.Event()
            self.loss = LeaseLost(f"{self.claim} belongs to the parent process, and this is a fork of it")
            self._machine.state = State.ENDED
            self._detach()
            self.lost.set()
            set_inherited(self.lost_for_threads)

    # ---- actions -------------------------------------------------------------------------------------------

    def handle(self, event: Event, error: ClientError | None = None) -> None:
        """Gives an event to the machine, and performs its actions. ``error`` is the cause of the event."""
        before = self._machine.state
        actions = self._machine.handle(event)
        if self._end_activity is not None and self._machine.state is not before:
            end_activity, self._end_activity = self._end_activity, None
            end_activity()
        for action in actions:
            match action:
                case Action.NEW_KEY:
                    self._new_key()
                case Action.ENTER | Action.ENTER_IF_FREE:
                    self._key.enter(if_free=action is Action.ENTER_IF_FREE)
                case Action.ADMIT:
                    self._admit()
                case Action.REMOVE:
                    self._key.remove()
                case Action.FORGET:
                    self._forget()
                case Action.WAIT:
                    self._acquisition.queued()
                    self._end_activity = self._key.stop_waiting
                    self._key.wait()
                case Action.CHECK:
                    self._end_activity = start_task(self._key.check()).cancel
                case Action.REMEMBER:
                    self._acquisition.note_retry(error)
                case Action.PAUSE:
                    self._set_timer(self._acquisition.next_pause_s(), partial(self.handle, Event.START))
                case Action.WITHDRAW:
                    self._key.withdraw()
                case Action.FAIL:
                    self._detach()
                    given_up = LeaseLost(f"its place in the queue of {self.claim} was given up")
                    self._acquisition.fail(given_up if event is Event.RELEASE else error)
                case Action.REPORT_LOSS:
                    self._report_loss(error, logging.DEBUG if event is Event.ABORT else logging.WARNING)

    def _notify(self, observers: Observers) -> None:
        """Calls each observer with this hold, and removes it so that it runs only once."""
        while observers:
            observers.pop()(self)

    def _set_timer(self, seconds: float, call: Callable[[], None]) -> None:
        """Calls ``call`` after ``seconds``, unless the state changes first."""
        self._end_activity = self._acquisition.loop.call_later(seconds, call).cancel

    def _new_key(self) -> None:
        """Prepares the key for the next entry into the queue, with a new lease unless the caller supplied one."""
        self._key = HoldKey(self.claim, self.value, self.handle)
        self.lease, self.key = self._key.lease, self._key.key
        if self.claim.lease is None:
            self.lease.uses[self.full_name] = {self: None}

    def _admit(self) -> None:
        """Gives the lock to the caller, and starts the timer for ``max_hold_s``."""
        if (limit_s := self.claim.max_hold_s) is not None and limit_s < math.inf:
            self._loop, self._hold_until = (loop := self._acquisition.loop), loop.time() + limit_s
            self._set_timer(limit_s, self._max_hold_expired)
        self.token = self._key.entry.revision
        self.was_admitted = self._key.lease.protects = True
        self._notify(self.on_admitted)
        self._acquisition.succeed(self.token)

    def _report_loss(self, error: ClientError | None, level: int) -> None:
        """Tells the work to stop. Evicts the key after one more TTL, in case the owner never releases it."""
        self._key.stop_watching()
        self._set_timer(self._key.lease.ttl_s, partial(self.handle, Event.ABORT))
        self.loss = LeaseLost(f"{self.claim} is lost: {error}")
        self.ask_to_stop()
        self._notify(self.on_lost)
        if self.claim.lease is None:  # the lease serves only this hold
            self._key.lease._lose(str(error), level)  # noqa: SLF001

    def _forget(self) -> None:
        """Frees the state of a hold whose key is gone. Starts the next hold that waits for the caller's lease."""
        del self.core.holds[self]
        self._acquisition.key_is_gone()
        for name in ("_acquisition", "_key"):  # their timers and errors would keep the caller's context alive
            vars(self).pop(name, None)
        lease = self.claim.lease
        if lease is not None and self in (turns := lease.uses.get(self.full_name, {})):
            had_turn = next(iter(turns)) is self
            del turns[self]
            if not turns:
                del lease.uses[self.full_name]
            elif had_turn and lease.alive and not self.core.closed:
                next(iter(turns)).handle(Event.START)

    def _detach(self) -> None:
        """Clears the hold's key and lease, and removes the hold from its owner's sets."""
        self.lease, self.key = None if self.is_inherited else self.claim.lease, b""
        if self.listed_in:
            self._notify(self.on_unlisted)
        while self.listed_in:
            del self.listed_in.pop()[self]
