"""Draws the values of scalar protobuf fields, for ``drawn_requests``."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from random import Random
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from paxos_rsm.services.messages.schema import Descriptor, is_map

REUSE_CHANCE = 0.7
"""Chance that a field gets a remembered value instead of a plain one."""
SAME_FIELD_CHANCE = 0.3
"""Chance that the remembered value is one that the same field has had."""
RECENT_MAX = 4
"""Number of a field's latest values that are reused. Older ones may name something that is gone."""
REUSED_SIZE_MAX = 200
"""Maximum length of a reused string, and maximum magnitude of a reused number that is no ID."""
ID_WORDS = ("id", "uid", "uuid")

SMALL_NUMBERS = (0, 1, 2, 3, 10, 100)
PLAIN_VALUES: dict[int, tuple[Any, ...]] = {
    FieldDescriptor.CPPTYPE_INT32: (*SMALL_NUMBERS, -1, 2**31 - 1),
    FieldDescriptor.CPPTYPE_INT64: (*SMALL_NUMBERS, -1, 2**63 - 1),
    FieldDescriptor.CPPTYPE_UINT64: (*SMALL_NUMBERS, 2**64 - 1),
    FieldDescriptor.CPPTYPE_BOOL: (False, True),
    FieldDescriptor.CPPTYPE_STRING: ("", "a", "b", "c", "é"),
}
"""The values of each type; other types get SMALL_NUMBERS. There are few, so that calls often use the same names."""


class ValuePool:
    """Remembers the strings and numbers of earlier messages, because a random value never hits an existing name or ID.

    Its content depends only on the values that it was given, not on their order within one call of :meth:`remember`.
    So a seed stays repeatable even if a query answers in any order.
    """

    def __init__(self) -> None:
        self._by_field: defaultdict[str, list[Any]] = defaultdict(list)
        """The values that each field has had."""
        self._by_origin: defaultdict[int, dict[str, list[Any]]] = defaultdict(dict)
        """Each value once, by its type and by the field in which it first appeared."""
        self._known: set[tuple[int, Any]] = set()
        """The types and values in ``_by_origin``."""

    def remember(self, messages: Iterable[Message]) -> None:
        found = [pair for message in messages for pair in _reusable_values(message)]
        found.sort(key=lambda pair: (pair[0].full_name, pair[1]))
        for field, value in found:
            self._by_field[field.full_name].append(value)
            if (field.type, value) not in self._known:
                self._known.add((field.type, value))
                self._by_origin[field.type].setdefault(field.full_name, []).append(value)

    def draw(self, rnd: Random, field: Descriptor) -> Any:
        """Draws a plain value, a value that this field has had, or a value of any field of the same type."""
        if field.enum_type:
            return rnd.choice(field.enum_type.values).number
        origins = list(self._by_origin[field.type].values())
        if not origins or rnd.random() > REUSE_CHANCE:
            return rnd.choice(_plain_values(field))
        own_values = self._by_field[field.full_name]
        if own_values and rnd.random() < SAME_FIELD_CHANCE:
            return rnd.choice(own_values[-RECENT_MAX:])
        # The origin is drawn first, so that a field with many values does not crowd out a field with few.
        origin = rnd.choice(origins)
        return rnd.choice(origin[-RECENT_MAX:])


def _plain_values(field: Descriptor) -> Sequence[Any]:
    values = PLAIN_VALUES.get(field.cpp_type, SMALL_NUMBERS)
    if field.type == field.TYPE_BYTES:
        return [each.encode() for each in values]
    return values


def _reusable_values(message: Message) -> Iterator[tuple[Descriptor, Any]]:
    """Yields the scalar fields at all levels with their values. Maps are skipped."""
    for field, content in message.ListFields():
        if is_map(field):
            continue
        values = content if field.is_repeated else [content]
        for value in values:
            if field.message_type:
                yield from _reusable_values(value)
            elif _is_reusable(field, value):
                yield field, value


def _is_reusable(field: Descriptor, value: Any) -> bool:
    """Large values are not reused, or a method that returns sums or joined strings would keep doubling them."""
    if value in _plain_values(field):
        return False
    if isinstance(value, str | bytes):
        return len(value) <= REUSED_SIZE_MAX
    if isinstance(value, int) and _is_id(field):
        return True
    return bool(abs(value) <= REUSED_SIZE_MAX)


def _is_id(field: Descriptor) -> bool:
    singular = field.name.lower().removesuffix("s")
    last_word = singular.rpartition("_")[2]
    return last_word in ID_WORDS
