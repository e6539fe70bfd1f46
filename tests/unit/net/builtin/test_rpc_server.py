import asyncio

import pytest

from paxos_rsm.net.builtin.codes import RpcError
from tests.unit.net.builtin.helpers import connected, running_server


async def test_a_stop_finishes_calls_in_progress():
    async with connected() as (server, channel):
        call = await channel.stream("/test.Service/Chat")
        await call.write(b"first")
        assert await call.read() == b"FIRST"
        stop = asyncio.create_task(server.stop(30))
        await call.write(b"last")
        assert await call.read() == b"LAST"
        call.done_writing()
        assert await call.read() is None
        await stop


async def test_new_calls_go_elsewhere_while_those_in_progress_continue():
    async with connected() as (server, channel):
        call = await channel.stream("/test.Service/Chat")
        await call.write(b"first")
        assert await call.read() == b"FIRST"
        await server.drain(30)
        with pytest.raises(RpcError, match="cannot connect"):
            await channel.unary("/test.Service/Echo", b"")
        await call.write(b"last")
        assert await call.read() == b"LAST"


async def test_a_stop_without_grace_ends_calls():
    async with connected() as (server, channel):
        call = await channel.stream("/test.Service/Chat")
        await call.write(b"first")
        await call.read()
        await server.stop(None)
        with pytest.raises(Exception, match="UNAVAILABLE"):
            await call.read()


async def test_a_stop_sends_no_http2_to_a_client_that_may_speak_another_protocol():
    async with running_server() as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        while not server._ends:  # noqa: ASYNC110
            await asyncio.sleep(0)
        await server.stop(30)
        assert await reader.read() == b""
        writer.close()


async def test_another_protocol_takes_what_is_not_http2():
    class Greeter(asyncio.Protocol):
        def connection_made(self, transport):
            self.transport = transport

        def data_received(self, data):
            self.transport.write(b"you said " + data)
            self.transport.close()

    async with running_server(fallback=Greeter) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(b"PRINT this")
        assert await reader.read() == b"you said PRINT this"
        writer.close()
