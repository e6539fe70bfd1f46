"""Writes a protobuf message field by field, because its bytes may differ between releases of protobuf."""

import copy
from collections.abc import Callable, Collection
from functools import cache
from typing import Any

from google.protobuf.unknown_fields import UnknownFieldSet

from paxos_rsm.services.messages.schema import Descriptor, is_map
from paxos_rsm.services.state.declared.built_in import SCALAR_WRITERS, tagged
from paxos_rsm.services.state.declared.document import ID, TAG, Node, escaped
from paxos_rsm.services.state.declared.problems import Unsavable
from paxos_rsm.services.state.declared.records import message_name

UNKNOWN = "$unknown"
"""The serialized fields that cannot be set by name: unknown ones, extensions, and strings that are not UTF-8."""
ABSENT = "$absent"
"""Marks an empty part that its message does not have yet, but that the state refers to."""
MESSAGE_DEPTH_MAX = 104
"""Maximum levels of messages inside a message. Protobuf parses 100."""

_is_map = cache(is_map)


class MessageWriter:
    """Writes the messages of one dump. It gives the shared ``parts`` the numbers that their references have."""

    def __init__(self, parts: Collection[int], number_of: Callable[[object], int]) -> None:
        self._parts = parts
        self._number_of = number_of

    def write(self, message: Any, depth: int = 0) -> Node:
        """Raises Unsavable."""
        if depth > MESSAGE_DEPTH_MAX:
            raise Unsavable(f"has more than {MESSAGE_DEPTH_MAX} levels of messages")
        node: Node = {TAG: message_name(message.DESCRIPTOR)}
        if id(message) in self._parts:
            node[ID] = self._number_of(message)
        has_unnamed = len(UnknownFieldSet(message)) > 0
        named = []
        for field, content in message.ListFields():
            if field.is_extension or _has_invalid_text(field, content):
                has_unnamed = True
            else:
                node[field.name] = self._write_field(field, content, depth + 1)
                named.append(field.name)
        if self._parts:
            self._add_absent_parts(message, node)
        if has_unnamed:
            node[UNKNOWN] = SCALAR_WRITERS[bytes](_serialized_without(message, named))
        return node

    def _write_field(self, field: Descriptor, content: Any, depth: int) -> Any:
        if not field.is_repeated:
            return self._write_value(content, depth)
        if not _is_map(field):
            return [self._write_value(each, depth) for each in content]
        keys = sorted(content)
        if type(keys[0]) is str:
            return {escaped(key): self._write_value(content[key], depth) for key in keys}
        return tagged(dict, [[key, self._write_value(content[key], depth)] for key in keys])

    def _write_value(self, value: Any, depth: int) -> Any:
        write_scalar = SCALAR_WRITERS.get(type(value))
        if write_scalar is None:
            return self.write(value, depth)
        return write_scalar(value)

    def _add_absent_parts(self, message: Any, node: Node) -> None:
        for field in message.DESCRIPTOR.fields:
            if field.message_type is None or field.is_repeated or field.name in node:
                continue
            part = getattr(message, field.name)
            if id(part) in self._parts:
                node[field.name] = {
                    TAG: message_name(part.DESCRIPTOR),
                    ID: self._number_of(part),
                    ABSENT: True,
                }


def _has_invalid_text(field: Descriptor, content: Any) -> bool:
    """In proto2, protobuf parses a string that is not UTF-8, and gives its bytes. It refuses to set them."""
    if field.type == field.TYPE_STRING:
        return _has_bytes(content) if field.is_repeated else type(content) is bytes
    if not (field.is_repeated and _is_map(field)):
        return False
    if _has_bytes(content):
        return True
    return field.message_type.fields_by_name["value"].type == field.TYPE_STRING and _has_bytes(
        content.values()
    )


def _has_bytes(values: Any) -> bool:
    return bytes in map(type, values)


def _serialized_without(message: Any, names: list[str]) -> bytes:
    rest = copy.deepcopy(message)
    for name in names:
        rest.ClearField(name)
    serialized: bytes = rest.SerializePartialToString(deterministic=True)
    return serialized
