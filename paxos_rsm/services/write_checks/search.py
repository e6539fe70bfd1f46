"""Looks for objects in a declared state, by their identity. It takes time in proportion to the state's size."""

from collections.abc import Collection, Iterator
from typing import Any

from google.protobuf.message import Message

from paxos_rsm.services.messages.schema import is_map
from paxos_rsm.services.state.declared.built_in import (
    IMMUTABLE_CONTAINERS,
    MAPPINGS,
    MUTABLE_CONTAINERS,
    SCALAR_WRITERS,
)
from paxos_rsm.services.state.declared.declaration import StateDeclaration
from paxos_rsm.services.state.declared.problems import Unsavable
from paxos_rsm.services.state.declared.writer import PROTOBUF_MODULES


def is_field(value: object) -> bool:
    """Whether this is a repeated field or a map of a message."""
    return str(type(value).__module__).startswith(PROTOBUF_MODULES)


def attribute_with(
    declaration: StateDeclaration, service: object, objects: Collection[object], *, as_values: bool = False
) -> str | None:
    """Returns an attribute of the state that contains one of the objects. Cached properties do not count.

    With ``as_values``, being a part of a stored message does not count either.
    """
    wanted = set(map(id, objects))
    enters_messages = not as_values and any(isinstance(each, Message) or is_field(each) for each in objects)
    seen: set[int] = set()
    for name, root in declaration.state_of(service).items():
        values = [root]
        for value in values:  # this also visits what the loop appends, and keeps it alive
            if id(value) in wanted:
                return name
            if id(value) in seen:
                continue
            seen.add(id(value))
            if not isinstance(value, Message):
                values += [
                    each for each in _values_in(declaration, value) if type(each) not in SCALAR_WRITERS
                ]
            elif enters_messages and not wanted.isdisjoint(map(id, _parts_of(value))):
                return name
    return None


def _values_in(declaration: StateDeclaration, value: Any) -> Collection[object]:
    cls = type(value)
    if cls in MAPPINGS:
        return [*value, *value.values()]
    if cls in MUTABLE_CONTAINERS or cls in IMMUTABLE_CONTAINERS:
        return value  # type: ignore[no-any-return]
    record = declaration.classes.by_class.get(cls)
    if record is None:
        return ()
    try:
        return record.fields_of(value).values()
    except Unsavable:
        return ()


def _parts_of(message: Any) -> Iterator[object]:
    """While a part is in use, protobuf returns the same object for it."""
    for field in message.DESCRIPTOR.fields:
        if not field.is_repeated and field.message_type is None:
            continue
        part = getattr(message, field.name)
        yield part
        if not field.is_repeated:
            if message.HasField(field.name):
                yield from _parts_of(part)
        elif field.message_type is not None:
            for item in part.values() if is_map(field) else part:
                if isinstance(item, Message):
                    yield item
                    yield from _parts_of(item)
