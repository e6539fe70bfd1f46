"""Compares our HTTP/2 core with h2, the Python reference: valid and damaged connections, in pieces of any size."""

from collections import defaultdict
from dataclasses import dataclass, field
from random import Random

import h2.events
import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.exceptions import ProtocolError
from hypothesis import given
from hypothesis import strategies as st

from paxos_rsm.net.builtin.header_blocks import encode_fields
from paxos_rsm.net.builtin.http2_frames import FRAME_BYTES, GOAWAY, PREFACE, SETTINGS, ErrorCode, frame
from paxos_rsm.net.builtin.limits import Limits
from tests.support.forms import short_or_long
from tests.unit.net.builtin.helpers import End, Recorder, frames

REQUEST = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/"), (b":authority", b"here")]
RESPONSE = [(b":status", b"200"), (b"content-type", b"application/grpc")]
TRAILERS = [(b"grpc-status", b"0")]
WINDOW_BYTES = 150_000
"""Bytes of flow-control window, enough for any message of these tests. h2 does not wait for a window itself."""


@dataclass
class Heard:
    """Everything received on one stream."""

    heads: list = field(default_factory=list)
    data: bytes = b""
    ended: bool = False
    reset: int | None = None


def answer_to(heard):
    """Returns the data of a server's response."""
    return heard.data[::-1]


class Theirs:
    """An end that uses h2."""

    def __init__(self, *, is_client):
        self.core = H2Connection(H2Configuration(client_side=is_client, header_encoding=None))
        self.is_client = is_client
        self.core.initiate_connection()
        self.heard = defaultdict(Heard)
        self.waiting = []

    def take_output(self):
        return self.core.data_to_send()

    def receive(self, data):
        for event in self.core.receive_data(data):
            heard = self.heard[getattr(event, "stream_id", 0)]
            match event:
                case (
                    h2.events.RequestReceived() | h2.events.ResponseReceived() | h2.events.TrailersReceived()
                ):
                    heard.heads.append(tuple(map(tuple, event.headers)))
                case h2.events.DataReceived():
                    heard.data += event.data
                    self.core.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                case h2.events.StreamReset():
                    heard.reset = int(event.error_code)
                case h2.events.StreamEnded():
                    heard.ended = True
                    if not self.is_client:
                        self.answer(event.stream_id, answer_to(heard))

    def answer(self, stream_id, data):
        self.core.send_headers(stream_id, RESPONSE)
        self.send(stream_id, data, 0)
        self.core.send_headers(stream_id, TRAILERS, end_stream=True)

    def send(self, stream_id, data, padding):
        for at in range(0, len(data), FRAME_BYTES - 256):
            self.core.send_data(stream_id, data[at : at + FRAME_BYTES - 256], pad_length=padding or None)

    # ---- steps of a client ---------------------------------------------------------------------------------

    def open(self, fields):
        stream_id = self.core.get_next_available_stream_id()
        self.core.send_headers(stream_id, [*REQUEST, *fields])
        return stream_id

    def end(self, stream_id):
        self.core.end_stream(stream_id)

    def end_with_trailers(self, stream_id):
        self.core.send_headers(stream_id, TRAILERS, end_stream=True)

    def reset(self, stream_id):
        self.core.reset_stream(stream_id, ErrorCode.CANCEL)

    def ping(self, _stream_id):
        self.core.ping(b"12345678")


class OurStream(Recorder):
    """A stream of a server that answers requests."""

    def head_received(self, head, ended):
        super().head_received(head, ended)
        self.answer(ended)

    def data_received(self, data, ended):
        super().data_received(data, ended)
        self.answer(ended)

    def answer(self, ended):
        if ended and not self.connection.is_client:
            self.send_whole(encode_fields(RESPONSE), answer_to(self), encode_fields(TRAILERS))


class Ours(End):
    """An end that uses our core, with the same interface as :class:`Theirs`."""

    def __init__(self, *, is_client):
        super().__init__(Limits(stream_window_bytes=WINDOW_BYTES), is_client=is_client, stream=OurStream)

    @property
    def streams(self):
        return {each.id: each for each in self.accepted}

    @property
    def heard(self):
        return {
            each.id: Heard(each.heads, each.data, each.ended, each.reset_by and each.reset_by[0])
            for each in self.accepted
        }

    def take_output(self):
        data = b"".join(self.sent)
        self.sent.clear()
        return data

    def receive(self, data):
        self.core.receive(data)
        self.core.pump()

    def open(self, fields):
        call = self.core.open(OurStream)
        self.accepted.append(call)
        call.send_head(encode_fields([*REQUEST, *fields]))
        return call.id

    def send(self, stream_id, data, _padding):
        self.streams[stream_id].send_data(data)

    def end(self, stream_id):
        self.streams[stream_id].send_data(b"", end=True)

    def end_with_trailers(self, stream_id):
        self.streams[stream_id].send_head(encode_fields(TRAILERS), end=True)

    def reset(self, stream_id):
        self.streams[stream_id].reset()

    def ping(self, _stream_id):
        self.core.ping()


def pieces(data, sizes):
    """Splits data into pieces of these sizes, followed by the rest."""
    for size in (*sizes, len(data)):
        if data:
            yield data[:size]
            data = data[size:]


def exchange(client, server, sizes):
    """Exchanges bytes until neither end has more to send."""
    is_silent = False
    while not is_silent:
        is_silent = True
        for speaker, hearer in ((client, server), (server, client)):
            for piece in pieces(speaker.take_output(), sizes):
                is_silent = False
                hearer.receive(piece)


# ---- conversations -----------------------------------------------------------------------------------------------

ENDINGS = ("end", "end_with_trailers", "reset")
SEEDS = st.integers(0, 2**32 - 1)
"""Hypothesis draws only seeds: drawing whole conversations takes three times as long as playing them."""


def text(rng, letters, length_max):
    """Returns random bytes of these letters, without surrounding spaces."""
    return "".join(rng.choices(letters, k=rng.randint(0, length_max))).strip().encode()


def drawn_calls(rng):
    """Returns some calls: the fields of each, the size and padding of its data, and how it ends."""

    def fields():
        return [
            (b"x-" + text(rng, "abcdefghij-", 12), text(rng, "abcXYZ012 ,;/%", 30))
            for _ in range(rng.randint(0, 4))
        ]

    def parts():
        sizes = (0, 1, FRAME_BYTES, rng.randint(0, 20_000))
        return [(rng.choice(sizes), rng.choice((0, rng.randint(1, 255)))) for _ in range(rng.randint(0, 3))]

    return [(fields(), parts(), rng.choice(ENDINGS)) for _ in range(rng.randint(1, 5))]


def drawn_sizes(rng):
    """Returns the sizes of the first pieces in which an end receives its bytes."""
    return [rng.choice((rng.randint(1, 40), rng.randint(1, 20_000))) for _ in range(rng.randint(0, 12))]


def content(size, number):
    """Returns bytes that differ between calls."""
    return bytes([number + 65]) * size


def converse(client, server, calls, rng):
    """Makes several calls at the same time, step by step. Returns their stream ids."""
    sizes = drawn_sizes(rng)
    exchange(client, server, sizes)
    steps = [
        [("open", fields), *(("send", part) for part in parts), (end, None)] for fields, parts, end in calls
    ]
    ids = {}
    for _ in range(rng.randint(0, 25)):
        step(client, steps, ids, rng.randrange(len(calls)))
        if rng.random() < 0.5:
            exchange(client, server, sizes)
    for number in range(len(calls)):
        while steps[number]:
            step(client, steps, ids, number)
    exchange(client, server, sizes)
    return [ids[number] for number in range(len(calls))]


def step(client, steps, ids, number):
    """Performs the next step of one call."""
    if not steps[number]:
        client.ping(0)
        return
    what, value = steps[number].pop(0)
    if what == "open":
        ids[number] = client.open(value)
    elif what == "send":
        client.send(ids[number], content(value[0], number), value[1])
    else:
        getattr(client, what)(ids[number])


def check(calls, ids, client, server):
    """Checks that both ends received everything that the other sent."""
    for number, (stream_id, (fields, parts, end)) in enumerate(zip(ids, calls, strict=True)):
        sent = b"".join(content(size, number) for size, _ in parts)
        heard = server.heard.get(stream_id) or Heard()
        if end == "reset":
            assert sent.startswith(heard.data)
            assert not heard.ended
            continue
        heads = [(*REQUEST, *fields), *([tuple(TRAILERS)] if end == "end_with_trailers" else [])]
        assert heard == Heard(heads, sent, True)
        assert client.heard[stream_id] == Heard([tuple(RESPONSE), tuple(TRAILERS)], sent[::-1], True)


@pytest.mark.slow
@given(SEEDS)
def test_our_server_and_our_client_understand_those_of_h2(seed):
    for is_client in short_or_long((seed % 2 == 0,), (True, False)):
        rng = Random(seed)
        calls = drawn_calls(rng)
        client = (Ours if is_client else Theirs)(is_client=True)
        server = (Theirs if is_client else Ours)(is_client=False)
        check(calls, converse(client, server, calls, rng), client, server)
        assert not (client if is_client else server).core.streams


# ---- damaged ones ------------------------------------------------------------------------------------------------

WE_ARE_STRICTER = (
    "the first frame acknowledges settings",
    "the first frame is not SETTINGS",
    "a reset of stream",
    "headers on stream",
    "PUSH_PROMISE",
)
"""Errors that close the connection here, as RFC 9113 demands (3.4, 6.4, 5.1.1, 8.4). h2 does not always do so."""


def drawn_edits(rng):
    """Returns up to three changes: what is changed, in which frame, at which byte, and the new value."""
    kinds = ("drop", "repeat", "type", "flags", "stream", "payload")
    return [
        (rng.choice(kinds), rng.randint(0, 30), rng.randint(0, 255), rng.randint(0, 255))
        for _ in range(rng.randint(1, 3))
    ]


def damaged(data, edits):
    """Changes some of the frames. Their lengths stay right."""
    parts = frames(data[len(PREFACE) :])
    for what, number, where, value in edits:
        at = number % len(parts)
        part = parts[at]
        match what:
            case "drop" if len(parts) > 1:
                del parts[at]
            case "repeat":
                parts.insert(at, part)
            case "type":
                parts[at] = part._replace(kind=value % GOAWAY)
            case "flags":
                parts[at] = part._replace(flags=value)
            case "stream":
                parts[at] = part._replace(stream_id=value % 10)
            case "payload" if part.payload:
                byte = where % len(part.payload)
                changed = part.payload[:byte] + bytes([value]) + part.payload[byte + 1 :]
                parts[at] = part._replace(payload=changed)
    return PREFACE + b"".join(frame(*part) for part in parts)


def requests(calls):
    """Returns everything a client sends that gets no responses."""
    client = Theirs(is_client=True)
    client.receive(frame(SETTINGS, 0, 0))
    for number, (fields, parts, end) in enumerate(calls):
        stream_id = client.open(fields)
        for size, padding in parts:
            client.send(stream_id, content(size % 100, number), padding)
        getattr(client, end)(stream_id)
    return client.take_output()


@pytest.mark.slow
@given(SEEDS)
def test_damaged_requests_are_parsed_as_by_h2_or_refused(seed):
    rng = Random(seed)
    data = damaged(requests(drawn_calls(rng)), drawn_edits(rng))
    ours, theirs = Ours(is_client=False), Theirs(is_client=False)
    for piece in pieces(data, drawn_sizes(rng)):
        ours.receive(piece)
    try:
        theirs.receive(data)
    except ProtocolError:
        return  # often we end one stream and h2 ends the connection
    reason = ours.core.failed
    if reason:
        assert any(each in reason for each in WE_ARE_STRICTER), reason
    else:
        for stream_id, heard in ours.heard.items():
            # We also reset a stream with an invalid header name (RFC 9110, 5.6.2).
            assert heard.reset == ErrorCode.PROTOCOL_ERROR or heard == theirs.heard[stream_id]
