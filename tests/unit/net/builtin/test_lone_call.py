"""A lone call returns the response of our server, and None after anything that is not a plain success."""

import asyncio
import socket
import threading
from contextlib import suppress

import pytest

from paxos_rsm.net.builtin.call_headers import HEAD, TRAILERS_OK
from paxos_rsm.net.builtin.header_blocks import encode_field
from paxos_rsm.net.builtin.http2_frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    PADDED,
    PING,
    RST_STREAM,
    SETTINGS,
    frame,
)
from paxos_rsm.net.builtin.lone_call import REQUEST_BYTES_MAX, call
from paxos_rsm.net.builtin.rpc_stream import prefixed
from tests.unit.net.builtin.helpers import running_server


async def test_a_successful_call_returns_its_response_and_any_failure_returns_none():
    async with running_server() as server:

        async def answer(method, request=b"1", timeout_s=20.0):
            name = f"/test.Service/{method}"
            return await asyncio.to_thread(call, "127.0.0.1", server.port, name, request, timeout_s)

        for request in (b"", b"abc", bytes(REQUEST_BYTES_MAX)):
            assert await answer("Echo", request) == request
        assert await answer("Direct", b"abc") == b"cba"
        assert await answer("Echo", bytes(REQUEST_BYTES_MAX + 1)) is None
        assert await answer("Wait", timeout_s=0.01) is None
        for method in ("Refuse", "Fail", "Missing"):
            assert await answer(method) is None, method
    assert await answer("Echo") is None


async def test_another_server_gets_the_call_if_the_first_does_not_accept():
    async with running_server() as server:
        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))
            given = *unused.getsockname(), "/test.Service/Echo", b"1", 20.0, ("127.0.0.1", server.port)
            assert await asyncio.to_thread(call, *given) == b"1"


SETTING = frame(SETTINGS, 0, 0)
BEGIN = frame(HEADERS, END_HEADERS, 1, HEAD)
MESSAGE = frame(DATA, 0, 1, prefixed(b"answer"))
END = frame(HEADERS, END_HEADERS | END_STREAM, 1, TRAILERS_OK)
REFUSED = frame(HEADERS, END_HEADERS | END_STREAM, 1, encode_field(b"grpc-status", b"5"))


def answer_to(*pieces):
    """Returns what a call makes of a server that sends these bytes and closes the connection."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve():
            connection = listener.accept()[0]
            with connection:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                connection.recv(65_536)
                with suppress(OSError):  # the client may have closed the connection
                    for piece in pieces:
                        connection.sendall(piece)
                    connection.shutdown(socket.SHUT_WR)
                    connection.recv(1)

        server = threading.Thread(target=serve)
        server.start()
        try:
            return call("127.0.0.1", listener.getsockname()[1], "/test.Service/Echo", b"", 20)
        finally:
            server.join()


def test_a_live_server_gets_no_more_time_if_another_one_is_as_near(monkeypatch):
    """The first server sends its settings but no response. The call must time out without an extension."""
    monkeypatch.setattr("paxos_rsm.net.builtin.lone_call.ALIVE_FACTOR", 1_000_000)
    monkeypatch.setattr("paxos_rsm.net.builtin.lone_call.HEAD_START_S", 20)
    with socket.create_server(("127.0.0.1", 0)) as cut_off, socket.create_server(("127.0.0.1", 0)) as other:

        def serve():
            with cut_off.accept()[0] as connection, suppress(OSError):
                connection.sendall(SETTING)
                while connection.recv(65_536):
                    pass

        server = threading.Thread(target=serve, daemon=True)
        server.start()
        assert call(*cut_off.getsockname(), "/test.Service/Echo", b"", 0.05, other.getsockname()) is None
        server.join()


def test_a_response_may_come_in_any_pieces():
    data = prefixed(b"answer")
    parts = SETTING + BEGIN + frame(DATA, 0, 1, data[:7]) + frame(PING, 0, 0, bytes(8))
    whole = parts + frame(DATA, 0, 1, data[7:]) + END
    assert answer_to(whole) == b"answer"
    assert answer_to(*(whole[at : at + 1] for at in range(len(whole)))) == b"answer"


@pytest.mark.parametrize(
    "frames",
    [
        [],
        [BEGIN, MESSAGE],
        [BEGIN, END],
        [REFUSED],
        [BEGIN, MESSAGE, REFUSED],
        [BEGIN, MESSAGE, MESSAGE, END],
        [BEGIN, frame(DATA, 0, 1, b"\1" + prefixed(b"answer")[1:]), END],
        [BEGIN, frame(DATA, PADDED, 1, b"\0" + prefixed(b"answer")), END],
        [frame(HEADERS, END_HEADERS, 1, b"\x8d"), MESSAGE, END],
        [BEGIN, MESSAGE, frame(RST_STREAM, 0, 1, bytes(4))],
        [frame(GOAWAY, 0, 0, bytes(8)), BEGIN, MESSAGE, END],
        [b"HTTP/1.1 400 Bad Request\r\n\r\n"],
    ],
)
def test_incomplete_failed_or_unusual_responses_return_none(frames):
    assert answer_to(SETTING, *frames) is None
