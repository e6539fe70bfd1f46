"""Reads one level of a value in a user's state: its attributes, or else its text."""

import re
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import fields, is_dataclass
from datetime import datetime
from enum import Enum
from functools import cached_property, lru_cache
from types import MemberDescriptorType
from typing import Any

from paxos_rsm.util.structs import record

DECIMAL_BITS_MAX = 2000
"""Maximum bits of an integer that is written in decimal. Python may refuse a larger one."""
ADDRESS_OR_LINE_BREAK = re.compile(r" at 0x\w+|\n *")
CLASSES_CACHED = 1024


@record
class _RecordLayout:
    """Where the instances of a class have their state."""

    names: tuple[str, ...]
    """The fields and slots."""
    caches: frozenset[str]
    """The cached properties, whose values are no state."""
    is_model: bool
    """Whether it is a pydantic model, which keeps its private attributes and extra fields apart."""


def attributes_of(value: Any) -> dict[str, Any] | None:
    """Returns None for an object whose ``repr`` says more than its attributes, such as a UUID or a logger."""
    cls: Any = type(value)
    layout = _layout_of(cls)
    if layout is None:
        return _fields_of_message(value) if hasattr(cls, "ListFields") else None

    attributes = {name: getattr(value, name) for name in layout.names if hasattr(value, name)}
    for name, item in getattr(value, "__dict__", {}).items():
        if name not in attributes and name not in layout.caches and not name.startswith("__"):
            attributes[name] = item
    if layout.is_model:
        attributes.update(value.__pydantic_extra__ or {})
        attributes.update(value.__pydantic_private__ or {})
    return attributes or None


def text_of(value: Any) -> str:
    """Returns the text of a value without parts. Equal values have equal texts."""
    if isinstance(value, datetime):  # its repr names the time zone's class, which differs between equal zones
        return f"{type(value).__name__}({value.isoformat()})"
    if type(value) is int and value.bit_length() > DECIMAL_BITS_MAX:
        return hex(value)
    return _stable_repr(value)


@lru_cache(CLASSES_CACHED)
def _layout_of(cls: Any) -> _RecordLayout | None:
    if hasattr(cls, "ListFields") or not _is_record_class(cls):
        return None
    names = [field.name for field in fields(cls)] if is_dataclass(cls) else []
    caches = set()
    for base in reversed(cls.__mro__):
        for name, member in vars(base).items():
            is_slot = isinstance(member, MemberDescriptorType) and "__slots__" in vars(base)
            if is_slot and name not in names and not name.startswith("__"):
                names.append(name)
            elif isinstance(member, cached_property):
                caches.add(name)
    return _RecordLayout(tuple(names), frozenset(caches), is_model=hasattr(cls, "__pydantic_private__"))


def _is_record_class(cls: Any) -> bool:
    """A ``repr`` that the user has written may hide fields, or follow references without end."""
    if issubclass(cls, Enum):
        return False
    if is_dataclass(cls) or hasattr(cls, "model_fields") or hasattr(cls, "__attrs_attrs__"):
        return True
    has_default_repr = cls.__repr__ is object.__repr__
    is_compared_by_value = cls.__hash__ is None
    return has_default_repr or is_compared_by_value or any(map(_declares_fields, cls.__mro__))


def _declares_fields(cls: type) -> bool:
    package = cls.__module__.partition(".")[0]
    if package in sys.stdlib_module_names or package == "pydantic":
        return False
    with suppress(NameError):  # from Python 3.14, this evaluates the annotations
        return bool(getattr(cls, "__annotations__", None))
    return True


def _fields_of_message(message: Any) -> dict[str, Any]:
    """Returns the fields of a protobuf message. ListFields alone would omit a zero, which then looks missing."""
    values = {}
    for field in message.DESCRIPTOR.fields:
        if not field.has_presence:
            values[field] = getattr(message, field.name)
    values.update(message.ListFields())
    return {field.name: _plain_value_of(field, value) for field, value in values.items()}


def _plain_value_of(field: Any, value: Any) -> Any:
    """Turns protobuf's containers into those of Python, and the number of an enum into its name."""
    if field.is_repeated:
        return dict(value) if isinstance(value, Mapping) else list(value)
    if field.enum_type is None:
        return value
    known = field.enum_type.values_by_number.get(value)
    return value if known is None else known.name


def _stable_repr(value: object) -> str:
    """Returns the ``repr`` on one line, and without memory addresses, which differ between equal states."""

    def replacement(found: re.Match[str]) -> str:
        return " " if found[0].startswith("\n") else ""

    return ADDRESS_OR_LINE_BREAK.sub(replacement, repr(value).strip())
