"""Callers that wait on this server in the queue of a lock or an election. ``locking`` has the recipe.

The queue is read from the local state, which may be outdated. That cannot hide an older key, but it can hide the
deletion of the caller's own key. So a read index confirms an entry that has become first.

**Repeated calls.** A caller that has lost a response repeats its call, at any server. Its lease keeps its position, but
the call writes the key again and so *takes it over* from the earlier call.

**Leaving.** If a waiting caller is cancelled, fails or reaches its deadline, its key is deleted in the background, but
only if this call was the last to write it. A late deletion must not remove a key that was created again or taken over.
If the deletion fails, the key disappears with its lease.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Any
from weakref import WeakValueDictionary

from paxos_rsm.calls.callers.identity import Login
from paxos_rsm.errors import InvalidArgument, LeaseLost, PaxosRsmError
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.etcd.locks.local_kv import LocalKv
from paxos_rsm.store.locking.lease_ids import new_lease_id
from paxos_rsm.store.locking.lock_queue import LockQueue
from paxos_rsm.store.locking.queue_entries import QueueEntry, entered, entry, withdrawal
from paxos_rsm.store.machine.types import Put, Range, Txn
from paxos_rsm.util.ordered_set import OrderedSet
from paxos_rsm.util.tasks import start_task
from paxos_rsm.v1 import kv_pb2 as pb

SESSION_TTL_S = 60
"""Time of the lease for callers without one, as in etcd. It is not kept alive."""

CHANGES_MAX = 32
"""Maximum number of callers that enter or leave a queue at the same time. If thousands do so at once, the server
answers other requests in between."""
CHANGE_S = 0.1
"""Seconds after which a change no longer counts for :data:`CHANGES_MAX`. Without a leader, all callers fail in time."""

LEAVE_RETRIES_S = (0.2, 1.0, 5.0)
"""Pauses before the deletion of a key is repeated."""
LEAVE_S = 1.0
"""Seconds that a stopping server waits for the deletion of its callers' keys."""

log = logging.getLogger(__name__)


class QueueCallers:
    def __init__(self, kv: LocalKv) -> None:
        self._kv = kv
        self._throttles: WeakValueDictionary[bytes, asyncio.Semaphore] = WeakValueDictionary()
        """Limits the changes of each queue, by its name."""
        self._busy: OrderedSet[asyncio.Future[None]] = OrderedSet()
        """A future for each call and deletion in progress, which is set at its end."""

    # ---- entering and waiting --------------------------------------------------------------------------------

    async def acquire(
        self, name: bytes, lease: int, value: bytes, lost: str, call: ServerCall
    ) -> tuple[QueueEntry, pb.ResponseHeader]:
        """Joins the queue with ``lease`` (0: a new one), and waits to be first. Returns the entry and a header.

        Raises StatusError, with the message ``lost`` if the key is gone. Leaves the queue if it fails.
        """
        async with self._throttled(name):
            queued, header, login = await self._enter(name, lease, value, call)
        if queued.is_first:
            return queued, header
        queue = LockQueue(self._kv, name)
        with self._delaying_drain():
            try:
                await queue.wait(queued)
                await self._kv.read_index(call)
                await queue.wait(queued)  # returns at once, unless the lease has expired
                self._kv.require_still(login, Txn(success=(Range(queued.key), Put(queued.key))))
            except BaseException as error:
                self._spawn(self._withdraw(name, queued, login))
                if isinstance(error, LeaseLost):
                    raise StatusError(StatusCode.UNKNOWN, lost) from None
                if isinstance(error, InvalidArgument):
                    raise StatusError(StatusCode.INVALID_ARGUMENT, str(error)) from None
                raise
        return queued, header

    async def _enter(
        self, name: bytes, lease: int, value: bytes, call: ServerCall
    ) -> tuple[QueueEntry, pb.ResponseHeader, Login]:
        """Writes the caller's key, after granting a lease if needed. Undoes both in the background if it fails."""
        is_granted_here = not lease
        if is_granted_here:
            lease = new_lease_id(self._kv.has_lease)
        data = self._kv.encode(entry(name, lease, value))
        if is_granted_here:
            # After the encoding, because a refused call must not leave a lease behind.
            await self._kv.execute(pb.LeaseGrantRequest(TTL=SESSION_TTL_S, ID=lease), call)
        login = await self._kv.login(call)
        future = await self._kv.submit(data, call)
        with self._delaying_drain():
            try:
                response: pb.TxnResponse = await self._kv.answer(future)
            except BaseException:
                self._spawn(self._undo(name, lease, future, login, is_granted_here))
                raise
        return entered(name, lease, response), response.header, login

    @asynccontextmanager
    async def _throttled(self, name: bytes) -> AsyncIterator[None]:
        """Lets ``CHANGES_MAX`` callers change a queue at once, in order. Each counts for at most ``CHANGE_S``."""
        slots = self._throttles.setdefault(name, asyncio.Semaphore(CHANGES_MAX))
        await slots.acquire()
        loop = asyncio.get_running_loop()
        slot_freed = loop.create_future()
        slot_freed.add_done_callback(lambda _: slots.release())
        timer = loop.call_later(CHANGE_S, slot_freed.cancel)
        try:
            yield
        finally:
            timer.cancel()
            slot_freed.cancel()

    # ---- leaving, in the background --------------------------------------------------------------------------

    async def _undo(
        self, name: bytes, lease: int, future: "asyncio.Future[Any]", login: Login, is_granted_here: bool
    ) -> None:
        """Deletes the key of a caller that was refused or has left before the answer, and a lease granted for it."""
        # If the entry was not executed there is no key. If that is unknown, the key disappears with its lease.
        with suppress(PaxosRsmError, StatusError):
            await future
            queued = entered(name, lease, await self._kv.answer(future))
            # An earlier call may hold the lock with this key. This call must not delete it then.
            if not (queued.may_be_held and await LockQueue(self._kv, name).is_first(queued)):
                await self._withdraw(name, queued, login)
        if is_granted_here:
            with suppress(StatusError):  # then the lease expires
                data = self._kv.encode(pb.LeaseRevokeRequest(ID=lease))
                await self._kv.answer(await self._kv.submit(data, caller=login.caller))

    async def _withdraw(self, name: bytes, queued: QueueEntry, login: Login) -> None:
        """Deletes a caller's key, with retries. If all of them fail, the key stays until its lease ends."""
        for pause_s in (*LEAVE_RETRIES_S, None):
            try:
                async with self._throttled(name):
                    data = self._kv.encode(withdrawal(queued))
                    await self._kv.answer(await self._kv.submit(data, caller=login.caller))
                return
            except StatusError as error:
                if pause_s is None or self._kv.is_stopping:
                    log.warning(
                        "a key stays until its lease ends", extra={"key": queued.key, "error": error.details}
                    )
                    return
                await asyncio.sleep(pause_s)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = start_task(work)
        self._busy.add(task)
        task.add_done_callback(self._busy.discard)

    # ---- stop ------------------------------------------------------------------------------------------------

    @contextmanager
    def _delaying_drain(self) -> Iterator[None]:
        end = asyncio.get_running_loop().create_future()
        self._busy.add(end)
        try:
            yield
        finally:
            self._busy.discard(end)
            end.cancel()

    async def drain(self, grace_s: float) -> None:
        """Fails all waiting callers and deletes their keys. Must run while commands are still accepted."""
        self._kv.stop()
        try:
            async with asyncio.timeout(min(grace_s, LEAVE_S)):
                while self._busy:
                    await asyncio.wait(self._busy)
        except TimeoutError:
            log.warning("stopping while callers leave their queues", extra={"callers": len(self._busy)})
        for end in self._busy:
            end.cancel()
