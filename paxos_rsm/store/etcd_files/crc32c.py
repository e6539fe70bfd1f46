"""CRC-32C, the checksum that etcd shows for a backup. The standard library only has another polynomial.

The data is one large number, whose lowest bit is the highest power of a polynomial over GF(2). Python handles large
numbers fast. So the first half of the data is not divided bit by bit: it is multiplied by the remainder of a power of
x, which moves it to the second half. This is repeated until a few bits are left.
"""

from functools import cache

POLYNOMIAL = 0x82F63B78
BLOCK_BYTES = 1 << 14
"""Data is best given in blocks of this size, for which the factors are known after the first one."""

_FEW_BITS = 64


def crc32c(data: bytes, checksum: int = 0) -> int:
    """Returns the checksum of ``data``. ``checksum`` is that of the data before it."""
    number = int.from_bytes(data, "little") ^ checksum ^ 0xFFFFFFFF
    return _remainder(number, 8 * len(data)) ^ 0xFFFFFFFF


def _remainder(number: int, bits: int) -> int:
    """Clears the lowest ``bits`` of a number by adding multiples of the polynomial. Returns the 32 bits above them."""
    while bits > _FEW_BITS:
        half = bits // 2
        first = number & ((1 << half) - 1)
        number >>= half
        for shift in _factor(half):
            number ^= first << shift
        bits -= half
    for _ in range(bits):
        number = number >> 1 ^ (POLYNOMIAL if number & 1 else 0)
    return number


@cache
def _factor(bits: int) -> tuple[int, ...]:
    """Returns the positions of the set bits in the factor that moves data by ``bits``."""
    remainder = _remainder(1, bits)
    return tuple([position for position in range(32) if remainder >> position & 1])
