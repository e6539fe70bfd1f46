"""Prepares values of JSON for protobuf's parser, which would read some of them as other values.

Connect calls, etcd's JSON API and ``paxos-rsm call`` all parse JSON with :func:`number_of`, and pass each scalar
through :func:`exact_scalar`. Integers are exact. Floats and Durations get the nearest value that they can hold.
"""

import json
import math
import re
import struct
from contextlib import suppress
from decimal import Decimal
from functools import cache
from typing import Any

from google.protobuf.descriptor import FieldDescriptor as Field

INTEGERS = {Field.CPPTYPE_INT32, Field.CPPTYPE_INT64, Field.CPPTYPE_UINT32, Field.CPPTYPE_UINT64}
ENUM = Field.CPPTYPE_ENUM
QUOTED_NUMBER = re.compile(r"\s*+[-+]?\d[\d_]*+\s*+")
FLOAT = struct.Struct("<f")
NUMBER_MAX = 2**64
"""No integer or Duration is larger. Writing out a much larger number would take long."""
OUTER_FIELDS = re.compile(r"^(Failed to parse \S+ field: )+")
"""Each enclosing field adds this to an error, and would hide the cause."""
TOO_DEEP = "it is nested too deeply"


class _WrittenNumber(float):
    """A float that remembers its text, because it may have lost digits."""

    __slots__ = ("text",)
    text: str

    def __repr__(self) -> str:
        return self.text


def number_of(text: str) -> float:
    """Reads a number with a point or an exponent, as ``parse_float`` of a JSON decoder."""
    number = float(text)
    if not number.is_integer():
        return number  # no integer field accepts it
    written = _WrittenNumber(number)
    written.text = text
    return written


@cache
def fields_of(message: Any) -> dict[str, Any]:
    """Returns the fields of a message's descriptor by each name that JSON may use."""
    return {**message.fields_by_name, **{field.json_name: field for field in message.fields}}


def exact_scalar(value: Any, field: Any) -> Any:
    """Returns a value that protobuf reads as the one that was named. Raises ValueError if the field cannot hold it.

    Values of other wrong types stay as they are, for protobuf's own errors.
    """
    kind = field.cpp_type
    if kind == Field.CPPTYPE_STRING:
        if field.type == Field.TYPE_BYTES and type(value) is str:
            # Protobuf uses urlsafe_b64decode, which is going to discard + and /. It also pads by the length.
            return value.replace("+", "-").replace("/", "_").replace("\r", "").replace("\n", "")
        return value
    if kind in INTEGERS and (type(value) is int or (type(value) is str and value.isdecimal())):
        return value
    if kind == Field.CPPTYPE_BOOL or not isinstance(value, str | int | float) or is_enum_name(value, field):
        return value
    if type(value) is not bool:
        with suppress(ArithmeticError, ValueError):
            return _integer(value, kind) if kind in INTEGERS or kind == ENUM else _float(value, kind)
    shown = repr(value) if isinstance(value, float) else json.dumps(value)
    hint = ""
    if kind in INTEGERS and type(value) is _WrittenNumber:
        hint = ". Write a large integer in full, without a point"
    raise ValueError(f"{shown:.40} does not fit the field {field.name}{hint}")


def is_enum_name(value: Any, field: Any) -> bool:
    """Whether a value is text for an enum, and not a quoted number."""
    return field.cpp_type == ENUM and type(value) is str and not QUOTED_NUMBER.fullmatch(value)


def _integer(value: str | float, kind: int) -> int:
    limit = 2**31 if kind == ENUM else NUMBER_MAX
    number = Decimal(str(value))
    if not -limit <= number < limit:
        raise ValueError
    whole = int(number)
    if whole != number:
        raise ValueError
    if isinstance(value, float) and value != whole:  # the sender's float has probably lost digits, too
        raise ValueError
    return whole


def _float(value: str | float, kind: int) -> str | float:
    number = float(value)
    if math.isfinite(number):
        # JSON writes the largest float as a little more than it is, which protobuf would refuse.
        return FLOAT.unpack(FLOAT.pack(number))[0] if kind == Field.CPPTYPE_FLOAT else number
    if any(map(str.isdigit, str(value))):
        raise OverflowError
    return value  # such as "Infinity"


def exact_duration(value: Any) -> str:
    """Rewrites a Duration in plain decimals, because protobuf reads ``2.5e-05s`` as 2 s. Raises ValueError."""
    with suppress(ArithmeticError):
        if (
            type(value) is str
            and value.endswith("s")
            and -NUMBER_MAX < (seconds := Decimal(value[:-1])) < NUMBER_MAX
        ):
            return f"{seconds:.9f}s"
    raise ValueError(f"{value!r:.40} is not a Duration, such as '1.5s'")


def cause_of(error: Exception) -> str:
    """Returns why JSON was refused, with only the innermost of the enclosing fields."""
    text = OUTER_FIELDS.sub(r"\1", str(error))
    # Protobuf has no class for this error.
    return TOO_DEEP if isinstance(error, RecursionError) or "Message too deep" in text else text
