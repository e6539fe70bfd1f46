"""Limits on the memory and work that a peer can cause.

integration/overload/test_hostile_clients.py uses real servers.
"""

import zlib
from struct import pack

from paxos_rsm.net.builtin.header_blocks import MEMO_BYTES_MAX, HeaderDecoder, encode_fields
from paxos_rsm.net.builtin.http2 import STREAMS_PER_STRIKE
from paxos_rsm.net.builtin.http2_frames import (
    DATA,
    END_HEADERS,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    PREFACE,
    SETTINGS,
    frame,
)
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.net.builtin.rpc_stream import RpcStream
from tests.unit.net.builtin.helpers import REQUEST, End

KIB = 1024


class GzipStream(RpcStream):
    """A stream with compressed messages that are not read."""

    def head_received(self, head, ended):
        self.encoding = b"gzip"


def server(**limits):
    """Returns a server connection with these limits, after the client's preface."""
    end = End(Limits(**limits), stream=GzipStream)
    end.hear(PREFACE, frame(SETTINGS, 0, 0))
    return end.core


def head(stream_id, *fields):
    """Returns the HEADERS frame of a request with these extra fields."""
    return frame(HEADERS, END_HEADERS, stream_id, encode_fields([*REQUEST, *fields]))


def bomb(size):
    """Returns a compressed message of zeros."""
    packer = zlib.compressobj(9, wbits=31)
    data = packer.compress(bytes(size)) + packer.flush()
    return b"\1" + len(data).to_bytes(4, "big") + data


def test_header_bytes_of_open_calls_are_limited_and_released():
    core = server(open_headers_bytes_max=100 * KIB)
    for stream_id in range(1, 201, 2):
        core.receive(head(stream_id, (b"token", b"%05d" % stream_id * 1000)))
    assert len(core.streams) == 20  # each has about 5 kB of headers
    for stream in list(core.streams.values()):
        stream.reset()
    assert core.open_headers_bytes == 0
    core.receive(head(201))
    assert list(core.streams) == [201]


def test_unread_messages_count_with_their_decompressed_size():
    core = server(unread_bytes_max=1000 * KIB)
    for stream_id in range(1, 41, 2):
        core.receive(head(stream_id) + frame(DATA, 0, stream_id, bomb(100 * KIB)))
    assert len(core.streams) == 9  # a tenth would exceed the limit
    core.lost("test")
    assert core.unread_bytes == 0


def test_a_message_alone_may_be_larger_than_the_limit():
    core = server(unread_bytes_max=1000)
    core.receive(head(1) + frame(DATA, 0, 1, bomb(100 * KIB)))
    assert core.streams[1].error is None
    core.receive(frame(DATA, 0, 1, bomb(100 * KIB)))
    assert not core.streams


def test_a_compression_bomb_earns_strikes_and_ordinary_text_does_not():
    """Strikes measure abusive work. Too many of them end a connection."""
    core = server()
    core.receive(head(1) + frame(DATA, 0, 1, bomb(10_000 * KIB)))
    assert core.strikes > 1000
    core = server()
    text = b"".join(b"key %d, value %d\n" % (number, number * 7) for number in range(2000))
    packed = zlib.compress(text, wbits=31)
    core.receive(head(1) + frame(DATA, 0, 1, b"\1" + len(packed).to_bytes(4, "big") + packed))
    assert core.strikes < 10


def test_a_window_setting_earns_strikes_by_the_number_of_open_streams():
    core = server()
    core.receive(b"".join(head(stream_id) for stream_id in range(1, 2001, 2)))
    before = core.strikes
    payload = b"".join(pack(">HL", INITIAL_WINDOW_SIZE, 1000 + number) for number in range(1000))
    core.receive(frame(SETTINGS, 0, 0, payload))  # only the last value is applied
    assert core.strikes - before == 1 + 1000 // STREAMS_PER_STRIKE
    assert {each.send_window for each in core.streams.values()} == {1999}


def test_settings_for_many_streams_end_a_connection_before_they_cost_much():
    """Each SETTINGS frame sets the window to its own index, so the final window shows how many were processed."""
    core = server(strikes_max=1000)
    core.receive(b"".join(head(stream_id) for stream_id in range(1, 2001, 2)))
    core.on_strikes = lambda: core.lost("too many")
    core.receive(
        b"".join(frame(SETTINGS, 0, 0, pack(">HL", INITIAL_WINDOW_SIZE, size)) for size in range(1000))
    )
    assert core.initial_send_window == 1000 // (1 + 1000 // STREAMS_PER_STRIKE)


def test_the_cache_of_decoded_headers_is_bounded():
    decoder = HeaderDecoder(64 * KIB)
    decoder.decode(b"\x20")  # sets the size of the dynamic table to 0
    for number in range(100):
        decoder.decode(encode_fields([*REQUEST, (b"token", b"%05d" % number * 1000)]))
        assert sum(map(len, decoder.known)) + sum(map(len, decoder._fields)) <= 2 * MEMO_BYTES_MAX
