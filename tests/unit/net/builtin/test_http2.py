from struct import pack

import pytest

from paxos_rsm.net.builtin.http2 import CONNECTION_CREDIT_BYTES, TLS_ALERT
from paxos_rsm.net.builtin.http2_frames import (
    DATA,
    DEFAULT_WINDOW,
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES,
    GOAWAY,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    PING,
    PREFACE,
    SETTINGS,
    WINDOW_MAX,
    WINDOW_UPDATE,
    ErrorCode,
    frame,
)
from paxos_rsm.net.builtin.http2_streams import StreamGone
from paxos_rsm.net.builtin.limits import Limits
from tests.support.forms import for_each
from tests.unit.net.builtin.helpers import ANSWER, HEAD, End, Pair, Recorder


def test_draining_loses_no_call():
    pair = Pair()
    early = pair.client.open(Recorder)
    early.send_whole(HEAD, b"1")
    pair.talk()
    pair.server.drain()
    crossing = pair.client.open(Recorder)  # the GOAWAY has not arrived yet
    crossing.send_whole(HEAD, b"2")
    pair.talk()
    assert pair.server.is_drained
    assert [each.data for each in pair.accepted] == [b"1", b"2"]
    with pytest.raises(StreamGone):
        pair.client.open(Recorder)
    for each in pair.accepted:
        each.send_whole(ANSWER, b"done")
    pair.talk()
    assert early.data == crossing.data == b"done"


def test_a_stream_above_the_last_of_a_goaway_was_never_processed():
    pair = Pair()
    pair.talk()
    pair.server.go_away()
    call = pair.client.open(Recorder)
    call.send_whole(HEAD, b"")
    pair.talk()
    assert call.reset_by[2]  # never processed
    assert not pair.accepted


def test_a_stream_too_many_is_refused_and_was_never_processed():
    pair = Pair(server_limits=Limits(streams_max=1))
    calls = [pair.client.open(Recorder) for _ in range(2)]
    for call in calls:
        call.send_head(HEAD)
    pair.talk()
    assert calls[0].reset_by is None
    assert calls[1].reset_by[0] == ErrorCode.REFUSED_STREAM
    assert calls[1].reset_by[2]  # never processed


def test_data_for_a_cancelled_call_is_credited_to_the_window_of_the_connection():
    client = End(is_client=True)
    call = client.core.open(Recorder)
    call.send_head(HEAD)
    call.reset()
    client.answers()
    answers = client.hear(HELLO, upload(CONNECTION_CREDIT_BYTES))
    updates = [(each.stream_id, each.payload) for each in answers if each.kind == WINDOW_UPDATE]
    assert updates == [(0, pack(">L", CONNECTION_CREDIT_BYTES))]


# ---- the result does not depend on how the bytes arrive ----------------------------------------------------------


class Answering(Recorder):
    """Answers each request at once."""

    def head_received(self, head, ended):
        self.send_whole(ANSWER, b"answer")


def window(size):
    """Returns a SETTINGS frame that sets the initial window size."""
    return frame(SETTINGS, 0, 0, pack(">HL", INITIAL_WINDOW_SIZE, size))


def request(stream_id):
    """Returns a complete request without a body."""
    return frame(HEADERS, END_HEADERS | END_STREAM, stream_id, HEAD)


def upload(size):
    """Returns a response of this size, in full frames."""
    data = frame(DATA, 0, 1, bytes(FRAME_BYTES)) * (size // FRAME_BYTES)
    return frame(HEADERS, END_HEADERS, 1, ANSWER) + data


HELLO, PINGED = frame(SETTINGS, 0, 0), frame(PING, 0, 0, bytes(8))
NOT_ALLOWED = frame(PING, 0, 1, bytes(8))
REFUSED = frame(GOAWAY, 0, 0, pack(">LL", 0, ErrorCode.INADEQUATE_SECURITY))
NEARLY_FULL = frame(WINDOW_UPDATE, 0, 1, pack(">L", WINDOW_MAX - DEFAULT_WINDOW))
ALERT = TLS_ALERT + b"\3\0\2\2\x46"


@for_each(
    ("the window closes, request", False, HELLO + window(0) + request(1), [SETTINGS, SETTINGS, HEADERS]),
    (
        "request, the window closes",
        False,
        HELLO + request(1) + window(0),
        [SETTINGS, HEADERS, DATA, SETTINGS],
    ),
    ("settings, ping", False, HELLO + PINGED, [SETTINGS, PING]),
    (
        "a window grows too large, and shrinks",
        True,
        HELLO + NEARLY_FULL + window(99_999) + window(1),
        [SETTINGS, GOAWAY],
    ),
    (
        "much data, ping",
        True,
        HELLO + upload(CONNECTION_CREDIT_BYTES) + PINGED,
        [SETTINGS, WINDOW_UPDATE, PING],
    ),
    ("refusal, a frame that is not allowed", True, HELLO + REFUSED + NOT_ALLOWED, [SETTINGS]),
    ("two alerts of TLS", True, ALERT * 2, []),
)
def test_each_frame_takes_effect_before_the_next(is_client, peer_bytes, kinds):
    """However the input is split into reads, the end sends the same frames, of these ``kinds``."""
    peer_bytes, results = peer_bytes if is_client else PREFACE + peer_bytes, set()
    for size in (len(peer_bytes), 10, 1) if len(peer_bytes) < FRAME_BYTES else (len(peer_bytes), 1_000, 17):
        end = End(is_client=is_client, stream=Answering)
        if is_client:
            end.core.open(Recorder).send_head(HEAD)
        end.answers()
        for at in range(0, len(peer_bytes), size):
            end.core.receive(peer_bytes[at : at + size])
        results.add((tuple(end.answers()), end.core.failed, end.core.strikes))
    ((answers, _, _),) = results
    assert [each.kind for each in answers] == kinds
