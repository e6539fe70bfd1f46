import pytest
from hpack import Encoder

from paxos_rsm.wire.header_blocks import HeaderDecoder, HeaderError, encode_fields

REQUEST = [
    (b":method", b"POST"),
    (b":scheme", b"http"),
    (b":path", b"/a.B/C"),
    (b":authority", b"x"),
    (b"te", b"trailers"),
]


def test_what_we_encode_uses_no_table():
    """The lengths are around the sizes where a length needs another byte."""
    lengths = (1, 126, 127, 128, 254, 255, 16_510, 16_511)
    fields = [(b"name", b""), *((b"n" * length, b"v" * length) for length in lengths)]
    block = encode_fields(fields)
    for decoder in (HeaderDecoder(1 << 21), HeaderDecoder(1 << 21)):
        assert list(decoder.decode(block).fields) == list(decoder.decode(block).fields) == fields


def test_a_repeated_block_is_decoded_once():
    encoder, decoder = Encoder(), HeaderDecoder(1 << 20)
    encoder.header_table_size = 0
    first = decoder.decode(encoder.encode(REQUEST))
    block = encoder.encode(REQUEST)
    assert decoder.decode(block) is decoder.decode(block)
    assert decoder.decode(block).fields == first.fields


def test_the_same_block_has_another_meaning_after_the_table_has_changed():
    encoder, decoder = Encoder(), HeaderDecoder(1 << 20)
    blocks = []
    for token in (b"ann", b"ann", b"bob", b"bob"):
        blocks.append(encoder.encode([(b"token", token)]))
        assert decoder.decode(blocks[-1]).get(b"token") == token
    assert blocks[1] == blocks[3], "both refer to the newest entry"


def test_a_list_that_is_too_large_is_refused():
    for has_table in (True, False):
        encoder, decoder = Encoder(), HeaderDecoder(1000)
        if not has_table:
            encoder.header_table_size = 0
            decoder.decode(encoder.encode(REQUEST))
        with pytest.raises(HeaderError):
            decoder.decode(encoder.encode([(b"key", b"%0200d" % number) for number in range(5)]))


@pytest.mark.parametrize("update", [b"\x20", b"\x3f\x80\x01"])
def test_a_block_changes_the_size_of_the_table_at_most_twice(update):
    """RFC 7541, 4.2."""
    assert HeaderDecoder(1000).decode(update * 2 + encode_fields(REQUEST)).fields == tuple(REQUEST)
    with pytest.raises(HeaderError, match="too often"):
        HeaderDecoder(1000).decode(update * 3 + encode_fields(REQUEST))
