"""Metadata, status messages and timeouts in headers (PROTOCOL-HTTP2.md of grpc/grpc)."""

import base64
import binascii
import re
from collections.abc import Iterable

from paxos_rsm.net.builtin.header_blocks import Field

Metadata = tuple[tuple[str, str | bytes], ...]

RESERVED = frozenset([b"te", b"content-type", b"user-agent"])
GRPC_METADATA = frozenset(
    [
        b"grpc-status-details-bin",
        b"grpc-previous-rpc-attempts",
        b"grpc-retry-pushback-ms",
        b"grpc-trace-bin",
        b"grpc-tags-bin",
    ]
)
"""Fields that are metadata although their names start with grpc-."""
PRINTABLE = "".join(map(chr, range(0x21, 0x7F))).replace("%", "")

TIMEOUT_UNITS = {
    b"H": (3600, 1),
    b"M": (60, 1),
    b"S": (1, 1),
    b"m": (1, 10**3),
    b"u": (1, 10**6),
    b"n": (1, 10**9),
}
"""Seconds of each unit, as a fraction, so that 200,000 µs are exactly 0.2 s."""
TIMEOUT_DIGITS_MAX = 8
TIMEOUT_S_MAX = 99_999_999.0


def encode_metadata(metadata: Iterable[tuple[str, str | bytes]]) -> list[Field]:
    """Encodes metadata as header fields. Raises ValueError if a header cannot hold a value."""
    fields = []
    for key, value in metadata:
        name = key.lower().encode("ascii")
        if name.endswith(b"-bin"):
            data = value.encode() if isinstance(value, str) else value
            fields.append((name, base64.b64encode(data).rstrip(b"=")))
            continue
        text = value if isinstance(value, str) else value.decode("ascii")
        if not text.isascii() or not text.isprintable():
            raise ValueError(
                f"the value of {key!r} is not printable ASCII; give the key a name that ends with '-bin'"
            )
        fields.append((name, text.strip(" ").encode("ascii")))
    return fields


def decode_metadata(fields: Iterable[Field]) -> Metadata:
    """Decodes the metadata, without the fields of HTTP/2 and gRPC. Raises ValueError for damaged base64."""
    metadata: list[tuple[str, str | bytes]] = []
    for name, value in fields:
        if name[:1] == b":" or name in RESERVED or (name[:5] == b"grpc-" and name not in GRPC_METADATA):
            continue
        key = name.decode("ascii")
        if name.endswith(b"-bin"):
            # One field may hold several values of a key.
            metadata.extend((key, _from_base64(part.strip())) for part in value.split(b","))
        else:
            metadata.append((key, value.decode("latin-1")))
    return tuple(metadata)


def _from_base64(data: bytes) -> bytes:
    """Decodes base64 with or without padding, as gRPC requires. Raises ValueError."""
    try:
        return base64.b64decode(data + b"=" * (-len(data) % 4), validate=True)
    except binascii.Error:
        raise ValueError("a binary value in the metadata is not base64") from None


def encode_message(text: str) -> bytes:
    """Percent-encodes a status message for the header ``grpc-message``."""
    if text.isascii() and text.isprintable() and "%" not in text and text == text.strip():
        return text.encode("ascii")
    from urllib.parse import quote  # few messages need it, and few clients have imported it

    encoded = quote(text.encode("utf-8", "replace"), safe=PRINTABLE + " ")
    # The value of a header must not begin or end with a space.
    return re.sub("^ +| +$", lambda spaces: "%20" * len(spaces[0]), encoded).encode("ascii")


def decode_message(value: bytes) -> str:
    """Decodes a status message. Invalid encodings stay as they are."""
    if b"%" in value:
        from urllib.parse import unquote_to_bytes

        value = unquote_to_bytes(value)
    return value.decode("utf-8", "replace")


def encode_timeout(seconds: float) -> bytes:
    """Encodes ``grpc-timeout``, rounded up. It has at most eight digits, also for infinity."""
    seconds = min(seconds, TIMEOUT_S_MAX)
    for unit, per_second in ((b"u", 1_000_000), (b"m", 1_000)):
        amount = max(0, -int(-seconds * per_second // 1))
        if amount < 10**TIMEOUT_DIGITS_MAX:
            return b"%d%s" % (amount, unit)
    return b"%dS" % -int(-seconds // 1)


def decode_timeout(value: bytes) -> float:
    """Returns the timeout in seconds. Raises ValueError if it is invalid."""
    unit = TIMEOUT_UNITS.get(value[-1:])
    if unit is None or not value[:-1].isdigit() or len(value) > TIMEOUT_DIGITS_MAX + 1:
        raise ValueError(f"{value[:20]!r} is not a gRPC timeout")
    numerator, denominator = unit
    return int(value[:-1]) * numerator / denominator
