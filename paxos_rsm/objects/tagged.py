"""Encodes values that have no declared type, such as constants and the fields of exceptions, with their types.

Equal values have the same encoding on every server. A value that MessagePack would change becomes ``[type, content]``.
"""

import sys
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import partial, reduce
from pathlib import Path, PurePosixPath, PureWindowsPath
from typing import Any
from uuid import UUID

import msgspec

from paxos_rsm.objects.codec.instances import fields_of
from paxos_rsm.objects.codec.models import pydantic_fields
from paxos_rsm.objects.codec.reader import IP_CLASSES, TypeReader
from paxos_rsm.objects.codec.records import RecordNode

COLLECTIONS = {cls.__name__: cls for cls in (tuple, frozenset, deque, set, list)}
SCALARS = {cls.__name__: cls for cls in (datetime, date, time, timedelta, Decimal, UUID)}


TEXTS: dict[str, type] = {
    cls.__name__: cls for cls in (*IP_CLASSES, type(Path()), PurePosixPath, PureWindowsPath)
}
"""Classes that are written as text. Forms and old logs lack them, so ``tagged`` takes them as an argument."""


def tagged(value: Any, texts: tuple[type, ...] = ()) -> Any:
    """Converts a value to one that msgspec can encode without losing its type. Raises TypeError if unsupported."""
    inner = partial(tagged, texts=texts)
    if type(value) in texts:
        return [type(value).__name__, str(value)]
    name = type(value).__qualname__
    if isinstance(value, Enum):
        return [name, inner(value.value)]
    if value is None or isinstance(value, int | float | str | bytes):
        return value
    if SCALARS.get(name) is type(value):
        return [name, msgspec.to_builtins(value)]
    if not isinstance(value, type) and (names := fields_of(value) or tuple(pydantic_fields(type(value)))):
        values = {each: getattr(value, each) for each in names}
        return [name, {each: inner(field) for each, field in values.items() if field is not msgspec.UNSET}]
    if isinstance(value, Mapping):
        return ["dict", [[inner(key), inner(each)] for key, each in value.items()]]
    if isinstance(value, Set):
        elements = sorted(map(inner, value), key=msgspec.msgpack.encode)
        return [name if name in COLLECTIONS else "set", elements]
    if isinstance(value, Sequence):
        return [name if name in COLLECTIONS else "list", list(map(inner, value))]
    raise TypeError(f"a {name} cannot be encoded")


def untagged(content: Any, near: Iterable[type]) -> Any:
    """Reverses :func:`tagged`. It looks up enums and records in the modules of the classes ``near``.

    If the class is not found, an enum member becomes its value, and a record becomes a dict.
    """
    if not isinstance(content, list):
        return content
    name, inner = content
    if name in TEXTS:
        return TEXTS[name](inner)
    if name in SCALARS:
        return msgspec.convert(inner, SCALARS[name])
    if name in COLLECTIONS:
        return COLLECTIONS[name](untagged(each, near) for each in inner)
    if name == "dict":
        return {untagged(key, near): untagged(each, near) for key, each in inner}
    is_record = isinstance(inner, dict)
    value = {key: untagged(each, near) for key, each in inner.items()} if is_record else untagged(inner, near)
    for cls in named(name, near):
        with suppress(TypeError, ValueError):
            if is_record and isinstance(node := TypeReader().read(cls), RecordNode):
                return node.restored({key: value[key] for key in node.parts if key in value}, (), True)
            if issubclass(cls, Enum):
                return cls(value)
    return value


def named(name: str, near: Iterable[type]) -> Iterator[Any]:
    """Looks up the qualified ``name`` in the module of each class in ``near``, and yields what it finds."""
    for each in near:
        with suppress(AttributeError):
            yield reduce(getattr, name.split("."), sys.modules.get(each.__module__))
