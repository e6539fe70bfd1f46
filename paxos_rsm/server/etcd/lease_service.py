"""The Lease service, as in etcd: keys that are deleted when their lease expires.

Grants and revocations go through the log. The leader renews leases in its memory, if it can (``keep_alives.py``,
docs/adr/0018). Otherwise a keep-alive is a command in the log. A server that was cut off
may apply it late, when the lease has expired at the others. So before a late response, it waits for a read index and
looks for the lease.

Only the leader knows the remaining time.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any

from paxos_rsm.calls.methods import parse
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.etcd.keep_alives import LATE_SHARE, KeepAlives
from paxos_rsm.server.etcd.rights import checked
from paxos_rsm.server.etcd.service_calls import EtcdCalls
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.store.codec import command_from_request
from paxos_rsm.store.locking.lease_ids import new_lease_id
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.util.futures import settle
from paxos_rsm.v1 import kv_pb2, lease_pb2

AGAIN_S = 0.05
"""Seconds before the leader is asked again for the remaining time of a lease."""


class LeaseService:
    def __init__(self, replica: ReplicaHandle, machine: KeyValueMachine, calls: EtcdCalls) -> None:
        self._replica = replica
        self._machine = machine
        self._calls = calls
        self._keep_alives = KeepAlives(replica, machine, calls, self._renew)
        self.clients = self._keep_alives.clients

    def methods(self) -> dict[str, Callable[[ServerCall], None]]:
        """Returns the methods without a task, by name."""
        return {"LeaseGrant": checked(self._calls, self._grant), "LeaseKeepAlive": self._keep_alives.begin}

    async def _change(self, request: Any, call: ServerCall) -> Any:
        self._calls.refuse(None, request.ByteSize())
        return self._calls.response(await self._calls.submit(command_from_request(request), call))

    LeaseRevoke = _change

    def _grant(self, call: ServerCall) -> None:
        request = parse(kv_pb2.LeaseGrantRequest, call.request)
        if not request.ID:
            # Drawn here, because the log must determine the state.
            request.ID = new_lease_id(lambda number: self._machine.lease(number) is not None)
        self._calls.refuse(None, request.ByteSize())
        self._calls.change(command_from_request(request), call, self._answer_grant)

    def _answer_grant(self, call: ServerCall, result: Any) -> None:
        try:
            response: Any = self._calls.response(result)
            self.clients.used(response.ID, self._calls.identities.client_of(call))
            call.answer(response.SerializeToString())
        except Exception as error:
            self._calls.fail(call, error)

    async def _renew(self, lease: int, call: ServerCall) -> bytes:
        """Renews a lease by a command in the log. If that took long, confirms that the lease still exists."""
        loop = asyncio.get_running_loop()
        came_at = loop.time()
        self._calls.refuse(self._calls.identities.refusal(await self._calls.caller(call)))
        response = await self._change(kv_pb2.LeaseKeepAliveRequest(ID=lease), call)
        if response.TTL and loop.time() - came_at >= LATE_SHARE * response.TTL:
            await self._calls.read_index(call)
            if self._machine.lease(lease) is None:
                response.TTL = 0
                self._calls.headers.fill(response.header)
        if response.TTL:
            self.clients.used(lease, self._calls.identities.client_of(call))
        answer: bytes = response.SerializeToString()
        return answer

    async def LeaseTimeToLive(
        self, request: lease_pb2.LeaseTimeToLiveRequest, call: ServerCall
    ) -> lease_pb2.LeaseTimeToLiveResponse:
        remaining_ms = await self._remaining_ms(request.ID, call)
        self._require_read_access(call, [request.ID] if request.keys else [])
        lease = self._machine.lease(request.ID)
        response = lease_pb2.LeaseTimeToLiveResponse(header=self._calls.headers.make(), ID=request.ID, TTL=-1)
        if lease is not None:
            response.TTL = min(remaining_ms // 1000, lease.ttl_s)
            response.grantedTTL = lease.ttl_s
            if request.keys:
                response.keys.extend(lease.keys)
        return response

    async def _remaining_ms(self, lease: int, call: ServerCall) -> int:
        """Returns the remaining time of a lease, once the local state is as new as the call."""
        async with self._calls.in_etcds_words():
            while True:
                await self._calls.need_leader(call)
                reply: asyncio.Future[Sequence[int] | None] = asyncio.get_running_loop().create_future()
                self._replica.timers.ask([lease], partial(settle, reply))
                remaining_ms = await reply
                if remaining_ms is not None:
                    return remaining_ms[0]
                await asyncio.sleep(AGAIN_S)

    async def LeaseLeases(
        self, _request: lease_pb2.LeaseLeasesRequest, call: ServerCall
    ) -> lease_pb2.LeaseLeasesResponse:
        await self._calls.read_index(call)
        self._require_read_access(call, self._machine.lease_ids())
        leases = [lease_pb2.LeaseStatus(ID=lease) for lease in self._machine.lease_ids()]
        return lease_pb2.LeaseLeasesResponse(header=self._calls.headers.make(), leases=leases)

    def _require_read_access(self, call: ServerCall, leases: Iterable[int]) -> None:
        caller = self._calls.identities.caller(call)
        if caller is not None:
            for lease in (0, *leases):
                self._calls.refuse(self._machine.lease_refusal(caller, lease))
