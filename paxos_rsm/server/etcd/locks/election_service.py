"""The Election service: elections among clients, as in etcd.

An election is a queue of keys (``locking``). The first key is elected, and its value is what the leader publishes.
Proclaim changes the value and Resign deletes the key, both only if it is still the key that Campaign created: its
create revision is the fencing token.

Observe reports the present leader and every change of the leader or its value. A slow reader may miss older changes but
never the last one.

Errors have etcd's messages and the code UNKNOWN.
"""

from contextlib import aclosing

from paxos_rsm.calls.callers.identity import Login
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.etcd.locks.local_kv import LocalKv
from paxos_rsm.server.etcd.locks.queue_callers import QueueCallers
from paxos_rsm.store.locking.lock_queue import LockQueue
from paxos_rsm.store.locking.queue_entries import keys_below, proclamation, release
from paxos_rsm.store.machine.types import Range
from paxos_rsm.v1 import election_pb2 as pb

SESSION_EXPIRED = "election: session is expired"


class ElectionService:
    def __init__(self, kv: LocalKv, callers: QueueCallers) -> None:
        self._kv = kv
        self._callers = callers

    async def Campaign(self, request: pb.CampaignRequest, call: ServerCall) -> pb.CampaignResponse:
        name = request.name
        entry, header = await self._callers.acquire(name, request.lease, request.value, SESSION_EXPIRED, call)
        leader = pb.LeaderKey(name=name, key=entry.key, rev=entry.revision, lease=entry.lease)
        return pb.CampaignResponse(header=header, leader=leader)

    async def Proclaim(self, request: pb.ProclaimRequest, call: ServerCall) -> pb.ProclaimResponse:
        leader = _leader_of(request)
        response = await self._kv.execute(
            proclamation(leader.key, leader.rev, leader.lease, request.value), call
        )
        if not response.succeeded:
            raise _unknown("election: not leader")
        return pb.ProclaimResponse(header=response.header)

    async def Resign(self, request: pb.ResignRequest, call: ServerCall) -> pb.ResignResponse:
        leader = _leader_of(request)
        response = await self._kv.execute(release(leader.key, leader.rev), call)
        return pb.ResignResponse(header=response.header)

    async def Leader(self, request: pb.LeaderRequest, call: ServerCall) -> pb.LeaderResponse:
        await self._admit_reader(request.name, call)
        leader, revision = await LockQueue(self._kv, request.name).leader()
        if leader is None:
            raise _unknown("election: no leader")
        return pb.LeaderResponse(header=self._kv.headers.make(revision), kv=leader)

    async def Observe(self, request: pb.LeaderRequest, call: ServerCall) -> None:
        login = await self._admit_reader(request.name, call)
        with self._kv.leader_streams.registered(call):
            async with aclosing(LockQueue(self._kv, request.name).leaders()) as leaders:
                async for leader, revision in leaders:
                    self._kv.require_still(login, Range(*keys_below(request.name)))
                    response = pb.LeaderResponse(header=self._kv.headers.make(revision), kv=leader)
                    await call.write(response.SerializeToString())

    async def _admit_reader(self, name: bytes, call: ServerCall) -> Login:
        """Waits for a read index. Raises StatusError unless the caller may read the election."""
        await self._kv.read_index(call)
        login = await self._kv.login(call)
        self._kv.require(login, Range(*keys_below(name)))
        return login


def _leader_of(request: pb.ProclaimRequest | pb.ResignRequest) -> pb.LeaderKey:
    if not request.HasField("leader"):
        raise _unknown('"leader" field must be provided')
    return request.leader


def _unknown(message: str) -> StatusError:
    return StatusError(StatusCode.UNKNOWN, message)
