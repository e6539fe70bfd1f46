"""``-w json``: responses in etcdctl's JSON format, so that scripts written for etcdctl work.

Bytes are in base64. A key or value that is text is also added as text: ``"key": "Zm9v", "key_text": "foo"``.
"""

import base64
import json
from contextlib import suppress
from typing import Any

from google.protobuf.message import Message

from paxos_rsm._proto import kv_pb2 as pb
from paxos_rsm._proto import lease_pb2, watch_pb2
from paxos_rsm.cli.answers.ids import with_hex_ids
from paxos_rsm.cli.output import Style

ALSO_AS_TEXT = frozenset({"key", "value"})


def line(answer: Message, hex_ids: bool = False, style: Style | None = None, /, **more: object) -> bytes:
    shown = {**as_json(answer), **more}
    if style is not None:
        _drop_unread_values(shown, style)
    shown = with_hex_ids(shown) if hex_ids else shown
    return json.dumps(shown, ensure_ascii=False, separators=(",", ":")).encode()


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
    shown: dict[str, Any] = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if field.is_repeated:
            if value:
                shown[field.name] = [_field_value(each) for each in value]
        elif field.message_type is not None:
            if message.HasField(field.name):
                shown[field.name] = plain(value)
        elif value:
            shown[field.name] = _field_value(value)
            if field.name in ALSO_AS_TEXT and isinstance(value, bytes):
                with suppress(UnicodeDecodeError):
                    shown[f"{field.name}_text"] = value.decode("utf-8")
        elif field.name == "value" and "create_revision" in shown:  # a deleted key has no value at all
            shown["value_text"] = ""
    return shown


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
    return base64.b64encode(data).decode("ascii")
