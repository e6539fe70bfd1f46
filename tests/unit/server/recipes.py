"""The services of etcd's API over real gRPC, on a replica without a cluster."""

from contextlib import asynccontextmanager

import grpc

from paxos_rsm._proto import kv_pb2, watch_pb2
from paxos_rsm.machines.base import Timeout
from paxos_rsm.machines.kv.types import LeaseGrant, Range
from paxos_rsm.server.etcd.services import EtcdServices
from tests.integration.raw import path_of
from tests.unit.server.fakes import FakeReplica, ask, bytes_of, call, config, ended, refused, serving


class WatchStream:
    """The client's end of one watch stream."""

    def __init__(self, channel, metadata=None):
        self.call = channel.stream_stream(
            path_of("Watch/Watch"),
            request_serializer=bytes_of,
            response_deserializer=watch_pb2.WatchResponse.FromString,
        )(metadata=metadata)

    async def send(self, **request):
        await self.call.write(watch_pb2.WatchRequest(**request))

    async def create(self, key, **options):
        await self.send(create_request=watch_pb2.WatchCreateRequest(key=key, **options))

    async def created(self, key, **options):
        """Creates a watch and returns its number."""
        await self.create(key, **options)
        response = await self.receive()
        assert response.created, response
        assert not response.canceled, response
        return response.watch_id

    async def cancel(self, number):
        await self.send(cancel_request=watch_pb2.WatchCancelRequest(watch_id=number))

    async def progress(self):
        await self.send(progress_request=watch_pb2.WatchProgressRequest())

    async def receive(self):
        """Returns the next response. Fails if the stream has ended."""
        response = await self.call.read()
        if response is grpc.aio.EOF:
            raise EOFError(f"{await self.call.code()}: {await self.call.details()}")
        return response

    async def ended(self):
        return await ended(self.call)


class Stage:
    """A server's services and a client."""

    def __init__(self, replica, etcd, server, channel):
        machine, own = replica.kv, etcd._own
        self.replica = replica
        self.machine = machine
        self.etcd = etcd
        self.calls = etcd.calls
        self.own = own
        self.hub = etcd._watches.hub
        self.queue = etcd._queue_callers
        self.kv = etcd._queue_callers._kv
        self.server = server
        self.channel = channel

    async def call(self, line, request=None):
        """Calls a method. Without ``request``, the line has it as text: ``KV/Range key: 'k'``."""
        if request is None:
            return await ask(self.channel, line)
        return await call(self.channel, path_of(line)[1:], request)

    async def refused(self, line, request=None):
        return await refused(self.call(line, request))

    async def put(self, key, value=b"", **more):
        return await self.call("KV/Put", kv_pb2.PutRequest(key=key, value=value, **more))

    def waiting_for_a_leader(self):
        return len(self.calls._leadership._known._waiters)

    def keep_alives(self, metadata=None):
        return self.channel.stream_stream(
            path_of("Lease/LeaseKeepAlive"),
            request_serializer=kv_pb2.LeaseKeepAliveRequest.SerializeToString,
            response_deserializer=kv_pb2.LeaseKeepAliveResponse.FromString,
        )(metadata=metadata)

    # ---- locks and elections -------------------------------------------------------------------------------

    def lease(self, number):
        """Grants a lease. It has no keep-alive, and expires only if the test says so."""
        self.machine.execute(LeaseGrant(60, number))
        return number

    def run_out(self, number):
        """Lets a lease expire."""
        lease = self.machine.lease(number)
        self.replica.run_out(Timeout(number, lease.armed))

    def keys(self, prefix):
        result = self.machine.execute_query(Range(prefix, prefix + b"\xff"))
        return list(result.kvs)

    def waiting(self):
        """Returns the number of callers that wait behind the first one."""
        return len(self.kv._watching)


@asynccontextmanager
async def staged(*, leader=True, **tuning):
    replica = FakeReplica(leader=leader)
    etcd = EtcdServices(replica, replica.kv, config(**tuning))
    async with serving(etcd.methods) as (server, channel):
        stage = Stage(replica, etcd, server, channel)
        try:
            yield stage
        finally:
            etcd.stop()
            await stage.queue.drain(5.0)
            etcd.close()
