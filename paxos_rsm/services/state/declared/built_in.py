"""The classes that need no declaration, and the nodes of those that contain no other values.

A value that JSON lacks is written as ``{"$": name, "value": ...}``. The readers here raise whatever Python raises for a
damaged node.
"""

import importlib
import math
import struct
from base64 import b64decode, b64encode
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

from paxos_rsm.services.state.declared.document import TAG, Node
from paxos_rsm.services.state.declared.problems import Unsavable

INT_LIMIT = 1 << 128
"""Numbers of this size are written in hex, because Python refuses to convert very long decimal ones."""
PYDANTIC = "pydantic"
"""Marks a fixed offset of the class that pydantic gives to the times that it parses."""


def tagged(cls: type, value: object) -> Node:
    return {TAG: cls.__name__, "value": value}


def base64_text(data: bytes | bytearray) -> str:
    return b64encode(data).decode()


def base64_bytes(text: str) -> bytes:
    return b64decode(text, validate=True)


def _write_int(value: int) -> int | Node:
    if -INT_LIMIT < value < INT_LIMIT:
        return value
    return tagged(int, hex(value))


def _write_float(value: float) -> float | Node:
    """Keeps the bits of a NaN. They depend on the caller's language, and show in the results that members compare."""
    if math.isfinite(value):
        return value
    node = tagged(float, repr(value))
    if math.isnan(value):
        node["bits"] = struct.pack(">d", value).hex()
    return node


def _read_float(node: Node) -> float:
    if node["value"] == "nan":
        value: float = struct.unpack(">d", bytes.fromhex(node["bits"]))[0]
        return value
    return {"inf": math.inf, "-inf": -math.inf}[node["value"]]


def _write_moment(value: datetime | time) -> Node:
    node = tagged(type(value), value.isoformat())
    zone = value.tzinfo
    if type(zone) is timezone:
        unnamed = timezone(zone.utcoffset(None))
        if zone.tzname(None) != unnamed.tzname(None):
            node["name"] = zone.tzname(None)
    elif type(zone) is ZoneInfo and zone.key:
        node["value"] = value.replace(tzinfo=None).isoformat()  # the offset depends on the installed rules
        node["zone"] = zone.key
    elif type(zone).__module__.startswith("pydantic_core"):
        node["offset"] = PYDANTIC
    elif zone is not None:
        raise Unsavable(
            f"has a time zone of the class {type(zone).__name__}. Use UTC, or ZoneInfo with a name"
        )
    if value.fold:
        node["fold"] = 1
    return node


def _read_moment(cls: Any, node: Node) -> Any:
    value = cls.fromisoformat(node["value"])
    if "name" in node:
        value = value.replace(tzinfo=timezone(value.utcoffset(), node["name"]))
    elif "zone" in node:
        value = value.replace(tzinfo=ZoneInfo(node["zone"]))
    elif node.get("offset") == PYDANTIC:
        zone_class = importlib.import_module("pydantic_core").TzInfo
        value = value.replace(tzinfo=zone_class(value.utcoffset().total_seconds()))
    if "fold" in node:
        value = value.replace(fold=node["fold"])
    return value


SCALAR_WRITERS: dict[type, Callable[[Any], Any]] = {
    type(None): lambda value: value,
    bool: lambda value: value,
    str: lambda value: value,
    int: _write_int,
    float: _write_float,
    bytes: lambda value: tagged(bytes, base64_text(value)),
    Decimal: lambda value: tagged(Decimal, str(value).replace("e", "E")),  # the context chooses the letter
    UUID: lambda value: tagged(UUID, str(value)),
    date: lambda value: tagged(date, value.isoformat()),
    timedelta: lambda value: tagged(timedelta, [value.days, value.seconds, value.microseconds]),
    datetime: _write_moment,
    time: _write_moment,
}
SCALAR_READERS: dict[str, Callable[[Node], Any]] = {
    "int": lambda node: int(node["value"], 16),
    "float": _read_float,
    "bytes": lambda node: base64_bytes(node["value"]),
    "Decimal": lambda node: Decimal(node["value"]),
    "UUID": lambda node: UUID(node["value"]),
    "date": lambda node: date.fromisoformat(node["value"]),
    "timedelta": lambda node: timedelta(*node["value"]),
    "datetime": lambda node: _read_moment(datetime, node),
    "time": lambda node: _read_moment(time, node),
}

MAPPINGS: frozenset[type] = frozenset({dict, defaultdict, OrderedDict, Counter})
MUTABLE_CONTAINERS: frozenset[type] = MAPPINGS | {list, set, deque, bytearray}
IMMUTABLE_CONTAINERS: frozenset[type] = frozenset({tuple, frozenset})
BUILT_IN: dict[str, Any] = {
    cls.__name__: cls for cls in (*SCALAR_WRITERS, *MUTABLE_CONTAINERS, *IMMUTABLE_CONTAINERS)
}
"""By name. Only these classes count, and none of their subclasses."""
