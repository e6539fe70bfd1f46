"""Makes the time-ordered UUIDs of a step (RFC 9562). Python's own functions remember the latest one in their process.

Each takes the step's time, the number of earlier such UUIDs in the step, and 64 random bits. No release may
change them.
"""

from uuid import UUID

GREGORIAN_TICKS = 0x01B21DD213814000
"""Intervals of 100 ns from 1582 to 1970."""
MULTICAST = 1 << 40
"""Marks a node that is not the address of a network card."""


def uuid1(
    time_us: int, earlier: int, drawn: int, /, node: int | None = None, clock_seq: int | None = None
) -> UUID:
    ticks, low = _gregorian(time_us, earlier, drawn, node, clock_seq)
    high = (ticks & _mask(32)) << 32 | (ticks >> 32 & _mask(16)) << 16 | ticks >> 48
    return _uuid(1, high, low)


def uuid6(
    time_us: int, earlier: int, drawn: int, /, node: int | None = None, clock_seq: int | None = None
) -> UUID:
    ticks, low = _gregorian(time_us, earlier, drawn, node, clock_seq)
    return _uuid(6, ticks >> 12 << 16 | ticks & _mask(12), low)


def uuid7(time_us: int, earlier: int, drawn: int, /) -> UUID:
    ms, us = divmod(time_us, 1000)
    return _uuid(7, ms << 16 | us, (earlier & _mask(22)) << 40 | drawn & _mask(40))


def _gregorian(
    time_us: int, earlier: int, drawn: int, node: int | None, clock_seq: int | None
) -> tuple[int, int]:
    """Returns the time and the lower half. The clock stands still, so the sequence counts, and carries into it."""
    if node is None:
        node = drawn | MULTICAST
    carry, sequence = divmod(((clock_seq or 0) & _mask(14)) + earlier, 1 << 14)
    return GREGORIAN_TICKS + 10 * time_us + carry, sequence << 48 | node & _mask(48)


def _uuid(version: int, high: int, low: int) -> UUID:
    variant = 0b10
    return UUID(int=high << 64 | version << 76 | variant << 62 | low)


def _mask(bits: int) -> int:
    return (1 << bits) - 1
