"""Turns real bytes into invalid ones by editing bytes or protobuf fields.

Edits of fields correct the lengths around them. All choices come from a ``Random``, so a seed gives the same inputs
on every machine.
"""

from typing import NamedTuple

from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.varint import varint

INTERESTING = (
    0,
    1,
    2,
    0x7F,
    0x80,
    0xFF,
    0x3FFF,
    0x4000,
    0xFFFF,
    1 << 20,
    (1 << 31) - 1,
    1 << 31,
    (1 << 32) - 1,
    1 << 32,
    (1 << 63) - 1,
    1 << 63,
    (1 << 64) - 2,
    (1 << 64) - 1,
)
"""Numbers that often cause errors as a length, a slot or an enumeration."""

BLOWN_FIELDS = 30_000
FIELDS_MAX = 40
DEPTH_MAX = 160

VARINT, FIXED64, BYTES, FIXED32 = 0, 1, 2, 5
FIXED_BYTES = {FIXED64: 8, FIXED32: 4}


# ---- bytes ---------------------------------------------------------------------------------------------------


def _flip(rng, data, _other):
    out = bytearray(data)
    for _ in range(rng.choice((1, 1, 1, 2, 8))):
        out[rng.randrange(len(out))] ^= 1 << rng.randrange(8)
    return bytes(out)


def _set(rng, data, _other):
    at = rng.randrange(len(data))
    return (
        data[:at] + rng.choice((b"\0", b"\1", b"\x7f", b"\x80", b"\xff", rng.randbytes(1))) + data[at + 1 :]
    )


def _truncate(rng, data, _other):
    return data[: rng.randrange(len(data))]


def _drop(rng, data, _other):
    at = rng.randrange(len(data))
    return data[:at] + data[at + rng.randint(1, 1 + min(16, len(data) - at)) :]


def _insert(rng, data, _other):
    at = rng.randint(0, len(data))
    new = rng.randbytes(rng.randint(1, 8)) if rng.random() < 0.7 else bytes(rng.randint(1, 600))
    return data[:at] + new + data[at:]


def _repeat(rng, data, _other):
    at = rng.randrange(len(data))
    part = data[at : at + rng.randint(1, 40)]
    if rng.random() < 0.05:
        return data[:at] + part[:1] * 4_000 + data[at:]  # deep nesting, if this is a bracket
    return data[:at] + part * rng.randint(2, 5) + data[at + len(part) :]


def _splice(rng, data, other):
    return data[: rng.randint(0, len(data))] + other[rng.randint(0, len(other)) :]


def _number(rng, data, _other):
    """Overwrites 2, 4 or 8 bytes with a length that often causes errors, in either byte order."""
    size = rng.choice((2, 4, 4, 8))
    at = rng.randrange(len(data))
    number = rng.choice(INTERESTING) if rng.random() < 0.7 else rng.randrange(len(data) + 9)
    order = "big" if rng.random() < 0.5 else "little"
    new = (number % (1 << 8 * size)).to_bytes(size, "big" if order == "big" else "little")
    return data[:at] + new + data[at + size :]


_BYTE_EDITS = (_flip, _flip, _set, _truncate, _drop, _insert, _repeat, _splice, _number)


def edit_bytes(rng, data, other):
    """Makes one random edit, whatever the bytes mean."""
    return rng.choice(_BYTE_EDITS)(rng, data, other) if data else rng.randbytes(rng.randint(0, 12))


# ---- protobuf ------------------------------------------------------------------------------------------------


class Field(NamedTuple):
    """One field of a message. The value is an int if the wire type is VARINT, otherwise bytes."""

    number: int
    wire_type: int
    value: int | bytes


def fields_of(data):
    """Returns the fields of a message. Returns None if it is invalid, or has a group or too many fields."""
    try:
        found = UnknownFieldSet(Empty.FromString(data))
    except DECODE_ERRORS:
        return None
    if len(found) > FIELDS_MAX:
        return None
    fields = []
    for each in found:
        value = each.data
        if each.wire_type in FIXED_BYTES:
            value = value.to_bytes(FIXED_BYTES[each.wire_type], "little")
        elif not isinstance(value, int | bytes):
            return None
        fields.append(Field(each.field_number, each.wire_type, value))
    return fields


def join_fields(fields):
    """Encodes the fields as a message."""
    return b"".join([_joined(field) for field in fields])


def _joined(field):
    tag = varint(field.number << 3 | field.wire_type)
    value = field.value
    if isinstance(value, int):
        return tag + varint(value % 2**64)
    return tag + (varint(len(value)) if field.wire_type == BYTES else b"") + value


def edit_fields(rng, data, other, depth=0):
    """Edits one field, here or in a nested message. Edits bytes if there are no fields."""
    fields = fields_of(data)
    if fields is None or (not fields and depth):
        return edit_bytes(rng, data, other)
    if not fields:
        return join_fields([_new_field(rng)])
    at = rng.randrange(len(fields))
    field = fields[at]
    if isinstance(field.value, bytes) and field.wire_type == BYTES and depth < 8 and rng.random() < 0.65:
        fields[at] = field._replace(value=edit_fields(rng, field.value, other, depth + 1))
    else:
        fields[at : at + 1] = _edited(rng, field, fields, other)
    return join_fields(fields)


def _edited(rng, field, fields, other):
    match rng.randrange(9):
        case 0:
            return []
        case 1:
            return [field] * rng.randint(2, 4)  # for a single field, the last value counts
        case 2:
            return [field._replace(number=rng.choice((1, 2, 3, 4, 5, 6, 7, 8, 15, 64, 99, (1 << 29) - 1)))]
        case 3:
            return [field, rng.choice(fields)]
        case 4:
            return [field, rng.choice(fields_of(other) or [_new_field(rng)])]
        case 5:
            return [field, _new_field(rng)]
        case 6 if isinstance(field.value, bytes):
            return [_nested(field, rng.choice((2, 3, 33, 99, 101, DEPTH_MAX)))]
        case _:
            if isinstance(field.value, int):
                near = field.value + rng.choice((-1, 1))
                return [field._replace(value=rng.choice((*INTERESTING, near)) % (1 << 64))]
            return [_new_field(rng)._replace(number=field.number)]


def _new_field(rng):
    number = rng.randint(1, 16)
    match rng.randrange(5):
        case 0 | 1:
            return Field(number, VARINT, rng.choice(INTERESTING))
        case 2:
            return Field(number, FIXED64, rng.randbytes(8))
        case 3:
            return Field(number, BYTES, b"")
        case _:
            return Field(number, BYTES, rng.randbytes(rng.randint(0, 12)))


def _nested(field, depth):
    """Nests the field in itself ``depth`` times."""
    for _ in range(depth):
        field = field._replace(wire_type=BYTES, value=_joined(field))
    return field


def blown(rng, data):
    """Repeats a field many thousand times, here or in a nested message."""
    fields = fields_of(data)
    if not fields:
        return data * (BLOWN_FIELDS // (len(data) + 1) + 1)
    at = rng.randrange(len(fields))
    field = fields[at]
    inner = fields_of(field.value) if isinstance(field.value, bytes) else None
    if inner and isinstance(field.value, bytes) and rng.random() < 0.7:
        fields[at] = field._replace(value=blown(rng, field.value))
        return join_fields(fields)
    if rng.random() < 0.5:
        field = field._replace(wire_type=BYTES, value=b"")
    fields[at : at + 1] = [field] * min(BLOWN_FIELDS, 1 + (1 << 20) // (len(_joined(field)) + 1))
    return join_fields(fields)


# ---- all of it -----------------------------------------------------------------------------------------------


def mutated(rng, data, other, *, is_proto):
    """Makes one to four edits of ``data``. ``other`` is a second real input, for mixtures of both."""
    for _ in range(rng.choice((1, 1, 1, 2, 3, 4))):
        edit = edit_fields if is_proto and rng.random() < 0.6 else edit_bytes
        data = edit(rng, data, other)
    return data
