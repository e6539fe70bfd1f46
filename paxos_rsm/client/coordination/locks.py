"""Distributed locks with fencing tokens, and the part that elections share with them. ``locking`` has the recipe.

A contender that gives up revokes its lease, or deletes its key if the lease is shared. If its own lease expires while
it waits, it queues again, at the end.
"""

import asyncio
import logging
import math
from collections.abc import Awaitable
from typing import Self, TypeVar

from paxos_rsm.client.commands import open_result, to_bytes
from paxos_rsm.client.leases import AsyncLease
from paxos_rsm.client.remote_kv import QueueClient, RemoteKv
from paxos_rsm.client.types import StrOrBytes
from paxos_rsm.errors import (
    ClientError,
    DeadlineExceeded,
    InvalidArgument,
    LeaseLost,
    ResourceExhausted,
    SessionExpired,
    Unavailable,
    UnknownOutcome,
)
from paxos_rsm.util.clean_up import UNDO_S
from paxos_rsm.util.locking.lock_queue import LockQueue
from paxos_rsm.util.locking.places import entered, entry, place_key, release

T = TypeVar("T")

AGAIN = (Unavailable, DeadlineExceeded, ResourceExhausted, UnknownOutcome, SessionExpired)
"""Errors of queueing or granting after which another attempt makes sense."""
AGAIN_S = 0.1
FAREWELL_S = 1.0
"""Seconds to wait for the removal of a key after the caller's time is over. The removal is queued in any case."""

log = logging.getLogger(__name__)


class Contender:
    """The common part of locks and elections: a place in the queue of a name."""

    def __init__(
        self,
        client: QueueClient,
        name: StrOrBytes,
        ttl_s: int,
        lease: AsyncLease | None,
        raise_if_lost: bool = False,
    ) -> None:
        self._name = to_bytes(name, "a name")
        if not self._name:
            raise InvalidArgument("a lock or an election has a name; this one is empty")
        self._full_name = client._namespace.key(self._name)
        self._client = client
        self._core = client._core
        self._ttl_s = ttl_s
        self._shared = lease
        self._raise_if_lost = raise_if_lost
        self._lease = lease
        self._key = b""
        self._token = 0
        """Create revision of its key; 0 if it has none or does not know it."""
        self._entering = False

    async def __aexit__(self, kind: object, error: object, traceback: object) -> None:
        lease = self._lease
        was_first = self._token and not self._entering
        loss = lease.loss() if lease is not None and was_first and not lease.alive else None
        try:
            await self._leave()
        except ClientError as failed:
            if error is None:
                raise
            log.warning("could not release %r; it is free when its lease expires: %s", self._name, failed)
        if loss is not None:
            log.warning("%r was lost before its block ended: %s", self._name, loss)
            if self._raise_if_lost and error is None:
                raise loss

    @property
    def fencing_token(self) -> int:
        """Create revision of its key. Each later holder or leader has a higher one. Raises LeaseLost if not held."""
        if not self._is_first:
            raise self._not_first()
        return self._token

    @property
    def key(self) -> bytes:
        """Key of this contender, NAME/LEASE; empty if it is not in the queue.

        Compare it in transactions that only the holder may execute:
        ``Compare.create_revision(lock.key, "==", lock.fencing_token)``.
        """
        return self._key

    @property
    def lost(self) -> asyncio.Event:
        """Set when the lock or the leadership is lost, but not when it is given up. Raises LeaseLost without one."""
        if self._lease is None:
            raise self._not_first()
        return self._lease.lost

    @property
    def lease(self) -> AsyncLease | None:
        """The lease of its key; None if it has none yet."""
        return self._lease

    async def guard(self, work: Awaitable[T]) -> T:
        """Awaits ``work``. Cancels it and raises LeaseLost if the lock or the leadership is lost."""
        if self._lease is None or not self._is_first:
            raise self._not_first()
        return await self._lease.guard(work)

    @property
    def _is_first(self) -> bool:
        return bool(self._token) and not self._entering and self._lease is not None and self._lease.alive

    def _not_first(self) -> LeaseLost:
        if self._token and not self._entering and self._lease is not None:
            return self._lease.loss()
        return LeaseLost(f"{self._name!r} is not held")

    # ---- entering ----------------------------------------------------------------------------------------

    async def _enter(self, value: bytes, timeout_s: float | None, patient: bool = True) -> bool:
        """Queues and waits until it is at the front. Without ``patient``, returns False if it would have to wait."""
        if self._entering or self._key:
            raise InvalidArgument(
                f"{self._name!r} is held or waited for by this object already; release it first. Each thread or task "
                "needs an object of its own"
            )
        if timeout_s is not None and timeout_s <= 0:
            if not await self._enter(value, None, patient=False):
                raise DeadlineExceeded(f"{self._name!r} is held by somebody else")
            return True
        self._entering = True
        reach_s = self._client._timeout(timeout_s)
        try:
            async with asyncio.timeout(timeout_s) as limit:
                came_first = await self._try_until_first(value, patient, reach_s)
            if not came_first:
                await self._leave()
            elif self._lease is not None:
                self._lease.protects = True
            return came_first
        except TimeoutError:
            if (removed := self.abandon()) is not None:
                await asyncio.wait([removed], timeout=FAREWELL_S)
            if not limit.expired():
                raise  # no server could be reached
            raise DeadlineExceeded(
                f"{self._name!r} is still held by somebody else, or no server answers, after {timeout_s:g} s"
            ) from None
        except BaseException:
            self.abandon()
            raise
        finally:
            self._entering = False

    async def _try_until_first(self, value: bytes, patient: bool, reach_s: float) -> bool:
        """``reach_s``: seconds after which it fails if no server lets it queue."""
        loop = asyncio.get_running_loop()
        until = loop.time() + reach_s
        while True:
            try:
                lease = await self._have_lease(max(until - loop.time(), AGAIN_S))
                return await lease.guard(self._queue(lease, value, patient, reach_s))
            except (LeaseLost, *AGAIN):
                if self._token:
                    until = loop.time() + reach_s  # it had a place in the queue
                if self._shared is not None or self._core.closed or loop.time() >= until:
                    raise
                self.abandon()
                await asyncio.sleep(AGAIN_S)

    async def _have_lease(self, timeout_s: float) -> AsyncLease:
        if self._shared is None:
            lease = await self._client.lease(self._ttl_s).grant(timeout_s=min(timeout_s, self._ttl_s))
            lease.protects = False
        else:
            lease = self._shared
            lease.check()
        if self._full_name in lease.uses:
            raise InvalidArgument(
                f"lease {lease.id:x} holds or waits for {self._name!r} already; every contender needs its own lease"
            )
        lease.uses[self._full_name] = self._closed
        self._lease = lease
        self._key = place_key(self._name, lease.id)
        return lease

    async def _queue(self, lease: AsyncLease, value: bytes, patient: bool, reach_s: float) -> bool:
        response = await RemoteKv(self._client, reach_s).write(entry(self._name, lease.id, value))
        place = entered(self._name, lease.id, response)
        self._token = place.revision
        if not place.is_first:
            queue = LockQueue(RemoteKv(self._client, math.inf), self._name)
            if patient:
                await queue.wait(place)
            elif not await queue.is_first(place):
                return False
        lease.check()
        return True

    # ---- leaving -----------------------------------------------------------------------------------------

    async def _leave(self, timeout_s: float | None = None) -> None:
        """Leaves the queue, also if the caller is cancelled meanwhile."""
        if (left := self._forget()) is None:
            return
        lease, key, token = left
        if self._shared is None:
            await lease.revoke(timeout_s=timeout_s)
        elif lease.alive:
            deleted = await self._core.finish(self._deletion(key, token), self._client._timeout(timeout_s))
            open_result(deleted, "txn")

    def abandon(self) -> "asyncio.Future[bytes] | None":
        """Queues the removal of its key. Returns the result, or None if there is nothing to remove."""
        if (left := self._forget()) is None:
            return None
        lease, key, token = left
        return (
            lease.abandon() if self._shared is None else self._core.undo(self._deletion(key, token), UNDO_S)
        )

    def _closed(self) -> None:
        """The client is being closed. Queues the removal of its key, which counts as a loss."""
        if self._shared is None and self._lease is not None:
            self._lease.abandon()
        else:
            self._core.undo(self._deletion(self._key, self._token), UNDO_S)

    def _forget(self) -> tuple[AsyncLease, bytes, int] | None:
        """Leaves the queue locally. Returns its lease, its key and the create revision of the key."""
        lease, key, token = self._lease, self._key, self._token
        self._key, self._token, self._lease = b"", 0, self._shared
        if lease is None or not key:
            return None
        lease.uses.pop(self._full_name, None)
        return lease, key, token

    def _deletion(self, key: bytes, token: int) -> bytes:
        """Returns the command that deletes its key, but not one that was created again."""
        return RemoteKv(self._client).encode(release(key, token or None))


class AsyncLock(Contender):
    """A lock of the cluster; see :meth:`AsyncClient.lock`.

    One object is one contender. It can be used again after a release. Threads and tasks of one process that exclude
    each other need one object each.
    """

    async def __aenter__(self) -> Self:
        await self.acquire()
        return self

    async def acquire(self, *, timeout_s: float | None = None) -> int:
        """Waits for the lock, at most ``timeout_s`` seconds, and returns the fencing token. First come, first served.

        ``timeout_s=0`` takes the lock only if it is free. Without a server, it fails after the time-out of the client.

        Raises DeadlineExceeded, Unavailable, LeaseLost if the given lease is lost, and InvalidArgument if this object
        already holds the lock. After an error or a cancellation its key is deleted.
        """
        await self._enter(b"", timeout_s)
        return self._token

    async def try_acquire(self, *, timeout_s: float | None = None) -> bool:
        """Takes the lock if it is free. Returns whether it did. ``timeout_s`` limits the wait for the servers."""
        return await self._enter(b"", timeout_s, patient=False)

    async def release(self, *, timeout_s: float | None = None) -> None:
        """Releases the lock. After Unavailable or UnknownOutcome it may still be held until its lease expires."""
        if not self._key:
            raise InvalidArgument(f"the lock {self._name!r} was not acquired by this object")
        await self._leave(timeout_s)

    @property
    def held(self) -> bool:
        """Whether this object holds the lock, according to the local clock."""
        return self._is_first
