"""The Election service: elections among clients, as in etcd.

An election is a queue of keys (``key_queue.py``). The first key is elected, and its value is what the leader publishes.
Proclaim changes the value and Resign deletes the key, both only if it is still the key that Campaign created: its
create revision is the fencing token.

Observe reports the present leader and every change of the leader or its value. A slow reader may miss older changes but
never the last one. An observer watches only the key of the leader, so waiting candidates cost it nothing.

Errors have etcd's messages and the code UNKNOWN.
"""

from collections import deque
from collections.abc import Sequence
from typing import Any

from paxos_rsm._proto import election_pb2 as pb
from paxos_rsm._proto import kv_pb2
from paxos_rsm.ground.key_ranges import prefix_end
from paxos_rsm.ground.places import is_place
from paxos_rsm.machines.kv.records import CREATE, KEY, LEASE
from paxos_rsm.machines.kv.types import DeleteRange, KeyValue, Put, Txn
from paxos_rsm.server.etcd.key_queue import KeyQueue, Signal, is_created_at
from paxos_rsm.server.etcd.local_kv import LocalKv, first_created
from paxos_rsm.server.etcd.watch_hub import Event, HubWatch, WatchHub
from paxos_rsm.server.rpc import StatusError
from paxos_rsm.wire.codes import StatusCode
from paxos_rsm.wire.server_call import ServerCall

SESSION_EXPIRED = "election: session is expired"

OBSERVED_MAX = 1_000
"""Maximum number of changes that wait for a slow observer."""


class ElectionService:
    def __init__(self, kv: LocalKv, queue: KeyQueue, hub: WatchHub) -> None:
        self._kv = kv
        self._queue = queue
        self._hub = hub

    async def Campaign(self, request: pb.CampaignRequest, call: ServerCall) -> pb.CampaignResponse:
        place = await self._queue.enter(request.name, request.lease, request.value, call)
        if not place.is_first:
            await self._queue.wait(place, SESSION_EXPIRED, call)
        leader = pb.LeaderKey(name=request.name, key=place.key, rev=place.revision, lease=place.lease)
        return pb.CampaignResponse(header=place.header, leader=leader)

    async def _as_leader(self, request: Any, operation: Put | DeleteRange, call: ServerCall) -> Any:
        """Executes an operation if the key in the request is still the key that Campaign created."""
        if not request.HasField("leader"):
            raise _unknown('"leader" field must be provided')
        condition = is_created_at(request.leader.key, request.leader.rev)
        return await self._kv.execute(Txn((condition,), (operation,)), call)

    async def Proclaim(self, request: pb.ProclaimRequest, call: ServerCall) -> pb.ProclaimResponse:
        leader = request.leader
        # Without a lease in the request the key keeps its own. A key without a lease would never be deleted.
        put = Put(leader.key, request.value, leader.lease, ignore_lease=not leader.lease)
        response = await self._as_leader(request, put, call)
        if not response.succeeded:
            raise _unknown("election: not leader")
        return pb.ProclaimResponse(header=response.header)

    async def Resign(self, request: pb.ResignRequest, call: ServerCall) -> pb.ResignResponse:
        response = await self._as_leader(request, DeleteRange(request.leader.key), call)
        return pb.ResignResponse(header=response.header)

    async def Leader(self, request: pb.LeaderRequest, call: ServerCall) -> pb.LeaderResponse:
        await self._kv.read_index(call)
        query = first_created(request.name + b"/")
        self._kv.require(await self._kv.login(call), query)
        leader = self._kv.place(request.name, query)
        if leader is None:
            raise _unknown("election: no leader")
        return self._response(leader, self._kv.revision)

    async def Observe(self, request: pb.LeaderRequest, call: ServerCall) -> None:
        await self._kv.read_index(call)
        login, query = await self._kv.login(call), first_created(request.name + b"/")
        self._kv.require(login, query)
        while True:
            self._kv.require_still(login, query)
            observer = _Observer(self._kv, self._hub, request.name)
            try:
                while not observer.has_ended:
                    # Before writing, so that changes during the write are noticed.
                    observer.come.clear()
                    while observer.changes:
                        self._kv.require_still(login, query)
                        await call.write(self._response(*observer.changes.popleft()).SerializeToString())
                    await self._queue.until(observer)
            finally:
                observer.cancel()

    def _response(self, leader: KeyValue, revision: int) -> pb.LeaderResponse:
        kv = kv_pb2.KeyValue(**leader._asdict())
        return pb.LeaderResponse(header=self._kv.headers.make(revision), kv=kv)


class _Observer(Signal):
    def __init__(self, kv: LocalKv, hub: WatchHub, name: bytes) -> None:
        super().__init__()
        self._kv = kv
        self._hub = hub
        self._name = name
        self.changes: deque[tuple[KeyValue, int]] = deque(maxlen=OBSERVED_MAX)
        """Leaders and their values, with the revision of each change."""
        self._elected = 0
        """Create revision of the leader's key."""
        self._watch = self._follow()

    def events(self, watch: HubWatch, revision: int, events: Sequence[Event]) -> None:
        record = events[-1].record
        if record[CREATE] == self._elected:
            self._report(KeyValue._make(record), revision)
        elif self._elected or any(
            is_place(self._name, each.record[KEY], each.record[LEASE]) for each in events
        ):
            self._watch = self._follow()
            watch.cancel()

    def _follow(self) -> HubWatch:
        """Reports and watches the present leader. Without one, watches all keys until there is one."""
        prefix = self._name + b"/"
        leader = self._kv.place(self._name, first_created(prefix))
        if leader is None:
            self._elected = 0
            return self._hub.watch(self, prefix, prefix_end(prefix), deletes=False)
        self._elected = leader.create_revision
        self._report(leader, self._kv.revision)
        return self._hub.watch(self, leader.key)

    def _report(self, leader: KeyValue, revision: int) -> None:
        self.changes.append((leader, revision))
        self.come.set()

    def cancel(self) -> None:
        self._watch.cancel()


def _unknown(words: str) -> StatusError:
    return StatusError(StatusCode.UNKNOWN, words)
