"""Reads and writes a service's messages as JSON. The mapping is protobuf's, which this module makes stricter."""

import json
import math
import re
from codecs import BOM_UTF8
from collections import Counter
from typing import Any

from google.protobuf import json_format

from paxos_rsm.servicer.schema import Descriptor, is_map

BASE64 = re.compile(r"[-\w+/\r\n]*+=?=?[\r\n]*", re.ASCII)
"""Either alphabet, with or without padding and line breaks."""
OWN_FORMS = {
    f"google/protobuf/{name}.proto" for name in ("wrappers", "timestamp", "duration", "field_mask", "struct", "any")
}  # fmt: skip
"""The files of the types that JSON does not write as an object of their fields."""
OUTER_FIELDS = re.compile(r"^(Failed to parse \S+ field: )+")
"""Each enclosing field adds this to an error, and would hide the cause."""
REASON_CHARS_MAX = 400


def request_from_json(data: bytes, request_type: Any, *, ignores_unknown: bool = False) -> bytes:
    """Returns the serialized message. No text at all means an empty one. Raises ValueError with the cause."""
    if not data.removeprefix(BOM_UTF8).strip():
        return b""
    try:
        value = json.loads(data, object_pairs_hook=_object_of, parse_constant=_finite, parse_float=_finite)
        return request_from_value(value, request_type, ignores_unknown=ignores_unknown)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
    except ValueError as error:
        # A second line lists fields, which could be those of any proto in this process.
        raise ValueError(str(error)[:REASON_CHARS_MAX].partition("\n")[0]) from None


def request_from_value(value: Any, request_type: Any, *, ignores_unknown: bool = False) -> bytes:
    """Like :func:`request_from_json`, for JSON that has been parsed."""
    descriptor = request_type.DESCRIPTOR
    try:
        _require_exact(value, descriptor)
        message = json_format.ParseDict(value, request_type(), ignores_unknown, descriptor.file.pool)
        return message.SerializeToString(deterministic=True)  # type: ignore[no-any-return]
    except Exception as error:  # protobuf raises many kinds, even SystemError
        raise ValueError(OUTER_FIELDS.sub(r"\1", str(error))) from None


def response_as_json(data: bytes, response_type: Any) -> bytes:
    """Raises ValueError if JSON cannot express the message, such as a Timestamp after the year 9999."""
    try:
        value = json_format.MessageToDict(response_type.FromString(data))
        return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()
    except Exception as error:
        raise ValueError(str(error)[:REASON_CHARS_MAX]) from None


def _object_of(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(found := dict(pairs)) < len(pairs):
        [(name, _)] = Counter(name for name, _ in pairs).most_common(1)
        raise ValueError(f"{name!r} is given twice")
    return found


def _finite(text: str) -> float:
    if not math.isfinite(number := float(text)):
        raise ValueError(f"{text} is not a finite number")
    return number


def _require_exact(value: Any, message: Descriptor) -> None:
    """Raises ValueError for a value that protobuf would take although it is wrong, such as [] for a message."""
    if message.file.name == "google/protobuf/wrappers.proto":
        _require_exact_field(value, message.fields[0])
    elif message.full_name == "google.protobuf.Any" and isinstance(value, dict) and "@type" in value:
        message = message.file.pool.FindMessageTypeByName(str(value["@type"]).rpartition("/")[2])
        _require_exact(value.get("value") if message.file.name in OWN_FORMS else value, message)
    elif message.file.name not in OWN_FORMS or message.name == "Any":
        if not isinstance(value, dict):
            raise ValueError(f"{message.name} needs a JSON object")
        for field in message.fields if value else ():
            if field.name != field.json_name and field.name in value and field.json_name in value:
                raise ValueError(f"{field.name} is given twice")
            given = value.get(field.json_name, value.get(field.name))
            if isinstance(given, dict) and is_map(field):
                for each in given.values():
                    _require_exact_field(each, field.message_type.fields_by_name["value"])
            elif isinstance(given, list) and field.is_repeated and not is_map(field):
                for each in given:
                    _require_exact_field(each, field)
            elif given is not None and not field.is_repeated:
                _require_exact_field(given, field)


def _require_exact_field(value: Any, field: Descriptor) -> None:
    if field.message_type is not None:
        _require_exact(value, field.message_type)
    elif field.type == field.TYPE_BYTES and not (isinstance(value, str) and BASE64.fullmatch(value)):
        raise ValueError(f"{value!r:.40} in the field {field.name} is not base64")
    elif isinstance(value, int | float) and not _fits(value, field):
        raise ValueError(f"{json.dumps(value):.40} does not fit the field {field.name}")


def _fits(number: float, field: Descriptor) -> bool:
    if isinstance(number, bool) or field.type in (field.TYPE_FLOAT, field.TYPE_DOUBLE):
        return isinstance(number, bool) is (field.type == field.TYPE_BOOL)
    if field.enum_type is not None:
        return number % 1 == 0 and -(2**31) <= number < 2**31
    return isinstance(number, int) or abs(number) < 2**53  # a larger float has lost digits
