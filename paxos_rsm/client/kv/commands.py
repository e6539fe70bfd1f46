"""Encodes commands and queries for the key-value machine, and decodes its results.

The client refuses what it cannot encode, and what the store would read with another meaning. The store refuses other
invalid commands, such as those with an empty key.
"""

import asyncio
from collections.abc import Iterable
from typing import Any, Literal, TypeAlias

from paxos_rsm.client.transport.reads import Answer
from paxos_rsm.client.types import (
    DeleteResult,
    GetResult,
    KeyValue,
    LeaseRef,
    PutResult,
    RangeResult,
    StrOrBytes,
)
from paxos_rsm.errors import ClientError, InvalidArgument
from paxos_rsm.net.failures import error_of
from paxos_rsm.store.key_ranges import ALL_FROM, prefix_end
from paxos_rsm.util.arguments import checked_flag, checked_number
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.v1 import kv_pb2 as pb

SortBy: TypeAlias = Literal["key", "version", "create_revision", "mod_revision", "value"]

ALL_KEYS = (b"\0", ALL_FROM)
STEP_KEYS = 2_000
"""Keys of a response that are converted without a pause for other tasks."""

_SORT_TARGETS: dict[str, pb.RangeRequest.SortTarget.ValueType] = {
    "key": pb.RangeRequest.KEY,
    "version": pb.RangeRequest.VERSION,
    "create_revision": pb.RangeRequest.CREATE,
    "mod_revision": pb.RangeRequest.MOD,
    "value": pb.RangeRequest.VALUE,
}
_RANGE_FLAGS = frozenset({"keys_only", "count_only", "serializable"})

Kind: TypeAlias = Literal[
    "range", "put", "delete_range", "txn", "compact", "lease_grant", "lease_revoke", "lease_keep_alive"
]
"""Name of a command in KvCommand, and of its result in KvResult."""


def to_bytes(value: StrOrBytes, what: str = "a key") -> bytes:
    """Returns ``value`` as bytes; a str as UTF-8. Raises InvalidArgument for other types."""
    if type(value) is bytes:
        return value
    if isinstance(value, str):
        try:
            return value.encode()
        except UnicodeEncodeError as error:
            raise InvalidArgument(
                f"{what} must be str or bytes, and this str cannot be encoded as UTF-8: {error}"
            ) from None
    if isinstance(value, bytes):
        return bytes(value)
    raise InvalidArgument(f"{what} must be str or bytes, not {type(value).__name__}")


def range_bounds(
    key: StrOrBytes | None, end: StrOrBytes | None, prefix: StrOrBytes | None
) -> tuple[bytes, bytes] | None:
    """Returns ``key`` and ``range_end`` of a request, or None if no argument was given."""
    if prefix is not None:
        if key is not None or end is not None:
            raise InvalidArgument("give either a key, a key and an end, or a prefix")
        start = to_bytes(prefix, "a prefix")
        return (start, prefix_end(start)) if start else ALL_KEYS
    if key is None:
        if end is not None:
            raise InvalidArgument(
                "an end needs a key; to select everything below the end, use the key b'\\0'"
            )
        return None
    return to_bytes(key), b"" if end is None else to_bytes(end, "the end of a range")


def bounds_to_delete(
    key: StrOrBytes | None, end: StrOrBytes | None, prefix: StrOrBytes | None, all_keys: bool
) -> tuple[bytes, bytes]:
    """Like :func:`range_bounds`, but only ``all_keys`` selects all keys, because a variable may be empty by mistake."""
    bounds = range_bounds(key, end, prefix)
    if checked_flag("all", all_keys):
        if bounds is not None:
            raise InvalidArgument("all=True deletes all keys; do not give a key or a prefix with it")
        return ALL_KEYS
    if bounds is None:
        raise InvalidArgument("no key was given; to delete all keys, pass all=True")
    if bounds in (ALL_KEYS, (b"", ALL_FROM)):
        raise InvalidArgument(
            "an empty prefix or an unbounded range would delete all keys; for that, pass all=True"
        )
    return bounds


def refuse_more_keys(more_keys: tuple[object, ...]) -> None:
    """Refuses ``delete(a, b)``, which means two keys in Redis and a range in etcd."""
    if more_keys:
        raise TypeError(
            "delete takes one key; pass end= to delete a range, or use a transaction with one Op.delete for each key"
        )


def kv_command(kind: Kind, **fields: Any) -> bytes:
    """Encodes a command with these fields."""
    command: dict[str, Any] = {kind: fields}
    try:
        return pb.KvCommand(**command).SerializeToString()
    except (TypeError, ValueError) as error:
        arguments = [f"{name}={value!r}" for name, value in fields.items() if not isinstance(value, bytes)]
        raise InvalidArgument(f"{', '.join(arguments)}: {error}") from None


def put_request(
    key: bytes,
    value: StrOrBytes,
    lease: LeaseRef | None,
    prev_kv: bool,
    ignore_value: bool,
    ignore_lease: bool,
) -> pb.PutRequest:
    request = pb.PutRequest(
        key=key,
        value=to_bytes(value, "a value"),
        lease=0 if lease is None else lease_id(lease),
        prev_kv=checked_flag("prev_kv", prev_kv),
        ignore_value=checked_flag("ignore_value", ignore_value),
        ignore_lease=checked_flag("ignore_lease", ignore_lease),
    )
    # The same messages as the store's.
    if request.ignore_value and request.value:
        raise InvalidArgument("etcdserver: value is provided")
    if request.ignore_lease and request.lease:
        raise InvalidArgument("etcdserver: lease is provided")
    return request


def _optional_number(name: str, value: int | None) -> int:
    """Checks a revision or a limit. None becomes 0, which means no restriction, like a limit of -1 in etcd."""
    return 0 if value is None else checked_number(name, value, -1 if name == "limit" else 0)


def get_query(key: bytes, revision: int, serializable: bool) -> bytes:
    command = pb.KvCommand()
    request = command.range
    request.key = key
    if revision != 0:
        request.revision = _optional_number("revision", revision)
    if serializable:
        request.serializable = checked_flag("serializable", serializable)
    return command.SerializeToString()


def range_request(
    bounds: tuple[bytes, bytes], *, sort_by: SortBy | None = None, descending: bool = False, **fields: int
) -> pb.RangeRequest:
    """Builds a checked RangeRequest for ``(key, range_end)``. ``fields`` are its other flags and numbers."""
    order = pb.RangeRequest.NONE
    target = pb.RangeRequest.KEY
    if checked_flag("descending", descending) or sort_by is not None:
        order = pb.RangeRequest.DESCEND if descending else pb.RangeRequest.ASCEND
        try:
            target = _SORT_TARGETS[sort_by or "key"]
        except (KeyError, TypeError):
            raise InvalidArgument(f"sort_by={sort_by!r} is not one of {', '.join(_SORT_TARGETS)}") from None
    filters: dict[str, Any] = {
        name: checked_flag(name, value) if name in _RANGE_FLAGS else _optional_number(name, value)
        for name, value in fields.items()
    }
    key, end = bounds
    return pb.RangeRequest(key=key, range_end=end, sort_order=order, sort_target=target, **filters)


def range_query(request: pb.RangeRequest) -> bytes:
    return pb.KvCommand(range=request).SerializeToString()


def lease_id(lease: LeaseRef) -> int:
    """Returns the ID of a lease that is given as a number or as an object with an ``id``."""
    number = lease if isinstance(lease, int) else getattr(lease, "id", None)
    if number == 0 and not isinstance(lease, int):  # to the store, 0 means no lease
        raise InvalidArgument(
            "this lease was never granted; use it in its `with` block, or call its grant() first"
        )
    if type(number) is int and 0 <= number < 2**63:
        return number
    raise InvalidArgument(f"a lease is a Lease or its number of at most 63 bits, not {lease!r}")


def checked_ttl(ttl_s: int) -> int:
    """Checks a lease's TTL. Only the cluster knows the maximum."""
    if type(ttl_s) is int and 0 < ttl_s < 2**63:
        return ttl_s
    raise InvalidArgument(f"ttl_s={ttl_s!r} is not a whole number of seconds, at least 1")


def open_result(raw: bytes, kind: Kind) -> pb.KvResult:
    """Decodes the result of a command. Raises the store's error if the result is one."""
    try:
        result = pb.KvResult.FromString(raw)
    except DECODE_ERRORS:
        result = pb.KvResult()
    if result.HasField(kind):
        return result
    if result.HasField("error"):
        raise error_of(result.error.code, result.error.message)
    raise ClientError(
        f"the servers answered with {len(raw)} bytes that are not the key-value store's answer to a {kind}: they "
        "run another state machine; use `paxos-rsm call` for a gRPC service, and otherwise submit and query"
    )


def key_value(kv: pb.KeyValue, strip: int = 0) -> KeyValue:
    """Converts a key of a response. Removes the first ``strip`` bytes of its name."""
    key = kv.key[strip:] if strip else kv.key
    return KeyValue(key, kv.value, kv.version, kv.create_revision, kv.mod_revision, kv.lease)


def key_values(kvs: Iterable[pb.KeyValue], strip: int = 0) -> tuple[KeyValue, ...]:
    return tuple(key_value(kv, strip) for kv in kvs) if strip else tuple(map(key_value, kvs))


def put_of(put: pb.PutResponse, strip: int = 0) -> PutResult:
    return PutResult(put.header.revision, key_value(put.prev_kv, strip) if put.HasField("prev_kv") else None)


def get_of(
    key: bytes, response: pb.RangeResponse, applied_slot: int = 0, leader_age_ms: int | None = None
) -> GetResult:
    """Converts the response to a read of one key. ``key`` is the caller's name for it, without a namespace's prefix."""
    revision = response.header.revision
    if not response.kvs:
        return GetResult(key, None, 0, 0, 0, revision, applied_slot, leader_age_ms)
    kv = response.kvs[0]
    stored = kv.value, kv.version, kv.create_revision, kv.mod_revision
    return GetResult(key, *stored, revision, applied_slot, leader_age_ms, kv.lease)


async def range_result(answer: Answer, strip: int = 0) -> RangeResult:
    """Decodes the result of a query for a range. Pauses for other tasks if it is large."""
    response = open_result(answer.result, "range").range
    kvs: list[KeyValue] = []
    for first in range(0, len(response.kvs), STEP_KEYS):
        if first:
            await asyncio.sleep(0)
        kvs += key_values(response.kvs[first : first + STEP_KEYS], strip)
    count, more, revision = response.count, response.more, response.header.revision
    return RangeResult(tuple(kvs), count, more, revision, answer.applied_slot, answer.leader_age_ms)


def range_of(response: pb.RangeResponse, strip: int = 0) -> RangeResult:
    kvs = key_values(response.kvs, strip)
    return RangeResult(kvs, response.count, response.more, response.header.revision)


def delete_of(response: pb.DeleteRangeResponse, strip: int = 0) -> DeleteResult:
    return DeleteResult(response.deleted, response.header.revision, key_values(response.prev_kvs, strip))
