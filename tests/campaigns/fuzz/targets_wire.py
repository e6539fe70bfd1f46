"""Frames that an end of an HTTP/2 connection sends, to a server and to a client, and header blocks.

An input is a list of frames without their lengths. So an edit changes the content of a frame, not the place where the
next one begins. ``tests/unit/net/builtin/test_beside_h2.py`` has connections that are cut or damaged anywhere.
"""

import asyncio
import zlib
from dataclasses import replace

from hpack import Encoder

from paxos_rsm.net.builtin.channel import ChannelCall
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.builtin.header_blocks import HeaderError
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.http2_frames import PREFACE, ErrorCode, frame
from paxos_rsm.net.builtin.http2_streams import Stream
from paxos_rsm.net.builtin.http_stream import HttpStream
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.net.builtin.lone_call import _response
from paxos_rsm.net.builtin.memory_budget import MemoryBudget
from paxos_rsm.net.builtin.metadata import decode_metadata, decode_timeout
from paxos_rsm.net.builtin.rpc_stream import prefixed
from paxos_rsm.net.builtin.server_call import ServerCalls
from paxos_rsm.paxos.types import join_frames, split_frames
from tests.campaigns.fuzz.target import Answered, Target, require, run
from tests.unit.net.builtin.header_model import ComparedDecoder, similar_blocks
from tests.unit.net.builtin.helpers import SERVICE, frames

LIMITS = Limits(
    message_bytes_max=5_000, header_list_bytes_max=4_096, header_block_bytes_max=4_096, streams_max=8
)
CALLS = 4
"""Calls that the client has made before the server's frames arrive."""
TURNS = 6
"""Iterations of the event loop in which the services answer."""


# ---- frames --------------------------------------------------------------------------------------------------


def _parse_messages(data):
    """Returns the frames of a connection, without their lengths."""
    return [frame(*each)[3:] for each in frames(data)]


def _join(data):
    """Encodes such frames for a connection. Parts that are too short for a frame stay unchanged."""
    return b"".join(
        each if len(each) < 6 else frame(each[0], each[1], int.from_bytes(each[2:6], "big"), each[6:])
        for each in split_frames(data)
    )


def _converse(core, data, step):
    """Passes ``data`` to one end in pieces. Queued data leaves at the end, so that its place is always the same."""
    for at in range(0, len(data), step):
        core.receive(data[at : at + step])
    core.pump()


def _check_end(core):
    reason = core.failed
    core.lost("the connection was closed")
    require(not core.streams, "a closed connection still has streams")
    require(core.unread_bytes == 0, f"{core.unread_bytes} unread bytes are counted for no stream")
    require(core.unsent_bytes == 0, f"{core.unsent_bytes} unsent bytes are counted for no stream")
    if reason:
        raise Answered("GOAWAY")


# ---- to a server ---------------------------------------------------------------------------------------------

METHODS = (b"Echo", b"Direct", b"Refuse", b"Wait", b"Count", b"Total", b"Chat", b"Nothing")


def _block(rng, encoder):
    fields = [
        (b":method", b"POST"),
        (b":scheme", b"http"),
        (b":path", b"/test.Service/" + rng.choice(METHODS)),
        (b":authority", b"here"),
        (b"te", b"trailers"),
        (b"content-type", rng.choice((b"application/grpc", b"application/grpc", b"text/plain"))),
    ]
    if rng.random() < 0.1:
        fields.append((b"content-length", b"%d" % rng.randint(0, 9)))
    if rng.random() < 0.3:
        fields.append((b"grpc-timeout", b"%dm" % rng.randint(0, 99_999_999)))
    if rng.random() < 0.4:
        fields.append((b"grpc-encoding", rng.choice((b"gzip", b"deflate", b"br"))))
    if rng.random() < 0.3:
        fields.append((rng.choice((b"x-key", b"x-key-bin")), rng.randbytes(rng.randint(0, 9)).hex().encode()))
    block = encoder.encode(fields, huffman=rng.random() < 0.7)
    return block if isinstance(block, bytes) else bytes(block)


def _make_requests(rng):
    said = []
    client, encoder = Connection(LIMITS, said.append), Encoder()
    client.start()
    if rng.random() < 0.7:
        encoder.header_table_size = 0
    for _ in range(rng.randint(1, 5)):
        call = client.open(Stream)
        call.send_head(_block(rng, encoder))
        for _ in range(rng.randint(0, 2)):
            message = b"%d" % rng.randint(0, 60)
            is_packed = rng.random() < 0.2
            call.send_data(b"\1" + prefixed(zlib.compress(message))[1:] if is_packed else prefixed(message))
        match rng.randrange(6):
            case 0:
                call.reset(ErrorCode.CANCEL)
            case 1:
                client.ping()
            case _:
                call.send_data(b"", end=True)
    return None, join_frames(_parse_messages(b"".join(said)[len(PREFACE) :]))


class _Http1(asyncio.Protocol):
    """Answers the first bytes of a request."""

    def connection_made(self, transport):
        self._transport = transport

    def data_received(self, data):
        self._transport.write(b"HTTP/1.0 200 OK\r\n\r\n" + data)
        if b"x-key" in data:
            self._transport.close()


async def _serve(data, step):
    calls, said = ServerCalls(SERVICE, budget=MemoryBudget(10_000, 500, 10_000, 10_000)), []
    core = Connection(replace(LIMITS, first_window_bytes=64), said.append, calls.accept, budget=calls.budget)
    core.serve_http = lambda call, head, ended: HttpStream(core, call, asyncio.Transport()).begin(
        _Http1(), head, ended
    )
    core.start()
    _converse(core, PREFACE + data, step)
    answers = b"".join(said)
    for _ in range(TURNS):
        await asyncio.sleep(0)
        core.pump()
    tasks = [stream.task for stream in core.streams.values() if getattr(stream, "task", None)]
    try:
        _check_end(core)
    finally:
        if tasks:
            await asyncio.wait(tasks)
        require(calls.count == 0, f"{calls.count} calls are counted, but there are none")
        require(not any(pool.size_bytes for _, pool in calls.budget), "bytes are held for no call")
    return answers


# ---- to a client ---------------------------------------------------------------------------------------------


def _make_answers(rng):
    said = []
    server, encoder = Connection(LIMITS, said.append, Stream), Encoder()
    server.start()
    said_by_client = []
    _calls(said_by_client.append)
    server.receive(b"".join(said_by_client))
    server.head_prefix = b""  # this encoder sends the size of its table itself
    for stream in list(server.streams.values()):
        head = [(b":status", b"200"), (b"content-type", b"application/grpc")]
        status = [(b"grpc-status", b"%d" % rng.choice((0, 0, 5, 99))), (b"grpc-message", b"a%20b")]
        if rng.random() < 0.2:
            stream.send_head(encoder.encode(head + status), end=True)
            continue
        stream.send_head(encoder.encode(head))
        for _ in range(rng.randint(0, 3)):
            stream.send_data(prefixed(rng.randbytes(rng.randint(0, 30))))
        if rng.random() < 0.8:
            stream.send_head(encoder.encode(status), end=True)
    if rng.random() < 0.3:
        server.go_away()
    return None, join_frames(_parse_messages(b"".join(said)))


def _calls(send):
    """Returns a client that has made calls, and the outcome of each."""
    core, heard = Connection(LIMITS, send), []
    core.start()
    for number in range(CALLS):
        call = core.open(ChannelCall)
        heard.append([])
        call.on_message, call.on_end = heard[-1].append, heard[-1].append
        call.send_whole(b"\x83", prefixed(b"%d" % number)) if number else call.send_head(b"\x83")
    return core, heard


def _hear(data, step):
    said = []
    core, heard = _calls(said.append)
    _converse(core, data, step)
    _check_end(core)
    for events in heard:
        ends = [each for each in events if each is None or isinstance(each, RpcError)]
        require(len(ends) == 1 and ends[0] is events[-1], f"a call has ended {len(ends)} times: {events}")
    return b"".join(said), [list(map(str, events)) for events in heard]


def _chunks(data, step):
    return (data[at : at + step] for at in range(0, len(data), step))


# ---- both ----------------------------------------------------------------------------------------------------


def _however_cut(take):
    """Checks that the result does not depend on how the bytes are divided."""

    def decode(data):
        said = _join(data)
        found = []
        for step in (len(said) + 24, 1 + len(said) % 11):
            try:
                found.append(take(said, step))
            except Answered as answer:
                found.append(answer)
        whole, cut = found
        require(
            str(whole) == str(cut),
            f"the result depends on how the bytes arrive: {whole!r:.400} and {cut!r:.400}",
        )
        if isinstance(whole, Answered):
            raise whole

    return decode


# ---- headers -------------------------------------------------------------------------------------------------


def _make_blocks(rng):
    if rng.random() < 0.6:
        return None, join_frames(similar_blocks(rng, rng.randint(3, 8)))
    encoder = Encoder()
    if rng.random() < 0.5:
        encoder.header_table_size = 0
    return None, join_frames([_block(rng, encoder) for _ in range(rng.randint(1, 6))])


def _decode_blocks(data):
    decoder = ComparedDecoder(LIMITS.header_list_bytes_max, require)
    for block in split_frames(data):
        head = decoder.decode(block)
        if not head.malformed:
            decode_metadata(head.fields)
            decode_timeout(head.get(b"grpc-timeout") or b"1S")


TARGETS = (
    Target(
        "http2-server",
        _make_requests,
        _however_cut(lambda data, step: run(_serve(data, step))),
        (ValueError,),
        is_joined=True,
        blows_up=False,
    ),
    Target("http2-client", _make_answers, _however_cut(_hear), (ValueError,), is_joined=True, blows_up=False),
    Target(
        "http2-lone-client",
        _make_answers,
        _however_cut(lambda data, step: _response(_chunks(data, step))),
        (ValueError,),
        is_joined=True,
        blows_up=False,
    ),
    Target("http2-headers", _make_blocks, _decode_blocks, (HeaderError, ValueError), is_joined=True),
)
