"""Encodes WatchResponses from parts that are shared between watches.

An event is the same for all watches of its key; only the watch id differs. So events are encoded once, each with its
tag, and a response joins a header, the id and the events::

    [1: header][2: watch_id][7: fragment][11: event][11: event]...

The hub passes the same object to all watches with the same range and options, and the first one encodes it. Most
streams have one watch, whose id is 0, so that their responses are equal, too. Large responses are not joined, and
large values not copied, unless a watch wants fragments.
"""

from collections.abc import Iterable, Sequence
from functools import lru_cache
from itertools import groupby
from typing import Any

from paxos_rsm.server.etcd.response_headers import Headers
from paxos_rsm.server.etcd.watch.watch_hub import KeyEvent, RevisionEvents
from paxos_rsm.store.codec import SHARED_VALUE_BYTES, fill_kv, kv_parts
from paxos_rsm.store.machine.records import VALUE, VERSION
from paxos_rsm.util.varint import length_prefix
from paxos_rsm.v1 import watch_pb2

EVENTS_FIELD = watch_pb2.WatchResponse.EVENTS_FIELD_NUMBER
KV_FIELD, PREV_KV_FIELD = watch_pb2.Event.KV_FIELD_NUMBER, watch_pb2.Event.PREV_KV_FIELD_NUMBER
FRAGMENT = watch_pb2.WatchResponse(fragment=True).SerializeToString()

DELETE = watch_pb2.Event.EventType.DELETE
PUT = watch_pb2.Event.EventType.PUT


def encoded(events: RevisionEvents, *, may_split: bool = False) -> tuple[list[bytes], int]:
    """Returns the encoded events of a revision and their size, cached. With ``may_split``, each event is one part."""
    if events.encoded is None:
        events.encoded = {}
    if may_split not in events.encoded:
        parts: list[bytes] = []
        for event in events:
            parts += _encode_event(event, may_split)
        size = sum(map(len, parts))
        if not may_split and size > SHARED_VALUE_BYTES:
            parts = _join_small_parts(parts)
        events.encoded[may_split] = parts, size
    cached: tuple[list[bytes], int] = events.encoded[may_split]
    return cached


class WatchResponses:
    def __init__(self, headers: Headers) -> None:
        self._headers = headers
        self._event = self._response = b""
        self._cached_for = 0, 0

    def with_events(self, watch_id: int, revision: int, parts: Sequence[bytes]) -> bytes:
        """Encodes a response with these events. Reuses the last response if it had the same event, id and revision."""
        if len(parts) != 1:
            return b"".join((self._head(watch_id, revision), *parts))
        id_and_revision = watch_id, revision
        if parts[0] is not self._event or id_and_revision != self._cached_for:
            self._event, self._cached_for = parts[0], id_and_revision
            self._response = self._head(watch_id, revision) + parts[0]
        return self._response

    def in_parts(self, watch_id: int, revision: int, parts: Sequence[bytes]) -> list[bytes]:
        """Like :meth:`with_events`, for a large response. Joins only small parts."""
        return _join_small_parts((self._head(watch_id, revision), *parts))

    def fragment(
        self, watch_id: int, revision: int, parts: Sequence[bytes], at: int, bytes_max: int
    ) -> tuple[bytes, int]:
        """Encodes the events from ``at`` on that fit, at least one. Also returns where the rest begins."""
        head = self._head(watch_id, revision)
        size, end = len(head) + len(FRAGMENT) + len(parts[at]), at + 1
        while end < len(parts) and size + len(parts[end]) < bytes_max:
            size += len(parts[end])
            end += 1
        more = FRAGMENT if end < len(parts) else b""
        return b"".join((head, more, *parts[at:end])), end

    def _head(self, watch_id: int, revision: int) -> bytes:
        return self._headers.encode(revision) + watch_pb2.WatchResponse(watch_id=watch_id).SerializeToString()

    def without_events(self, watch_id: int, *, revision: int | None = None, **fields: Any) -> bytes:
        """Encodes a response about the watch itself. ``revision`` defaults to the store's newest."""
        return self._headers.encode(revision) + _encode_fields(watch_id, **fields)


@lru_cache(maxsize=16)
def _encode_fields(watch_id: int, **fields: Any) -> bytes:
    """Cached, because all idle streams get the same two responses every second."""
    return watch_pb2.WatchResponse(watch_id=watch_id, **fields).SerializeToString()


def _encode_event(event: KeyEvent, is_whole: bool) -> list[bytes]:
    """Encodes an event as one part. Unless ``is_whole``, large values stay separate parts and are not copied."""
    record, previous = event
    response = watch_pb2.WatchResponse()
    message = response.events.add(type=PUT if record[VERSION] else DELETE)
    if is_whole or len(record[VALUE]) + (len(previous[VALUE]) if previous else 0) <= SHARED_VALUE_BYTES:
        fill_kv(message.kv, record)
        if previous is not None:
            fill_kv(message.prev_kv, previous)
        return [response.SerializeToString()]
    parts = [message.SerializeToString(), *kv_parts(KV_FIELD, record)]
    if previous is not None:
        parts += kv_parts(PREV_KV_FIELD, previous)
    return [length_prefix(EVENTS_FIELD, sum(map(len, parts))), *parts]


def _join_small_parts(parts: Iterable[bytes]) -> list[bytes]:
    bundles: list[bytes] = []
    for is_small, run in groupby(parts, lambda part: len(part) <= SHARED_VALUE_BYTES):
        run_parts = list(run)
        bundles += [b"".join(run_parts)] if is_small else run_parts
    return bundles
