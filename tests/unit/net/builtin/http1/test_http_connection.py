"""HTTP/1.1 connections, with correct and incorrect clients."""

import asyncio
import errno
import gzip
import logging
import os
import socket

import pytest

from paxos_rsm.net.builtin.http1 import http_connection
from tests.stage import simulated, until
from tests.unit.server.fakes import other_work
from tests.unit.server.http_stage import GET, LAST, LIVE, OK, VERSION, http_stage

pytestmark = simulated


async def test_pipelined_requests_are_answered_in_order_however_they_are_split(http):
    everything = LIVE + VERSION + LAST % b"/health"
    whole = await http.said(everything)
    assert whole.count(OK) == 3
    assert whole.index(b"ok\n") < whole.index(b'"etcdserver"') < whole.index(b'"health"'), "in order"
    in_pieces = await http.said(*(everything[at : at + 7] for at in range(0, len(everything), 7)))
    assert in_pieces.count(OK) == 3


async def test_old_clients_and_proxies_are_understood(http):
    for request in (
        b"\r\n\r\n" + LAST % b"/livez",
        b"GET /livez HTTP/1.0\r\n\r\n",
        b"GET /livez HTTP/1.1\nHost: h\nConnection: close\n\n",
        LAST % b"http://h:2379/livez",
    ):
        assert (await http.said(request)).startswith(OK), request


async def test_head_is_answered_without_a_body(http):
    answer = await http.said(b"HEAD /livez HTTP/1.1\r\nHost: h\r\n\r\n" + LAST % b"/livez")
    first, _, rest = answer.partition(b"\r\n\r\n")
    assert b"Content-Length: 3" in first
    assert rest.startswith(OK)
    refusal = await http.said(b"HEAD /livez HTTP/9.1\r\n\r\n")
    assert refusal.startswith(b"HTTP/1.1 505 ")
    assert refusal.endswith(b"\r\n\r\n")


async def test_a_half_closed_connection_is_still_answered(http):
    reader, writer = await http.connect()
    writer.write(GET % b"/health" + GET % b"/readyz")
    writer.write_eof()
    assert (await reader.read()).count(OK) == 2
    writer.close()


async def test_a_post_to_a_monitoring_path_gets_one_405_and_its_body_is_discarded(http):
    """The client may still be sending a large body when it is refused. It must be able to read the response."""
    head = b"POST /health HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 9000000\r\n\r\n"
    answer = await http.said(head, LIVE, bytes(1_000_000))
    assert answer.startswith(b"HTTP/1.1 405 Method Not Allowed\r\n")
    assert answer.count(b"HTTP/1.1") == 1


async def test_malformed_requests_get_an_explanation_and_log_no_warning(http, caplog):
    for garbage in (
        b"\0" * 20_000,
        b"\x16\x03\x01\x02\x00garbage",
        b"hello\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\n",
        b"GET / HTTP/3.0\r\nHost: h\r\n\r\n",
        b"GET / HTTP/1.1\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost : h\r\n\r\n",
        b"GET /" + b"a" * 20_000,
    ):
        assert b" port " in (await http.said(garbage)).splitlines()[-1], garbage[:20]
    assert not [each for each in caplog.records if each.levelno >= logging.WARNING]


async def test_an_idle_or_incomplete_request_times_out(monkeypatch):
    monkeypatch.setattr(http_connection, "REQUEST_S", 0.1)
    async with http_stage() as http:
        for start in (b"", b"GET / HTTP/1.1\r\nHost: h\r\n", LIVE):
            reader, writer = await http.connect()
            writer.write(start)
            with pytest.raises((ConnectionResetError, asyncio.IncompleteReadError)):
                await asyncio.wait_for(reader.readexactly(10_000), 30)
            writer.close()
        await until(lambda: not http.server.connections)


async def test_a_client_that_does_not_read_is_throttled_and_then_disconnected(http, monkeypatch):
    monkeypatch.setattr(http_connection, "REQUEST_S", 1.0)
    _, writer = await http.connect()
    writer.write((GET % b"/") * 20_000)
    await asyncio.sleep(http_connection.REQUEST_S / 2)
    (connection,) = http.server.connections
    assert connection.transport.get_write_buffer_size() < 100_000
    assert writer.transport.get_write_buffer_size(), "the server does not read on"
    await asyncio.sleep(http_connection.REQUEST_S)
    assert not http.server.connections


async def test_the_json_api_and_monitoring_share_a_connection(http):
    body = b'{"key": "Zm9v", "value": "YmFy"}'
    put = b"POST /v3/kv/put HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
    answer = await http.said(LIVE + put, put + GET % b"/health" + LAST % b"/nothing")
    assert answer.count(OK) == 4
    assert b'"revision":"3"' in answer
    assert b'{"health":"true","reason":""}' in answer
    assert b"HTTP/1.1 404 Not Found" in answer
    assert b"There is no /nothing here" in answer


BOMB = gzip.compress(bytes(20 << 20), 1)


async def test_a_body_that_is_not_what_its_headers_say_is_refused(http):
    bodies = {
        "no length of a chunk": b"Transfer-Encoding: chunked\r\n\r\nzz\r\n{}\r\n0\r\n\r\n",
        "too much in a chunk": b"Transfer-Encoding: chunked\r\n\r\n2\r\n{}{}{}\r\n0\r\n\r\n",
        "a negative length": b"Content-Length: -5\r\n\r\n{}",
        "two lengths": b"Content-Length: 2\r\nContent-Length: 3\r\n\r\n{} ",
        "a bomb": b"Content-Encoding: gzip\r\nContent-Length: %d\r\n\r\n%b" % (len(BOMB), BOMB),
    }
    for path in (b"kv/put", b"watch"):
        head = b"POST /v3/%b HTTP/1.1\r\nHost: h\r\nConnection: close\r\n" % path
        for name, body in bodies.items():
            status = (await http.said(head + body)).split(b" ")[1:2]
            # If a stream had begun, the server may close the connection without a response.
            assert status in ([b"400"], [b"413"]) or (not status and path == b"watch"), name


async def test_a_client_that_leaves_ends_its_request(http):
    http.stage.hold()
    _, writer = await http.connect()
    writer.write(GET % b"/health")
    await until(lambda: http.stage.reads == 1)
    writer.transport.abort()
    await until(lambda: not http.server.connections)


async def test_a_reset_before_the_last_response_is_no_error(http):
    class Reset(asyncio.Transport):
        """The system knows that the client has reset the connection, and asyncio does not know it yet."""

        abort = write = pause_reading = resume_reading = lambda *_: None

        def get_extra_info(self, name, default=None):
            return socket.socket() if name == "socket" else default

        def can_write_eof(self):
            return True

        def write_eof(self):
            raise OSError(errno.ENOTCONN, os.strerror(errno.ENOTCONN))

    connection = http.server.connect()
    connection.connection_made(Reset())
    connection.data_received(LAST % b"/version")
    await until(lambda: connection._is_closing)
    connection.connection_lost(None)


@pytest.mark.slow
async def test_a_client_that_sends_much_in_little_pieces_does_not_hold_up_the_server(http):
    """Each request has its turn of the event loop, and so has a number of chunks."""
    key = b'{"key": "Zm9v"}'.ljust(5_000)
    chunks = b"".join(b"1\r\n%c\r\n" % byte for byte in key) + b"0\r\n\r\n"
    head = b"POST /v3/kv/range HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n"
    for said, answers in ((LIVE * 1_000 + LAST % b"/livez", 1_001), (head + chunks + LAST % b"/livez", 2)):
        async with other_work() as work:
            assert (await http.said(said)).count(OK) == answers
        assert work.turns > (1_000 if answers > 2 else 5_000 // http_connection.CHUNKS_AT_ONCE)


PUT = b'POST /v3/kv/put HTTP/1.1\r\nHost: h\r\n%bContent-Length: 14\r\n\r\n{"key":"YQ=="}'


async def test_an_offer_of_h2c_and_empty_lines_between_requests_keep_the_connection(http):
    offer = b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAEAAEAA\r\n"
    answer = await http.said(PUT % offer + b"\r\n" + PUT % b"" + b"\n", b"\r\n", LAST % b"/livez")
    assert (answer.count(OK), answer.count(b"Connection: close")) == (3, 1)


async def test_an_unread_body_never_becomes_a_request(http):
    for framing, body in (
        (b"Content-Length: %d" % len(LIVE), LIVE),
        (b"Transfer-Encoding: chunked", b"%x\r\n%b\r\n0\r\n\r\n" % (len(LIVE), LIVE)),
        (b"Connection: Upgrade\r\nUpgrade: websocket", LIVE),
    ):
        answer = await http.said(
            b"POST /v3/none HTTP/1.1\r\nHost: h\r\n%b\r\n\r\n%b" % (framing, body) + LIVE
        )
        assert (answer.count(b"HTTP/1.1 "), answer.count(b"Connection: close")) == (1, 1), framing


async def test_an_empty_chunked_body_keeps_the_connection_although_it_is_not_read(http):
    empty = b"GET /livez HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"
    assert (await http.said(empty + LAST % b"/livez")).count(OK) == 2


async def test_each_request_gives_its_connection_the_whole_idle_time(http):
    reader, writer = await http.connect()
    for _ in range(3):
        await asyncio.sleep(http_connection.REQUEST_S * 0.7)
        writer.write(LIVE)
        await reader.readuntil(b"ok\n")
    await asyncio.sleep(http_connection.REQUEST_S * 1.1)
    assert not http.server.connections
    writer.close()


@pytest.mark.parametrize("version", [b"1.0", b"1.1"])
async def test_a_watch_tells_nginx_not_to_buffer_it_and_outlasts_the_idle_time(http, version):
    reader, writer = await http.connect()
    body = b'{"create_request":{"key":"YQ=="}}'
    writer.write(
        b"POST /v3/watch HTTP/%b\r\nHost: h\r\nContent-Length: %d\r\n\r\n%b" % (version, len(body), body)
    )
    head = await reader.readuntil(b"\r\n\r\n")
    assert b"\r\nX-Accel-Buffering: no\r\n" in head
    assert (b"chunked" in head) is (version == b"1.1")
    await asyncio.sleep(http_connection.REQUEST_S * 1.1)
    assert b"X-Accel" not in await http.said(PUT % b"Connection: close\r\n")
    await reader.readuntil(b'"events"')
    writer.close()
