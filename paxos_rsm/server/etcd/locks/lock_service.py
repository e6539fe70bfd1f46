"""The Lock service, which waits for a lock on the server's side, as in etcd.

A lock is a queue of keys (``locking``). Lock returns the caller's key when it is first, and the lock is held while
the key exists. Its create revision is the fencing token. Unlock deletes the key; any client that knows it may do so.
"""

from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.etcd.locks.local_kv import LocalKv
from paxos_rsm.server.etcd.locks.queue_callers import QueueCallers
from paxos_rsm.v1 import kv_pb2
from paxos_rsm.v1 import lock_pb2 as pb

SESSION_EXPIRED = "mutex: session is expired"


class LockService:
    def __init__(self, kv: LocalKv, callers: QueueCallers) -> None:
        self._kv = kv
        self._callers = callers

    async def Lock(self, request: pb.LockRequest, call: ServerCall) -> pb.LockResponse:
        entry, header = await self._callers.acquire(request.name, request.lease, b"", SESSION_EXPIRED, call)
        return pb.LockResponse(header=header if entry.is_first else self._kv.headers.make(), key=entry.key)

    async def Unlock(self, request: pb.UnlockRequest, call: ServerCall) -> pb.UnlockResponse:
        response = await self._kv.execute(kv_pb2.DeleteRangeRequest(key=request.key), call)
        return pb.UnlockResponse(header=response.header)
