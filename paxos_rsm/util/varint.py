"""Encodes and decodes the parts of protobuf messages, for messages that are processed by hand."""

TYPE_CHECKING = False
if TYPE_CHECKING:  # importing typing would take longer than a lone call
    from collections.abc import Iterator

VARINT_BYTES_MAX = 10

SHORT_END = 0x800

_SHORT = [bytes((n,)) if n < 0x80 else bytes((n & 0x7F | 0x80, n >> 7)) for n in range(SHORT_END)]
"""Encoded lengths and small numbers."""


def varint(number: int) -> bytes:
    """Encodes a number with seven bits in each byte, the lowest first. A negative number takes 64 bits."""
    if 0 <= number < SHORT_END:
        return _SHORT[number]
    if 1 << 14 <= number < 1 << 21:  # most revisions
        return bytes((number & 0x7F | 0x80, number >> 7 & 0x7F | 0x80, number >> 14))
    number &= (1 << 64) - 1
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def tag(field: int, *, is_number: bool = False) -> bytes:
    """Returns the tag of a field with a length, or of one with a varint."""
    return varint(field << 3 | (0 if is_number else 2))


def length_prefix(field: int, length: int) -> bytes:
    """Returns tag and length of a field with ``length`` bytes. Field numbers are below 256."""
    return _SHORT[field << 3 | 2] + (_SHORT[length] if length < SHORT_END else varint(length))


def length_delimited(field: int, data: bytes) -> bytes:
    """Encodes a field of bytes, or of an embedded message that is already encoded."""
    return length_prefix(field, len(data)) + data


def fields(message: bytes) -> "Iterator[tuple[int, bytes]]":
    """Yields number and content of the fields with a length. Skips numbers. Raises ValueError for other fields."""
    at = 0
    while at < len(message):
        tag, at = _read(message, at)
        size, at = _read(message, at)
        if tag & 7 == 2:
            yield tag >> 3, message[at : at + size]
            at += size
        elif tag & 7:
            raise ValueError(f"a field of the wire type {tag & 7}")


def field_at(message: bytes | bytearray, at: int) -> tuple[int, int, int]:
    """Returns the number of the field at offset ``at``, and start and end of its content, which may be cut off."""
    tag, start = _read(message, at)
    size, end = _read(message, start)
    return (tag >> 3, end, end + size) if tag & 7 == 2 else (tag >> 3, start, end)


def _read(data: bytes | bytearray, at: int) -> tuple[int, int]:
    """Returns the number at this position, and the position after it."""
    number = shift = 0
    while data[at] > 0x7F:
        number |= (data[at] & 0x7F) << shift
        at, shift = at + 1, shift + 7
    return number | data[at] << shift, at + 1
