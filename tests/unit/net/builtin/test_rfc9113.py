"""The rules of RFC 9113 for frames from a peer. Every case names its section.

We never send padding, PUSH_PROMISE or PRIORITY, so the rules for their senders are not tested. We break one rule on
purpose: :func:`test_4_3_1_a_peer_that_keeps_its_table_is_served`.
"""

import ssl
from struct import pack

import pytest
from hpack import Encoder

from paxos_rsm.net.builtin.channel import Channel, ChannelOptions
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.builtin.header_blocks import encode_fields
from paxos_rsm.net.builtin.http2_frames import (
    ACK,
    CONTINUATION,
    DATA,
    DEFAULT_WINDOW,
    ENABLE_PUSH,
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES,
    GOAWAY,
    HAS_PRIORITY,
    HEADER_TABLE_SIZE,
    HEADERS,
    ID_MAX,
    INITIAL_WINDOW_SIZE,
    MAX_FRAME_SIZE,
    PADDED,
    PING,
    PREFACE,
    PRIORITY,
    PUSH_PROMISE,
    RST_STREAM,
    SETTINGS,
    WINDOW_MAX,
    WINDOW_UPDATE,
    ErrorCode,
    frame,
)
from paxos_rsm.net.builtin.http2_streams import StreamGone
from paxos_rsm.net.builtin.limits import Limits
from tests.support.forms import for_each
from tests.unit.net.builtin.helpers import REQUEST, End, Frame, Recorder, frames, running_server

UNKNOWN_TYPE = 0x42
RESERVED_BIT = 1 << 31


def server(limits=None):
    """Returns a server whose peer has sent its preface."""
    end = End(limits)
    end.hear(PREFACE, frame(SETTINGS, 0, 0))
    return end


def client():
    """Returns a client with one call, whose peer has sent its preface."""
    end = End(is_client=True)
    end.call = end.core.open(Recorder)
    end.call.send_head(encode_fields(REQUEST))
    end.hear(frame(SETTINGS, 0, 0))
    return end


def head(stream_id, fields=REQUEST, flags=0):
    """Returns HEADERS in one frame."""
    return frame(HEADERS, END_HEADERS | flags, stream_id, encode_fields(fields))


def setting(number, value):
    """Returns SETTINGS with one value."""
    return frame(SETTINGS, 0, 0, pack(">HL", number, value))


def number(value):
    """Returns a payload of four bytes."""
    return value.to_bytes(4, "big")


# ---- errors that end the connection ------------------------------------------------------------------------------

PROTOCOL, SIZE, FLOW = ErrorCode.PROTOCOL_ERROR, ErrorCode.FRAME_SIZE_ERROR, ErrorCode.FLOW_CONTROL_ERROR
BLOCK_BEGINS = frame(HEADERS, 0, 1, encode_fields(REQUEST[:1]))


@for_each(
    ("4.2 a frame above the maximum size", frame(DATA, 0, 1, bytes(FRAME_BYTES + 1)), SIZE),
    ("4.2 HEADERS without room for their priority", frame(HEADERS, HAS_PRIORITY, 1, b"1234"), SIZE),
    ("4.3 a block that cannot be decoded", frame(HEADERS, END_HEADERS, 1, b"\xff\xff\xff"), ErrorCode(9)),
    ("5.1 idle: DATA", frame(DATA, 0, 1, b"x"), PROTOCOL),
    ("5.1 idle: WINDOW_UPDATE", frame(WINDOW_UPDATE, 0, 1, number(1)), PROTOCOL),
    ("5.1.1 a client's stream with an even number", head(2), PROTOCOL),
    ("5.1.1 a number below an earlier one", head(5) + head(3), PROTOCOL),
    ("5.5 an unknown frame inside a block", BLOCK_BEGINS + frame(UNKNOWN_TYPE, 0, 1), PROTOCOL),
    ("6.1 DATA on stream 0", frame(DATA, 0, 0, b"x"), PROTOCOL),
    ("6.1 DATA with too much padding", head(1) + frame(DATA, PADDED, 1, b"\x04123"), PROTOCOL),
    ("6.2 HEADERS on stream 0", head(0), PROTOCOL),
    ("6.2 HEADERS with too much padding", frame(HEADERS, PADDED, 1, b"\x04123"), PROTOCOL),
    ("6.2 another frame inside a block", BLOCK_BEGINS + frame(PING, 0, 0, bytes(8)), PROTOCOL),
    ("6.2 another stream's CONTINUATION", BLOCK_BEGINS + frame(CONTINUATION, END_HEADERS, 3), PROTOCOL),
    ("6.3 PRIORITY on stream 0", frame(PRIORITY, 0, 0, bytes(5)), PROTOCOL),
    ("6.4 RST_STREAM on stream 0", frame(RST_STREAM, 0, 0, bytes(4)), PROTOCOL),
    ("6.4 RST_STREAM on an idle stream", frame(RST_STREAM, 0, 1, bytes(4)), PROTOCOL),
    ("6.4 RST_STREAM of 5 bytes", head(1) + frame(RST_STREAM, 0, 1, bytes(5)), SIZE),
    ("6.5 SETTINGS on a stream", frame(SETTINGS, 0, 1), PROTOCOL),
    ("6.5 SETTINGS of 5 bytes", frame(SETTINGS, 0, 0, bytes(5)), SIZE),
    ("6.5 an acknowledgment with a payload", frame(SETTINGS, ACK, 0, bytes(6)), SIZE),
    ("6.5.2 ENABLE_PUSH is 2", setting(ENABLE_PUSH, 2), PROTOCOL),
    ("6.5.2 INITIAL_WINDOW_SIZE is 2^31", setting(INITIAL_WINDOW_SIZE, WINDOW_MAX + 1), FLOW),
    ("6.5.2 MAX_FRAME_SIZE is too small", setting(MAX_FRAME_SIZE, FRAME_BYTES - 1), PROTOCOL),
    ("6.5.2 MAX_FRAME_SIZE is too large", setting(MAX_FRAME_SIZE, 1 << 24), PROTOCOL),
    ("6.7 PING of 7 bytes", frame(PING, 0, 0, bytes(7)), SIZE),
    ("6.7 PING on a stream", frame(PING, 0, 1, bytes(8)), PROTOCOL),
    ("6.8 GOAWAY on a stream", frame(GOAWAY, 0, 1, bytes(8)), PROTOCOL),
    ("6.9 WINDOW_UPDATE of 3 bytes", frame(WINDOW_UPDATE, 0, 0, bytes(3)), SIZE),
    ("6.9 the connection's window grows by 0", frame(WINDOW_UPDATE, 0, 0, number(0)), PROTOCOL),
    ("6.9.1 the connection's window is too large", frame(WINDOW_UPDATE, 0, 0, number(WINDOW_MAX)), FLOW),
    (
        "6.9.2 a setting makes a stream's window too large",
        head(1) + frame(WINDOW_UPDATE, 0, 1, number(1)) + setting(INITIAL_WINDOW_SIZE, WINDOW_MAX),
        FLOW,
    ),
    ("6.10 CONTINUATION on stream 0", BLOCK_BEGINS + frame(CONTINUATION, END_HEADERS, 0), PROTOCOL),
    ("6.10 CONTINUATION after the end of a block", head(1) + frame(CONTINUATION, 0, 1), PROTOCOL),
    (
        "6.10 DATA after CONTINUATION",
        BLOCK_BEGINS + frame(CONTINUATION, 0, 1) + frame(DATA, 0, 1),
        PROTOCOL,
    ),
    ("8.4 a client pushes", head(1) + frame(PUSH_PROMISE, END_HEADERS, 1, number(2)), PROTOCOL),
)
def test_a_connection_error_of_a_client_is_answered_with_goaway(peer_bytes, code):
    end = server()
    last = end.hear(peer_bytes)[-1]
    assert (last.kind, last.stream_id, last.code) == (GOAWAY, 0, code)
    assert end.core.failed
    assert not end.core.streams
    # 5.4.1: after the error our end ignores everything and sends nothing.
    assert not end.hear(frame(PING, 0, 0, bytes(8)))


@for_each(
    ("5.1 the server opens a stream", head(2, [(b":status", b"200")]), PROTOCOL),
    ("5.1 idle: HEADERS", head(3, [(b":status", b"200")]), PROTOCOL),
    ("6.5.2 the server sets ENABLE_PUSH to 1", setting(ENABLE_PUSH, 1), PROTOCOL),
    ("6.6 the server pushes though it may not", frame(PUSH_PROMISE, END_HEADERS, 1, number(2)), PROTOCOL),
)
def test_a_connection_error_of_a_server_is_answered_with_goaway(peer_bytes, code):
    end = client()
    last = end.hear(peer_bytes)[-1]
    assert (last.kind, last.code) == (GOAWAY, code)
    assert end.call.reset_by


# ---- errors that end one stream ----------------------------------------------------------------------------------


@for_each(
    (
        "5.1 half-closed: DATA",
        head(1, flags=END_STREAM) + frame(DATA, 0, 1, b"x"),
        ErrorCode.STREAM_CLOSED,
    ),
    ("5.1 half-closed: HEADERS", head(1, flags=END_STREAM) + head(1), ErrorCode.STREAM_CLOSED),
    ("5.2.1 more data than the window allows", head(1) + frame(DATA, 0, 1, bytes(1001)), FLOW),
    ("6.3 PRIORITY of 4 bytes", head(1) + frame(PRIORITY, 0, 1, bytes(4)), SIZE),
    ("6.9 the window grows by 0", head(1) + frame(WINDOW_UPDATE, 0, 1, number(0)), PROTOCOL),
    ("6.9.1 the window is too large", head(1) + frame(WINDOW_UPDATE, 0, 1, number(WINDOW_MAX)), FLOW),
    ("8.1 trailers that do not end the stream", head(1) + head(1, [(b"a", b"b")]), PROTOCOL),
    ("8.1 a pseudo-header field in trailers", head(1) + head(1, flags=END_STREAM), PROTOCOL),
    ("8.2.1 a capital letter in a name", head(1, [*REQUEST, (b"Name", b"")]), PROTOCOL),
    ("8.2.1 a colon in a name", head(1, [*REQUEST, (b"na:me", b"")]), PROTOCOL),
    ("8.2.1 a control character in a name", head(1, [*REQUEST, (b"na\x7fme", b"")]), PROTOCOL),
    ("8.2.1 an empty name", head(1, [*REQUEST, (b"", b"")]), PROTOCOL),
    ("8.2.1 NUL in a value", head(1, [*REQUEST, (b"name", b"a\0b")]), PROTOCOL),
    ("8.2.1 a line feed in a value", head(1, [*REQUEST, (b"name", b"a\nb")]), PROTOCOL),
    ("8.2.1 a carriage return in a value", head(1, [*REQUEST, (b"name", b"a\rb")]), PROTOCOL),
    ("8.2.1 a path that begins with a space", head(1, [*REQUEST[:2], (b":path", b" /")]), PROTOCOL),
    ("8.2.1 a path that ends with a tab", head(1, [*REQUEST[:2], (b":path", b"/\t")]), PROTOCOL),
    ("8.2.2 a field of HTTP/1.1", head(1, [*REQUEST, (b"connection", b"close")]), PROTOCOL),
    ("8.2.2 TE other than trailers", head(1, [*REQUEST, (b"te", b"gzip")]), PROTOCOL),
    ("8.3 an unknown pseudo-header field", head(1, [*REQUEST, (b":what", b"")]), PROTOCOL),
    ("8.3 a response's field in a request", head(1, [*REQUEST, (b":status", b"200")]), PROTOCOL),
    ("8.3 a pseudo-header field comes late", head(1, [*REQUEST[:2], (b"a", b""), REQUEST[2]]), PROTOCOL),
    ("8.3 a pseudo-header field comes twice", head(1, [*REQUEST, REQUEST[0]]), PROTOCOL),
    ("8.3.1 no method", head(1, REQUEST[1:]), PROTOCOL),
    ("8.3.1 no scheme", head(1, [REQUEST[0], REQUEST[2]]), PROTOCOL),
    ("8.3.1 no path", head(1, REQUEST[:2]), PROTOCOL),
    ("8.3.1 an empty path", head(1, [*REQUEST[:2], (b":path", b"")]), PROTOCOL),
)
def test_a_stream_error_of_a_client_resets_only_that_stream(peer_bytes, code):
    end = server(Limits(stream_window_bytes=1000))
    last = end.hear(peer_bytes)[-1]
    assert (last.kind, last.stream_id, last.code) == (RST_STREAM, 1, code)
    end.hear(head(3, flags=END_STREAM))
    assert end.accepted[-1].id == 3


OK = [(b":status", b"200")]


@for_each(
    ("8.1 DATA before the headers", frame(DATA, 0, 1, b"x")),
    ("8.1 trailers that do not end the stream", head(1, OK) + head(1, [(b"a", b"b")])),
    ("8.1 a pseudo-header field in trailers", head(1, OK) + head(1, OK, END_STREAM)),
    ("8.1 an interim response ends the stream", head(1, [(b":status", b"103")], END_STREAM)),
    ("8.3 a request's field in a response", head(1, [*OK, (b":path", b"/")])),
    ("8.3.2 a response without a status", head(1, [(b"a", b"b")])),
)
def test_a_stream_error_of_a_server_resets_only_that_stream(peer_bytes):
    end = client()
    last = end.hear(peer_bytes)[-1]
    assert (last.kind, last.stream_id, last.code) == (RST_STREAM, 1, PROTOCOL)
    assert end.call.reset_by[0] == PROTOCOL
    assert not end.core.failed


# ---- 3: starting -------------------------------------------------------------------------------------------------


async def test_3_2_only_h2_is_offered_in_tls():
    offered = []

    class Context(ssl.SSLContext):
        def set_alpn_protocols(self, protocols):
            offered.append(protocols)

    async with running_server() as plain:
        plain.add_port("127.0.0.1:0", Context(ssl.PROTOCOL_TLS_SERVER))
        options = ChannelOptions(tls=Context(ssl.PROTOCOL_TLS_CLIENT))
        with pytest.raises(RpcError):  # this port has no TLS
            await Channel(f"127.0.0.1:{plain.port}", options).connect()
    assert offered == [["h2"], ["h2"]]


def test_3_4_each_preface_begins_with_settings():
    assert End().answers()[0].kind == SETTINGS
    peer_bytes = b"".join(End(is_client=True).sent)
    assert peer_bytes.startswith(PREFACE)
    assert frames(peer_bytes[len(PREFACE) :])[0].kind == SETTINGS


def test_3_4_the_first_settings_are_acknowledged():
    assert Frame(SETTINGS, ACK, 0, b"") in End().hear(PREFACE, frame(SETTINGS, 0, 0))
    end = End(is_client=True)
    end.sent.clear()
    assert end.hear(frame(SETTINGS, 0, 0)) == [Frame(SETTINGS, ACK, 0, b"")]


@pytest.mark.parametrize(
    "peer_bytes", [b"GET / HTTP/1.1\r\n\r\n", PREFACE + head(1), PREFACE + frame(SETTINGS, ACK, 0)]
)
def test_3_4_another_preface_is_an_error(peer_bytes):
    assert End().hear(peer_bytes)[-1].code == PROTOCOL


# ---- 4: frames ---------------------------------------------------------------------------------------------------


def test_4_1_no_frame_is_longer_than_the_peer_takes():
    end = client()
    end.core.open(Recorder).send_whole(encode_fields([*REQUEST, (b"a", bytes(50_000))]), bytes(50_000))
    assert max(len(each.payload) for each in end.answers()) == FRAME_BYTES


def test_4_1_unknown_frames_flags_and_the_reserved_bit_are_ignored():
    end = server()
    answers = end.hear(
        frame(UNKNOWN_TYPE, 0xFF, 1, b"what is this?"),
        frame(HEADERS, END_HEADERS | 0xC2, 1 | RESERVED_BIT, encode_fields(REQUEST)),
        frame(DATA, END_STREAM | 0xF6, 1 | RESERVED_BIT, b"data"),
        frame(PING, 0xFE, RESERVED_BIT, bytes(8)),
    )
    assert [each.kind for each in answers] == [PING]
    assert (end.accepted[0].data, end.accepted[0].ended) == (b"data", True)


def test_4_3_a_block_leaves_in_one_piece():
    end = client()
    end.core.open(Recorder).send_head(encode_fields([*REQUEST, (b"a", bytes(50_000))]))
    assert len(end.sent) == 1
    assert [each.kind for each in end.answers()] == [HEADERS, *[CONTINUATION] * 3]


@pytest.mark.parametrize("refused", ["too many", "malformed", "reset"])
def test_4_3_the_block_of_a_refused_stream_is_decoded(refused):
    """The block may add entries to the table that later blocks use."""
    end, encoder = server(Limits(streams_max=1 if refused == "too many" else 10)), Encoder()
    end.hear(head(1, flags=END_STREAM))
    token = (b"token", b"a secret")
    fields = [*REQUEST, (b"CAPITAL", b"") if refused == "malformed" else (b"small", b""), token]
    end.hear(frame(HEADERS, END_HEADERS, 3, encoder.encode(fields)))
    if refused == "too many":
        end.accepted[0].send_whole(encode_fields(OK), b"")
    elif refused == "reset":
        end.accepted[1].reset()
        end.hear(frame(HEADERS, END_HEADERS | END_STREAM, 3, encoder.encode([(b"late", b"trailer")])))
    end.hear(frame(HEADERS, END_HEADERS, 5, encoder.encode([*REQUEST, token])))
    assert end.accepted[-1].heads == [(*REQUEST, token)]


def test_4_3_1_a_smaller_table_is_acknowledged_in_the_next_block():
    end = server()
    end.hear(setting(HEADER_TABLE_SIZE, 0), head(1), head(3))
    for each in end.accepted:
        each.send_head(encode_fields(OK))
    first, second = end.answers()
    assert first.payload == b"\x20" + second.payload  # 0x20 sets the table size to 0


def test_4_3_1_a_peer_that_keeps_its_table_is_served():
    """The RFC demands COMPRESSION_ERROR. Older HTTP/2 clients of Go ignore the setting, and this does no harm."""
    end, encoder = server(), Encoder()
    for stream_id in (1, 3):
        end.hear(frame(HEADERS, END_HEADERS, stream_id, encoder.encode([*REQUEST, (b"token", b"a secret")])))
        end.hear(frame(SETTINGS, ACK, 0))
    assert end.accepted[0].heads == end.accepted[1].heads


# ---- 5: streams --------------------------------------------------------------------------------------------------


def test_5_1_nothing_is_sent_on_a_closed_stream():
    end = server()
    end.hear(head(1, flags=END_STREAM))
    (stream,) = end.accepted
    stream.send_whole(encode_fields(OK), b"done")
    end.answers()
    stream.reset()
    stream.open_window()
    with pytest.raises(StreamGone):
        stream.send_data(b"more")
    assert not end.answers()


def test_5_1_frames_that_crossed_a_reset_are_ignored():
    end = server()
    end.hear(head(1))
    end.accepted[0].reset()
    end.answers()
    late = [
        frame(DATA, 0, 1, b"x"),
        frame(WINDOW_UPDATE, 0, 1, number(1)),
        head(1, [(b"a", b"b")], END_STREAM),
    ]
    assert not end.hear(*late)


def test_5_1_1_a_client_uses_odd_numbers_that_grow():
    end = client()
    assert [end.call.id, *(end.core.open(Recorder).id for _ in range(2))] == [1, 3, 5]


def test_5_1_2_a_stream_too_many_is_refused():
    end = server(Limits(streams_max=1))
    (refusal,) = end.hear(head(1), head(3))
    assert (refusal.kind, refusal.stream_id, refusal.code) == (RST_STREAM, 3, ErrorCode.REFUSED_STREAM)


def test_5_2_1_data_stays_within_both_windows():
    end = client()
    end.hear(setting(INITIAL_WINDOW_SIZE, 40_000))
    calls = [end.call, end.core.open(Recorder)]
    calls[1].send_head(encode_fields(REQUEST))
    for call in calls:
        call.send_data(bytes(100_000))

    def sizes(answers):
        return [sum(len(each.payload) for each in answers if each[0::2] == (DATA, call.id)) for call in calls]

    assert sizes(end.answers()) == [40_000, DEFAULT_WINDOW - 40_000]

    # A larger stream window does not help while the connection's window is used up.
    assert sizes(end.hear(frame(WINDOW_UPDATE, 0, 1, number(5000)))) == [0, 0]

    # With that open, each call sends the rest of its stream window.
    assert sizes(end.hear(frame(WINDOW_UPDATE, 0, 0, number(WINDOW_MAX - DEFAULT_WINDOW)))) == [5000, 14_465]


# ---- 6 and 7: frames by type, error codes ------------------------------------------------------------------------


def test_6_1_padding_is_removed_and_counts_in_the_window():
    end = server(Limits(stream_window_bytes=20))
    end.hear(head(1))
    end.accepted[0].open_window = lambda: None
    assert not end.hear(frame(DATA, PADDED, 1, b"\x0fdata" + bytes(15)))  # 20 bytes: the whole window
    assert end.accepted[0].data == b"data"
    assert end.hear(frame(DATA, 0, 1, b"x"))[-1].code == FLOW


def test_6_2_padding_and_priority_of_headers_are_removed():
    end = server()
    end.hear(
        frame(
            HEADERS,
            END_HEADERS | PADDED | HAS_PRIORITY,
            1,
            # The padding length, the priority, the header block, the padding.
            b"\3" + bytes(5) + encode_fields(REQUEST) + bytes(3),
        )
    )
    assert end.accepted[0].heads == [tuple(REQUEST)]


@for_each(
    ("5.4.2 a reset is not answered with a reset", head(1) + 2 * frame(RST_STREAM, 0, 1, number(8)), []),
    ("6.3 PRIORITY on any stream", frame(PRIORITY, 0, 9, bytes(5)) + frame(PRIORITY, 0, 1, bytes(5)), []),
    ("6.5 unknown settings", setting(0x4242, 7) + setting(0, 1), [Frame(SETTINGS, ACK, 0, b"")] * 2),
    ("6.7 a ping is answered", frame(PING, 0, 0, b"12345678"), [Frame(PING, ACK, 0, b"12345678")]),
    ("6.7 an answer is not", frame(PING, ACK, 0, b"12345678"), []),
    ("7 an unknown error code", frame(GOAWAY, 0, 0, number(ID_MAX) + number(0xDEADBEEF)), []),
    ("8.2.2 TE: trailers", head(1, [*REQUEST, (b"te", b"trailers")]), []),
)
def test_valid_frames_of_a_client_get_the_expected_answers(peer_bytes, answers):
    assert server().hear(peer_bytes) == answers


def test_6_8_no_stream_is_opened_after_goaway():
    end = client()
    end.hear(frame(GOAWAY, 0, 0, number(1) + number(0)))
    with pytest.raises(StreamGone):
        end.core.open(Recorder)
    end.hear(head(1, OK, END_STREAM))
    assert end.call.ended


def test_6_8_the_last_stream_of_a_goaway_never_grows():
    end = server()
    end.hear(head(1))
    end.core.go_away()
    (first,) = end.hear(head(3))
    end.core.go_away()
    (second,) = end.answers()
    assert first.payload[:4] == second.payload[:4] == number(1)
    assert len(end.accepted) == 1


def test_6_9_windows_may_grow_after_the_end_of_a_stream():
    end = server()
    more = frame(WINDOW_UPDATE, 0, 1, number(1))
    assert not end.hear(head(1, flags=END_STREAM), more)
    end.accepted[0].send_whole(encode_fields(OK), b"")
    end.answers()
    assert not end.hear(more)


def test_6_9_2_a_window_may_become_negative():
    end = client()
    end.call.send_data(bytes(50_000))
    end.answers()
    end.hear(setting(INITIAL_WINDOW_SIZE, 40_000))
    end.call.send_data(b"12345")
    assert end.call.send_window == -10_000
    assert not end.hear(frame(WINDOW_UPDATE, 0, 1, number(10_000)))
    assert [each.payload for each in end.hear(frame(WINDOW_UPDATE, 0, 1, number(3)))] == [b"123"]


def test_7_an_unknown_error_code_is_like_any_other():
    end = client()
    assert not end.hear(frame(RST_STREAM, 0, 1, number(0xDEADBEEF)))
    assert end.call.reset_by[0] == 0xDEADBEEF


# ---- 8: messages -------------------------------------------------------------------------------------------------


def test_8_1_interim_responses_come_before_the_response():
    end = client()
    assert not end.hear(head(1, [(b":status", b"103")]), head(1, OK), frame(DATA, 0, 1, b"x"))
    assert not end.hear(head(1, [(b"grpc-status", b"0")], END_STREAM))
    assert (len(end.call.heads), end.call.data, end.call.ended) == (3, b"x", True)
