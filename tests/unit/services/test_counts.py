"""Each call of a service is counted once in the cluster, whichever way it takes."""

import asyncio
from contextlib import suppress

import grpc
import pytest

from paxos_rsm.client.transport.wire import SESSION_METHOD, submit_message
from paxos_rsm.grpcio import ServiceChannel, no_side_effects
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.services.messages.calls import encode_call
from paxos_rsm.v1 import session_pb2 as pb
from tests.stage import settle, simulated, staged, staged_cluster
from tests.support.till import ADD, Entry, Till, call_of, stubs

pytestmark = simulated


class Strict(Till):
    def Add(self, request, context):
        if request.note:
            context.abort(grpc.StatusCode.NOT_FOUND, request.note)
        return super().Add(request, context)

    @no_side_effects
    def Follow(self, request, context):
        for cents in range((context.cursor or 0) + 1, self.cents + 1):
            yield Entry(cents=cents)
            context.checkpoint(cents)
        if self.cents < request.cents:
            context.retry_on_change()
        context.abort(grpc.StatusCode.OUT_OF_RANGE, "enough")


async def follow(till):
    with pytest.raises(grpc.RpcError, match="OUT_OF_RANGE"):
        _ = [each async for each in till.Follow(Entry(cents=3))]


@pytest.mark.slow
@pytest.mark.parametrize("is_embedded", [False, True])
async def test_commands_waiting_queries_and_streams_count_once(is_embedded):
    async with staged_cluster(3, Strict) as stages, stages[1].client() as client:
        caller = stages[1].server if is_embedded else client
        till = stubs.TillStub(ServiceChannel(caller))
        waiting = asyncio.gather(till.Get(Entry(cents=3)), follow(till))
        for _ in range(3):
            await settle()
            await till.Add(Entry(cents=1))
        await waiting
        await asyncio.gather(*(till.Add(Entry(note="no")) for _ in range(2)), return_exceptions=True)
        with suppress(RpcError):
            await stages[2].channel.unary(ADD, Entry(note="no").SerializeToString())
        for send in (caller.submit, caller.query):
            await send(encode_call("/till.Till/<b>", b""))
            await send(b"\xff")
        methods = (await client.overview()).methods
        assert [(each.name, each.calls, each.failures) for each in methods] == [
            ("till.Till/Add", 6, 3),
            ("till.Till/Follow", 1, 1),
            ("till.Till/Get", 1, 0),
        ]
        assert methods[0].calls_per_s > 0
        ended = [stage.queries.counts.methods[ADD].ended for stage in stages]
        named = [{code.name: count for code, count in each.items()} for each in ended]
        assert named == [{}, {"OK": 3, "NOT_FOUND": 2}, {"NOT_FOUND": 1}]


async def test_a_frame_that_is_resent_after_its_acknowledgement_is_not_counted_again():
    async with staged(Till()) as stage:
        stream = await stage.channel.stream(SESSION_METHOD)
        await stream.write(pb.ClientMessage(open=pb.Open()).SerializeToString())
        session = pb.ServerMessage.FromString(await stream.read()).opened.session
        for seq in (1, 2, 1):
            await stream.write(submit_message(session, seq, seq, [call_of(ADD, cents=1)]))
            await stream.read()
        assert stage.queries.counts.methods[ADD].started == stage.machine.cents == 2
