"""``-w fields``: one ``"Name" : value`` per line, with etcdctl's names, for scripts without a JSON parser."""

from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any

from google.protobuf.message import Message

from paxos_rsm.cli.answers.ids import HexId, with_hex_ids
from paxos_rsm.cli.go_strings import quote
from paxos_rsm.v1 import cluster_pb2, maintenance_pb2, watch_pb2
from paxos_rsm.v1 import kv_pb2 as pb

PRINTED: dict[type[Message], tuple[str, ...]] = {
    watch_pb2.WatchResponse: ("header", "events"),
    watch_pb2.Event: ("type", "prev_kv", "kv"),
    pb.LeaseGrantResponse: ("header", "ID", "TTL"),
    cluster_pb2.MemberAddResponse: ("header", "member"),
    maintenance_pb2.HashKVResponse: ("header",),
    maintenance_pb2.EndpointStatusResponse: (
        *("header", "version", "dbSize", "leader", "isLearner"),
        *("raftIndex", "raftTerm", "raftAppliedIndex"),
    ),
}
"""Fields to print, in order. Messages that are not here print all fields in the order of their definition."""
NAMES = {
    "cluster_id": "ClusterID",
    "member_id": "MemberID",
    "prev_kv": "Prev",
    "prev_kvs": "Prev",
    "keys": "Key",
    "peerURLs": "PeerURL",
    "clientURLs": "ClientURL",
    "alarm": "AlarmType",
    "dbSize": "DBSize",
}
"""Printed names that differ from the capitalized name of the field. A nested message's name prefixes its fields."""


def lines(message: Message, hex_ids: bool = False, prefix: str = "", within: str = "") -> Iterator[bytes]:
    """Yields the lines of a response, or of its field ``within``. A missing header is printed with zeros."""
    kind: Any = type(message)  # mypy does not know that it can be hashed
    for field, shown in _printed(kind):
        value = getattr(message, field.name)
        for each in value if field.is_repeated else [value]:
            if field.enum_type is not None:
                yield f'"{prefix}{shown}" : {field.enum_type.values_by_number[each].name}'.encode()
            elif field.message_type is None:
                yield _line(f"{prefix}{shown}", with_hex_ids(each, field.name, within) if hex_ids else each)
            elif field.is_repeated or field.name == "header" or message.HasField(field.name):
                yield from lines(each, hex_ids, shown, field.name)
    if isinstance(message, cluster_pb2.ClusterMember):
        yield b""


@cache
def _printed(kind: Any) -> list[tuple[Any, str]]:
    """Returns the fields to print for a message type, each with the name under which it is printed."""
    fields = {field.name: field for field in kind.DESCRIPTOR.fields}
    return [
        (fields[name], NAMES.get(name, "" if fields[name].message_type else _capitalized(name)))
        for name in PRINTED.get(kind, fields)
    ]


def mapping_lines(mapping: Mapping[str, Any]) -> Iterator[bytes]:
    """Yields the lines of other values: ``succeeded`` becomes ``"Succeeded"``, ``p50_ms`` ``"P50Ms"``."""
    for name, value in mapping.items():
        yield _line(_capitalized(name), value)


def _capitalized(name: str) -> str:
    return "".join(word[:1].upper() + word[1:] for word in name.replace("-", "_").split("_"))


def _line(name: str, value: Any) -> bytes:
    if isinstance(value, bool):
        shown = str(value).lower()
    elif isinstance(value, bytes | str) and not isinstance(value, HexId):
        shown = quote(value if isinstance(value, bytes) else value.encode("utf-8", "surrogateescape"))
    elif isinstance(value, list | tuple):
        shown = f"[{' '.join(map(str, value))}]"
    else:
        shown = "" if value is None else str(value)
    return f'"{name}" : {shown}'.encode()
