"""Calls to a server in the same process."""

import asyncio

import pytest

from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.builtin.inner_channel import WINDOW_BYTES, InnerChannel
from paxos_rsm.net.builtin.limits import SMALL_BYTES, Limits
from paxos_rsm.net.builtin.memory_budget import Allocation, MemoryBudget
from paxos_rsm.net.builtin.server_call import RpcMethod
from tests.unit.net.builtin.helpers import running_server, service


async def test_a_method_sees_the_client_for_whom_the_call_is_made():
    seen = RpcMethod(lambda call: call.answer(f"{call.peer()} {call.certificate()['subject']}".encode()))
    async with running_server(methods=service(Who=seen)) as server:
        with InnerChannel(server, ("127.0.0.1", 7), {"subject": "ann"}) as channel:
            assert await channel.unary("/test/Who", b"") == b"ipv4:127.0.0.1:7 ann"


async def test_large_messages_pass_in_both_directions_even_if_the_budget_is_used_up():
    limits, message = Limits(first_window_bytes=SMALL_BYTES), bytes(2_000_000)
    async with running_server(limits=limits, budget=MemoryBudget(1, 1, 1, 1)) as server:
        assert Allocation(server.calls.budget.requests, "another", print).ask(1, print)
        with InnerChannel(server) as channel:
            assert await channel.unary("/test.Service/Echo", message) == message


async def test_closing_the_channel_cancels_its_calls():
    async with running_server() as server:
        with InnerChannel(server) as channel:
            waiting = asyncio.create_task(channel.unary("/test.Service/Wait", b""))
            while not server.calls.count:  # noqa: ASYNC110 (there is no event to wait for)
                await asyncio.sleep(0)
        with pytest.raises(RpcError, match="CANCELLED"):
            await waiting
        while server.calls.count or server._ends:  # noqa: ASYNC110
            await asyncio.sleep(0)


async def test_a_server_that_stops_ends_the_calls():
    async with running_server() as server:
        with InnerChannel(server) as channel:
            call = channel.call("/test.Service/Chat", None)
            await call.give(b"a")
            assert (await call.take()).endswith(b"A")
            await server.stop(None)
            with pytest.raises(RpcError, match="shutting down"):
                await call.take()


async def test_a_call_has_the_status_trailers_deadline_limits_and_counters_of_grpc():
    async with running_server(limits=Limits(message_bytes_max=10)) as server:
        with InnerChannel(server) as channel:
            refused = channel.call("/test.Service/Refuse", b"")
            assert await refused.small_response(99) is None
            for call, error in (
                (refused, "NOT_FOUND.*Schlüssel"),
                (channel.call("/test.Service/Wait", b"", 0.001), "DEADLINE_EXCEEDED"),
                (channel.call("/test.Service/Direct", bytes(11)), "RESOURCE_EXHAUSTED"),
                (channel.call("/test.Service/None", b""), "UNIMPLEMENTED"),
            ):
                with pytest.raises(RpcError, match=error):
                    await call.take()
            assert refused.trailing == (("why-bin", b"\0\1"),)
            assert await channel.call("/test.Service/Direct", b"ab").small_response(99) == b"ba"
        ended = server.calls.methods["/test.Service/Direct"].ended
        assert (ended, server.calls.count) == ({StatusCode.OK: 1, StatusCode.RESOURCE_EXHAUSTED: 1}, 0)


async def test_metadata_belongs_to_one_call():
    seen = RpcMethod(lambda call: call.answer(repr(call.invocation_metadata()).encode()))
    async with running_server(methods=service(Seen=seen)) as server:
        with InnerChannel(server) as channel:
            assert b"ann" in await channel.unary("/test/Seen", b"", metadata=(("authorization", "ann"),))
            assert await channel.unary("/test/Seen", b"") == b"()"


async def test_responses_beyond_the_window_stay_in_the_budget_until_they_are_taken():
    async with running_server(budget=MemoryBudget(*[1 << 30] * 4)) as server:
        with InnerChannel(server) as channel:
            call = channel.call("/test.Service/Direct", bytes(3 * WINDOW_BYTES))
            assert await call.small_response(10 * WINDOW_BYTES) is None
            assert call.outgoing.size_bytes > channel.unsent_bytes > 2 * WINDOW_BYTES
            sizes = []
            while part := await call.take():
                sizes.append(len(part))
            assert (sizes, call.outgoing) == ([WINDOW_BYTES] * 3 + [5], None)


async def test_unread_requests_stop_their_sender_until_the_method_reads_them():
    calls = []
    async with running_server(methods=service(Deaf=RpcMethod(calls.append, takes_stream=True))) as server:
        with InnerChannel(server) as channel:
            call = channel.call("/test/Deaf", None)
            giving = asyncio.create_task(call.give(bytes(WINDOW_BYTES)))
            await asyncio.sleep(0)
            assert call.has_unread
            assert not giving.done()
            assert len(await calls[0].read()) == WINDOW_BYTES
            await giving


async def test_a_call_in_progress_ends_during_the_grace_of_a_stop():
    calls = []
    async with running_server(methods=service(Later=RpcMethod(calls.append))) as server:
        with InnerChannel(server) as channel:
            call = channel.call("/test/Later", b"")
            stopping = asyncio.create_task(server.stop(3600))
            for _ in range(10):  # enough turns for the stop of an idle server
                await asyncio.sleep(0)
            assert not stopping.done()
            calls[0].answer(b"late")
            await stopping
            assert await call.small_response(99) == b"late"
