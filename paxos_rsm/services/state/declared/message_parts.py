"""Finds the messages that a state refers to directly, although they are also a part of another of its messages.

After ``self.order, self.address = request, request.address``, a change of the address changes the order. A message
cannot be put into another without a copy, so a reader must build the whole first, and take the part from it.
"""

from collections.abc import Iterable, Mapping
from functools import cache
from typing import Any

from paxos_rsm.services.messages.schema import Descriptor, inner_messages, is_map


class MessageParts:
    """The result of one search. Protobuf gives the same object for a part for as long as the state refers to it."""

    def __init__(self, held: Mapping[int, Any]) -> None:
        """``held`` has the messages that the state refers to directly, by their ``id``."""
        self.parts: set[int] = set()
        """Those that are inside another."""
        self.wholes: set[int] = set()
        """Those that have such parts, and are inside no other."""
        self._held = held
        self._held_types = frozenset(message.DESCRIPTOR for message in held.values())
        containing = {key for key, message in held.items() if self._search(message)}
        self.wholes = containing - self.parts

    def _search(self, message: Any) -> bool:
        """Notes the parts of a message at any depth. Returns whether it has any."""
        has_parts = False
        for field in _fields_towards(message.DESCRIPTOR, self._held_types):
            is_present = field.is_repeated or message.HasField(field.name)
            for inner in _messages_in(message, field):
                if (
                    id(inner) in self._held
                ):  # also if it is absent, because a change would add it to the whole
                    self.parts.add(id(inner))
                    has_parts = True
                if is_present and self._search(inner):
                    has_parts = True
        return has_parts


def _messages_in(message: Any, field: Descriptor) -> Iterable[Any]:
    content = getattr(message, field.name)
    if not field.is_repeated:
        return [content]
    messages: Iterable[Any] = content.values() if is_map(field) else content
    return messages


@cache
def _fields_towards(message_type: Descriptor, targets: frozenset[Descriptor]) -> list[Descriptor]:
    """Returns the fields that can contain a message of these types. For most states there are none."""
    fields = [field for field in message_type.fields if field.message_type is not None]
    return [field for field in fields if targets & _reachable(field.message_type)]


@cache
def _reachable(message_type: Descriptor) -> set[Descriptor]:
    found = {message_type}
    while not inner_messages(found) <= found:
        found |= inner_messages(found)
    return found
