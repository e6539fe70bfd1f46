"""Reads and writes a service's messages as JSON. The mapping is protobuf's, which this module makes stricter.

Protobuf's parser accepts some wrong values, and silently changes others. So a request takes three steps:

1. Parse the JSON, and refuse repeated names and numbers that are not finite.
2. Walk it beside its descriptor (``_exact``). Refuse each wrong value, or rewrite it so that protobuf reads it exactly.
3. Let protobuf build the message.
"""

import json
import math
import re
from collections import Counter
from typing import Any

from google.protobuf import json_format

from paxos_rsm.services.messages.schema import Descriptor, is_map
from paxos_rsm.util import json_values
from paxos_rsm.util.text_files import decoded

BASE64 = re.compile(r"[-\w+/\r\n]*+=?=?[\r\n]*", re.ASCII)
"""Either alphabet, with or without padding and line breaks."""
SPECIAL_FORMS = {
    f"google/protobuf/{name}.proto" for name in ("wrappers", "timestamp", "duration", "field_mask", "struct", "any")
}  # fmt: skip
"""The files of the types that JSON does not write as an object of their fields."""
TIMESTAMP = re.compile(r"[^T]*+T[\d:]*+(\.\d*+)?(Z|[-+]\d\d?:\d\d?\s*)")
"""Protobuf would misread an exponent in the seconds, and does not say that the time zone is missing."""
REASON_CHARS_MAX = 400
"""Maximum characters of an error's text, which may quote the request."""


def request_from_json(data: bytes, request_type: Any) -> bytes:
    """Returns the serialized message. No text at all means an empty one. Raises ValueError with the cause."""
    text = decoded(data)
    if not text.strip():
        return b""
    try:
        value = _DECODER.decode(text)
        return request_from_value(value, request_type)
    except RecursionError:
        raise ValueError(json_values.TOO_DEEP) from None
    except ValueError as error:
        # A second line lists fields, which could be those of any proto in this process.
        first_line, _, _ = str(error)[:REASON_CHARS_MAX].partition("\n")
        raise ValueError(first_line) from None


def request_from_value(value: Any, request_type: Any) -> bytes:
    """Like :func:`request_from_json`, for JSON that has been parsed."""
    descriptor = request_type.DESCRIPTOR
    try:
        value = _exact(value, descriptor)
        message = json_format.ParseDict(value, request_type(), descriptor_pool=descriptor.file.pool)
        data: bytes = message.SerializeToString(deterministic=True)
    except Exception as error:  # protobuf raises many kinds, even SystemError
        raise ValueError(json_values.cause_of(error)) from None
    return data


def response_as_json(data: bytes, response_type: Any) -> bytes:
    """Raises ValueError if JSON cannot express the message, such as a Timestamp after the year 9999."""
    try:
        value = json_format.MessageToDict(response_type.FromString(data))
        return _ENCODER.encode(value).encode()
    except Exception as error:
        raise ValueError(str(error)[:REASON_CHARS_MAX]) from None


def _object_of(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        [(name, _)] = Counter(name for name, _ in pairs).most_common(1)
        raise ValueError(f"{name!r} is given twice")
    return found


def _finite(text: str) -> float:
    number = json_values.number_of(text)
    if not math.isfinite(number):
        raise ValueError(f"{text} is not a finite number")
    return number


_DECODER = json.JSONDecoder(object_pairs_hook=_object_of, parse_constant=_finite, parse_float=_finite)
_ENCODER = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"))


def _exact(value: Any, message: Descriptor) -> Any:
    """Returns the value for protobuf's parser, which refuses the names that the proto lacks.

    Raises ValueError for a value that protobuf would take although it is wrong, such as [] for a message.
    """
    if message.file.name in SPECIAL_FORMS:
        return _exact_special_form(value, message)
    if not isinstance(value, dict):
        raise ValueError(f"{message.name} needs a JSON object")
    fields = json_values.fields_of(message)
    exact = dict(value)
    for name, given in value.items():
        field = fields.get(name) or _extension_named(name, message)
        if field is None:
            continue
        if name == field.name and name != field.json_name and field.json_name in value:
            raise ValueError(f"{name} is given twice")  # in both spellings
        if field.is_repeated:
            exact[name] = _exact_repeated(given, field)
        elif given is not None:
            exact[name] = _exact_field(given, field)
    return exact


def _extension_named(name: str, message: Descriptor) -> Descriptor | None:
    """JSON writes an extension as its full name in brackets."""
    if not name.startswith("["):
        return None
    try:
        return message.file.pool.FindExtensionByName(name[1:-1])
    except KeyError:
        return None


def _exact_repeated(value: Any, field: Descriptor) -> Any:
    """Like :func:`_exact`, for a map or a list. Protobuf itself refuses a container of the wrong kind."""
    if isinstance(value, dict) and is_map(field):
        key_field, item_field = field.message_type.fields
        return {
            json_values.exact_scalar(key, key_field): _exact_field(item, item_field)
            for key, item in value.items()
        }
    if isinstance(value, list) and not is_map(field):
        return [_exact_field(item, field) for item in value]
    return value


def _exact_special_form(value: Any, message: Descriptor) -> Any:
    """Like :func:`_exact`, for a type from SPECIAL_FORMS."""
    if message.file.name == "google/protobuf/wrappers.proto":
        return _exact_field(value, message.fields[0])
    if message.name == "Duration":
        return json_values.exact_duration(value)
    if message.name == "Any":
        return _exact_any(value, message)
    if message.name == "Timestamp" and not TIMESTAMP.fullmatch(str(value)):
        raise ValueError(f"{value!r:.60} is not a Timestamp with a time zone, such as '2027-01-02T03:04:05Z'")
    return value


def _exact_any(value: Any, message: Descriptor) -> Any:
    """An Any has the fields of its message beside ``@type``, or a special form under ``value``."""
    if not isinstance(value, dict):
        raise ValueError("Any needs a JSON object")
    if "@type" not in value:
        return value
    _, _, type_name = str(value["@type"]).rpartition("/")
    inner = message.file.pool.FindMessageTypeByName(type_name)
    if inner.file.name in SPECIAL_FORMS:
        unknown_names = value.keys() - {"@type", "value"}
        if unknown_names:  # protobuf would ignore them
            raise ValueError(f"an Any with a {inner.name} has no field named {min(unknown_names)!r}")
        return value | {"value": _exact(value["value"], inner)}
    inner_fields = {name: each for name, each in value.items() if name != "@type"}
    return value | _exact(inner_fields, inner)


def _exact_field(value: Any, field: Descriptor) -> Any:
    """Like :func:`_exact`, for one value of a field."""
    if field.message_type is not None:
        return _exact(value, field.message_type)
    if field.type == field.TYPE_BYTES and not (isinstance(value, str) and BASE64.fullmatch(value)):
        raise ValueError(f"{value!r:.40} in the field {field.name} is not base64")
    return json_values.exact_scalar(value, field)
