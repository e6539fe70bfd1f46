"""Flow control never leaves a call waiting, whatever a peer does that HTTP/2 allows."""

import asyncio
import random
import zlib
from functools import partial
from struct import pack

import pytest

from paxos_rsm.net.builtin.header_blocks import encode_fields
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.http2_frames import (
    DATA,
    DEFAULT_WINDOW,
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    PADDED,
    PREFACE,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
    frame,
)
from paxos_rsm.net.builtin.limits import SMALL_BYTES, Limits
from paxos_rsm.net.builtin.memory_budget import MemoryBudget
from paxos_rsm.net.builtin.rpc_stream import PREFIX, PREFIX_BYTES, prefixed
from paxos_rsm.net.builtin.server_call import STREAM_WINDOW_BYTES, ServerCall, ServerCalls
from tests.unit.net.builtin.helpers import HEAD, End, Recorder, frames, service

IDLE_TURNS_MAX = 50
"""Turns of the event loop without a frame after which a call counts as hanging."""


def initial_window(size):
    return frame(SETTINGS, 0, 0, pack(">HL", INITIAL_WINDOW_SIZE, size))


def window_update(stream_id, size):
    return frame(WINDOW_UPDATE, 0, stream_id, pack(">L", size))


class StrictClient:
    """Makes one call to a server with a memory budget. Like grpc-js, it sends no frame into a window of 0.

    Its own windows are opened only when they are used up, and it checks that the server respects them.
    """

    def __init__(self, method, body, *, is_compressed=False):
        self.budget = MemoryBudget(8 << 20, 1 << 20, 8 << 20, 1 << 20)
        calls = ServerCalls(service(), budget=self.budget)
        self._from_server = []
        limits = Limits(first_window_bytes=SMALL_BYTES)
        self.server = Connection(limits, self._from_server.append, partial(ServerCall, calls))
        self.server.budget = self.budget
        self.rest = body
        self.has_ended = False
        self.window = SMALL_BYTES
        self.response = b""
        self.trailers = None
        self._initial_window = DEFAULT_WINDOW
        self._granted = {0: DEFAULT_WINDOW, 1: DEFAULT_WINDOW}
        fields = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/test.Service/" + method)]
        fields.append((b"content-type", b"application/grpc"))
        if is_compressed:
            fields.append((b"grpc-encoding", b"deflate"))
        self.say(PREFACE + frame(SETTINGS, 0, 0) + frame(HEADERS, END_HEADERS, 1, encode_fields(fields)))

    def say(self, data):
        """Passes frames to the server, and handles what it has sent. Returns whether it has sent anything."""
        self.server.receive(data)
        self.server.pump()
        answers = frames(b"".join(self._from_server))
        self._from_server.clear()
        assert not self.server.failed
        for each in answers:
            assert each.kind != RST_STREAM
            if each.kind == WINDOW_UPDATE and each.stream_id == 1:
                self.window += int.from_bytes(each.payload)
            elif each.kind == HEADERS and each.flags & END_STREAM:
                self.trailers = each.payload
            elif each.kind == DATA:
                self.response += each.payload
                for stream_id in self._granted:
                    self._granted[stream_id] -= len(each.payload)
                    assert self._granted[stream_id] >= 0
        return bool(answers)

    def send(self, size=FRAME_BYTES, padding=0):
        """Sends one frame if the window is open. END_STREAM gets a separate frame. Returns whether one was sent."""
        if self.has_ended or self.window <= 0:
            return False
        if not self.rest:
            self.has_ended = True
            self.say(frame(DATA, END_STREAM, 1))
            return True
        padding = min(padding, self.window - 1)
        size = min(size, self.window - padding, FRAME_BYTES - padding)
        payload = self.rest[:size]
        self.rest = self.rest[size:]
        if padding:
            payload = bytes([padding - 1]) + payload + bytes(padding - 1)
        self.window -= len(payload)
        self.say(frame(DATA, PADDED if padding else 0, 1, payload))
        return True

    def change_initial_window(self, size):
        self.say(b"")
        self._granted[1] += size - self._initial_window
        self._initial_window = size
        self.say(initial_window(size))

    def grant(self, size):
        """Opens each of its windows that is used up."""
        for stream_id in self._granted:
            if self._granted[stream_id] <= 0:
                more = size - self._granted[stream_id]
                self._granted[stream_id] = size
                self.say(window_update(stream_id, more))

    async def finish(self, rng):
        """Sends the rest and reads the response, with random frames, padding, windows and settings."""
        idle_turns = 0
        while self.trailers is None:
            before = len(self.rest), len(self.response)
            if rng.random() < 0.05:
                self.change_initial_window(rng.choice([0, 1, 1_000, DEFAULT_WINDOW, 1 << 20]))
            self.send(rng.choice([3, 9_000, FRAME_BYTES, FRAME_BYTES]), rng.choice([0, 0, 0, 1, 200]))
            self.grant(rng.choice([1, 20_000, 100_000]))
            if rng.random() < 0.5:
                await asyncio.sleep(0)
            self.say(b"")
            if before == (len(self.rest), len(self.response)):
                idle_turns += 1
            else:
                idle_turns = 0
            assert idle_turns < IDLE_TURNS_MAX, f"the call hangs with a window of {self.window}"
        assert b"grpc-status\x010" in self.trailers


@pytest.mark.parametrize("size", [SMALL_BYTES - PREFIX_BYTES, SMALL_BYTES, 100_000])
async def test_a_request_that_uses_up_its_window_can_still_be_ended(size):
    client = StrictClient(b"Direct", prefixed(bytes(size)))
    while client.rest:
        assert client.send()
    assert client.window == 1
    await client.finish(random.Random(0))
    assert client.response == prefixed(bytes(size))


async def test_a_byte_after_the_only_request_opens_no_window():
    client = StrictClient(b"Direct", prefixed(bytes(100_000)) + prefixed(bytes(100_000)))
    while client.send():
        pass
    assert (len(client.rest), client.window) == (PREFIX_BYTES + 100_000 - 1, 0)
    client.server.lost("the client has left")
    assert client.budget.requests.size_bytes == 0


def drawn_message(rng):
    edge = rng.choice([8, FRAME_BYTES, SMALL_BYTES, SMALL_BYTES, STREAM_WINDOW_BYTES])
    size = edge + rng.randint(-8, 2)
    return rng.choice([bytes(size), rng.randbytes(size)])


def compressed(message):
    data = zlib.compress(message, 1)
    return PREFIX.pack(1, len(data)) + data


@pytest.mark.parametrize("seed", range(40))
@pytest.mark.parametrize("method", [b"Echo", b"Total", b"Chat"])
async def test_calls_end_with_any_frames_padding_and_settings(method, seed):
    rng = random.Random(seed)
    count = 1 if method == b"Echo" else rng.randint(1, 4)
    messages = [drawn_message(rng) for _ in range(count)]
    is_compressed = rng.random() < 0.3
    body = b"".join(map(compressed if is_compressed else prefixed, messages))
    client = StrictClient(method, body, is_compressed=is_compressed)
    await client.finish(rng)
    expected = {
        b"Echo": messages,
        b"Total": [b"%d" % sum(map(len, messages))],
        b"Chat": [each.upper() for each in messages],
    }
    assert client.response == b"".join(map(prefixed, expected[method]))
    assert [pool.size_bytes for _, pool in client.budget] == [0, 0, 0]


def client_stream(window):
    """Returns our client and its open stream, to which the server has given this window."""
    client = End(is_client=True)
    client.sent.clear()
    client.hear(initial_window(window))
    stream = client.core.open(Recorder)
    stream.send_head(HEAD)
    client.answers()
    return client, stream


def test_a_stream_ends_although_the_window_of_the_connection_is_used_up():
    client, stream = client_stream(1 << 20)
    stream.send_data(bytes(DEFAULT_WINDOW + 10))
    stream.send_data(b"", end=True)
    client.answers()
    assert client.hear(window_update(0, 10)) == [(DATA, END_STREAM, 1, bytes(10))]
    assert not stream.has_unsent


def test_a_stream_ends_after_settings_have_made_its_window_negative():
    client, stream = client_stream(1_000)
    stream.send_data(bytes(1_000))
    client.hear(initial_window(0))
    assert stream.send_data(b"", end=True)
    assert client.answers() == [(DATA, END_STREAM, 1, b"")]
    assert (client.core.send_window, client.core.unsent_bytes) == (DEFAULT_WINDOW - 1_000, 0)
