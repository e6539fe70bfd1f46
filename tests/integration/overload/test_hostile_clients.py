"""Clients that try to use as much memory and processor time as possible. Other clients must still be served.

Each flood ends soon after the limit that it exceeds, because a slow server may not reach the limit.
``unit/net/builtin/test_hostile_peers.py`` tests the limits one by one.
"""

import asyncio
import resource
import socket
import zlib
from contextlib import asynccontextmanager
from itertools import islice, repeat
from pathlib import Path
from struct import pack

import pytest

from paxos_rsm.config.definitions import Tuning
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.builtin.header_blocks import encode_field, encode_fields
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.http2_frames import (
    CONTINUATION,
    DATA,
    END_HEADERS,
    FRAME_BYTES,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    PING,
    PREFACE,
    RST_STREAM,
    SETTINGS,
    frame,
)
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.net.builtin.rpc_stream import RpcStream, prefixed
from paxos_rsm.v1 import kv_pb2

PUT, RANGE, WATCH = (f"/etcdserverpb.{name}" for name in ("KV/Put", "KV/Range", "Watch/Watch"))
MIB = 1024 * 1024
LIMITS = Limits()
CONNECTION_BYTES_MAX = (
    LIMITS.open_headers_bytes_max + Tuning().pending_bytes_max + 8 * Tuning().results_bytes_max
)
"""The most bytes that a server keeps for one client, except for the current message."""
MESSAGE_COPIES = 4
"""Copies of the current message: received, in decompressed pieces, and whole."""
IDLE = 1_000
IDLE_BYTES_MAX = 40_000
"""Memory for each idle connection."""
CALL_TIMEOUT_S = 60.0
PAUSE_S = 0.05
"""Pause of the other client after each call."""
CHUNKS = 150
"""Chunks of a thousand frames that cost nothing. A server accepts a hundred within ten seconds."""
LAST_PING = b"the last"
STUCK_S = 3.0
"""Seconds after which a server that reads no more bytes has given up the connection."""


def head(path, *fields):
    """Returns the headers of a request."""
    return encode_fields(
        [
            (b":method", b"POST"),
            (b":scheme", b"http"),
            (b":path", path.encode()),
            (b"content-type", b"application/grpc"),
            *fields,
        ]
    )


def opened(path, count, *fields, more=b""):
    """Opens calls that never end."""
    for stream_id in range(1, 2 * count, 2):
        yield frame(HEADERS, END_HEADERS, stream_id, head(path, *fields)) + more


# ---- floods: the bytes that a hostile client sends ---------------------------------------------------------------


def large_headers():
    """Sends 150 MB of headers on streams that stay open."""
    for stream_id in range(1, 3000, 2):
        yield frame(HEADERS, 0, stream_id, head(WATCH))
        for number in range(6):
            field = encode_field(b"x-%d" % number, b"%08d" % stream_id * 2000)
            yield frame(CONTINUATION, END_HEADERS * (number == 5), stream_id, field)


def continuations():
    """Sends headers without an end."""
    yield frame(HEADERS, 0, 1, head(WATCH))
    yield from repeat(frame(CONTINUATION, 0, 1, bytes(FRAME_BYTES)), 1_000)


def empty_continuations():
    """Sends headers without an end, in empty frames."""
    yield frame(HEADERS, 0, 1, head(WATCH))
    yield from repeat(frame(CONTINUATION, 0, 1) * 1000, CHUNKS)


def resets():
    """Cancels each call at once."""
    for stream_id in range(1, 20_000, 2):
        yield frame(HEADERS, END_HEADERS, stream_id, head(WATCH)) + frame(RST_STREAM, 0, stream_id, bytes(4))


def pings():
    """Sends many pings."""
    return repeat(frame(PING, 0, 0, bytes(8)) * 1000, CHUNKS)


def settings():
    """Changes the windows of 2,000 streams again and again."""
    yield from opened(WATCH, 2_000)
    change = [frame(SETTINGS, 0, 0, pack(">HL", INITIAL_WINDOW_SIZE, size)) for size in (1000, 2000)]
    yield from repeat(b"".join(change) * 500, CHUNKS)


def empty_data():
    yield from opened(WATCH, 1)
    yield from repeat(frame(DATA, 0, 1) * 1000, CHUNKS)


def gzip_bombs():
    """Sends messages that are a thousand times larger when decompressed."""
    packer = zlib.compressobj(9, wbits=31)
    bomb = packer.compress(bytes(7 * MIB)) + packer.flush()
    message = b"\1" + len(bomb).to_bytes(4, "big") + bomb
    assert len(message) < FRAME_BYTES
    for data in islice(opened(WATCH, 16_000, (b"grpc-encoding", b"gzip")), 1000):
        stream_id = int.from_bytes(data[5:9], "big")
        yield data + frame(DATA, 0, stream_id, message) * 3


def closed_windows():
    """Requests large responses and reads none."""
    yield frame(SETTINGS, 0, 0, pack(">HL", INITIAL_WINDOW_SIZE, 0))
    request = prefixed(kv_pb2.RangeRequest(key=b"large").SerializeToString())
    for data in opened(RANGE, 2000):
        yield data + frame(DATA, 1, int.from_bytes(data[5:9], "big"), request)


LARGE = [large_headers, continuations, gzip_bombs, closed_windows]
FREE = [empty_continuations, resets, pings, settings, empty_data]
"""Floods of frames that cost the client nothing. A server counts them as strikes."""


class Ignored(RpcStream):
    """A call that is not answered."""

    def head_received(self, head, ended):
        pass


@pytest.mark.parametrize("frames", FREE, ids=lambda frames: frames.__name__)
def test_frames_that_cost_the_client_nothing_count_as_strikes(frames):
    """The start of each flood must give the connection 10,000 strikes."""
    core = Connection(LIMITS, lambda data: None, Ignored)
    core.start()
    core.receive(PREFACE + frame(SETTINGS, 0, 0))
    for data in islice(frames(), 2_010):
        core.receive(data)
        if core.strikes >= 10_000:
            return
    pytest.fail(f"{core.strikes} strikes")


# ---- the server, and those who watch it --------------------------------------------------------------------------


@pytest.fixture(scope="module")
def cluster(new_shared_cluster):
    """A single server."""
    cluster = new_shared_cluster(1)
    cluster.start()
    return cluster


class Memory:
    """The memory of a process, as the system counts it."""

    def __init__(self, pid):
        self._folder = Path(f"/proc/{pid}")
        (self._folder / "clear_refs").write_text("5")  # resets the peak
        self._before = self._peak()

    def _peak(self):
        lines = (self._folder / "status").read_text().splitlines()
        return next(int(line.split()[1]) * 1024 for line in lines if line.startswith("VmHWM"))

    def growth(self):
        """Returns the highest growth since the start."""
        return self._peak() - self._before


@asynccontextmanager
async def bystander(endpoint, tell):
    """Runs another client that makes a call again and again. All must succeed."""
    channel, times_s = Channel(endpoint), []
    request = kv_pb2.PutRequest(key=b"key", value=b"value").SerializeToString()

    async def call():
        loop = asyncio.get_running_loop()
        while True:
            began = loop.time()
            await channel.unary(PUT, request, timeout_s=CALL_TIMEOUT_S)
            times_s.append(loop.time() - began)
            await asyncio.sleep(PAUSE_S)

    await channel.unary(PUT, request, timeout_s=CALL_TIMEOUT_S)
    calling = asyncio.create_task(call())
    try:
        yield
        assert not calling.done(), calling.exception()
    finally:
        calling.cancel()
        await asyncio.wait([calling])
        await channel.close()
    times_s.sort()
    middle, last = times_s[len(times_s) // 2], times_s[-1]
    tell(
        f"another client's {len(times_s)} puts: median {middle * 1000:.1f} ms, at worst {last * 1000:.0f} ms"
    )


async def flood(endpoint, frames):
    """Sends everything, or as much as the server accepts. Reads only at the end."""
    host, _, port = endpoint.rpartition(":")
    reader, writer = await asyncio.open_connection(host, int(port), limit=1024)
    try:
        writer.write(PREFACE + frame(SETTINGS, 0, 0))
        for data in frames:
            writer.write(data)
            async with asyncio.timeout(STUCK_S):
                await writer.drain()
            await asyncio.sleep(0)  # lets the other client run, which is in this process
        writer.write(frame(PING, 0, 0, LAST_PING))
        async with asyncio.timeout(CALL_TIMEOUT_S):
            heard = b""
            while LAST_PING not in heard:  # the server answers this ping after everything before it
                heard = heard[-len(LAST_PING) :] + await reader.read(FRAME_BYTES)
                if reader.at_eof():
                    break
    except (ConnectionError, TimeoutError):
        pass  # the server has closed the connection
    finally:
        writer.transport.abort()


async def test_idle_connections_take_little_memory(cluster, tell):
    if resource.getrlimit(resource.RLIMIT_NOFILE)[0] < IDLE + 1000:
        pytest.skip(f"this process may not open {IDLE} connections (ulimit -n)")
    (server,) = cluster
    host, _, port = server.endpoint.rpartition(":")
    async with bystander(server.endpoint, tell):
        memory, sockets = Memory(server.pid), []
        try:
            for number in range(IDLE):
                # Plain sockets need little memory in this process. The kernel accepts them before the server does.
                sockets.append(socket.create_connection((host, int(port))))
                sockets[-1].sendall(PREFACE + frame(SETTINGS, 0, 0))
                if number % 50 == 0:
                    await asyncio.sleep(0)  # lets the other client run
            sockets[-1].setblocking(False)
            # When the last connection gets an answer, the server has accepted all.
            await asyncio.get_running_loop().sock_recv(sockets[-1], 1)
            growth = memory.growth()
        finally:
            for each in sockets:
                each.close()
    tell(f"{IDLE} idle connections: {growth // IDLE} bytes each")
    assert growth < IDLE * IDLE_BYTES_MAX


@pytest.mark.parametrize("frames", [*LARGE, resets], ids=lambda frames: frames.__name__)
async def test_a_flood_takes_bounded_memory_and_another_client_is_still_served(frames, cluster, tell):
    (server,) = cluster
    large = kv_pb2.PutRequest(key=b"large", value=bytes(MIB)).SerializeToString()
    async with bystander(server.endpoint, tell):
        channel = Channel(server.endpoint)
        await channel.unary(PUT, large, timeout_s=CALL_TIMEOUT_S)
        await channel.close()
        memory = Memory(server.pid)
        await flood(server.endpoint, frames())
        growth = memory.growth()
    tell(f"{frames.__name__}: the server grew by {growth // MIB} MB")
    assert growth < CONNECTION_BYTES_MAX + MESSAGE_COPIES * LIMITS.message_bytes_max
