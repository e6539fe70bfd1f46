import asyncio

from paxos_rsm.net.builtin.http2 import KEEPALIVE_PING
from paxos_rsm.net.builtin.limits import Limits
from tests.unit.net.builtin.helpers import connected, running_server


async def closed_by(server, data):
    """Connects and sends ``data``. Returns everything the server sends until it closes the connection."""
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
    writer.write(data)
    try:
        return await reader.read()
    except ConnectionResetError:
        return b""
    finally:
        writer.close()


async def test_an_incomplete_preface_times_out():
    async with running_server(limits=Limits(handshake_s=0.05)) as server:
        assert await closed_by(server, b"PRI") == b""


async def test_a_silent_peer_is_pinged_and_then_disconnected():
    """The client sends its preface and empty SETTINGS. "is alive" is the payload of the server's ping."""
    async with running_server(limits=Limits(ping_after_s=0.05, ping_timeout_s=0.05)) as server:
        received = await closed_by(
            server, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])
        )
        assert b"is alive" in received


async def test_a_peer_that_answers_pings_stays_connected():
    limits = Limits(ping_after_s=0.02, ping_timeout_s=0.5)
    async with connected(limits=limits) as (server, channel):
        call = await channel.stream("/test.Service/Chat")
        (end,) = server._ends
        pings, answered, send = 0, asyncio.Event(), end.core.send

        def counted(data):
            nonlocal pings
            pings += KEEPALIVE_PING in data
            send(data)
            if pings == 2:
                answered.set()

        end.core.send = counted
        await answered.wait()
        await call.write(b"here")
        assert await call.read() == b"HERE"


async def test_a_flood_of_pings_ends_the_connection():
    ping = bytes([0, 0, 8, 6, 0, 0, 0, 0, 0]) + b"12345678"
    async with running_server(limits=Limits(strikes_max=1_000)) as server:
        received = await closed_by(
            server, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]) + ping * 20_000
        )
        assert b"too many pings" in received or not received


async def test_connections_share_one_read_buffer_per_thread():
    async def buffer():
        async with connected() as (server, channel):
            await channel.unary("/test.Service/Echo", b"")
            (end,) = server._ends
            return end.get_buffer(-1).obj

    assert await buffer() is await buffer()
    assert await asyncio.to_thread(asyncio.run, buffer()) is not await buffer()
