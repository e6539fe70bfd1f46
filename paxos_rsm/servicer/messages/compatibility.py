"""Compares two versions of a proto. The rules are stricter than gRPC's: both must read the same values in a message."""

from collections.abc import Iterator, Mapping

from google.protobuf.message_factory import GetMessageClass

from paxos_rsm.servicer.messages.schema import Descriptor, UserMethod, is_map
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.varint import length_delimited


def lacking(
    wanted: Mapping[str, UserMethod], offered: Mapping[str, UserMethod], *, in_json: bool = False
) -> Iterator[str]:
    """Yields the names of the wanted methods, fields and enum values that are not offered, or have another meaning.

    ``in_json`` also yields those that have another name in JSON.
    """
    yield from wanted.keys() - offered.keys()
    pairs: list[tuple[Descriptor, Descriptor]] = []
    for path in wanted.keys() & offered.keys():
        pairs.append((wanted[path].request_type.DESCRIPTOR, offered[path].request_type.DESCRIPTOR))
        pairs.append((wanted[path].response_type.DESCRIPTOR, offered[path].response_type.DESCRIPTOR))
    for message, other_message in pairs:  # also visits the pairs that it appends
        for field in message.fields:
            other = _counterpart(field, other_message.fields_by_name, other_message.fields_by_number)
            if in_json and other is not None and other.json_name != field.json_name:
                yield field.full_name
            if other is None or not _reads_alike(field, other):
                yield field.full_name
            elif field.enum_type:
                by_name, by_number = other.enum_type.values_by_name, other.enum_type.values_by_number
                for value in field.enum_type.values:
                    if not _counterpart(value, by_name, {} if in_json else by_number):
                        yield f"{field.enum_type.full_name}.{value.name}"
            elif field.message_type and (field.message_type, other.message_type) not in pairs:
                pairs.append((field.message_type, other.message_type))


def _counterpart(
    part: Descriptor, by_name: Mapping[str, Descriptor], by_number: Mapping[int, Descriptor]
) -> Descriptor | None:
    """Returns the field or enum value with the same number. None if it is gone, or its name has another number."""
    other = by_name.get(part.name) or by_number.get(part.number)
    return other if other and other.number == part.number else None


def _reads_alike(field: Descriptor, other: Descriptor) -> bool:
    """Whether ``other`` gives the same value as ``field`` for each message that the proto of ``field`` writes."""
    shared = {*field.containing_type.fields_by_number} & {*other.containing_type.fields_by_number}
    return (
        _type_of(field) == _type_of(other)
        and (other.has_presence or not field.has_presence)
        and _oneof_numbers(field) & shared == _oneof_numbers(other) & shared
    )


def _type_of(field: Descriptor) -> tuple[object, ...]:
    default = None if field.is_repeated else repr(field.default_value)  # a NaN does not equal itself
    is_closed_enum = field.enum_type is not None and field.enum_type.is_closed
    is_checked_text = field.type == field.TYPE_STRING and _requires_utf8(field)
    return field.type, field.is_repeated, is_map(field), default, is_closed_enum, is_checked_text


def _oneof_numbers(field: Descriptor) -> set[int]:
    """Returns the numbers of a field and of those that it displaces."""
    return {each.number for each in (field.containing_oneof.fields if field.containing_oneof else [field])}


def _requires_utf8(field: Descriptor) -> bool:
    """Tries an invalid string, because descriptors do not expose this difference between proto2 and proto3."""
    try:
        GetMessageClass(field.containing_type).FromString(length_delimited(field.number, b"\xff"))
    except DECODE_ERRORS:
        return True
    return False
