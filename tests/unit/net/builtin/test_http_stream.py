"""Requests over HTTP/2 that are not gRPC, answered by a protocol of HTTP/1. httpx is the client."""

import asyncio
from contextlib import asynccontextmanager

import httpx
import pytest
from h2.connection import H2Connection
from h2.events import StreamEnded

from tests.unit.net.builtin.helpers import running_server

LARGE = bytes(3_000_000)


class Http1(asyncio.Protocol):
    """Answers when a request has ended, with all that has arrived."""

    def __init__(self, protocols):
        protocols.append(self)
        self.received, self.answer, self.can_write = b"", None, asyncio.Event()
        self.lost = asyncio.get_running_loop().create_future()
        self.can_write.set()

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.received += data
        if self.received.endswith((b"end", b"0\r\n\r\n")) or self.received.startswith((b"GET", b"HEAD")):
            self.answer = asyncio.ensure_future(self.say())

    async def say(self):
        self.transport.write(b"HTTP/1.0 200 OK\r\nContent-Type: text/odd\r\nConnection: close\r\n\r\n")
        if b"/wait" in self.received:
            return
        for body in (LARGE, b"!") if b"/large" in self.received else (self.received,):
            await self.can_write.wait()
            self.transport.write(body)
        self.transport.close()
        self.transport.abort()

    def pause_writing(self):
        self.can_write.clear()

    def resume_writing(self):
        self.can_write.set()

    def connection_lost(self, error):
        self.lost.set_result(error)


@asynccontextmanager
async def browsing():
    """Yields a client, and the protocols that have answered it."""
    protocols = []
    async with (
        running_server(fallback=lambda: Http1(protocols)) as server,
        httpx.AsyncClient(
            base_url=f"http://127.0.0.1:{server.port}", http1=False, http2=True, trust_env=False, timeout=30
        ) as client,
    ):
        yield client, protocols


async def parts():
    """Yields a body of two bytes in two chunks."""
    yield b"a"
    yield b"b"


async def test_a_request_arrives_as_http_1_and_the_response_returns():
    async with browsing() as (client, protocols):
        response = await client.get("/path?query", headers={"name": "value", "te": "trailers"})
        assert (response.http_version, response.status_code) == ("HTTP/2", 200)
        assert response.headers["content-type"] == "text/odd"
        assert "connection" not in response.headers
        head, *fields, _, _ = response.text.split("\r\n")
        assert head == "GET /path?query HTTP/1.0"
        assert f"host: {client.base_url.netloc.decode()}" in fields
        assert "name: value" in fields
        assert not any(field.startswith(("te:", ":")) for field in fields)
        assert (await client.post("/", content=b"the end")).text.endswith("\r\n\r\nthe end")
        assert (await client.post("/", content=parts())).text.endswith(
            "\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\n\r\n"
        )
        assert [await each.lost for each in protocols] == [None] * 3


@pytest.mark.slow
async def test_bodies_of_any_size_in_both_directions():
    async with browsing() as (client, _):
        assert (await client.get("/large")).content == LARGE + b"!"
        assert len((await client.post("/", content=LARGE + b"end")).content) > len(LARGE)


async def test_a_client_that_leaves_ends_its_request():
    async with browsing() as (client, protocols):
        async with client.stream("GET", "/wait"):
            assert not protocols[0].lost.done()
        await client.aclose()  # httpx does not reset a stream that it leaves
        assert isinstance(await protocols[0].lost, ConnectionResetError)


@pytest.mark.parametrize("length", ["1", "3", "x"])
async def test_a_wrong_content_length_resets_the_stream(length):
    """Otherwise its rest could pass as another request."""
    async with browsing() as (client, protocols):
        with pytest.raises(httpx.RemoteProtocolError, match="error_code:1"):
            await client.post("/", content=parts(), headers={"content-length": length})
        assert await protocols[0].lost is None
        assert protocols[0].answer is None


async def test_trailers_end_a_request():
    """httpx sends none, so this is h2 alone."""
    protocols, client = [], H2Connection()
    async with running_server(fallback=lambda: Http1(protocols)) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        client.initiate_connection()
        head = [(":method", "POST"), (":path", "/"), (":scheme", "http"), (":authority", "x")]
        client.send_headers(1, head)
        client.send_data(1, b"body")
        client.send_headers(1, [("checksum", "1")], end_stream=True)
        writer.write(client.data_to_send())
        events = []
        while not any(isinstance(each, StreamEnded) for each in events):
            events += client.receive_data(await reader.read(65_536))
        writer.close()
    assert protocols[0].received.endswith(b"\r\n\r\n4\r\nbody\r\n0\r\n\r\n")


async def test_a_port_without_http_names_the_one_that_has_it():
    async with (
        running_server() as server,
        httpx.AsyncClient(http1=False, http2=True, trust_env=False) as client,
    ):
        response = await client.get(f"http://127.0.0.1:{server.port}/health")
        assert response.status_code == 405
        assert "use the client port" in response.text
