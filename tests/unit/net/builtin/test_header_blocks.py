from contextlib import suppress
from random import Random

import pytest
from hpack import Decoder, Encoder, HPACKError, huffman_table

from paxos_rsm.net.builtin.header_blocks import MEMO_BYTES_MAX, HeaderDecoder, HeaderError, encode_fields
from paxos_rsm.net.builtin.huffman import decode_huffman
from tests.unit.net.builtin.header_model import ComparedDecoder, damaged, similar_blocks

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


def test_errors_quote_only_the_start_of_a_long_input():
    with pytest.raises(HeaderError, match="decoded") as raised:
        HeaderDecoder(10_000).decode(b"\xff" + b"\xa3" * 5000)
    late = HeaderDecoder(10_000).decode(encode_fields([(b"key", b""), (b":" + b"a" * 5000, b"")]))
    assert "pseudo-header" in late.malformed
    assert max(len(str(raised.value)), len(late.malformed)) < 300


def require(holds, message):
    assert holds, message


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_every_shortcut_gives_the_fields_and_refusals_of_the_library(seed):
    rng = Random(seed)
    for _ in range(150):
        decoder = ComparedDecoder(rng.choice((600, 4096, 4096)), require)
        with suppress(HeaderError):  # it ends the connection
            for block in similar_blocks(rng, 20):
                decoder.decode(damaged(rng, block) if rng.random() < 0.1 else block)


def test_huffman_strings_decode_as_in_the_library():
    def outcome(decode, encoded):
        try:
            return decode(encoded)
        except HPACKError:
            return None

    rng, encode = Random(1), Encoder().huffman_coder.encode
    texts = [bytes([byte]) + b"0" * count for byte in range(256) for count in range(8)]
    texts += [bytes(rng.choices(range(32, 127), k=rng.randrange(150))) for _ in range(300)]
    for text in texts:
        assert decode_huffman(encode(text)) == text
    strings = [damaged(rng, encode(text)) for text in texts]
    strings += [bytes([first, last]) for first in range(256) for last in (0, 0x7F, 0xF0, 0xFE, 0xFF)]
    for encoded in [*strings, *(b"\xff" * count for count in range(6))]:
        assert outcome(decode_huffman, encoded) == outcome(huffman_table.decode_huffman, encoded), encoded


@pytest.mark.slow
def test_new_trace_ids_need_no_library_and_evict_no_block(monkeypatch):
    encoder, decoder = Encoder(), HeaderDecoder(1 << 20)
    encoder.header_table_size = 0
    decoder.decode(encoder.encode(REQUEST))
    for _ in range(3):
        repeated = decoder.decode(block := encoder.encode([*REQUEST, (b"grpc-timeout", b"5S")]))
    blocks = [encoder.encode([*REQUEST, (b"traceparent", b"%055x" % number)]) for number in range(3000)]
    assert sum(map(len, blocks)) > MEMO_BYTES_MAX
    calls, decode = [], Decoder.decode
    monkeypatch.setattr(Decoder, "decode", lambda *given, raw: calls.append(1) or decode(*given, raw=raw))
    assert [int(decoder.decode(each).get(b"traceparent"), 16) for each in blocks] == list(range(3000))
    assert len(calls) < 10  # the name is decoded again whenever the cache of fields is full
    assert decoder.decode(block) is repeated
    assert sum(len(encoded) + len(value) for encoded, (_, value) in decoder._fields.items()) <= MEMO_BYTES_MAX
