import asyncio

import pytest

from paxos_rsm.net.builtin.channel import Channel, ChannelOptions
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.builtin.http2_frames import PREFACE
from paxos_rsm.net.builtin.rpc_stream import prefixed
from tests.unit.net.builtin.helpers import connected


async def test_a_new_connection_begins_with_one_write():
    """Thousands of clients may connect at once, and each write costs time at both ends."""
    writes = asyncio.Queue()

    async def note(reader, writer):
        writes.put_nowait(await reader.read(65_536))
        writer.close()

    async with await asyncio.start_server(note, "127.0.0.1", 0) as server:
        target = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        channel = Channel(target)
        call = await channel.stream("/test.Service/Chat")
        call.write_nowait(b"hello")
        first = await writes.get()
        assert first.startswith(PREFACE)
        assert first.endswith(prefixed(b"hello"))
        await channel.close()
        channel = Channel(target)
        await channel.connect()
        assert (await writes.get()).startswith(PREFACE), "without a call too"
        await channel.close()


async def test_a_server_ends_a_call_at_its_deadline_even_if_the_client_does_not():
    async with connected() as (server, channel):
        call = await channel.stream("/test.Service/Wait", timeout_s=0.01)
        call.write_nowait(b"", end=True)
        with pytest.raises(RpcError, match="the deadline has passed"):
            await call.read()
        assert server.calls.count == 0


async def test_a_refused_connection_is_unavailable_and_never_processed():
    async with connected() as (server, channel):
        await server.stop(None)
        with pytest.raises(RpcError, match="cannot connect") as caught:
            await channel.unary("/test.Service/Echo", b"")
        assert caught.value.code is StatusCode.UNAVAILABLE
        assert caught.value.never_processed


async def test_an_invalid_host_name_raises_rpc_error():
    """The name may come from the list of members. Links between servers handle only RpcError."""
    with pytest.raises(RpcError, match="label empty") as caught:
        await Channel("ä..b:1").stream("/test.Service/Chat")
    assert caught.value.never_processed


@pytest.mark.parametrize(("words", "reason"), [(b"220 ready\r\n", "a frame of"), (b"", "closed|reset")])
async def test_a_server_that_does_not_speak_http2_fails_the_call_without_a_retry(words, reason):
    connections = []

    async def greet(reader, writer):
        connections.append(writer)
        writer.write(words)
        writer.close()

    async with await asyncio.start_server(greet, "127.0.0.1", 0) as other:
        channel = Channel(f"127.0.0.1:{other.sockets[0].getsockname()[1]}")
        with pytest.raises(RpcError, match=reason) as caught:
            await channel.unary("/test.Service/Echo", b"", timeout_s=30)
        assert caught.value.code is StatusCode.UNAVAILABLE
        assert len(connections) == 1
        await channel.close()


async def test_a_used_up_connection_is_replaced_and_streams_stay():
    async with connected(ChannelOptions(calls_per_connection_max=100)) as (_server, channel):
        watch = await channel.stream("/test.Service/Chat")
        for number in range(250):
            assert await channel.unary("/test.Service/Direct", b"%d" % number) == (b"%d" % number)[::-1]
        await watch.write(b"still")
        assert await watch.read() == b"STILL"
        assert len(channel._ends) == 2  # the first, which has the stream, and the newest
