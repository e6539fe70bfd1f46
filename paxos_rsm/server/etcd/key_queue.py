"""Queues of keys, from which locks and elections are made.

The recipe is etcd's, which ``client/locks.py`` describes, so etcd's clients and ours share the queues. A server follows
it on its local state: later keys have higher create revisions, so once no key is before a place, none will ever be.
Whether the own key still exists must be confirmed by a read index.

**Repeated calls.** A caller that has lost a response repeats its call, at any server. Its lease keeps its place, but
the call writes the key again and so *takes it over* from the earlier call.

**Leaving.** If a waiting caller is cancelled, fails or reaches its deadline, its key is deleted in the background, but
only if this call was the last to write it. A late deletion must not remove a key that was created again or taken over.
If the deletion fails, the key disappears with its lease.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Coroutine, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from typing import Any
from weakref import WeakValueDictionary

from paxos_rsm._proto import kv_pb2 as pb
from paxos_rsm.errors import PaxosRsmError
from paxos_rsm.ground.lease_ids import new_lease_id
from paxos_rsm.ground.places import is_place, place_key
from paxos_rsm.ground.structs import frozen
from paxos_rsm.machines.base import Caller
from paxos_rsm.machines.kv.types import (
    Compare,
    CompareTarget,
    DeleteRange,
    KeyValue,
    LeaseGrant,
    Put,
    Range,
    SortOrder,
    Txn,
)
from paxos_rsm.server.etcd.local_kv import LocalKv, first_created
from paxos_rsm.server.etcd.service_calls import STOPPED
from paxos_rsm.server.etcd.watch_hub import Event, HubWatch, WatchHub
from paxos_rsm.server.identity import Login, status_of
from paxos_rsm.server.rpc import StatusError
from paxos_rsm.wire.codes import StatusCode
from paxos_rsm.wire.server_call import ServerCall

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
WATCH_AGAIN_S = 0.1
"""Seconds before a watch that has ended is created again."""

log = logging.getLogger(__name__)


@frozen
class Place:
    name: bytes
    key: bytes
    revision: int
    """Create revision of the key: its position in the queue, and the fencing token."""
    written: int
    """Revision at which this caller wrote the key. A newer one means that another call has taken it over."""
    lease: int
    is_first: bool
    header: pb.ResponseHeader
    login: Login = Login(None)
    """The user who waits."""


class Signal:
    """A WatchSink that only reports that something has changed."""

    def __init__(self) -> None:
        self.come = asyncio.Event()
        self.has_ended = False

    def events(self, watch: HubWatch, revision: int, events: Sequence[Event]) -> None:
        self.come.set()

    def ended(self, watch: HubWatch, compact_revision: int, resume_revision: int, reason: str) -> None:
        self.has_ended = True
        self.come.set()


class KeyQueue:
    def __init__(self, kv: LocalKv, hub: WatchHub) -> None:
        self._kv = kv
        self._hub = hub
        self._stopping = False
        self._changes: WeakValueDictionary[bytes, asyncio.Semaphore] = WeakValueDictionary()
        """Limits the changes of each queue, by its name."""
        self._waiting: set[asyncio.Event] = set()
        self._busy: set[asyncio.Future[None]] = set()
        """A future for each call and deletion in progress, which is set at its end."""

    # ---- entering and leaving --------------------------------------------------------------------------------

    async def enter(self, name: bytes, lease: int, value: bytes, call: ServerCall) -> Place:
        """Enters the queue with ``lease`` (0: a new one), or takes over its place there. Enters nothing if it fails."""
        async with self._change(name):
            return await self._enter(name, lease, value, call)

    async def _enter(self, name: bytes, lease: int, value: bytes, call: ServerCall) -> Place:
        is_granted_here = not lease
        if is_granted_here:
            lease = new_lease_id(self._kv.has_lease)
        key, first = place_key(name, lease), first_created(name + b"/")
        txn = Txn(
            (is_created_at(key, 0),),
            (Put(key, value, lease), first),
            (Range(key), first, Put(key, value, ignore_lease=True)),
        )
        data = self._kv.encode(txn)
        if is_granted_here:
            # After the encoding, because a refused call must not leave a lease behind.
            await self._kv.execute(LeaseGrant(SESSION_TTL_S, lease), call)
        login = await self._kv.login(call)
        future = await self._kv.submit(data, call)
        with self._counted():
            try:
                response: pb.TxnResponse = await self._kv.answer(future)
            except BaseException:
                self._spawn(self._undo(name, key, future, login.caller))
                raise
        revision, is_first = _standing(response)
        written = response.header.revision
        return Place(name, key, revision, written, lease, is_first, response.header, login)

    @asynccontextmanager
    async def _change(self, name: bytes) -> AsyncIterator[None]:
        """Waits until few others change the queue, first come, first served."""
        changes = self._changes.setdefault(name, asyncio.Semaphore(CHANGES_MAX))
        await changes.acquire()
        loop = asyncio.get_running_loop()
        end = loop.create_future()
        end.add_done_callback(lambda _: changes.release())
        late = loop.call_later(CHANGE_S, end.cancel)
        try:
            yield
        finally:
            late.cancel()
            end.cancel()

    async def wait(self, place: Place, lost: str, call: ServerCall) -> None:
        """Waits until ``place`` is first, or leaves the queue. Raises StatusError with ``lost`` if the key is gone."""
        with self._counted():
            try:
                while self.holds(place):
                    before = self._before(place.name, place.revision)
                    if before is not None:
                        await self._until_deleted(before.key, place.key)
                        continue
                    # The local state may be outdated. The read index shows whether the lease has expired.
                    await self._kv.read_index(call)
                    if self.holds(place):
                        rights = Txn(success=(Range(place.key), Put(place.key)))
                        self._kv.require_still(place.login, rights)
                        return
                raise StatusError(StatusCode.UNKNOWN, lost)
            except BaseException:
                self.leave(place)
                raise

    def holds(self, place: Place) -> bool:
        found = self._kv.get(place.key)
        return found is not None and found.create_revision == place.revision

    def leave(self, place: Place) -> None:
        self._spawn(self._delete(place.name, place.key, place.written, place.login.caller))

    def _before(self, name: bytes, revision: int) -> KeyValue | None:
        """Returns the last place in the queue that was created before ``revision``."""
        last_created = first_created(name + b"/")._replace(
            sort_order=SortOrder.DESCEND, max_create_revision=revision - 1
        )
        return self._kv.place(name, last_created)

    async def _until_deleted(self, *keys: bytes) -> None:
        signal = Signal()
        watches = [self._hub.watch(signal, key, puts=False) for key in keys]
        try:
            await self.until(signal)
        finally:
            for watch in watches:
                watch.cancel()

    async def until(self, signal: Signal) -> None:
        """Waits for a signal. Raises StatusError if the server stops."""
        self._waiting.add(signal.come)
        try:
            if not self._stopping:
                await signal.come.wait()
        finally:
            self._waiting.discard(signal.come)
        if self._stopping:
            raise status_of(STOPPED)
        if signal.has_ended:
            await asyncio.sleep(WATCH_AGAIN_S)

    # ---- in the background -----------------------------------------------------------------------------------

    async def _undo(
        self, name: bytes, key: bytes, future: "asyncio.Future[Any]", caller: Caller | None
    ) -> None:
        """Deletes the key of a caller that has left before its transaction was answered."""
        try:
            await future
        except PaxosRsmError:
            return  # not executed, or unknown: then the key disappears with its lease
        try:
            response: pb.TxnResponse = await self._kv.answer(future)
        except StatusError:
            return
        # If the key was already first, an earlier call may hold the lock with it. This call must not delete it.
        if response.succeeded or not self._was_first(name, response):
            await self._delete(name, key, response.header.revision, caller)

    def _was_first(self, name: bytes, response: pb.TxnResponse) -> bool:
        """Whether a key that existed before may have been the first place."""
        revision, is_first = _standing(response)
        if is_first:
            return True
        oldest = response.responses[1].response_range.kvs[0]
        return not is_place(name, oldest.key, oldest.lease) and self._before(name, revision) is None

    async def _delete(self, name: bytes, key: bytes, written: int, caller: Caller | None) -> None:
        txn = Txn((Compare(key, CompareTarget.MOD, operand=written),), (DeleteRange(key),))
        for pause_s in (*LEAVE_RETRIES_S, None):
            try:
                async with self._change(name):
                    await self._kv.answer(await self._kv.submit(self._kv.encode(txn), caller=caller))
                return
            except StatusError as error:
                if pause_s is None or self._stopping:
                    log.warning(
                        "a key stays until its lease ends", extra={"key": key, "error": error.details}
                    )
                    return
                await asyncio.sleep(pause_s)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._busy.add(task)
        task.add_done_callback(self._busy.discard)

    # ---- stop ------------------------------------------------------------------------------------------------

    @contextmanager
    def _counted(self) -> Iterator[None]:
        end = asyncio.get_running_loop().create_future()
        self._busy.add(end)
        try:
            yield
        finally:
            self._busy.discard(end)
            end.cancel()

    async def drain(self, grace_s: float) -> None:
        """Fails all waiting callers and deletes their keys. Must run while commands are still accepted."""
        self._stopping = True
        for each in self._waiting:
            each.set()
        try:
            async with asyncio.timeout(min(grace_s, LEAVE_S)):
                while self._busy:
                    await asyncio.wait(self._busy)
        except TimeoutError:
            log.warning("stopping while callers leave their queues", extra={"callers": len(self._busy)})
        for end in self._busy:
            end.cancel()


def _standing(response: pb.TxnResponse) -> tuple[int, bool]:
    """Returns the create revision of the entered key, and whether no older key begins with the name."""
    revision = response.header.revision
    if not response.succeeded:
        (own,) = response.responses[0].response_range.kvs
        revision = own.create_revision
    first = response.responses[1].response_range.kvs
    return revision, not first or first[0].create_revision == revision


def is_created_at(key: bytes, revision: int) -> Compare:
    """Returns the condition that a key was created at ``revision``; 0: that it does not exist."""
    return Compare(key, CompareTarget.CREATE, operand=revision)
