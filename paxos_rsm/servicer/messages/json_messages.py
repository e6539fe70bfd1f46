"""Reads and writes a service's messages as JSON. The mapping is protobuf's, which this module makes stricter."""

import json
import logging
import math
import re
from codecs import BOM_UTF8
from collections import Counter
from contextlib import suppress
from typing import Any

from google.protobuf import json_format

from paxos_rsm.servicer.messages.schema import Descriptor, is_map
from paxos_rsm.util import json_values

log = logging.getLogger("paxos_rsm.servicer.json_messages")  # operators filter by this name

BASE64 = re.compile(r"[-\w+/\r\n]*+=?=?[\r\n]*", re.ASCII)
"""Either alphabet, with or without padding and line breaks."""
OWN_FORMS = {
    f"google/protobuf/{name}.proto" for name in ("wrappers", "timestamp", "duration", "field_mask", "struct", "any")
}  # fmt: skip
"""The files of the types that JSON does not write as an object of their fields."""
TIMESTAMP = re.compile(r"[^T]*+T[\d:]*+(\.\d*+)?(Z|[-+]\d\d?:\d\d?\s*)")
"""Protobuf would misread an exponent in the seconds, and does not say that the time zone is missing."""
REASON_CHARS_MAX = 400
IGNORED = (
    "a JSON request has %.200a, which this member's proto lacks, so the call runs without it. If you have renamed it, "
    "keep its old JSON name (docs/reference/state-machines.md#changes-that-need-no-new-version)"
)
IGNORED_MAX = 100
"""Maximum number of ignored names that a process logs."""
_ignored: set[int] = set()
"""The hashes of the logged names, which can be long."""


def request_from_json(data: bytes, request_type: Any, *, ignores_unknown: bool = False) -> bytes:
    """Returns the serialized message. No text at all means an empty one. Raises ValueError with the cause."""
    if not data.removeprefix(BOM_UTF8).strip():
        return b""
    try:
        value = _DECODER.decode(data.decode(json.detect_encoding(data), "surrogatepass"))
        return request_from_value(value, request_type, ignores_unknown=ignores_unknown)
    except RecursionError:
        raise ValueError(json_values.TOO_DEEP) from None
    except ValueError as error:
        # A second line lists fields, which could be those of any proto in this process.
        raise ValueError(str(error)[:REASON_CHARS_MAX].partition("\n")[0]) from None


def request_from_value(value: Any, request_type: Any, *, ignores_unknown: bool = False) -> bytes:
    """Like :func:`request_from_json`, for JSON that has been parsed."""
    descriptor = request_type.DESCRIPTOR
    unknown: list[str] = []
    try:
        value = _exact(value, descriptor, unknown)
        message = json_format.ParseDict(value, request_type(), ignores_unknown, descriptor.file.pool)
        data: bytes = message.SerializeToString(deterministic=True)
    except Exception as error:  # protobuf raises many kinds, even SystemError
        raise ValueError(json_values.cause_of(error)) from None
    for name in unknown if ignores_unknown else ():
        if len(_ignored) < IGNORED_MAX and hash(name) not in _ignored:
            _ignored.add(hash(name))
            log.warning(IGNORED, name)
    return data


def response_as_json(data: bytes, response_type: Any) -> bytes:
    """Raises ValueError if JSON cannot express the message, such as a Timestamp after the year 9999."""
    try:
        value = json_format.MessageToDict(response_type.FromString(data))
        return _ENCODER.encode(value).encode()
    except Exception as error:
        raise ValueError(str(error)[:REASON_CHARS_MAX]) from None


def _object_of(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(found := dict(pairs)) < len(pairs):
        [(name, _)] = Counter(name for name, _ in pairs).most_common(1)
        raise ValueError(f"{name!r} is given twice")
    return found


def _finite(text: str) -> float:
    if not math.isfinite(number := json_values.number_of(text)):
        raise ValueError(f"{text} is not a finite number")
    return number


_DECODER = json.JSONDecoder(object_pairs_hook=_object_of, parse_constant=_finite, parse_float=_finite)
_ENCODER = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"))


def _exact(value: Any, message: Descriptor, unknown: list[str]) -> Any:
    """Returns the value for protobuf's parser, and appends the names that the proto lacks to ``unknown``.

    Raises ValueError for a value that protobuf would take although it is wrong, such as [] for a message.
    """
    if message.file.name in OWN_FORMS:
        return _exact_own_form(value, message, unknown)
    if not isinstance(value, dict):
        raise ValueError(f"{message.name} needs a JSON object")
    exact, fields = {}, json_values.fields_of(message)
    for name, given in value.items():
        exact[name] = given
        if (field := fields.get(name)) is None and name.startswith("["):
            with suppress(KeyError):
                field = message.file.pool.FindExtensionByName(name[1:-1])
        if field is None:
            unknown.append(f"{message.full_name}.{name}")
        elif name == field.name and name != field.json_name and field.json_name in value:
            raise ValueError(f"{name} is given twice")
        elif not field.is_repeated:
            if given is not None:
                exact[name] = _exact_field(given, field, unknown)
        elif isinstance(given, dict) and is_map(field):
            keys, values = field.message_type.fields
            exact[name] = {
                json_values.exact_scalar(key, keys): _exact_field(given[key], values, unknown)
                for key in given
            }
        elif isinstance(given, list) and not is_map(field):
            exact[name] = [_exact_field(each, field, unknown) for each in given]
    return exact


def _exact_own_form(value: Any, message: Descriptor, unknown: list[str]) -> Any:
    if message.file.name == "google/protobuf/wrappers.proto":
        return _exact_field(value, message.fields[0], unknown)
    if message.name == "Duration":
        return json_values.exact_duration(value)
    if message.name == "Timestamp" and not TIMESTAMP.fullmatch(str(value)):
        raise ValueError(f"{value!r:.60} is not a Timestamp with a time zone, such as '2027-01-02T03:04:05Z'")
    if message.name == "Any" and not isinstance(value, dict):
        raise ValueError("Any needs a JSON object")
    if message.name != "Any" or "@type" not in value:
        return value
    inner = message.file.pool.FindMessageTypeByName(str(value["@type"]).rpartition("/")[2])
    if inner.file.name in OWN_FORMS:
        return value | {"value": _exact(value["value"], inner, unknown)}
    return value | _exact({name: each for name, each in value.items() if name != "@type"}, inner, unknown)


def _exact_field(value: Any, field: Descriptor, unknown: list[str]) -> Any:
    if field.message_type is not None:
        return _exact(value, field.message_type, unknown)
    if field.type == field.TYPE_BYTES and not (isinstance(value, str) and BASE64.fullmatch(value)):
        raise ValueError(f"{value!r:.40} in the field {field.name} is not base64")
    if json_values.is_enum_name(value, field) and value not in field.enum_type.values_by_name:
        unknown.append(f"{field.enum_type.full_name}.{value}")
    return json_values.exact_scalar(value, field)
