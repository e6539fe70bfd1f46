"""The methods of the JSON API, and the conversion between JSON and messages, independently of HTTP.

The JSON is protobuf's mapping in the form of etcd's gateway: original field names, no default values, unknown fields
ignored. As in etcd, two things are stricter than in protobuf: bytes must be valid base64, so that a key that was not
encoded is refused, and enumerations must have valid names.

A request with many bytes or parts is *expensive*. It is checked and converted in steps (``screening.py``).
"""

import binascii
import json
import re
from collections.abc import AsyncIterator, Mapping
from typing import Any

from google.protobuf import json_format
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from paxos_rsm.calls.callers.identity import status_of
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.services import message_types, method_of, path_of
from paxos_rsm.server.etcd.screening import Screen
from paxos_rsm.store.machine.types import TOO_MANY_OPS
from paxos_rsm.util.json_values import TOO_DEEP, cause_of, exact_scalar, fields_of, number_of
from paxos_rsm.util.structs import record
from paxos_rsm.util.text_files import NotPlainText, decoded
from paxos_rsm.v1 import kv_pb2 as pb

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

DECODER = json.JSONDecoder(parse_float=number_of)
SPACE = re.compile(r"[ \t\r\n]*")
"""White space of JSON (RFC 8259, section 2), which is less than Python's."""

EXPENSIVE_BYTES = 64 * 1024
"""Size in bytes above which a request is expensive."""
EXPENSIVE_PARTS = 1_000
"""A request with more objects, lists and commas is expensive. Only a transaction may have so many."""
PART_BYTES_MIN = 4
"""An expensive transaction has at least this number of bytes for each such part. The densest valid one has six."""
STEP_OBJECTS = 100
"""Number of requests on a stream in one step."""

MALFORMED = (json_format.ParseError, ValueError, TypeError, AttributeError, RecursionError)


# ---- methods -----------------------------------------------------------------------------------------------


@record
class GatewayRoute:
    path: str
    """The method's path in gRPC."""
    request_type: type[Message]
    response_type: type[Message]
    takes_stream: bool
    gives_stream: bool


def routes() -> dict[str, GatewayRoute]:
    """Returns the methods by their paths below ``/v3/``."""
    by_path = {}
    for path, name in ROUTES.items():
        method = method_of(name)
        streams = method.client_streaming, method.server_streaming
        by_path[path] = GatewayRoute(path_of(name, at_etcd=True), *message_types(name), *streams)
    return by_path


# ---- conversion --------------------------------------------------------------------------------------------


def to_json(message_type: type[Message], data: bytes) -> Any:
    """Converts a serialized message to Python objects for JSON."""
    return json_format.MessageToDict(message_type.FromString(data), preserving_proto_field_name=True)


async def from_json(message_type: type[Message], body: bytes, screen: Screen) -> bytes:
    """Converts JSON to a serialized message. An empty body is an empty message. Raises StatusError."""
    if len(body) <= EXPENSIVE_PARTS or not await _is_expensive(message_type, body, screen):
        return message_of(message_type, _parsed(body))
    value, message = _object_of(_parsed(body)), message_type()
    try:
        await _ExpensiveConversion(screen).fill(message, value, screen.ops_max, 0)
    except MALFORMED as error:
        raise _malformed(message_type, error) from None
    return message.SerializeToString()


async def _is_expensive(message_type: type[Message], body: bytes, screen: Screen) -> bool:
    """Whether a request must be converted in steps. Raises StatusError if it can be refused without parsing it."""
    if len(body) > EXPENSIVE_BYTES:
        await screen.step()
    parts = sum(body.count(mark) for mark in (b"{", b"[", b",") if mark in body)
    if len(body) <= EXPENSIVE_BYTES and parts <= EXPENSIVE_PARTS:
        return False
    await screen.require_caller()
    if parts > EXPENSIVE_PARTS and message_type is not pb.TxnRequest:
        reason = f"it has {parts} objects, lists and commas, and at most {EXPENSIVE_PARTS} are allowed"
        raise _malformed(message_type, ValueError(reason))
    if parts > max(EXPENSIVE_PARTS, len(body) // PART_BYTES_MIN):
        raise status_of(TOO_MANY_OPS)
    await screen.step()
    return True


def _parsed(body: bytes) -> Any:
    try:
        return DECODER.decode(decoded(body)) if body.strip() else {}
    except (ValueError, RecursionError) as error:
        raise _invalid(f"the request is not JSON: {_cause(error)}") from None


def _object_of(value: Any) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise _invalid(f"the request is not a JSON object but {type(value).__name__}")
    return value


def message_of(message_type: type[Message], value: Any) -> bytes:
    """Converts Python objects from JSON to a serialized message. Raises StatusError."""
    message = message_type()
    try:
        _merge(_object_of(value), message)
        return message.SerializeToString()
    except MALFORMED as error:
        raise _malformed(message_type, error) from None


def _merge(value: dict[str, Any], message: Message) -> None:
    json_format.ParseDict(_exact(value, message.DESCRIPTOR), message, ignore_unknown_fields=True)


class _ExpensiveConversion:
    """Converts one expensive request, message by message. Protobuf converts all but bytes and inner messages."""

    def __init__(self, screen: Screen) -> None:
        self._screen = screen
        self._size_bytes = 0
        """A lower bound for the size of the message so far."""

    async def fill(self, message: Any, value: dict[str, Any], ops_max: int, depth: int) -> None:
        """Fills ``message`` from a JSON object, checking limits on the way. Raises StatusError, or one of MALFORMED.

        ``depth`` is the number of transactions around the message.
        """
        if len(value) > EXPENSIVE_PARTS:
            raise ValueError(f"an object has {len(value)} fields")
        known = fields_of(message.DESCRIPTOR)
        fields = {name: known[name] for name in value if name in known}
        if type(message) is pb.TxnRequest:
            lists = [value[name] for name in fields if isinstance(value[name], list)]
            ops_max, depth = ops_max - max(map(len, lists), default=0), depth + 1
            self._screen.require_shape(ops_max, depth)
            await self._screen.count_part()
        by_hand = {name: field for name, field in fields.items() if _is_bytes_or_message(field, value[name])}
        scalars = (value[name] for name in fields.keys() - by_hand.keys())
        if depth and any(isinstance(element, list | dict) and element for element in scalars):
            raise ValueError("a list or an object stands in the place of a value")
        # Protobuf gets empty values for these, so that it still refuses two fields that exclude each other.
        _merge({name: type(value[name])() if name in by_hand else value[name] for name in fields}, message)
        for name, field in by_hand.items():
            inner = value[name]
            if isinstance(inner, str):
                line_breaks = inner.count("\n") + inner.count("\r") if "\n" in inner or "\r" in inner else 0
                self._count((len(inner) - line_breaks) * 3 // 4 - 2)  # the least that the base64 decodes to
                setattr(message, field.name, _from_base64(name, inner))
            elif isinstance(inner, dict):
                await self.fill(getattr(message, field.name), inner, ops_max, depth)
            else:
                for element in inner:
                    self._count(2)  # tag and length
                    part = getattr(message, field.name).add()
                    await self.fill(part, _object_of(element), ops_max, depth)
                    if type(part) is pb.Compare or not part.HasField("request_txn"):
                        await self._screen.require_part(part)

    def _count(self, size_bytes: int) -> None:
        self._size_bytes += size_bytes
        self._screen.require_size(self._size_bytes)


def _is_bytes_or_message(field: Any, value: Any) -> bool:
    if field.is_repeated:  # only transactions have repeated messages
        return bool(field.message_type) and type(value) is list
    if field.message_type:
        return type(value) is dict
    return type(value) is str and field.type == field.TYPE_BYTES


def _exact(value: Mapping[str, Any], descriptor: Any) -> dict[str, Any]:
    """Returns the known fields for protobuf's parser. Raises ValueError for wrong values that it would accept."""
    exact, fields = {}, fields_of(descriptor)
    for name, inner in value.items():
        if (field := fields.get(name)) is None:
            name.encode()  # raises ValueError for a lone surrogate
        elif type(inner) is list:
            exact[name] = [_exact_element(name, each, field) for each in inner]
        else:
            exact[name] = _exact_element(name, inner, field)
    return exact


def _exact_element(name: str, value: Any, field: Any) -> Any:
    if field.message_type is not None:
        return _exact(value, field.message_type) if type(value) is dict else value
    if type(value) is str:
        if field.type == FieldDescriptor.TYPE_BYTES:
            _from_base64(name, value)
        elif field.enum_type is not None and not (
            value.isascii() and value in field.enum_type.values_by_name
        ):
            raise ValueError(f"{name} has no value {value[:40]!r}")
    return exact_scalar(value, field)


def _from_base64(name: str, value: str) -> bytes:
    # The command ``base64`` inserts line breaks.
    text = value.replace("\n", "").replace("\r", "") if "\n" in value or "\r" in value else value
    try:
        return binascii.a2b_base64(text, strict_mode=True)
    except ValueError as error:
        raise ValueError(f"{name} is not base64 ({error}): {value[:40]!r}") from None


async def json_objects(
    message_type: type[Message], chunks: AsyncIterator[bytes], bytes_max: int, screen: Screen
) -> AsyncIterator[bytes]:
    """Yields messages from consecutive JSON objects of at most ``bytes_max`` bytes. Raises StatusError."""
    buffered = b""
    async for chunk in chunks:
        if len(buffered) > EXPENSIVE_PARTS:  # it is parsed again
            await screen.step()
        buffered = (buffered + chunk).lstrip(b" \t\r\n")
        # Only a closing brace can complete an object. After a line, other values must get their error.
        if b"}" in chunk or chunk.endswith(b"\n"):
            values, buffered = _split_complete_values(buffered)
            for number, (value, text) in enumerate(values, 1):
                if not number % STEP_OBJECTS:
                    await screen.step()
                if len(text) <= EXPENSIVE_PARTS:
                    yield message_of(message_type, value)
                else:
                    yield await from_json(message_type, text.encode(), screen)
        if buffered and chunk.endswith(b"\n"):
            _require_completable(buffered)
        if len(buffered) > bytes_max:
            raise _invalid(f"the request is not JSON, or an object of it is longer than {bytes_max} bytes")
    if buffered:
        yield await from_json(message_type, buffered, screen)


def _require_completable(lines: bytes) -> None:
    """Raises StatusError if no further line can make ``lines`` valid JSON. The client may be waiting for an answer."""
    try:
        json.loads(decoded(lines))
    except json.JSONDecodeError as error:
        if error.pos < len(error.doc):
            raise _invalid(f"the request is not JSON: {_cause(error)}") from None
    except NotPlainText as error:
        raise _invalid(f"the request is not JSON: {_cause(error)}") from None
    except (ValueError, RecursionError):
        pass  # reported at the end of the body, or at the limit


def _split_complete_values(data: bytes) -> tuple[list[Any], bytes]:
    """Returns the complete objects in ``data`` with their texts, and the rest, which is incomplete or invalid."""
    try:
        text = data.decode()
    except UnicodeDecodeError as error:
        text = data[: error.start].decode()
    values: list[Any] = []
    at = 0
    try:
        while at < len(text):
            value, end = DECODER.raw_decode(text, at)
            values.append((value, text[at:end]))
            at = end
            space = SPACE.match(text, at)
            at = space.end() if space else at
    except RecursionError:
        if not values:  # complete objects before it are processed first, however the body is split
            raise _invalid(f"the request is not JSON: {TOO_DEEP}") from None
    except ValueError:
        pass
    return values, data[len(text[:at].encode()) :]


def _malformed(message_type: type[Message], error: Exception) -> StatusError:
    return _invalid(f"the request is not a {message_type.DESCRIPTOR.name}: {_cause(error)}")


def _cause(error: Exception) -> str:
    return " ".join(cause_of(error).split())[:200]


def _invalid(reason: str) -> StatusError:
    return StatusError(StatusCode.INVALID_ARGUMENT, reason)
