"""Two ends of an HTTP/2 connection in memory, and a service for tests of the server and the channel."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import NamedTuple

from paxos_rsm.net.builtin.channel import Channel, ChannelOptions
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.header_blocks import encode_fields
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.http2_frames import FRAME_HEAD, GOAWAY
from paxos_rsm.net.builtin.http2_streams import Stream
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.net.builtin.metadata import encode_metadata
from paxos_rsm.net.builtin.rpc_server import RpcServer
from paxos_rsm.net.builtin.server_call import RpcMethod, ServerCalls

REQUEST = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/")]
HEAD, ANSWER = encode_fields(REQUEST), encode_fields([(b":status", b"200")])
"""The headers of a request and of its response."""


class Frame(NamedTuple):
    """A frame that our end sent."""

    kind: int
    flags: int
    stream_id: int
    payload: bytes

    @property
    def code(self):
        """The error code of RST_STREAM or GOAWAY."""
        return int.from_bytes(self.payload[4:8] if self.kind == GOAWAY else self.payload, "big")


def frames(data):
    """Parses the frames that an end sent."""
    found = []
    while data:
        high, low, kind, flags, stream_id = FRAME_HEAD.unpack_from(data)
        end = 9 + (high << 8 | low)
        found.append(Frame(kind, flags, stream_id, data[9:end]))
        data = data[end:]
    return found


class Recorder(Stream):
    """Records everything that arrives."""

    def __init__(self, connection, stream_id):
        super().__init__(connection, stream_id)
        self.heads, self.data, self.ended, self.reset_by = [], b"", False, None

    def head_received(self, head, ended):
        self.heads.append(head.fields)
        self.ended = self.ended or ended

    def data_received(self, data, ended):
        self.data += data
        self.ended = self.ended or ended
        self.taken()

    def was_reset(self, code, reason, never_processed):
        self.reset_by = (code, reason, never_processed)


class End:
    """One of our ends. The test writes the frames of its peer."""

    def __init__(self, limits=None, *, is_client=False, stream=Recorder):
        self.sent, self.accepted, self.stream = [], [], stream
        self.core = Connection(limits or Limits(), self.sent.append, None if is_client else self._accept)
        self.core.start()

    def _accept(self, connection, stream_id):
        self.accepted.append(self.stream(connection, stream_id))
        return self.accepted[-1]

    def answers(self):
        """Returns the frames sent since the last call."""
        data = b"".join(self.sent)
        self.sent.clear()
        return frames(data)

    def hear(self, *said):
        """Passes frames of the peer to our end. Returns the answers."""
        self.core.receive(b"".join(said))
        self.core.pump()
        return self.answers()


class Pair:
    """A client and a server that exchange their bytes when asked."""

    def __init__(self, client_limits=None, server_limits=None):
        client, server = End(client_limits, is_client=True), End(server_limits)
        self.client, self.to_server = client.core, client.sent
        self.server, self.to_client, self.accepted = server.core, server.sent, server.accepted

    def talk(self):
        """Exchanges bytes until neither end has more to send."""
        while self.to_server or self.to_client:
            for queue, end in ((self.to_server, self.server), (self.to_client, self.client)):
                data = b"".join(queue)
                queue.clear()
                end.receive(data)
                end.pump()


async def echo(call):
    metadata = [(name, value) for name, value in call.invocation_metadata() if name.startswith("x-")]
    if metadata:
        call.send_first_head(encode_fields(encode_metadata(metadata)))
        await call.write(call.request)
        call.finish()
    else:
        call.answer(call.request)


def refuse(call):
    call._finish(StatusCode.NOT_FOUND, "kein Schlüssel: 100 %\n", encode_metadata([("why-bin", b"\0\1")]))


async def fail(_call):
    raise KeyError("surprise")


async def starve(_call):
    raise MemoryError


async def wait(_call):
    await asyncio.Event().wait()


async def count(call):
    for number in range(int(call.request)):
        await call.write(b"%d" % number)
    call.finish()


async def total(call):
    size = 0
    while (message := await call.read()) is not None:
        size += len(message)
    call.answer(b"%d" % size)


async def chat(call):
    while (message := await call.read()) is not None:
        await call.write(message.upper())
    call.finish()


def in_task(work, *streams):
    return RpcMethod(lambda call: call.run(work), *streams)


SERVICE = {
    "/test.Service/Echo": in_task(echo),
    "/test.Service/Direct": RpcMethod(lambda call: call.answer(call.request[::-1])),
    "/test.Service/Refuse": RpcMethod(refuse),
    "/test.Service/Fail": in_task(fail),
    "/test.Service/Starve": in_task(starve),
    "/test.Service/Wait": in_task(wait),
    "/test.Service/Count": in_task(count, False, True),
    "/test.Service/Total": in_task(total, True),
    "/test.Service/Chat": in_task(chat, True, True),
}


def service(**more):
    """Returns new methods, whose counters are 0, and those in ``more``."""
    return {path: replace(method) for path, method in SERVICE.items()} | {
        f"/test/{name}": method for name, method in more.items()
    }


@asynccontextmanager
async def running_server(budget=None, methods=None, **options) -> AsyncIterator[RpcServer]:
    server = RpcServer(ServerCalls(methods or service(), budget=budget), **options)
    server.port = server.add_port("127.0.0.1:0")
    await server.start()
    try:
        yield server
    finally:
        await server.stop(None)


@asynccontextmanager
async def connected(
    options: ChannelOptions | None = None, **server_options
) -> AsyncIterator[tuple[RpcServer, Channel]]:
    async with running_server(**server_options) as server:
        channel = Channel(f"127.0.0.1:{server.port}", options)
        try:
            yield server, channel
        finally:
            await channel.close()
