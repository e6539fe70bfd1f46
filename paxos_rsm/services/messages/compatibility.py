"""Compares two versions of a proto. The rules are stricter than gRPC's: both must read the same values in a message."""

from collections.abc import Iterable, Iterator, Mapping

from google.protobuf.message_factory import GetMessageClass

from paxos_rsm.services.messages.schema import Descriptor, UserMethod, is_map
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.varint import length_delimited


def lacking_names(
    wanted: Mapping[str, UserMethod], offered: Mapping[str, UserMethod], *, in_json: bool = False
) -> str:
    """Lists the wanted methods, fields and enum values that are not offered, or have another meaning.

    The names are sorted, and separated by commas. Empty: nothing is lacking. ``in_json`` also lists those that have
    another name in JSON.
    """
    names = set(wanted.keys() - offered.keys())
    message_pairs: list[tuple[Descriptor, Descriptor]] = []
    for path in wanted.keys() & offered.keys():
        message_pairs.append((wanted[path].request_type.DESCRIPTOR, offered[path].request_type.DESCRIPTOR))
        message_pairs.append((wanted[path].response_type.DESCRIPTOR, offered[path].response_type.DESCRIPTOR))
    names.update(_lacking_in_messages(message_pairs, in_json=in_json))
    return ", ".join(sorted(names))


def _lacking_in_messages(pairs: Iterable[tuple[Descriptor, Descriptor]], *, in_json: bool) -> Iterator[str]:
    """Compares pairs of a wanted and an offered message, and the messages in their fields, at any depth."""
    waiting = list(pairs)
    found = set(waiting)
    while waiting:
        message, other_message = waiting.pop()
        for field in message.fields:
            other = _counterpart(field, other_message.fields_by_name, other_message.fields_by_number)
            if other is None or not _reads_alike(field, other):
                yield field.full_name
                continue
            if in_json and other.json_name != field.json_name:
                yield field.full_name
            if field.enum_type:
                yield from _lacking_values(field.enum_type, other.enum_type, in_json=in_json)
            elif field.message_type:
                inner_pair = (field.message_type, other.message_type)
                if inner_pair not in found:
                    found.add(inner_pair)
                    waiting.append(inner_pair)


def _lacking_values(enum: Descriptor, other_enum: Descriptor, *, in_json: bool) -> Iterator[str]:
    by_number = {} if in_json else other_enum.values_by_number  # JSON knows a value only by its name
    for value in enum.values:
        if _counterpart(value, other_enum.values_by_name, by_number) is None:
            yield f"{enum.full_name}.{value.name}"


def _counterpart(
    part: Descriptor, by_name: Mapping[str, Descriptor], by_number: Mapping[int, Descriptor]
) -> Descriptor | None:
    """Returns the field or enum value with the same number. None if it is gone, or its name has another number."""
    other = by_name.get(part.name) or by_number.get(part.number)
    if other is None or other.number != part.number:
        return None
    return other


def _reads_alike(field: Descriptor, other: Descriptor) -> bool:
    """Whether ``other`` gives the same value as ``field`` for each message that the proto of ``field`` writes."""
    if _type_of(field) != _type_of(other):
        return False
    if field.has_presence and not other.has_presence:
        return False
    # A oneof may gain or lose a field that the other proto lacks.
    in_both = set(field.containing_type.fields_by_number) & set(other.containing_type.fields_by_number)
    return _oneof_numbers(field) & in_both == _oneof_numbers(other) & in_both


def _type_of(field: Descriptor) -> tuple[object, ...]:
    """Returns everything about a field's type that affects the value that a reader gets."""
    default = None if field.is_repeated else repr(field.default_value)  # a NaN does not equal itself
    is_closed_enum = field.enum_type is not None and field.enum_type.is_closed
    is_checked_text = field.type == field.TYPE_STRING and _requires_utf8(field)
    return field.type, field.is_repeated, is_map(field), default, is_closed_enum, is_checked_text


def _oneof_numbers(field: Descriptor) -> set[int]:
    """Returns the numbers of a field and of those that it displaces."""
    if field.containing_oneof is None:
        return {field.number}
    return {each.number for each in field.containing_oneof.fields}


def _requires_utf8(field: Descriptor) -> bool:
    """Tries an invalid string, because descriptors do not expose this difference between proto2 and proto3."""
    try:
        GetMessageClass(field.containing_type).FromString(length_delimited(field.number, b"\xff"))
    except DECODE_ERRORS:
        return True
    return False
