"""Compares our header decoder, and all its shortcuts, with the hpack library. The fuzzer uses this too."""

from hpack import Decoder, HPACKError
from hpack.hpack import encode_integer
from hpack.huffman import HuffmanEncoder
from hpack.huffman_constants import REQUEST_CODES, REQUEST_CODES_LENGTH
from hpack.table import HeaderTable

from paxos_rsm.net.builtin.header_blocks import PREFIX_FIELDS, Head, HeaderDecoder, HeaderError, _field

HUFFMAN = HuffmanEncoder(REQUEST_CODES, REQUEST_CODES_LENGTH)
NAMES = [b"grpc-timeout", b"traceparent", b"token", b"authorization", b"x-bin", b"cookie", b"user-agent"]
ODD_NAMES = [b":path", b":other", b"te", b"connection", b"Upper", b"", b"grpc-message", b"n" * 130]
ODD_VALUES = [
    b"",
    b" padded\t",
    b" " * 300,
    b"trailers",
    b"a\nb",
    b"a\rb",
    b"a\0b",
    b"back\\slash",
    "é".encode(),
]


class ComparedDecoder:
    def __init__(self, list_bytes_max, require):
        self._ours, self._plain = HeaderDecoder(list_bytes_max), Decoder(list_bytes_max)
        self._require = require

    def decode(self, block):
        """Returns the head, or raises HeaderError. Fails if the library disagrees."""
        try:
            fields = self._plain.decode(block, raw=True)
            expected = Head(tuple(_field(bytes(name), bytes(value)) for name, value in fields))
        except (HPACKError, IndexError, ValueError):
            expected = None
        try:
            head = self._ours.decode(block)
        except HeaderError as error:
            self._require(expected is None or "too often" in str(error), f"a good block is refused: {error}")
            raise
        self._require(expected is not None, "a bad block is accepted")
        self._require(_meaning(head) == _meaning(expected), f"{_meaning(head)} is not {_meaning(expected)}")
        return head


def _meaning(head):
    rest = [field for field in head.rest if field[0] not in PREFIX_FIELDS]
    return head.fields, rest, head.size, head.pseudo, head.is_request, head.is_interim, head.malformed


def _string(data, is_huffman):
    data = HUFFMAN.encode(data) if is_huffman else data
    length = encode_integer(len(data), 7)
    length[0] |= 0x80 * is_huffman
    return bytes(length) + data


def _encode(name, value, kind, is_huffman):
    """Encodes a field without a dynamic table. ``kind`` is the first byte of the literal's form (RFC 7541, 6.2)."""
    if (name, value) in HeaderTable.STATIC_TABLE:
        return bytes([0x81 + HeaderTable.STATIC_TABLE.index((name, value))])
    number = next((n for n, (each, _) in enumerate(HeaderTable.STATIC_TABLE, 1) if each == name), 0)
    index = encode_integer(number, 6 if kind == 0x40 else 4)
    index[0] |= kind
    return bytes(index) + (b"" if number else _string(name, is_huffman)) + _string(value, is_huffman)


def _value(rng):
    if rng.random() < 0.1:
        return rng.choice(ODD_VALUES)
    if rng.random() < 0.4:
        return rng.choice((b"1S", b"2S"))
    return rng.randbytes(rng.choice((1, 4, 4, 27, 63, 64, 90, 200))).hex().encode()


def similar_blocks(rng, count):
    """Returns the blocks of a client whose calls differ in a few values. Now and then it uses a dynamic table."""
    form = rng.choice((0, 0, 0x10, 0x40)), rng.random() < 0.7
    names, blocks = rng.sample(NAMES, 3), []
    for _ in range(count):
        fields = [
            (b":method", b"POST"),
            (b":scheme", b"http"),
            (b":path", rng.choice((b"/a/B", b"/a/C", b"/"))),
        ]
        fields += [(b"te", b"trailers")] * rng.randrange(2)
        fields += [(name, _value(rng)) for name in names if rng.random() < 0.8]
        if rng.random() < 0.15:
            fields.insert(rng.randint(3, len(fields)), (rng.choice(ODD_NAMES), _value(rng)))
        block = b"".join(_encode(*field, *form) for field in fields)
        if not blocks or rng.random() < 0.03:
            block = b"\x20" + block
        elif rng.random() < 0.02:
            blocks.append(b"\x3f\xe1\x1f" + block + _encode(b"x", _value(rng), 0x40, False))
            block += b"\xbe"  # the newest entry of the table
        blocks.append(block)
    return blocks


def damaged(rng, data):
    at = rng.randrange(len(data) + 1)
    inserted = rng.choice((b"", b"\0", b"\x20", b"\x7f", b"\xff", b"\x0f\x80\0", rng.randbytes(1)))
    return data[:at] + inserted + data[at + rng.choice((0, 1, 1, len(data))) :]
