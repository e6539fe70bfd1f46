"""Both phases of docs/internals/protocol.md against a real acceptor, with nothing but the generated code."""

import asyncio

import grpc

from paxos_rsm.grpcio import paxos_pb2 as pb
from paxos_rsm.grpcio import paxos_pb2_grpc
from paxos_rsm.slot_log.transport.handshake import LEVEL
from tests.integration.clients import client_at
from tests.integration.transports import direct_channel, on_both_transports


class Proposer(paxos_pb2_grpc.PaxosServicer):
    """Receives the acceptor's messages, because each server sends only on the stream that it has opened."""

    def __init__(self, hello):
        self.hello, self.inbox = hello, asyncio.Queue()

    async def Stream(self, frames, context):
        async for frame in frames:
            if frame.HasField("hello"):
                yield pb.PeerReply(hello=self.hello)
            for message in frame.messages:
                self.inbox.put_nowait(message)

    async def receive(self, kind):
        while not (message := await self.inbox.get()).HasField(kind):
            pass
        return getattr(message, kind)


@on_both_transports
async def test_prepare_promise_accept_accepted(new_cluster):
    # The test takes the place of n2. Without heartbeats from a quorum, n1 starts no election.
    cluster = new_cluster()
    cluster.start()
    with client_at(cluster["n1"].endpoint) as kv:
        kv.put("k", "v")
    cluster["n1"].terminate()
    cluster["n2"].kill()
    cluster["n3"].kill()
    cluster["n1"].start()
    async with direct_channel(f"127.0.0.1:{cluster['n1'].peer_port}", []) as channel:
        acceptor = paxos_pb2_grpc.PaxosStub(channel)
        described = await acceptor.Describe(pb.DescribeRequest(), wait_for_ready=True)
        (me,) = (each for each in described.configuration.members if each.name == "n2")
        first, second = pb.Ballot(round=100, node=me.incarnation), pb.Ballot(round=101, node=me.incarnation)
        hello = pb.Hello(
            cluster_id=described.cluster_id,
            member=me,
            boot_count=2,
            promised=first,
            formed=True,
            versions=[1],
            process=1,
            level=LEVEL,
            machine_kind="store",
        )
        proposer, port = Proposer(hello), grpc.aio.server()
        paxos_pb2_grpc.add_PaxosServicer_to_server(proposer, port)
        port.add_insecure_port(me.peer_url.removeprefix("http://"))
        await port.start()
        stream = acceptor.Stream()

        async def send(**message):
            await stream.write(pb.PeerFrame(messages=[pb.PeerMessage(**message)]))

        try:
            await stream.write(pb.PeerFrame(hello=hello))
            assert (await stream.read()).refusal.message == ""
            slot = (await proposer.receive("heartbeat")).decided_through + 20

            # Phase 1: the acceptor promises the ballot. It has not voted in this slot.
            await send(prepare=pb.Prepare(ballot=first, first=slot))
            promise = await proposer.receive("promise")
            assert (promise.ballot, promise.accepted) == (first, [])

            # Phase 2: it votes for the entry.
            entry = pb.Entry(kind=pb.ENTRY_KIND_NOOP)
            await send(accept=pb.Accept(ballot=first, slot=slot, entry=entry))
            assert await proposer.receive("accepted") == pb.Accepted(ballot=first, slots=[slot])

            # A higher ballot learns of the vote, and the lower one is refused from then on.
            await send(prepare=pb.Prepare(ballot=second, first=slot))
            promise = await proposer.receive("promise")
            assert promise.accepted == [pb.SlotEntry(slot=slot, ballot=first, entry=entry)]
            await send(accept=pb.Accept(ballot=first, slot=slot + 1, entry=entry))
            assert await proposer.receive("nack") == pb.Nack(refused=first, promised=second)
        finally:
            await port.stop(None)
