"""``-w json``: responses in etcdctl's JSON format, so that scripts written for etcdctl work.

Bytes are in base64. A key or value that is text is also added as text: ``"key": "Zm9v", "key_text": "foo"``.
"""

import json
from binascii import b2a_base64
from typing import Any

from google.protobuf.message import Message

from paxos_rsm.cli.answers.ids import with_hex_ids
from paxos_rsm.cli.output import Style
from paxos_rsm.v1 import kv_pb2 as pb
from paxos_rsm.v1 import lease_pb2, watch_pb2

ALSO_AS_TEXT = {"key": "key_text", "value": "value_text"}


def line(answer: Message, hex_ids: bool = False, style: Style | None = None, /, **more: object) -> bytes:
    shown = {**as_json(answer), **more}
    if style is not None:
        _drop_unread_values(shown, style)
    shown = with_hex_ids(shown) if hex_ids else shown
    return json.dumps(shown, ensure_ascii=False, check_circular=False, separators=(",", ":")).encode()


def _drop_unread_values(shown: dict[str, Any], style: Style) -> None:
    """Removes ``value_text`` after ``--keys-only``, because a response cannot tell unread values from empty ones."""
    ranges = [shown["responses"][at]["Response"]["ResponseRange"] for at in style.keys_only_at]
    for found in ranges if style.with_value else [shown]:
        for kv in found.get("kvs", ()):
            kv.pop("value_text", None)


def as_json(answer: Message) -> dict[str, Any]:
    """Converts a response. etcdctl has special formats for leases and watches."""
    header = plain(answer.header) if hasattr(answer, "header") else {}
    match answer:
        case pb.LeaseGrantResponse():
            return {**header, "ID": answer.ID, "TTL": answer.TTL, "Error": answer.error}
        case pb.LeaseKeepAliveResponse():
            return {**header, "ID": answer.ID, "TTL": answer.TTL}
        case lease_pb2.LeaseTimeToLiveResponse():
            keys = [_base64(key) for key in answer.keys] or None
            times = {"ttl": answer.TTL, "granted-ttl": answer.grantedTTL}
            return {**header, "id": answer.ID, **times, "keys": keys}
        case lease_pb2.LeaseLeasesResponse():
            return {**header, "leases": [{"id": lease.ID} for lease in answer.leases]}
        case watch_pb2.WatchResponse():
            return {
                "Header": header,
                "Events": [plain(event) for event in answer.events],
                "CompactRevision": answer.compact_revision,
                "Canceled": answer.canceled,
                "Created": answer.created,
            }
        case _:
            return plain(answer)


def plain(message: Message) -> dict[str, Any]:
    """Converts any message, with the names of the wire format. Leaves out zero and empty fields."""
    if type(message) is pb.KeyValue:
        return _key_value(message)
    shown: dict[str, Any] = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if field.is_repeated:
            if value:
                shown[field.name] = [_field_value(each) for each in value]
        elif field.message_type is not None:
            if message.HasField(field.name):
                shown[field.name] = plain(value)
        elif value and field.name in ALSO_AS_TEXT and isinstance(value, bytes):
            _add_bytes(shown, field.name, value)
        elif value:
            shown[field.name] = _field_value(value)
    return shown


def _key_value(kv: pb.KeyValue) -> dict[str, Any]:
    """Avoids the descriptors, because a range may have a hundred thousand keys."""
    shown: dict[str, Any] = {}
    if key := kv.key:
        _add_bytes(shown, "key", key)
    for name in ("create_revision", "mod_revision", "version"):
        if number := getattr(kv, name):
            shown[name] = number
    if value := kv.value:
        _add_bytes(shown, "value", value)
    elif "create_revision" in shown:  # a deleted key has no value at all
        shown["value_text"] = ""
    if lease := kv.lease:
        shown["lease"] = lease
    return shown


def _add_bytes(shown: dict[str, Any], name: str, data: bytes) -> None:
    shown[name] = _base64(data)
    try:
        shown[ALSO_AS_TEXT[name]] = data.decode()
    except UnicodeDecodeError:
        return


def _field_value(value: Any) -> Any:
    if isinstance(value, pb.ResponseOp):
        # Go writes the name of a "oneof" field and, within it, the name of the chosen type.
        kind = value.WhichOneof("response")
        if kind is None:
            return {"Response": None}
        name = "".join(word.capitalize() for word in kind.split("_"))
        return {"Response": {name: plain(getattr(value, kind))}}
    if isinstance(value, Message):
        return plain(value)
    return _base64(value) if isinstance(value, bytes) else value


def _base64(data: bytes) -> str:
    return b2a_base64(data, newline=False).decode("ascii")
