"""Prepares the values that msgspec would change or refuse: datetimes with an offset, and sets that it cannot sort."""

from collections import deque
from contextlib import suppress
from copy import copy
from datetime import datetime, timedelta
from enum import Enum
from functools import cache
from typing import Any

import msgspec

from paxos_rsm.objects.codec.instances import field_setter, fields_of
from paxos_rsm.objects.codec.models import is_model

MINUTE = timedelta(minutes=1)
SCALARS = frozenset([str, int, float, bytes, bool, type(None)])


def portable(value: Any) -> Any:
    """Converts datetimes with an offset to strings, and sets to sorted tuples, at any depth. Decoding reverses it."""
    cls: type = type(value)
    if cls in SCALARS:
        return value
    if isinstance(value, datetime):
        offset = value.utcoffset()
        # A timestamp of MessagePack has no offset. RFC 3339 has one, in whole minutes.
        return value.isoformat() if offset and not offset % MINUTE else value
    if names := _attributes_of(cls):
        result = value
        for name in names:
            field = getattr(value, name)
            # A field that has its default may be missing in `__dict__`, and must stay so (field_filter.py).
            if (changed := portable(field)) is not field and name in getattr(value, "__dict__", names):
                result = copy(value) if result is value else result
                field_setter(cls)(result, name, changed)
        return result
    if isinstance(value, Enum):
        return value
    if isinstance(value, set | frozenset):
        value = sorted(value, key=as_bytes)
        with suppress(TypeError):
            value = sorted(value)  # as msgspec does
    if isinstance(value, list | tuple | deque):
        return tuple(map(portable, value))
    if isinstance(value, dict):
        return {portable(key): portable(each) for key, each in value.items()}
    return value


@cache
def _attributes_of(cls: type) -> tuple[str, ...]:
    return () if issubclass(cls, tuple | Enum) else fields_of(cls)


def as_bytes(value: Any) -> bytes:
    """Encodes equal values as equal bytes, also models and sets that msgspec cannot sort."""
    try:
        return _ENCODE(value)
    except TypeError:
        return _ENCODE(portable(value))


def _encode_model(model: Any) -> Any:
    """Encoder hook that converts a pydantic model to a dict of its fields. Raises TypeError for other values."""
    if not is_model(type(model)):
        raise TypeError(f"Encoding objects of type {type(model).__name__} is unsupported")
    return portable(vars(model))


_ENCODE = msgspec.msgpack.Encoder(order="deterministic", enc_hook=_encode_model).encode
