"""Lists every value of a state, with its class and its identity. It shares no code with the dump that it checks."""

import enum
import struct
from collections import defaultdict, deque
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID

import pydantic
from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet

SCALARS = type(None), int, float, str, bytes, Decimal, UUID, date, time, timedelta, enum.Enum


def describe(service):
    """Returns a line for each value in the annotated attributes."""
    seen = {}
    names = sorted(type(service).__annotations__)
    return [line for name in names for line in lines_of(getattr(service, name), name, seen)]


def lines_of(value, path, seen):
    """``seen`` keeps the mutable objects alive, so that their IDs stay unique."""
    kind = type(value).__name__.partition("[")[0]  # pydantic's spelling of type arguments varies
    if isinstance(value, SCALARS):
        yield f"{path}: {kind} {text_of(value)}"
    elif id(value) in seen:
        yield f"{path}: is {seen[id(value)][0]}"
    else:
        if is_mutable(value):
            seen[id(value)] = path, value
        yield f"{path}: {kind}"
        for step, part in parts_of(value, seen):
            yield from lines_of(part, path + step, seen)


def is_mutable(value):
    return isinstance(value, Message) or type(value).__hash__ in (None, object.__hash__)


def text_of(value):
    if isinstance(value, enum.Enum):
        return str(value.value)
    if isinstance(value, float):
        return f"{value} {struct.pack('>d', value).hex()}"
    if isinstance(value, datetime | time):
        return f"{value.isoformat()} fold={value.fold} {type(value.tzinfo).__name__} {value.tzinfo}"
    if isinstance(value, str | bytes):
        return ascii(value)
    return str(value)


def parts_of(value, seen):
    """Yields each part, after the step that leads to it."""
    if isinstance(value, Message):
        yield from parts_of_message(value, seen)
    elif isinstance(value, dict):
        if isinstance(value, defaultdict):
            yield ".default_factory", getattr(value.default_factory, "__name__", None)
        for index, (key, each) in enumerate(value.items()):
            yield f".keys[{index}]", key
            yield f".values[{index}]", each
    elif isinstance(value, set | frozenset):
        yield from numbered(sorted(value, key=lambda member: list(lines_of(member, "", {}))))
    elif isinstance(value, list | tuple | deque | bytearray):
        if isinstance(value, deque):
            yield ".maxlen", value.maxlen
        yield from numbered(value)
    elif isinstance(value, pydantic.BaseModel):
        yield from ((f".{name}", each) for name, each in value)
        yield from ((f".{name}", getattr(value, name)) for name in value.__private_attributes__)
        yield ".model_fields_set", frozenset(value.model_fields_set)
    else:
        for name in getattr(value, "__slots__", None) or vars(value):
            yield f".{name}", getattr(value, name)


def numbered(values):
    return ((f"[{index}]", each) for index, each in enumerate(values))


def parts_of_message(message, seen):
    present = {field.name: content for field, content in message.ListFields()}
    yield ".present", tuple(present)
    for field in message.DESCRIPTOR.fields:
        content = getattr(message, field.name)
        if field.name not in present:
            if id(content) in seen:  # the state refers to a part that is not set
                yield f".{field.name}", content
        elif isinstance(content, (Message, *SCALARS)):
            yield f".{field.name}", content
        elif hasattr(content, "keys"):
            yield f".{field.name}", {key: content[key] for key in sorted(content)}
        else:
            yield f".{field.name}", tuple(content)
    yield ".unknown", tuple((each.field_number, each.data) for each in UnknownFieldSet(message))
