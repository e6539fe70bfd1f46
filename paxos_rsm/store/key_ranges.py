"""Ranges of keys in etcd's form: the first key, and an end that is not part of the range."""

from bisect import bisect_right
from collections.abc import Callable, Iterable
from operator import itemgetter
from typing import TypeAlias

ALL_FROM = b"\0"
"""End of a range without an upper limit."""

Span: TypeAlias = tuple[bytes, bytes | None]
"""A range whose end is None if it has no upper limit."""

_start: Callable[[Span], bytes] = itemgetter(0)


def prefix_end(prefix: bytes) -> bytes:
    """Returns the end of the range of all keys that start with ``prefix``."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes((stem[-1] + 1,)) if stem else ALL_FROM


def prefix_of(key: bytes, range_end: bytes) -> bytes | None:
    """Returns the prefix whose keys are exactly those of the range, or None if there is none."""
    if key == b"\0" and range_end == ALL_FROM:
        return b""
    return key if key and range_end == prefix_end(key) else None


def span(key: bytes, range_end: bytes = b"") -> Span:
    """Returns the span of a range in etcd's form, in which an empty end means only ``key``."""
    return key, None if range_end == ALL_FROM else range_end or key + b"\0"


def joined(spans: Iterable[Span]) -> list[Span]:
    """Sorts the spans, and merges those that overlap or touch."""
    merged: list[Span] = []
    for start, end in sorted(spans, key=_start):
        if end is not None and end <= start:
            continue
        if merged:
            last_start, last_end = merged[-1]
            if last_end is None:
                break
            if start <= last_end:
                merged[-1] = last_start, None if end is None else max(end, last_end)
                continue
        merged.append((start, end))
    return merged


def covers(spans: list[Span], wanted: Span) -> bool:
    """Whether one of the :func:`joined` spans contains ``wanted``. An empty span counts as its first key."""
    key, end = wanted
    at = bisect_right(spans, key, key=_start)
    if not at:  # all spans begin after the key
        return False
    span_end = spans[at - 1][1]  # None: the span has no upper bound
    return span_end is None or (end is not None and key < span_end and end <= span_end)
