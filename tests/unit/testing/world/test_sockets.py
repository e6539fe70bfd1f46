"""Sockets that a program creates itself in a simulated world."""

import asyncio
import errno
import socket

import pytest

from tests.unit.testing.world.worlds import play


async def a_bound_socket_is_passed_to_the_event_loop(_world):
    async def serve(reader, writer):
        writer.write(await reader.readline())
        writer.close()

    with socket.socket() as bound:
        bound.bind(("localhost", 0))
        port = bound.getsockname()[1]
        with pytest.raises(OSError) as taken:
            socket.socket().bind(("localhost", port))
        assert taken.value.errno == errno.EADDRINUSE
        async with await asyncio.start_server(serve, sock=bound):
            reader, writer = await asyncio.open_connection("localhost", port)
            writer.write(b"hello\n")
            assert await reader.read() == b"hello\n"


async def the_event_loop_connects_a_socket(_world):
    """This is how aiohttp connects."""
    async with await asyncio.start_server(lambda _, writer: writer.write(b"hello"), "localhost", 7):
        connected = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        connected.setblocking(False)
        await asyncio.get_running_loop().sock_connect(connected, ("localhost", 7))
        assert connected.getpeername()[1] == 7
        reader, _ = await asyncio.open_connection(sock=connected)
        assert await reader.readexactly(5) == b"hello"


def test_the_event_loop_accepts_sockets_that_the_program_created():
    play(a_bound_socket_is_passed_to_the_event_loop, the_event_loop_connects_a_socket)
