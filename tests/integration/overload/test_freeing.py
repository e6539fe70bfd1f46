"""A server rarely collects cycles, so whatever has ended must be freed without the collector.

The servers run in this process, on real sockets, because asyncio's transports take part in the cycles.
"""

import asyncio
import gzip
import socket
import ssl
import struct
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest

from paxos_rsm.config import ServerConfig, Tuning
from paxos_rsm.net.builtin.channel import Channel, ChannelOptions
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.builtin.header_blocks import encode_fields
from paxos_rsm.net.builtin.http2_frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PREFACE,
    SETTINGS,
    frame,
)
from paxos_rsm.net.builtin.http2_streams import Stream
from paxos_rsm.server.app import Server
from paxos_rsm.server.etcd.watch.watch_hub import HubWatch
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.store.codec import encode_command
from paxos_rsm.store.machine.types import Put, Range
from paxos_rsm.testing.local.ports import PortHolder
from paxos_rsm.v1 import kv_pb2, session_pb2
from tests.calls import RawStream, SessionClient, WatchStream, call, stream
from tests.stage import CHANNEL, until
from tests.support.certificates import Authority
from tests.support.cycles import freed_without_collector

pytestmark = pytest.mark.slow

HOST = "127.0.0.1"
CONNECTIONS = (asyncio.BaseProtocol, asyncio.BaseTransport, ssl.SSLObject, Stream, HubWatch)
FAILED_HANDSHAKES = (asyncio.Transport,)
"""asyncio never hands out the transport of a failed TLS handshake. It dies young, so a minor collection frees it."""
LARGE_PUT = kv_pb2.PutRequest(key=b"large", value=bytes(400_000))
WATCH_JSON = b'{"create_request": {"key": "aw=="}}'


class Site:
    """The settings of a cluster, and clients of its first server."""

    def __init__(self, directory, ports, scheme):
        self.port, self.peer_port = ports[:2]
        self._directory, self._urls = directory, [f"{scheme}://{HOST}:{port}" for port in ports]
        self._tls, self._tls_settings = None, {}
        if scheme == "https":
            authority = Authority(directory / "certs")
            files = authority.server()
            self._tls = ssl.create_default_context(cafile=authority.file)
            pair = {"cert_file": str(files.cert_file), "key_file": str(files.key_file)}
            peers = pair | {"trusted_ca_file": str(authority.file)}
            self._tls_settings = pair | {f"peer_{name}": file for name, file in peers.items()}

    @asynccontextmanager
    async def server(self, number=0, size=1, **tuning):
        config = ServerConfig(
            f"n{number}",
            data_dir=str(self._directory / f"n{number}"),
            listen_client_urls=(self._urls[2 * number],),
            listen_peer_urls=(self._urls[2 * number + 1],),
            initial_cluster=",".join(f"n{each}={self._urls[2 * each + 1]}" for each in range(size)),
            tuning=Tuning(**tuning),
            **self._tls_settings,
        )
        server = Server(config)
        await server.start()
        try:
            yield server
        finally:
            await server.stop(0)

    def channel(self):
        return Channel(f"{HOST}:{self.port}", ChannelOptions(CHANNEL.limits, tls=self._tls))

    async def exchange(self, request, expected=b"", *, resets=False, is_plain=False, port=0):
        """Sends bytes on a new connection, reads until ``expected``, and closes or resets the connection."""

        def run():
            raw = socket.create_connection((HOST, port or self.port))
            raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
            with (
                self._tls.wrap_socket(raw, server_hostname=HOST) if self._tls and not is_plain else raw as end
            ):
                with suppress(OSError):  # the server may have refused the connection
                    end.sendall(request)
                received = b""
                while expected not in received:
                    part = end.recv(65536)
                    assert part, received
                    received += part

        await asyncio.to_thread(run)


@pytest.fixture(params=["http", "https"])
def site(request, tmp_path):
    ports = PortHolder()
    yield Site(tmp_path, ports.take(4), request.param)
    ports.close()


async def end_in_every_way(site, begin):
    """Opens streams, and ends them by a half-close, an invalid message, a cancellation or a lost connection."""
    for way in ("half-close", "invalid", "cancel", "lose"):
        channel = site.channel()
        opened = await begin(channel)
        if way == "half-close":
            opened.call.done_writing()
        elif way == "invalid" and not opened.call.we_ended:
            await opened.send(b"\xff")
        elif way == "cancel":
            opened.call.cancel()
        await call(channel, "KV/Put key: 'k'")
        channel._end.abort("the client has crashed")
        await channel.close()


async def calls(site):
    channel = site.channel()
    await call(channel, "KV/Put", LARGE_PUT, timeout_s=60)
    for line in ("KV/Range key: 'large'", "Cluster/MemberList", "Maintenance/Status", "Maintenance/HashKV"):
        await call(channel, line)
    for line in (
        "KV/Put",
        "KV/Range key: 'k' revision: 9999",
        "Lease/LeaseRevoke ID: 5",
        "Auth/UserGet name: 'x'",
        "Lock/Lock name: 'x' lease: 5",
        "Cluster/MemberRemove ID: 5",
        "KV/Compact revision: 9999",
    ):
        with pytest.raises(RpcError):
            await call(channel, line)
    await channel.close()
    packed = gzip.compress(LARGE_PUT.SerializeToString())
    grpc = (b"content-type", b"application/grpc"), (b"grpc-encoding", b"gzip")
    request = http2(b"/etcdserverpb.KV/Put", struct.pack(">BI", 1, len(packed)) + packed, *grpc)
    await site.exchange(request, b"grpc-status")
    for line in ("KV/Range key: 'large'", "KV/RangeStream key: 'large'", "Maintenance/Snapshot"):
        await end_in_every_way(site, lambda channel, line=line: stream(channel, line))


async def watches(site):
    async def begin(channel):
        watching = WatchStream(channel)
        await watching.created(b"k", progress_notify=True)
        await watching.cancel(await watching.created(b"a", range_end=b"z"))
        await watching.create(b"large", start_revision=1)
        await call(channel, "KV/Put", LARGE_PUT)
        return watching

    await end_in_every_way(site, begin)
    await end_in_every_way(site, lambda channel: stream(channel, "grpc.health.v1.Health/Watch", b""))


async def sessions(site):
    async def begin(channel):
        client = SessionClient(channel)
        await client.open()
        await client.submit(1, [encode_command(Put(b"large", LARGE_PUT.value))])
        await client.results(1)
        await client.read(1, encode_command(Range(b"large")))
        return client

    async def resume_and_stall(channel):
        client = SessionClient(channel)
        await client.open((await begin(channel)).session)
        for number in range(2, 6):
            read = session_pb2.Read(id=number, requests=[encode_command(Range(b"large"))])
            await client.send(session_pb2.ClientMessage(read=read))
        return client

    async def close(channel):
        client = await begin(channel)
        await client.send(session_pb2.ClientMessage(close=session_pb2.Close()), last=True)
        assert await client.rest() == []
        return client

    for each in (begin, resume_and_stall, close):
        await end_in_every_way(site, each)


async def leases_and_locks(site):
    async def grant(channel):
        return (await call(channel, "Lease/LeaseGrant TTL: 600")).ID

    async def renew(channel):
        renewing = RawStream(channel, "Lease/LeaseKeepAlive")
        await renewing.send(kv_pb2.LeaseKeepAliveRequest(ID=await grant(channel)))
        await renewing.receive()
        return renewing

    async def lock(channel):
        return await stream(channel, f"Lock/Lock name: 'lock' lease: {await grant(channel)}")

    async def observe(channel):
        observing = await stream(channel, "Election/Observe name: 'lock'")
        await observing.receive()
        return observing

    channel = site.channel()
    holder = await grant(channel)
    await call(channel, f"Lock/Lock name: 'lock' lease: {holder}")
    for each in (renew, lock, observe):
        await end_in_every_way(site, each)
    waiter = await lock(channel)
    await call(channel, f"Lease/LeaseRevoke ID: {holder}")
    await call(channel, "KV/DeleteRange", kv_pb2.DeleteRangeRequest(key=(await waiter.receive()).key))
    await channel.close()


def http1(path, body):
    return b"POST %b HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%b" % (path, len(body), body)


def http2(path, body, *more):
    fields = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", path), (b":authority", b"localhost")]
    head = frame(HEADERS, END_HEADERS, 1, encode_fields([*fields, *more]))
    return PREFACE + frame(SETTINGS, 0, 0, b"") + head + frame(DATA, END_STREAM, 1, body)


async def gateway(site):
    for resets in (False, True):
        for encode in (http1, http2):
            await site.exchange(encode(b"/v3/kv/put", b'{"key": "aw=="}'), b"revision", resets=resets)
            await site.exchange(encode(b"/v3/kv/put", b"{}"), b"not provided", resets=resets)
            await site.exchange(encode(b"/v3/kv/put", b"{"), b"code", resets=resets)
            await site.exchange(encode(b"/v3/watch", WATCH_JSON), b"created", resets=resets)
            await site.exchange(encode(b"/v3/watch", b"{]"), b"code", resets=resets)
            await site.exchange(encode(b"/v3/lease/keepalive", b'{"ID": 1}'), b"result", resets=resets)
        for path in (b"/health", b"/metrics"):
            await site.exchange(b"GET %b HTTP/1.1\r\nHost: localhost\r\n\r\n" % path, b"200", resets=resets)


async def websockets(site):
    request = (
        b"GET /v3/watch HTTP/1.1\r\nHost: localhost\r\nConnection: upgrade\r\nUpgrade: websocket\r\n"
        b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
    ) + bytes([0x81, 0x80 | len(WATCH_JSON), 0, 0, 0, 0, *WATCH_JSON])
    await site.exchange(request, b"created")
    await site.exchange(request, b"created", resets=True)
    await site.exchange(request + b"\x88\x80\0\0\0\0", b"\x88")  # close frames


async def probes(site):
    for port in (site.port, site.peer_port):
        for request in (b"", PREFACE + bytes(20), b"nonsense\r\n\r\n"):
            for resets in (False, True):
                await site.exchange(request, resets=resets, port=port, is_plain=True)
                await site.exchange(request, resets=resets, port=port)


@pytest.mark.parametrize("use", [calls, watches, sessions, leases_and_locks, gateway, websockets, probes])
async def test_clients_leave_nothing_behind(site, use):
    async with site.server():
        channel = site.channel()
        await call(channel, "KV/Put key: 'k'")  # waits for the election
        await channel.close()
        await use(site)  # imports modules and fills caches
        async with freed_without_collector(
            *CONNECTIONS, tolerated=FAILED_HANDSHAKES if use is probes else ()
        ):
            await use(site)


async def test_calls_without_a_leader_leave_nothing_behind(site):
    async def use():
        channel = site.channel()
        for timeout_s in (0.02, None):
            for line in ("KV/Put key: 'k'", "KV/Range key: 'k'", "Lock/Lock name: 'x' lease: 5"):
                with pytest.raises(RpcError):
                    await call(channel, line, timeout_s=timeout_s)
        client = SessionClient(channel)
        await client.send(session_pb2.ClientMessage(open=session_pb2.Open()))
        assert (await client.ended())[0] is StatusCode.UNAVAILABLE
        renewing = await stream(channel, "Lease/LeaseKeepAlive ID: 1")
        assert (await renewing.ended())[0] is StatusCode.UNAVAILABLE
        await channel.close()

    async with site.server(
        size=2, tick_ms=5, heartbeat_ms=10, election_timeout_ms=50, request_timeout_ms=100
    ):
        await use()
        async with freed_without_collector(Stream):  # the server also keeps dialling its absent peer
            await use()


async def test_broken_peer_links_leave_nothing_behind(site, monkeypatch):
    async def break_links():
        for server in servers:
            streams = server._replica_loop.network._service.streams
            await until(lambda streams=streams: streams)
            for end in list(server._replica_loop.network._server._ends):
                end.abort("the network has failed")
            await until(lambda streams=streams: streams)

    # On a slow machine, the busy beacon and overlapping redials would abandon handshakes. See FAILED_HANDSHAKES.
    options = TransportOptions(alive_interval_ms=60_000, tls_redial_ms=60_000)
    monkeypatch.setattr("paxos_rsm.server.assembly.TransportOptions", lambda **_: options)
    async with AsyncExitStack() as stack:
        servers = [await stack.enter_async_context(site.server(number, size=2)) for number in range(2)]
        await break_links()
        async with freed_without_collector():
            for _ in range(3):
                await break_links()
