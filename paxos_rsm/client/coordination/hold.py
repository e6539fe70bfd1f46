"""One acquisition of a lock, a leadership or any other place in a queue. ``util/locking`` has the queue.

A hold is used once: it queues, is admitted, may be lost, and is released. It is lost when its lease ends, when its key
is no longer its place, or when it may no longer read its key. A waiter that loses its place queues again, at the end.
"""

import asyncio
import logging
import math
import threading
from collections.abc import Awaitable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar

from paxos_rsm._proto import kv_pb2 as pb
from paxos_rsm.client.commands import checked_ttl, open_result, to_bytes
from paxos_rsm.client.coordination.departures import SHORT_QUEUE, Departures
from paxos_rsm.client.leases import AsyncLease
from paxos_rsm.client.remote_kv import QueueClient, RemoteKv
from paxos_rsm.client.types import StrOrBytes
from paxos_rsm.client.undoable import UndoableCommand
from paxos_rsm.errors import (
    Busy,
    ClientError,
    DeadlineExceeded,
    InvalidArgument,
    LeaseLost,
    Unavailable,
    UnknownOutcome,
)
from paxos_rsm.util.arguments import checked_wait
from paxos_rsm.util.clean_up import UNDO_S
from paxos_rsm.util.forks import after_fork, set_inherited, this_process
from paxos_rsm.util.locking.admission import FIRST, READING, Admission, unmarked
from paxos_rsm.util.locking.kept_alive import TRANSIENT, LossEvent, guarded
from paxos_rsm.util.locking.lease_ids import with_lease_id
from paxos_rsm.util.locking.lock_queue import LockQueue
from paxos_rsm.util.locking.places import QueuePlace, entered, entry, place_key, release, shown
from paxos_rsm.util.process import process_name

T = TypeVar("T")

AGAIN_S = 0.1
"""Seconds between two attempts to queue."""
ANSWER_S = 1.5
ANSWER_TRIPS = 10
"""Seconds, and round trips in addition, that a caller with a timeout of 0 waits for a server."""
FIRST_TRIP_S = 0.3
"""Seconds of a round trip to a server that has neither answered nor failed yet."""
FAREWELL_S = 1.0
"""Seconds to wait, after the caller's time is over, for the removal of its key and for the name of the holder."""
WATCH_DELAY_S = 0.1
"""Seconds after which a hold starts to watch its key, from the revision of its entry. Shorter holds need no watch."""
POLL_S = 1.0
"""Seconds between two reads of a key that the servers refuse to watch."""
NO_LEASE = "requested lease not found"

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class HoldRequest:
    """What a recipe asks for. Each acquisition makes a new hold from it."""

    client: QueueClient
    name: bytes
    ttl_s: int = 10
    lease: AsyncLease | None = None
    """The caller's lease. None: each hold has its own."""
    admission: Admission = FIRST
    origin: object = field(default_factory=object)
    """Identifies the lock object. The readers and writers of a read-write lock share it."""

    def __post_init__(self) -> None:
        if not self.name:
            raise InvalidArgument("a lock or an election has a name; this one is empty")
        if self.lease is not None and not isinstance(self.lease, AsyncLease):
            raise InvalidArgument(f"lease={self.lease!r} is not a lease; pass the result of client.lease()")
        checked_ttl(self.ttl_s)

    def __str__(self) -> str:
        return shown(self.name)


def checked_lock_wait(timeout_s: float | None) -> float | None:
    """Refuses -1, with which a ``threading.Lock`` waits without a limit."""
    if checked_wait(timeout_s) == -1:
        raise InvalidArgument("timeout_s=-1 is ambiguous; give None for no limit, or 0 not to wait")
    return timeout_s


def owner_value(owner: StrOrBytes | None) -> bytes:
    """Returns the value of a holder's key: ``owner``, or the host name and the id of this process."""
    value = to_bytes(process_name() if owner is None else owner, "an owner")
    if value.endswith(READING):
        raise InvalidArgument(
            f"owner={owner!r} ends with {READING.decode()!r}, which marks readers; rename it"
        )
    return value


class AsyncHold:
    """One acquisition of a lock. Its state and token never reflect any other acquisition."""

    def __init__(self, claim: HoldRequest, value: bytes) -> None:
        self.lost: asyncio.Event = LossEvent(self._is_overdue)
        """Set when the work must stop. Not set by a release."""
        self.key = b""
        """The hold's key, NAME/LEASE. Empty if it is not in the lock's queue."""
        self.lease = claim.lease
        """The lease that the hold's key is attached to, or None."""
        self.loss: LeaseLost | None = None
        """The reason why the hold was lost."""
        self.was_admitted = False
        self.is_released = False
        self.in_block = False
        """Whether the hold belongs to a ``with`` block that has not ended."""
        self._lost_for_threads = threading.Event()
        self._claim = claim
        self._value = value
        self._core = claim.client._core
        self._full_name = claim.client._namespace.key(claim.name)
        self._token = 0
        """Create revision of its key; 0 if it has none, or does not know it yet."""
        self._vacated = asyncio.Event()
        """Set when its present key is gone or given up."""
        self._watcher: asyncio.TimerHandle | asyncio.Task[None] | None = None
        self._obstacle: pb.KeyValue | None = None
        """A place that kept it waiting."""
        self._is_inherited = False
        """Whether this process is a fork of the one that has it. Then it counts as released, and ``lost`` is set."""
        this_process()
        after_fork(self, AsyncHold._forked)

    # ---- for the work --------------------------------------------------------------------------------------

    @property
    def held(self) -> bool:
        """Whether the lock is held, according to the local clock and the last known state of its key.

        False as soon as ``lost`` is set. In a planned hand-over, :meth:`check` and the token stay valid after that.
        """
        return self._is_valid and not self.lost.is_set()

    @property
    def _is_valid(self) -> bool:
        is_admitted = self.was_admitted and not self.is_released and self.loss is None
        return is_admitted and self.lease is not None and self.lease.alive

    def check(self) -> None:
        """Raises LeaseLost if the lock is not held."""
        if not self._is_valid:
            is_lost = self.loss is not None and (self._is_inherited or not self.is_released)
            raise LeaseLost(str(self.loss) if is_lost else f"{self._claim} is not held")

    @property
    def fencing_token(self) -> int:
        """Create revision of the hold's key, which is higher for each later holder. Raises LeaseLost if not held."""
        self.check()
        return self._token

    async def guard(self, work: Awaitable[T]) -> T:
        """Awaits ``work``. Cancels it and raises LeaseLost when ``lost`` is set."""
        return await guarded(work, self.held, self.lost, self._why_stopped)

    def _is_overdue(self) -> bool:
        lease = self.lease
        return self.was_admitted and not self.is_released and lease is not None and lease._is_overdue()

    def _why_stopped(self) -> LeaseLost:
        return LeaseLost(str(self.loss or f"{self._claim} is not held, or is being handed over"))

    def _dismiss(self) -> None:
        """Asks the work to stop. The hold stays valid until it is released or lost."""
        self.lost.set()
        self._lost_for_threads.set()

    # ---- entering ------------------------------------------------------------------------------------------

    async def _acquire(self, timeout_s: float | None = None) -> int:
        """Waits for its admission and returns the fencing token. After an error or a cancellation it is released."""
        if not await self._enter(timeout_s, waits=timeout_s is None or timeout_s > 0):
            raise await self._refusal(0)
        return self._token

    async def _enter(self, timeout_s: float | None, *, waits: bool) -> bool:
        """Queues. Returns False if it would have to wait, and ``waits`` is false."""
        is_hurried = timeout_s is not None and timeout_s <= 0
        timeout_s = None if is_hurried else timeout_s
        limit = asyncio.timeout(timeout_s)
        hurry = asyncio.get_running_loop().call_later(ANSWER_S, self._hurry, limit) if is_hurried else None
        try:
            async with limit:
                is_admitted = await self._queue_until_admitted(timeout_s, waits)
        except BaseException as error:
            self._abandon()
            if isinstance(error, TimeoutError) and limit.expired():
                raise (
                    await self._refusal(timeout_s) if timeout_s else self._core.session._too_late()
                ) from None
            if isinstance(error, UnknownOutcome):  # its key is removed in any case
                raise DeadlineExceeded(
                    f"{self._claim} was not acquired: no server answers in time"
                ) from error
            raise
        finally:
            if hurry is not None:
                hurry.cancel()
        if not is_admitted:
            with suppress(*TRANSIENT):  # the removal is repeated
                await self._release(FAREWELL_S if is_hurried else timeout_s)
        return is_admitted

    def _hurry(self, limit: asyncio.Timeout) -> None:
        ring = self._core.session.ring
        trip_s = ring.round_trip_s
        if trip_s is None:
            trip_s = 0 if ring.failures else FIRST_TRIP_S
        limit.reschedule(asyncio.get_running_loop().time() + ANSWER_TRIPS * trip_s)

    async def _queue_until_admitted(self, timeout_s: float | None, waits: bool) -> bool:
        loop = asyncio.get_running_loop()
        reach_s = self._claim.client._timeout(timeout_s)
        until = loop.time() + reach_s
        while True:
            try:
                return await self._queue(max(min(until - loop.time(), reach_s), AGAIN_S), waits)
            except (LeaseLost, *TRANSIENT) as error:
                if self._core.closed:
                    raise Unavailable(f"the client was closed before {self._claim} was acquired") from error
                if self._token and waits:
                    until = math.inf  # the endpoints are right, so this is an outage
                if self._claim.lease is not None or self.is_released or loop.time() >= until:
                    raise
                self._vacate()
                await asyncio.sleep(AGAIN_S)

    async def _queue(self, reach_s: float, waits: bool) -> bool:
        """Makes one attempt. ``reach_s`` limits each wait for a server, until the hold has a place."""
        name, store, entering = self._claim.name, RemoteKv(self._claim.client, reach_s), None
        if self._claim.lease is None:
            lease, entering = await with_lease_id(0, partial(self._grant, min(reach_s, self._claim.ttl_s)))
        elif not await self._until_unused(lease := self._claim.lease, waits):
            return False
        self._occupy(lease)
        try:
            self._check_place(lease)
            response = None if entering is None else store.decode(await entering.result(reach_s))
            if response is None or not response.succeeded:
                response = await store.write(self._entry(lease.id))
        except InvalidArgument as error:
            if NO_LEASE in str(error):
                raise LeaseLost(f"lease {lease.id:x} is lost: it was revoked or has expired") from None
            raise
        place = entered(name, lease.id, response)
        self._token = place.revision
        self._check_place(lease)
        self._watcher = asyncio.get_running_loop().call_later(WATCH_DELAY_S, self._start_watching, place)
        if place.older_max >= self._claim.admission.limit:
            if not await guarded(self._wait(place, waits), True, self._vacated, self._why_vacated):
                return False
            self._check_place(lease)
        self.was_admitted = lease.protects = True
        return True

    def _entry(self, lease: int) -> pb.TxnRequest:
        rule = self._claim.admission
        return entry(self._claim.name, lease, self._value + rule.mark, SHORT_QUEUE, keys_only=not rule.reads)

    async def _grant(self, timeout_s: float, number: int) -> tuple[AsyncLease, UndoableCommand]:
        """Grants its own lease. The entry follows in the same batch, so both take one commit.

        If the id is another client's, the entry attaches a key to that lease. So it never changes an existing key, and
        its key is deleted unless the grant succeeds.
        """
        lease, store = self._claim.client.lease(self._claim.ttl_s), RemoteKv(self._claim.client)
        txn = self._entry(number)
        del txn.failure[:]

        def deletion(result: bytes) -> bytes | None:
            response, key = store.decode(result), place_key(self._claim.name, number)
            return store.encode(release(key, response.header.revision)) if response.succeeded else None

        granting, entering = lease._request(number), UndoableCommand(self._core, store.encode(txn))
        try:
            return await lease._grant(granting, timeout_s), entering
        except BaseException:
            entering.undo(deletion)
            raise

    async def _until_unused(self, lease: AsyncLease, waits: bool) -> bool:
        """A lease has one key for each name. So the holds of one lock object take turns with the caller's lease."""
        lease.check()
        while isinstance(other := lease.uses.get(self._full_name), AsyncHold):
            if other._vacated.is_set():
                other._free()
                break
            if other._claim.origin is not self._claim.origin:
                raise InvalidArgument(
                    f"lease {lease.id:x} holds or waits for {self._claim} already; every contender needs its "
                    "own lease"
                )
            self._obstacle = pb.KeyValue(value=other._value)
            if not waits:
                return False
            await other._vacated.wait()
            lease.check()
        return True

    def _occupy(self, lease: AsyncLease) -> None:
        if self._claim.lease is None:
            lease.protects = False
        lease.uses[self._full_name] = self
        self.lease, self.key = lease, place_key(self._claim.name, lease.id)
        self._vacated = asyncio.Event()

    def _check_place(self, lease: AsyncLease) -> None:
        lease.check()
        if self.is_released or self._vacated.is_set():
            raise self._why_vacated()

    def _why_vacated(self) -> LeaseLost:
        if self.is_released:
            return LeaseLost(f"the place in the queue of {self._claim} was given up")
        if self.lease is not None and not self.lease.alive:
            return self.lease.loss()
        return LeaseLost(f"its key below {self._claim} is gone: its lease has ended, or it was deleted")

    def _in_queue(self, timeout_s: float) -> LockQueue:
        return LockQueue(RemoteKv(self._claim.client, timeout_s), self._claim.name, self._claim.admission)

    async def _wait(self, place: QueuePlace, waits: bool) -> bool:
        claim, queue = self._claim, self._in_queue(math.inf)
        if place.ahead is not None:
            if not (obstacles := claim.admission.obstacles(place.ahead)):
                return True
            self._obstacle = obstacles[-1]
            if waits:
                departures = Departures.of(claim.client, claim.name, place.written)
                if await departures.admits(place, place.ahead, claim.admission):
                    return True
        obstacles, revision = await queue.obstacles(place)
        if obstacles:
            self._obstacle = obstacles[-1]
            if not waits:
                return False
            await queue.wait_behind(place, obstacles, revision)
        return True

    async def _refusal(self, timeout_s: float) -> DeadlineExceeded:
        """Returns Busy if a server answers and others keep the caller out."""
        name, queue, holder = self._claim.name, self._in_queue(FAREWELL_S), self._obstacle
        try:
            async with asyncio.timeout(FAREWELL_S):
                for _ in range(2 if timeout_s else 0):  # the result of its entry, then the removal of its key
                    if work := set(self._core.clean_up._work):
                        await asyncio.wait(work)
                first, _ = await queue.leader()
                if holder is not None or await queue.is_taken():
                    holder = first or holder
        except (TimeoutError, ClientError):
            if timeout_s:  # what it saw may be old
                holder = None
        if holder is None:
            return DeadlineExceeded(
                f"{self._claim} was not acquired within {timeout_s:g} s: no server answers in time"
            )
        owner = unmarked(holder.value)[0].decode(errors="replace")
        by = f"somebody else ({owner})" if owner else "somebody else"
        text = f"is still held by {by} after {timeout_s:g} s" if timeout_s else f"is held by {by}"
        return Busy(f"{self._claim} {text}", name.decode(errors="replace"), owner)

    # ---- losing --------------------------------------------------------------------------------------------

    def _start_watching(self, place: QueuePlace) -> None:
        self._watcher = asyncio.create_task(self._watch(place), name="paxos_rsm client hold")

    async def _watch(self, place: QueuePlace) -> None:
        """Reports the end of its place. A read decides, because a watch also ends after a compaction."""
        store, revision = RemoteKv(self._claim.client, math.inf), place.written
        while True:
            try:
                await store.until_deleted(place.key, revision, place.key)
            except ClientError:
                await asyncio.sleep(POLL_S)
            try:
                revision = await self._in_queue(math.inf).confirm(place)
            except TRANSIENT:
                await asyncio.sleep(POLL_S)
            except LeaseLost as error:
                self._lose_key(str(error))
                return
            except ClientError as error:
                self._lose(f"its key {shown(place.key)} can no longer be read: {error}")
                return

    def _lose(self, why: str) -> None:
        if self.was_admitted and self._claim.lease is None and self.lease is not None:
            self.lease._lose(why)  # it serves only this hold
        self._note_loss(LeaseLost(f"{self._claim} is lost: {why}"))

    def _note_loss(self, loss: LeaseLost) -> None:
        self._vacated.set()
        self._stop_watching()
        if self.was_admitted and not self.is_released and self.loss is None:
            self.loss = loss
            self._dismiss()

    def _lose_key(self, why: str) -> None:
        self._lose(why)
        if self.was_admitted:
            self._free()  # the key may still exist, without its lease

    def _lease_ended(self, loss: LeaseLost) -> None:
        """Its lease is lost or revoked. The key is left to expire, because the work may need time to stop."""
        self._note_loss(loss)

    def _client_closed(self) -> None:
        self._lose("the client was closed")
        self._free()

    def _forked(self) -> None:
        """Forgets the parent's place without touching it, or the parent's event loop."""
        if not self.is_released:
            self.is_released = self._is_inherited = True
            self.loss = LeaseLost(
                f"{self._claim} belongs to the parent process; this process is a fork of it"
            )
            self.lease, self.key, self._watcher = None, b"", None
            self.lost, self._vacated = asyncio.Event(), asyncio.Event()
            self.lost.set()
            set_inherited(self._lost_for_threads)

    def _stop_watching(self) -> None:
        watcher, self._watcher = self._watcher, None
        if watcher is not None:
            watcher.cancel()

    # ---- leaving -------------------------------------------------------------------------------------------

    async def _release(self, timeout_s: float | None = None) -> None:
        """Leaves the queue, also if the caller is cancelled meanwhile. Does nothing the second time."""
        timeout_s = self._claim.client._timeout(timeout_s)
        this_process()
        self.is_released = True
        lease, deletion = self.lease, None if self._claim.lease is None else self._deletion()
        self._forget()
        try:
            if lease is not None and self._claim.lease is None:
                await lease.revoke(timeout_s=timeout_s)
            elif lease is not None and deletion is not None and lease.alive:
                open_result(await self._core.finish(deletion, timeout_s), "txn")
        except ClientError as error:
            error.args = (f"could not release {self._claim}, which is free when its lease ends: {error}",)
            raise

    async def _end_block(self, error: object, raise_if_lost: bool) -> None:
        """Releases it at the end of a block. A failed release is only logged, because the work is done."""
        this_process()
        is_lost = self.was_admitted and not self.is_released and not self._is_valid
        try:
            await self._release()
        except ClientError as failed:
            log.warning("%s", failed)
        if is_lost:
            self._report_loss(error, raise_if_lost)

    def _report_loss(self, error: object, raise_if_lost: bool) -> None:
        log.warning("%s was lost before its block ended: %s", self._claim, self.loss)
        if raise_if_lost and error is None:
            raise self._why_stopped()

    def _abandon(self) -> "asyncio.Future[bytes] | None":
        """Releases it without waiting. Returns the result of the removal, or None if there is nothing to remove."""
        this_process()
        self.is_released = True
        return self._vacate()

    def _vacate(self) -> "asyncio.Future[bytes] | None":
        removed = self._free()
        self._forget()
        if not self.was_admitted:
            self._token = 0
        return removed

    def _free(self) -> "asyncio.Future[bytes] | None":
        """Queues the removal of its key, and of its lease unless that is the caller's."""
        lease = self.lease
        if lease is None:
            return None
        deletion = self._deletion()
        self._leave_lease()
        removed = None if deletion is None else self._core.undo(deletion, UNDO_S)
        return removed if self._claim.lease is not None else lease.abandon()

    def _deletion(self) -> bytes | None:
        """Returns the command that deletes its key, but not one that was created again. None: it has no key."""
        if self.lease is None or self.lease.uses.get(self._full_name) is not self:
            return None
        return RemoteKv(self._claim.client).encode(release(self.key, self._token or None))

    def _leave_lease(self) -> None:
        if self.lease is not None and self.lease.uses.get(self._full_name) is self:
            del self.lease.uses[self._full_name]

    def _forget(self) -> None:
        self._stop_watching()
        self._leave_lease()
        self._vacated.set()
        self.lease, self.key = self._claim.lease, b""
