import zlib

import pytest

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.net.builtin.rpc_stream import RpcStream, prefixed
from tests.unit.net.builtin.helpers import Pair


@pytest.fixture
def got():
    """The messages that the stream has delivered."""
    return []


def open_stream(got, **limits):
    """Returns a client stream with these limits, which appends its messages to ``got``."""
    stream = Pair(client_limits=Limits(**limits)).client.open(RpcStream)
    stream.on_message = got.append
    return stream


@pytest.mark.parametrize("step", [1, 3, 7, 1000])
def test_messages_are_reassembled_across_frame_boundaries(got, step):
    data = b"".join(map(prefixed, [b"", b"a", b"x" * 50]))
    stream = open_stream(got)
    for at in range(0, len(data), step):
        stream.data_received(data[at : at + step], False)
    assert got == [b"", b"a", b"x" * 50]


def compressed(data, bits=31):
    """Returns a compressed gRPC message. 31 ``bits`` select gzip, and 15 deflate."""
    packer = zlib.compressobj(wbits=bits)
    packed = packer.compress(data) + packer.flush()
    return b"\1" + len(packed).to_bytes(4, "big") + packed


def test_gzip_and_deflate(got):
    stream = open_stream(got)
    for encoding, bits in ((b"gzip", 31), (b"deflate", 15)):
        stream.encoding = encoding
        stream.data_received(compressed(b"x" * 1000, bits), False)
    assert got == [b"x" * 1000] * 2


@pytest.mark.parametrize(
    ("data", "code"),
    [
        (b"\0" + (1001).to_bytes(4, "big"), StatusCode.RESOURCE_EXHAUSTED),
        (compressed(bytes(100_000)), StatusCode.RESOURCE_EXHAUSTED),
        (compressed(b"abc")[:-3] + b"abc", StatusCode.INTERNAL),
        (b"\1\0\0\0\1x", StatusCode.INTERNAL),
    ],
)
def test_an_oversized_or_corrupt_message_ends_the_stream(got, data, code):
    stream = open_stream(got, message_bytes_max=1000)
    stream.encoding = b"gzip"
    stream.data_received(data, False)
    assert stream.error.code is code
    assert not got


def test_half_a_message_is_an_error(got):
    stream = open_stream(got)
    stream.data_received(prefixed(b"abc")[:-1], True)
    assert stream.error.code is StatusCode.INTERNAL


def test_a_part_of_a_message_is_not_kept_beyond_the_end_of_its_stream():
    stream = open_stream([])
    connection, data = stream.connection, prefixed(b"a") + b"\0\0"
    stream.on_message = lambda _: stream.reset()
    stream.unread = connection.unread_bytes = len(data)
    stream.data_received(data, False)
    assert connection.unread_bytes == 0
