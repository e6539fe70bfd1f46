"""Reads and writes a service's messages as JSON. The mapping is protobuf's, but nothing is guessed or dropped."""

import json
import re
from collections import Counter
from typing import Any, NoReturn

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
    if not data.removeprefix(b"\xef\xbb\xbf").strip():
        return b""
    try:
        value = json.loads(data, object_pairs_hook=_object_of, parse_constant=_refuse_constant)
        return request_from_value(value, request_type, ignores_unknown=ignores_unknown)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
    except (
        ValueError
    ) as error:  # its second line lists fields, which could be those of any proto in this process
        raise ValueError(str(error)[:REASON_CHARS_MAX].partition("\n")[0]) from None


def request_from_value(value: Any, request_type: Any, *, ignores_unknown: bool = False) -> bytes:
    """Like :func:`request_from_json`, for JSON that has been parsed."""
    descriptor = request_type.DESCRIPTOR
    try:
        message = json_format.ParseDict(value, request_type(), ignores_unknown, descriptor.file.pool)
        _require_exact(value, descriptor)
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


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} needs quotes")


def _require_exact(value: Any, message: Descriptor) -> None:
    """Raises ValueError where protobuf has taken a value that it should have refused, such as [] for a message."""
    if message.full_name == "google.protobuf.Any" and value:
        message = message.file.pool.FindMessageTypeByName(value["@type"].rpartition("/")[2])
        _require_exact(value["value"] if message.file.name in OWN_FORMS else value, message)
    elif message.file.name == "google/protobuf/wrappers.proto":
        _require_exact_field(value, message.fields[0])
    elif message.file.name not in OWN_FORMS:
        if not isinstance(value, dict):
            raise ValueError(f"{message.name} needs a JSON object")
        for field in message.fields if value else ():
            if field.name != field.json_name and field.name in value and field.json_name in value:
                raise ValueError(f"{field.name} is given twice")
            if (given := value.get(field.json_name, value.get(field.name))) is None:
                continue
            if is_map(field):
                items, kind = given.values(), field.message_type.fields_by_name["value"]
            else:
                items, kind = given if field.is_repeated else [given], field
            for each in items:
                _require_exact_field(each, kind)


def _require_exact_field(value: Any, field: Descriptor) -> None:
    if field.message_type is not None:
        _require_exact(value, field.message_type)
    elif field.type == field.TYPE_BYTES and not BASE64.fullmatch(value):
        raise ValueError(f"{value[:40]!r} in the field {field.name} is not base64")
    elif (type(value) is bool and field.type != field.TYPE_BOOL) or (
        type(value) is float and field.enum_type is not None
    ):
        raise ValueError(f"{json.dumps(value)} does not fit the field {field.name}")
