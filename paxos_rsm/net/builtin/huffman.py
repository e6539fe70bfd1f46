"""Decodes the Huffman code of HPACK (RFC 7541, 5.2) with zlib, which is several times faster than a loop in Python.

HPACK and DEFLATE (RFC 1951, 3.2.2) both derive their codes from the code lengths alone. DEFLATE allows only 15 bits,
which covers printable ASCII except the backslash. All longer codes begin with 15 one-bits. That is the one code left,
so it becomes DEFLATE's end of block. HPACK pads a string with one-bits, and we append more to complete that code.
"""

import zlib

from hpack import huffman_table
from hpack.huffman_constants import REQUEST_CODES_LENGTH

LENGTHS = bytes(length if length <= 15 else 0 for length in REQUEST_CODES_LENGTH[:256])
REVERSED = bytes(int(f"{byte:08b}"[::-1], 2) for byte in range(256))
"""DEFLATE reads each byte from its lowest bit, and HPACK from its highest."""
HEADER_BITS = (
    "0100000000"  # an empty block, so that the header ends on a byte boundary
    "101" + "00000" + "10000" + "1111"  # the last block, with 257 symbols, 2 distances and 19 codes for lengths
    + "000" * 3 + "001" * 16  # no repeats, and each length from 0 to 15 stands for itself in 4 bits
    + "".join(f"{length:04b}" for length in (*LENGTHS, 15, 0, 0))
)  # fmt: skip

_after_header = zlib.decompressobj(-9)  # raw DEFLATE, with the smallest window
_after_header.decompress(int(HEADER_BITS, 2).to_bytes(len(HEADER_BITS) // 8).translate(REVERSED))


def decode_huffman(encoded: bytes) -> bytes:
    """Raises HPACKError if the string or its padding is invalid."""
    decoded = _after_header.copy().decompress(encoded.translate(REVERSED) + b"\xff\xff")
    padding_bits = 8 * len(encoded) - sum(decoded.translate(LENGTHS))
    # A longer code ends the block early, and wrong padding adds a symbol. The library handles both.
    return decoded if 0 <= padding_bits < 8 else huffman_table.decode_huffman(encoded)
