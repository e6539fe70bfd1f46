"""The methods of the JSON API, and the conversion between JSON and messages, independently of HTTP.

The JSON is protobuf's mapping in the form of etcd's gateway: original field names, no default values, unknown fields
ignored. As in etcd, two things are stricter than in protobuf: bytes must be valid base64, so that a key that was not
encoded is refused, and enumerations must have valid names.
"""

import asyncio
import binascii
import json
import re
from collections.abc import AsyncIterator, Mapping
from typing import Any

from google.protobuf import json_format
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from paxos_rsm.codec.services import message_types, method_of
from paxos_rsm.server.etcd.services import names_of
from paxos_rsm.server.rpc import StatusError
from paxos_rsm.structs import frozen
from paxos_rsm.wire.codes import StatusCode

LINE_BREAKS = {ord("\r"): None, ord("\n"): None}

ROUTES = {
    "kv/range": "KV/Range",
    "kv/put": "KV/Put",
    "kv/deleterange": "KV/DeleteRange",
    "kv/txn": "KV/Txn",
    "kv/compaction": "KV/Compact",
    "watch": "Watch/Watch",
    "lease/grant": "Lease/LeaseGrant",
    "lease/keepalive": "Lease/LeaseKeepAlive",
    "lease/revoke": "Lease/LeaseRevoke",
    "lease/timetolive": "Lease/LeaseTimeToLive",
    "lease/leases": "Lease/LeaseLeases",
    # Older paths of etcd for these three.
    "kv/lease/revoke": "Lease/LeaseRevoke",
    "kv/lease/timetolive": "Lease/LeaseTimeToLive",
    "kv/lease/leases": "Lease/LeaseLeases",
    "cluster/member/add": "Cluster/MemberAdd",
    "cluster/member/remove": "Cluster/MemberRemove",
    "cluster/member/update": "Cluster/MemberUpdate",
    "cluster/member/promote": "Cluster/MemberPromote",
    "cluster/member/list": "Cluster/MemberList",
    "maintenance/alarm": "Maintenance/Alarm",
    "maintenance/status": "Maintenance/Status",
    "maintenance/defragment": "Maintenance/Defragment",
    "maintenance/hash": "Maintenance/Hash",
    "maintenance/hashkv": "Maintenance/HashKV",  # not in etcd 3.4
    "maintenance/snapshot": "Maintenance/Snapshot",
    "maintenance/transfer-leadership": "Maintenance/MoveLeader",
    "maintenance/downgrade": "Maintenance/Downgrade",
    "auth/enable": "Auth/AuthEnable",
    "auth/disable": "Auth/AuthDisable",
    "auth/status": "Auth/AuthStatus",
    "auth/authenticate": "Auth/Authenticate",
    "auth/user/add": "Auth/UserAdd",
    "auth/user/get": "Auth/UserGet",
    "auth/user/list": "Auth/UserList",
    "auth/user/delete": "Auth/UserDelete",
    "auth/user/changepw": "Auth/UserChangePassword",
    "auth/user/grant": "Auth/UserGrantRole",
    "auth/user/revoke": "Auth/UserRevokeRole",
    "auth/role/add": "Auth/RoleAdd",
    "auth/role/get": "Auth/RoleGet",
    "auth/role/list": "Auth/RoleList",
    "auth/role/delete": "Auth/RoleDelete",
    "auth/role/grant": "Auth/RoleGrantPermission",
    "auth/role/revoke": "Auth/RoleRevokePermission",
    "lock/lock": "Lock/Lock",
    "lock/unlock": "Lock/Unlock",
    "election/campaign": "Election/Campaign",
    "election/proclaim": "Election/Proclaim",
    "election/leader": "Election/Leader",
    "election/observe": "Election/Observe",
    "election/resign": "Election/Resign",
}
"""Methods by path below ``/v3/``."""

DECODER = json.JSONDecoder()
SPACE = re.compile(r"[ \t\r\n]*")
"""White space of JSON (RFC 8259, section 2), which is less than Python's."""

THREAD_BYTES = 64 * 1024
"""Larger JSON is converted in a thread, because it would block the event loop."""


# ---- methods -----------------------------------------------------------------------------------------------


@frozen
class Route:
    path: str
    """The method's path in gRPC."""
    request_type: type[Message]
    response_type: type[Message]
    takes_stream: bool
    gives_stream: bool


def routes() -> dict[str, Route]:
    """Returns the methods by their paths below ``/v3/``."""
    found = {}
    for path, name in ROUTES.items():
        method = method_of(name)
        streams = method.client_streaming, method.server_streaming
        service, _, short_name = name.partition("/")
        found[path] = Route(f"/{names_of(service)[1]}/{short_name}", *message_types(name), *streams)
    return found


# ---- conversion --------------------------------------------------------------------------------------------


async def to_json(message_type: type[Message], data: bytes) -> Any:
    """Converts a serialized message to Python objects for JSON."""
    if len(data) > THREAD_BYTES:
        return await asyncio.to_thread(_to_json, message_type, data)
    return _to_json(message_type, data)


def _to_json(message_type: type[Message], data: bytes) -> Any:
    return json_format.MessageToDict(message_type.FromString(data), preserving_proto_field_name=True)


async def from_json(message_type: type[Message], body: bytes) -> bytes:
    """Converts JSON to a serialized message. An empty body is an empty message. Raises StatusError."""
    if len(body) > THREAD_BYTES:
        return await asyncio.to_thread(_from_json, message_type, body)
    return _from_json(message_type, body)


def _from_json(message_type: type[Message], body: bytes) -> bytes:
    if not body.strip():
        return b""
    try:
        value = json.loads(body)
    except (ValueError, RecursionError) as error:
        raise _invalid(f"the request is not JSON: {_cause(error)}") from None
    return message_of(message_type, value)


def message_of(message_type: type[Message], value: Any) -> bytes:
    """Converts Python objects from JSON to a serialized message. Raises StatusError."""
    if not isinstance(value, dict):
        raise _invalid(f"the request is not a JSON object but {type(value).__name__}")
    try:
        _require_exact(value, message_type.DESCRIPTOR)
        message = message_type()
        json_format.ParseDict(value, message, ignore_unknown_fields=True)
        return message.SerializeToString()
    except (json_format.ParseError, ValueError, TypeError, AttributeError, RecursionError) as error:
        name = message_type.DESCRIPTOR.name
        raise _invalid(f"the request is not a {name}: {_cause(error)}") from None


def _require_exact(value: Mapping[str, Any], descriptor: Any) -> None:
    """Raises ValueError for invalid base64 and unknown names of enumerations, which protobuf would accept."""
    for name, inner in value.items():
        field = descriptor.fields_by_name.get(name) or descriptor.fields_by_camelcase_name.get(name)
        if field is None:
            continue
        for each in inner if isinstance(inner, list) else (inner,):
            if isinstance(each, dict):
                if field.message_type is not None:
                    _require_exact(each, field.message_type)
            elif isinstance(each, str):
                if field.type == FieldDescriptor.TYPE_BYTES:
                    _require_base64(name, each)
                elif field.enum_type is not None and each not in field.enum_type.values_by_name:
                    raise ValueError(f"{name} has no value {each[:40]!r}")


def _require_base64(name: str, value: str) -> None:
    try:
        # The command ``base64`` inserts line breaks.
        binascii.a2b_base64(value.translate(LINE_BREAKS), strict_mode=True)
    except ValueError as error:
        raise ValueError(f"{name} is not base64 ({error}): {value[:40]!r}") from None


async def json_objects(
    message_type: type[Message], chunks: AsyncIterator[bytes], bytes_max: int
) -> AsyncIterator[bytes]:
    """Yields messages from consecutive JSON objects of at most ``bytes_max`` bytes. Raises StatusError."""
    waiting = b""
    async for chunk in chunks:
        waiting = (waiting + chunk).lstrip(b" \t\r\n")
        # Only a closing brace can complete an object. After a line, other values must get their error.
        if b"}" in chunk or chunk.endswith(b"\n"):
            values, waiting = _whole_values(waiting)
            for value in values:
                yield message_of(message_type, value)
        if waiting and chunk.endswith(b"\n"):
            _require_completable(waiting)
        if len(waiting) > bytes_max:
            raise _invalid(f"the request is not JSON, or an object of it is longer than {bytes_max} bytes")
    if waiting:
        yield _from_json(message_type, waiting)


def _require_completable(lines: bytes) -> None:
    """Raises StatusError if no further line can make valid JSON of these. A client may be waiting for an answer."""
    try:
        json.loads(lines)
    except json.JSONDecodeError as error:
        if error.pos < len(error.doc):
            raise _invalid(f"the request is not JSON: {_cause(error)}") from None
    except UnicodeDecodeError as error:
        raise _invalid(f"the request is not JSON: {_cause(error)}") from None
    except (ValueError, RecursionError):
        pass  # reported at the end of the body, or at the limit


def _whole_values(data: bytes) -> tuple[list[Any], bytes]:
    """Returns the complete objects in ``data``, and the rest, which is incomplete or invalid."""
    try:
        text = data.decode()
    except UnicodeDecodeError as error:
        text = data[: error.start].decode()
    values: list[Any] = []
    at = 0
    try:
        while at < len(text):
            value, at = DECODER.raw_decode(text, at)
            values.append(value)
            space = SPACE.match(text, at)
            at = space.end() if space else at
    except RecursionError:
        if not values:  # complete objects before it are processed first, however the body is split
            raise _invalid("the request is not JSON: it is nested too deep") from None
    except ValueError:
        pass
    return values, data[len(text[:at].encode()) :]


def _cause(error: Exception) -> str:
    text = " ".join(str(error).split())
    return "it is nested too deep" if isinstance(error, RecursionError) else text[:200]


def _invalid(words: str) -> StatusError:
    return StatusError(StatusCode.INVALID_ARGUMENT, words)
