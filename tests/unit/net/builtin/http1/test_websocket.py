"""The JSON API over websockets, with aiohttp as the client, or with frames made by hand."""

import asyncio
import json
from contextlib import asynccontextmanager

import aiohttp
import pytest

from paxos_rsm.net.builtin.http1 import http_connection
from tests.stage import simulated, until
from tests.unit.server.etcd.gateway.http_client import b64, gateway
from tests.unit.server.fakes import enable_auth
from tests.unit.server.http_stage import METRICS_PORT, PORT

pytestmark = simulated

WATCH = {"create_request": {"key": b64(b"a")}}
OPENING = (
    b"GET /v3/watch HTTP/1.1\r\nHost: h\r\nConnection: keep-alive, Upgrade\r\nUpgrade: WebSocket\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
)
TEXT, BINARY, CLOSE, PING = 0x81, 0x82, 0x88, 0x89


def frame(kind, payload=b""):
    """Returns a short frame of a client, whose mask changes nothing."""
    return bytes([kind, 0x80 | len(payload), 0, 0, 0, 0]) + payload


@pytest.fixture
async def http():
    """An HTTP client of a simulated server with an empty store."""
    async with gateway() as each:
        yield each


async def ask(http, path, value, **more):
    """Returns all messages that follow a request until the server closes the websocket."""
    async with http.session.ws_connect(f"{http.url}/v3/{path}", **more) as socket:
        await socket.send_str(value if isinstance(value, str) else json.dumps(value))
        answers = []
        while (message := await socket.receive()).type is aiohttp.WSMsgType.TEXT:
            answers.append(message.json())
        assert (message.type, message.data) == (aiohttp.WSMsgType.CLOSE, 1000)
        return answers


@pytest.mark.parametrize("prefix", ["/v3", "/v3beta"])
async def test_watches_are_created_and_cancelled_on_one_websocket(http, prefix):
    async with http.session.ws_connect(f"{http.url}{prefix}/watch") as socket:
        for line in json.dumps(WATCH, indent=1).splitlines():  # as a tool sends a file
            await socket.send_bytes(line.encode())
        assert (await socket.receive_json())["result"]["created"]
        await http.put(b"a", b"1")
        assert (await socket.receive_json())["result"]["events"][0]["kv"]["value"] == b64(b"1")
        await socket.send_json({"cancel_request": {}})
        assert (await socket.receive_json())["result"]["canceled"]
        await socket.send_json(WATCH)
        assert (await socket.receive_json())["result"]["watch_id"] == "1"
    await until(lambda: not http.stage.etcd.watch_count)


async def test_a_unary_method_answers_once(http):
    (put,) = await ask(http, "kv/put", {"key": b64(b"a")})
    assert put["header"]["revision"] == "2"
    (refusal,) = await ask(http, "kv/put", {})
    assert refusal["message"] == "etcdserver: key is not provided"


async def test_invalid_and_endless_requests_end_with_their_reason(http):
    for text, reason in (
        ("hello", "is not JSON"),
        ("[1]", "object"),
        ('{"a": "b}', "is not JSON"),
        ("[" + "1," * 140_000, "is longer"),
    ):
        (answer,) = await ask(http, "watch", text)
        assert reason in answer["error"]["message"]
    assert b"is not JSON" in await http.at.said(OPENING + frame(BINARY, b"\xff"))


async def test_the_token_is_in_a_header_a_cookie_or_the_subprotocols():
    async with gateway(cors=("*", "https://app.example")) as http:
        enable_auth(http.stage.machine)
        token = (await http.post("/v3/auth/authenticate", {"name": "root", "password": "pw"}))[1]["token"]
        cookie = {"Cookie": f"my_token=x; token={token}"}
        for more, is_accepted in (
            ({}, False),
            ({"headers": {"Authorization": token}}, True),
            ({"protocols": ["Bearer", token], "origin": "https://any.example"}, True),
            ({"headers": cookie}, True),
            ({"headers": cookie, "origin": http.url}, True),
            ({"headers": cookie, "origin": "https://app.example"}, True),
            ({"headers": cookie, "origin": "https://any.example"}, False),
        ):
            (answer,) = await ask(http, "kv/put", {"key": b64(b"a")}, **more)
            assert ("header" in answer) == is_accepted, more
        async with http.session.ws_connect(f"{http.url}/v3/watch", protocols=["Bearer", token]) as socket:
            assert socket.protocol == "Bearer"


async def test_a_foreign_page_and_the_port_for_metrics_get_no_websocket(http):
    for port, origin, status in (
        (PORT, "https://any.example", 403),
        (METRICS_PORT, None, 404),
    ):
        with pytest.raises(aiohttp.WSServerHandshakeError) as refusal:
            await http.session.ws_connect(f"http://{http.stage.host.address}:{port}/v3/watch", origin=origin)
        assert refusal.value.status == status


async def test_the_handshake_a_ping_and_the_close_frame(http):
    said = await http.at.said(OPENING + frame(PING, b"hi"), frame(CLOSE, b"\x03\xe9"))
    head, _, frames = said.partition(b"\r\n\r\n")
    assert b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=" in head  # the example of RFC 6455
    assert frames == b"\x8a\x02hi\x88\x02\x03\xe9"  # a pong, then a close frame with code 1001

    # An unmasked frame is a protocol error (1002).
    unmasked = await http.at.said(OPENING, b"\x81\x02{}")
    assert unmasked.partition(b"\r\n\r\n\x88")[2][1:3] == (1002).to_bytes(2, "big")

    # A wrong version, key or method fails the handshake.
    for old, new, status in ((b": 13", b": 8", 426), (b"dGhl", b"", 400), (b"GET", b"PUT", 400)):
        assert (await http.at.said(OPENING.replace(old, new))).startswith(b"HTTP/1.1 %d" % status)


@asynccontextmanager
async def watching(http):
    """Yields the server's end of a websocket with a watch, and the client's reader."""
    reader, writer = await http.at.connect()
    writer.write(OPENING + frame(TEXT, json.dumps(WATCH).encode()))
    await reader.readuntil(b'"created":true}}')
    (connection,) = http.at.server.connections
    yield connection, reader
    writer.close()


async def test_a_client_that_reads_slowly_gets_every_event_later(http):
    async with watching(http) as (connection, reader):
        connection.pause_writing()
        for value in (b"1", b"2"):
            await http.put(b"a", value)
        await reader.readuntil(b64(b"1").encode() + b'"}}]}}')
        second = asyncio.create_task(reader.readuntil(b64(b"2").encode()))
        await http.put(b"b", b"")
        assert not second.done()
        connection.resume_writing()
        await second


async def test_a_client_that_stops_reading_loses_its_websocket(http, monkeypatch):
    async with watching(http) as (connection, _):
        await http.put(b"b", b"")  # this connection waits for its next request with the usual limit
        connection.pause_writing()
        monkeypatch.setattr(http_connection, "REQUEST_S", 0.05)
        connection.data_received(frame(PING))
        await until(lambda: not http.stage.etcd.watch_count)


async def test_a_pong_waits_until_a_large_message_is_complete(http, monkeypatch):
    monkeypatch.setattr(http_connection, "SMALL_BYTES", 500)
    async with watching(http) as (connection, reader):
        connection.pause_writing()
        await http.put(b"a", bytes(1_000))
        head = await reader.readexactly(4)
        connection.data_received(frame(PING, b"hi"))
        await http.put(b"b", b"")
        assert http.at.budget.answers.size_bytes > 1_000
        connection.resume_writing()
        assert json.loads(await reader.readexactly(int.from_bytes(head[2:], "big")))["result"]["events"]
        assert await reader.readexactly(4) == b"\x8a\x02hi"  # the pong
