"""Converts commands and results of the key-value store.

The frequent commands are decoded and checked by hand, in one pass. They are called *plain*:

- a valid put, range or delete of less than 16 KiB, with its fields in the usual order;
- a valid transaction that consists of conditions and such operations.

The decoders of plain commands never refuse a command. They leave all other input to protobuf and to ``check``. Old logs
are replayed through them, so both paths must give the same result, which tests compare for arbitrary bytes.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from operator import attrgetter
from typing import Any, TypeAlias

from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet

from paxos_rsm.store.machine import access_commands as access
from paxos_rsm.store.machine import types as t
from paxos_rsm.store.machine.large_range import KEY_BYTES, LARGE_BYTES, Large, LargeRange, LargeTxn, is_large
from paxos_rsm.store.machine.records import Record
from paxos_rsm.store.machine.types import (
    Command,
    DeleteRangeResult,
    KeyVersion,
    KvError,
    KvPutResult,
    KvRangeResult,
    KvTxnResult,
    Put,
    Range,
    Result,
    Txn,
)
from paxos_rsm.store.machine.validation import TXN_OPS_MAX, check, check_compare, writes_twice
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.varint import VARINT_BYTES_MAX, length_delimited, length_prefix, tag, varint
from paxos_rsm.v1 import access_pb2 as access_pb
from paxos_rsm.v1 import kv_pb2 as pb

Request: TypeAlias = Message
"""One of etcd's requests."""
Response: TypeAlias = (
    pb.RangeResponse
    | pb.PutResponse
    | pb.DeleteRangeResponse
    | pb.TxnResponse
    | pb.CompactionResponse
    | pb.LeaseGrantResponse
    | pb.LeaseRevokeResponse
    | pb.LeaseKeepAliveResponse
    | pb.SetQuotaResponse
    | pb.AccessResponse
)

KEY_TAG, VALUE_TAG = tag(pb.PutRequest.KEY_FIELD_NUMBER) + tag(pb.PutRequest.VALUE_FIELD_NUMBER)
TXN_TAG, COMPARE_TAG = tag(pb.KvCommand.TXN_FIELD_NUMBER) + tag(pb.TxnRequest.COMPARE_FIELD_NUMBER)
SUCCESS_TAG, FAILURE_TAG = tag(pb.TxnRequest.SUCCESS_FIELD_NUMBER) + tag(pb.TxnRequest.FAILURE_FIELD_NUMBER)

PLAIN_BYTES_MAX = 0x3FFF
"""Maximum bytes of a plain operation or condition. A length of more than two bytes points beyond its end."""
OPTIONS_BYTES_MAX = 48
"""Maximum bytes of the options of a plain operation."""

SHARED_VALUE_BYTES = 16 * 1024
"""A larger value is not copied into a large response. The store's own bytes are one of its parts."""

INVALID_TAG = b"\x07"
"""Replaces the first byte of a damaged command. No build of protobuf accepts field 0 or wire type 7."""

_new: Callable[..., Any] = tuple.__new__


# ---- plain commands ------------------------------------------------------------------------------------------
#
# Each decoder returns a command that passes `check`, or None.
#
# Lengths are decoded inline, because a call costs more than the decoding. The top bit of a byte announces another byte,
# and subtracting 1 from that byte cancels the bit.


def plain_request(field: int, data: bytes, txn_ops_max: int = TXN_OPS_MAX) -> t.Operation:
    """Decodes one of etcd's requests if it is plain. ``field`` is its number in KvCommand."""
    kind = field << 3 | 2
    return _plain_txn(data, 0, txn_ops_max) if kind == TXN_TAG else _plain_operation(kind, data, 0, len(data))


def _plain_command(data: bytes, txn_ops_max: int) -> t.Operation:
    """Decodes a KvCommand that consists of a tag, a length of up to three bytes, and a plain request."""
    size = len(data)
    if not 4 < size < 1 << 21:
        return None
    kind, length, at = data[0], data[1], 2
    if length >= 0x80:
        length, at = length + (data[2] - 1) * 0x80, 3
        if length >= 0x4000:
            length, at = length + (data[3] - 1) * 0x4000, 4
    if at + length != size:
        return None
    return _plain_txn(data, at, txn_ops_max) if kind == TXN_TAG else _plain_operation(kind, data, at, size)


def _plain_txn(data: bytes, at: int, ops_max: int) -> Txn | None:
    """Decodes the TxnRequest in ``data[at:]``. Each of its parts is a tag, a length, and a Compare or a RequestOp."""
    conditions: list[Any] = []
    success: list[Any] = []
    failure: list[Any] = []
    decoded: t.KvCompare | t.Operation
    end = len(data)
    try:
        while at < end:
            field, size, start = data[at], data[at + 1], at + 2
            if size >= 0x80:
                size, start = size + (data[start] - 1) * 0x80, start + 1
            at = start + size
            if at > end or size > PLAIN_BYTES_MAX:
                return None
            part = data[start:at]
            if field == SUCCESS_TAG or field == FAILURE_TAG:  # noqa: SIM109 (a tuple is slower)
                length, request_at = part[1], 2
                if length >= 0x80:
                    length, request_at = length + (part[2] - 1) * 0x80, 3
                if request_at + length != size:
                    return None
                siblings = success if field == SUCCESS_TAG else failure
                decoded = _plain_operation(part[0], part, request_at, size)
            elif field == COMPARE_TAG:
                siblings, decoded = conditions, _plain_compare(part)
            else:
                return None
            if decoded is None or len(siblings) >= ops_max:
                return None
            siblings.append(decoded)
    except (IndexError, *DECODE_ERRORS):
        return None
    if (len(success) > 1 and writes_twice(success)) or (len(failure) > 1 and writes_twice(failure)):
        return None
    txn: Txn = _new(Txn, (tuple(conditions), tuple(success), tuple(failure)))
    return txn


def _plain_compare(data: bytes) -> t.KvCompare | None:
    """Decodes a condition with protobuf, because most of its fields are numbers. Raises DecodeError."""
    message = pb.Compare.FromString(data)
    # Protobuf allows 100 levels of nesting, counted from the whole command. Unknown groups add a level per two bytes.
    if len(data) >= 0x80 and UnknownFieldSet(message):
        return None
    compare = _compare(message)
    return None if check_compare(compare) else compare


def _plain_operation(kind: int, data: bytes, at: int, size: int) -> t.Operation:
    """Decodes the request in ``data[at:]``. ``kind`` is its tag, and ``size`` the length of ``data``.

    Puts, ranges and deletes have the same layout: the key, perhaps a value or the end of a range, and then the options.
    """
    if kind not in _PLAIN or size > PLAIN_BYTES_MAX:
        return None
    try:
        length, start = data[at + 1], at + 2
        if length >= 0x80:
            length, start = length + (data[start] - 1) * 0x80, start + 1
        if data[at] != KEY_TAG or length == 0:
            return None
        at = start + length
        key, value = data[start:at], b""
        if at < size and data[at] == VALUE_TAG:
            length, start = data[at + 1], at + 2
            if length >= 0x80:
                length, start = length + (data[start] - 1) * 0x80, start + 1
            at = start + length
            value = data[start:at]
    except IndexError:
        return None
    command_type, options = _PLAIN[kind]
    if at != size and not (0 < size - at <= OPTIONS_BYTES_MAX and (options := _options(kind, data[at:]))):
        return None
    operation: t.Operation = _new(command_type, (key, value) + options)  # noqa: RUF005 (unpacking is slower)
    return operation


@lru_cache(maxsize=1024)
def _options(kind: int, data: bytes) -> tuple[Any, ...]:
    """Decodes and checks an operation's fields from the third on. Returns no fields unless they suit any key and value.

    The result is cached, because clients repeat their leases, limits and flags.
    """
    request_type, _ = _FLAT[_PLAIN[kind][0]]
    try:
        operation = request_from_pb(request_type.FromString(_PLACEHOLDER_FIELDS + data))
    except DECODE_ERRORS:
        return ()
    return operation[2:] if operation[:2] == (_PLACEHOLDER, _PLACEHOLDER) and not check(operation) else ()


_PLACEHOLDER = bytes(OPTIONS_BYTES_MAX)
"""Stands for any key and value. It does not fit into the options, so it reveals if they set these fields again."""
_PLACEHOLDER_FIELDS = pb.PutRequest(key=_PLACEHOLDER, value=_PLACEHOLDER).SerializeToString()

_PLAIN: dict[int, tuple[type, tuple[Any, ...]]] = {
    ord(tag(pb.KvCommand.RANGE_FIELD_NUMBER)): (Range, Range(b"")[2:]),
    ord(tag(pb.KvCommand.PUT_FIELD_NUMBER)): (Put, Put(b"")[2:]),
    ord(tag(pb.KvCommand.DELETE_RANGE_FIELD_NUMBER)): (t.DeleteRange, t.DeleteRange(b"")[2:]),
}
"""The type and the default options of each operation by its tag, which is the same in KvCommand and in RequestOp."""


# ---- commands ------------------------------------------------------------------------------------------------


def decode_command(data: bytes, txn_ops_max: int = TXN_OPS_MAX) -> Command | KvError:
    """Returns the command in a serialized KvCommand, or BAD_COMMAND. Never raises. See :func:`request_from_pb`."""
    return _plain_command(data, txn_ops_max) or _parse_command(data, txn_ops_max)


def decode_checked(data: bytes, txn_ops_max: int = TXN_OPS_MAX) -> Command | KvError:
    """Like :func:`decode_command`, but returns the error of `check` instead of an invalid command."""
    if (plain := _plain_command(data, txn_ops_max)) is not None:
        return plain
    command = _parse_command(data, txn_ops_max)
    return command if type(command) is KvError else check(command, txn_ops_max) or command


def _parse_command(data: bytes, txn_ops_max: int) -> Command | KvError:
    try:
        message = pb.KvCommand.FromString(data)
    except DECODE_ERRORS:
        return t.BAD_COMMAND
    kind = message.WhichOneof("request")
    return t.BAD_COMMAND if kind is None else request_from_pb(getattr(message, kind), txn_ops_max)


def portable_command(data: bytes) -> bytes:
    """Returns a client's KvCommand in a form that every build of protobuf decodes as this one does.

    Builds disagree on damaged input, such as an oversized tag or a stray group. So the server that receives a command
    decides what it means, and the log gets either bytes that an encoder has written, or an invalid tag.
    """
    try:
        message = pb.KvCommand.FromString(data)
    except DECODE_ERRORS:
        return INVALID_TAG + data[1:]
    message.DiscardUnknownFields()
    return message.SerializeToString() or INVALID_TAG + data[1:]


def request_from_pb(message: Request, txn_ops_max: int = TXN_OPS_MAX) -> Command:
    """Converts one of etcd's requests to a command. Of a transaction, it reads only enough to exceed the limit."""
    if type(message) is pb.TxnRequest:
        return _txn(message, txn_ops_max)
    command: Command = _FROM_PB[type(message)](message)
    return command


def _flat_decoder(command: type[Any], names: list[str]) -> Callable[[Any], Command]:
    """Returns a function that builds ``command`` from the named fields of a request."""
    values = attrgetter(*names)
    if len(names) == 1:
        return lambda message: command(values(message))
    return lambda message: _new(command, values(message))


def _txn(m: pb.TxnRequest, ops_max: int) -> Txn:
    """Converts a transaction, but reads at most one condition or operation more than the limit allows."""
    most = ops_max + 1  # enough for `check` to refuse the command
    compare = tuple(map(_compare, m.compare[:most]))
    success = tuple([_operation(each, ops_max, m) for each in m.success[:most]])
    failure = tuple([_operation(each, ops_max, m) for each in m.failure[:most]])
    txn: Txn = _new(Txn, (compare, success, failure))
    return txn


def ops_left(txn: pb.TxnRequest, ops_max: int) -> int:
    """Returns the limit of operations for the transactions in this one. Negative if it has too many itself."""
    return ops_max - max(len(txn.compare), len(txn.success), len(txn.failure))


def part_from_pb(part: pb.Compare | pb.RequestOp) -> Txn:
    """Returns a transaction that has only this condition or operation."""
    if isinstance(part, pb.Compare):
        return Txn((_compare(part),))
    return Txn((), (_operation(part, 0, pb.TxnRequest()),))


def _operation(m: pb.RequestOp, ops_max: int, parent: pb.TxnRequest) -> t.Operation:
    kind = m.WhichOneof("request")
    if kind == "request_txn":
        return _txn(m.request_txn, max(0, ops_left(parent, ops_max)))
    if kind is None:
        return None
    request = getattr(m, kind)
    return _FROM_PB[type(request)](request)  # type: ignore[return-value]


# Field of the operand for each CompareTarget.
_OPERAND_FIELDS = ("version", "create_revision", "mod_revision", "value", "lease")


def _compare(m: pb.Compare) -> t.KvCompare:
    target: int = m.target
    # As in etcd, an operand for another target counts as absent, which means zero.
    operand = getattr(m, _OPERAND_FIELDS[target]) if 0 <= target < len(_OPERAND_FIELDS) else 0
    compare: t.KvCompare = _new(t.KvCompare, (m.key, target, m.result, operand, m.range_end))
    return compare


def _add_user(m: access_pb.AuthUserAddRequest) -> access.AddUser:
    return access.AddUser(m.name, None if m.options.no_password else m.hashedPassword.encode())


def _change_password(m: access_pb.AuthUserChangePasswordRequest) -> access.ChangePassword:
    return access.ChangePassword(m.name, m.hashedPassword.encode())


def _grant_permission(m: access_pb.AuthRoleGrantPermissionRequest) -> access.GrantPermission:
    permission = access.Permission(m.perm.permType, m.perm.key, m.perm.range_end)
    return access.GrantPermission(m.name, permission if m.HasField("perm") else None)


_FLAT: dict[type, tuple[type[Any], list[str]]] = {
    command: (request, [field.name for field in request.DESCRIPTOR.fields])
    for command, request in (
        (Range, pb.RangeRequest),
        (Put, pb.PutRequest),
        (t.DeleteRange, pb.DeleteRangeRequest),
        (t.Compact, pb.CompactionRequest),
        (t.LeaseGrant, pb.LeaseGrantRequest),
        (t.LeaseRevoke, pb.LeaseRevokeRequest),
        (t.LeaseKeepAlive, pb.LeaseKeepAliveRequest),
        (t.SetQuota, pb.SetQuotaRequest),
        (t.SetRules, pb.SetRulesRequest),
        (t.SetAlarm, pb.SetAlarmRequest),
        (access.DeleteUser, access_pb.AuthUserDeleteRequest),
        (access.GrantRole, access_pb.AuthUserGrantRoleRequest),
        (access.RevokeRole, access_pb.AuthUserRevokeRoleRequest),
        (access.AddRole, access_pb.AuthRoleAddRequest),
        (access.DeleteRole, access_pb.AuthRoleDeleteRequest),
        (access.RevokePermission, access_pb.AuthRoleRevokePermissionRequest),
        (access.Authenticate, access_pb.AuthToken),
    )
}
"""Commands with the same fields as their request, in the same order: the request and the names of its fields."""

_FROM_PB: dict[type, Callable[[Any], Command]] = {
    access_pb.AuthEnableRequest: lambda _: access.SwitchAccessControl(True),
    access_pb.AuthDisableRequest: lambda _: access.SwitchAccessControl(False),
    access_pb.AuthUserAddRequest: _add_user,
    access_pb.AuthUserChangePasswordRequest: _change_password,
    access_pb.AuthRoleGrantPermissionRequest: _grant_permission,
    **{request: _flat_decoder(command, names) for command, (request, names) in _FLAT.items()},
}

# By the descriptors of requests.
_COMMAND_FIELDS: dict[Any, str] = {field.message_type: field.name for field in pb.KvCommand.DESCRIPTOR.fields}
_OPERATION_FIELDS: dict[Any, str] = {
    field.message_type: field.name for field in pb.RequestOp.DESCRIPTOR.fields
}


def command_from_request(message: Request) -> bytes:
    """Wraps one of etcd's requests in a KvCommand, for a frame."""
    request: dict[str, Any] = {_COMMAND_FIELDS[message.DESCRIPTOR]: message}
    return pb.KvCommand(**request).SerializeToString()


def encode_command(command: Command) -> bytes:
    """Encodes a command as a KvCommand. Raises ValueError if a number does not fit its field."""
    return command_from_request(_request(command))


def _request(command: Command) -> Request:
    if isinstance(command, Txn):
        return pb.TxnRequest(
            compare=map(_compare_to_pb, command.compare),
            success=map(_operation_to_pb, command.success),
            failure=map(_operation_to_pb, command.failure),
        )
    if type(command) in _OF_ACCESS:
        return _OF_ACCESS[type(command)](command)
    request, names = _FLAT[type(command)]
    message: Request = request(**dict(zip(names, command, strict=True)))
    return message


def _add_user_to_pb(command: access.AddUser) -> Request:
    password_hash = command.password_hash
    request = access_pb.AuthUserAddRequest(name=command.name, hashedPassword=(password_hash or b"").decode())
    if password_hash is None:
        request.options.no_password = True
    return request


def _change_password_to_pb(command: access.ChangePassword) -> Request:
    return access_pb.AuthUserChangePasswordRequest(
        name=command.name, hashedPassword=command.password_hash.decode()
    )


def _grant_permission_to_pb(command: access.GrantPermission) -> Request:
    request = access_pb.AuthRoleGrantPermissionRequest(name=command.role)
    if command.permission is not None:
        request.perm.CopyFrom(permission_to_pb(command.permission))
    return request


def permission_to_pb(permission: access.Permission) -> access_pb.Permission:
    right, key, range_end = permission
    kind = access_pb.Permission.Type.ValueType(right)
    return access_pb.Permission(permType=kind, key=key, range_end=range_end)


def _switch_to_pb(command: access.SwitchAccessControl) -> Request:
    return access_pb.AuthEnableRequest() if command.enable else access_pb.AuthDisableRequest()


_OF_ACCESS: dict[type, Callable[[Any], Request]] = {
    access.SwitchAccessControl: _switch_to_pb,
    access.AddUser: _add_user_to_pb,
    access.ChangePassword: _change_password_to_pb,
    access.GrantPermission: _grant_permission_to_pb,
}


def _compare_to_pb(compare: t.KvCompare) -> pb.Compare:
    operand: dict[str, Any] = {_OPERAND_FIELDS[compare.target]: compare.operand}
    return pb.Compare(
        key=compare.key,
        target=pb.Compare.CompareTarget.ValueType(compare.target),
        result=pb.Compare.CompareResult.ValueType(compare.result),
        range_end=compare.range_end,
        **operand,
    )


def _operation_to_pb(operation: t.Operation) -> pb.RequestOp:
    if operation is None:
        return pb.RequestOp()
    request: Any = _request(operation)
    return pb.RequestOp(**{_OPERATION_FIELDS[request.DESCRIPTOR]: request})


# ---- results -------------------------------------------------------------------------------------------------


def encode_response(result: Any, header: bytes) -> bytes:
    """Encodes etcd's response to a put or a range. ``header`` is its encoded first field."""
    if type(result) is KvRangeResult:
        return header + _fill_kvs(pb.RangeResponse(), result).SerializeToString()
    if result.prev_kv is None:
        return header
    response = pb.PutResponse()
    fill_kv(response.prev_kv, result.prev_kv)
    return header + response.SerializeToString()


def encode_puts_response(result: KvTxnResult) -> bytes | None:
    """Encodes a TxnResponse without its header, if the transaction succeeded and all results are of plain puts."""
    revision, succeeded, responses = result
    if not succeeded or responses.count((revision, None)) != len(responses):  # a KvPutResult without prev_kv
        return None
    number = varint(revision)
    return _SUCCEEDED + length_delimited(_RESPONSES, _PUT_RESULTS[len(number)] + number) * len(responses)


def encode_large(large: Large) -> Iterator[bytes]:
    """Encodes etcd's response without its header, in parts. Joined they are one message. An empty part ends a step."""
    if isinstance(large, LargeTxn | KvTxnResult):
        yield from _filled(pb.TxnResponse(succeeded=large.succeeded))
        for response in large.responses:
            yield from _encode_operation(response)
            yield b""
    elif isinstance(large, KvPutResult):
        yield from _encode_kvs(_PREV_KV, [large.prev_kv] if large.prev_kv is not None else [])
    elif isinstance(large, DeleteRangeResult):
        yield from _filled(pb.DeleteRangeResponse(deleted=large.deleted))
        yield from _encode_kvs(_PREV_KVS, large.prev_kvs)
    else:
        if isinstance(large, KvRangeResult):
            yield from _encode_kvs(_KVS, large.kvs)
        else:
            for kvs in large:
                yield from _encode_kvs(_KVS, kvs)
                yield b""
        yield from _filled(pb.RangeResponse(more=large.more, count=large.count))


def _filled(message: Message) -> Iterable[bytes]:
    """Encodes a message as one part, or as none if it is empty."""
    return filter(None, [message.SerializeToString()])


def _encode_kvs(field: int, kvs: Iterable[KeyVersion]) -> Iterator[bytes]:
    """Encodes key-values as a repeated field. Yields an empty part after every LARGE_BYTES, for a pause."""
    holder, name = _HOLDERS[field]
    copied, bytes_left = holder(), LARGE_BYTES
    add = getattr(copied, name).add
    for kv in kvs:
        key, create, mod, version, value, lease = kv
        bytes_left -= len(key) + KEY_BYTES
        is_shared = len(value) > SHARED_VALUE_BYTES
        if not is_shared:
            item = add()  # fill_kv, inlined
            item.key, item.value = key, value
            item.create_revision, item.mod_revision, item.version = create, mod, version
            if lease:
                item.lease = lease
            bytes_left -= len(value)
        if is_shared or bytes_left < 0:
            yield from _filled(copied)
            copied = holder()
            add = getattr(copied, name).add
        if is_shared:
            yield from kv_parts(field, kv)
        if bytes_left < 0:
            bytes_left = LARGE_BYTES
            yield b""
    yield from _filled(copied)


def kv_parts(field: int, kv: KeyVersion | Record) -> list[bytes]:
    """Encodes a key-value as a field, without copying its value."""
    key, create, mod, version, value, lease = kv
    head = pb.KeyValue(key=key, create_revision=create, mod_revision=mod, version=version)
    before = head.SerializeToString()
    rest = [length_prefix(pb.KeyValue.VALUE_FIELD_NUMBER, len(value)), value] if value else [b""]
    rest += _filled(pb.KeyValue(lease=lease))
    return [length_prefix(field, len(before) + sum(map(len, rest))) + before + rest[0], *rest[1:]]


def _encode_operation(result: Large) -> Iterator[bytes]:
    """Encodes the result of one operation as an element of a TxnResponse, in steps if it is large."""
    if is_large(result):
        is_txn = isinstance(result, LargeTxn | KvTxnResult)
        header = _EMPTY_HEADER if is_txn else _header(result.revision)
        return _as_field(_RESPONSES, b"", _as_field(_field_of(result), header, encode_large(result)))
    txn = pb.TxnResponse()
    _fill_operation(txn.responses.add(), result)  # type: ignore[arg-type]
    return iter([txn.SerializeToString()])


def _as_field(field: int, first: bytes, rest: Iterator[bytes]) -> Iterator[bytes]:
    """Yields ``first`` and ``rest`` as one field. The pauses come first, because the field starts with its length."""
    parts = []
    for part in rest:
        if part:
            parts.append(part)
        else:
            yield part
    yield length_prefix(field, len(first) + sum(map(len, parts))) + first
    yield from parts


def encode_large_result(large: Large) -> Iterator[bytes]:
    """Encodes a large result as a KvResult, like :func:`encode_large`."""
    return _as_field(_field_of(large), _header(large.revision), encode_large(large))


def _field_of(large: Large) -> int:
    """Returns the field of a result, which is the same in KvResult and in ResponseOp."""
    kind: type = type(large)
    return int(pb.KvResult.DESCRIPTOR.fields_by_name[_RESPONSE_OF[_READ_AS.get(kind, kind)][0]].number)


_READ_AS: dict[type, type] = {LargeRange: KvRangeResult, LargeTxn: KvTxnResult}

_KVS, _PREV_KV = pb.RangeResponse.KVS_FIELD_NUMBER, pb.PutResponse.PREV_KV_FIELD_NUMBER
_PREV_KVS, _RESPONSES = pb.DeleteRangeResponse.PREV_KVS_FIELD_NUMBER, pb.TxnResponse.RESPONSES_FIELD_NUMBER
_HOLDERS: dict[int, tuple[type[Any], str]] = {
    _KVS: (pb.RangeResponse, "kvs"),
    _PREV_KVS: (pb.DeleteRangeResponse, "prev_kvs"),
}
"""A message that has key-values in the field with this number, and the name of the field."""
_EMPTY_HEADER = pb.TxnResponse(header=pb.ResponseHeader()).SerializeToString()
"""Header of a nested transaction's response."""
_SUCCEEDED = pb.TxnResponse(succeeded=True).SerializeToString()
_HEADER = pb.PutResponse.HEADER_FIELD_NUMBER
_REVISION_TAG = tag(pb.ResponseHeader.REVISION_FIELD_NUMBER, is_number=True)

_PUT_RESULTS = [
    length_prefix(pb.KvResult.PUT_FIELD_NUMBER, size + 3) + length_prefix(_HEADER, size + 1) + _REVISION_TAG
    for size in range(VARINT_BYTES_MAX + 1)
]
"""Bytes before the revision in the KvResult or ResponseOp of a put, by the length of the revision."""


def _header(revision: int) -> bytes:
    """Encodes the header field of any response, with only the revision."""
    return length_delimited(_HEADER, _REVISION_TAG + varint(revision))


def encode_result(result: Result) -> bytes:
    if isinstance(result, KvPutResult) and result.prev_kv is None:
        revision = varint(result.revision)
        return _PUT_RESULTS[len(revision)] + revision
    if type(result) is KvTxnResult and (body := encode_puts_response(result)):
        return length_delimited(pb.KvResult.TXN_FIELD_NUMBER, _header(result.revision) + body)
    message = pb.KvResult()
    if isinstance(result, KvError):
        message.error.code, message.error.message = result.code, result.message
    else:
        _fill(getattr(message, _RESPONSE_OF[type(result)][0]), result)
    return message.SerializeToString()


_RESPONSE_OF: dict[type, tuple[str, type[Any]]] = {
    KvRangeResult: ("range", pb.RangeResponse),
    KvPutResult: ("put", pb.PutResponse),
    DeleteRangeResult: ("delete_range", pb.DeleteRangeResponse),
    KvTxnResult: ("txn", pb.TxnResponse),
    t.CompactResult: ("compact", pb.CompactionResponse),
    t.LeaseGrantResult: ("lease_grant", pb.LeaseGrantResponse),
    t.LeaseRevokeResult: ("lease_revoke", pb.LeaseRevokeResponse),
    t.LeaseKeepAliveResult: ("lease_keep_alive", pb.LeaseKeepAliveResponse),
    t.SetQuotaResult: ("set_quota", pb.SetQuotaResponse),
    t.AccessResult: ("access", pb.AccessResponse),
}
"""The response for each result, and its field in KvResult."""


def result_to_pb(result: Result | bytes) -> Response | KvError:
    """Converts a result, or a KvResult from a snapshot, to etcd's response. Errors stay as they are."""
    if isinstance(result, bytes):
        return response_from_bytes(result)
    if isinstance(result, KvError):
        return result
    response: Response = _fill(_RESPONSE_OF[type(result)][1](), result)
    return response


def response_from_bytes(data: bytes) -> Response | KvError:
    """Converts a serialized KvResult to etcd's response or an error. Raises ValueError if it is invalid."""
    try:
        message = pb.KvResult.FromString(data)
    except DECODE_ERRORS as error:
        raise ValueError(f"{len(data)} bytes are not a KvResult: {error}") from error
    kind = message.WhichOneof("response")
    if kind is None:
        raise ValueError("a KvResult has no response that this version knows")
    if kind == "error":
        return KvError(message.error.code, message.error.message)
    response: Response = getattr(message, kind)
    return response


def fill_kv(message: pb.KeyValue, kv: KeyVersion | Record) -> None:
    """Sets the fields of an empty message."""
    # Setting the lease only if there is one saves time.
    message.key, message.create_revision, message.mod_revision, message.version, message.value, lease = kv
    if lease:
        message.lease = lease


def _fill_kvs(message: pb.RangeResponse, result: KvRangeResult) -> pb.RangeResponse:
    add = message.kvs.add
    for kv in result.kvs:  # fill_kv, inlined
        item = add()
        item.key, item.create_revision, item.mod_revision, item.version, item.value, lease = kv
        if lease:
            item.lease = lease
    message.count = result.count
    if result.more:
        message.more = True
    return message


def _fill(message: Any, result: Any) -> Any:
    """Sets the fields of etcd's response from a result, and returns the response."""
    message.header.revision = result.revision
    if type(result) is KvRangeResult:
        _fill_kvs(message, result)
    elif type(result) is KvPutResult:
        if result.prev_kv is not None:
            fill_kv(message.prev_kv, result.prev_kv)
    elif isinstance(result, KvTxnResult):
        message.succeeded = result.succeeded
        for response in result.responses:
            _fill_operation(message.responses.add(), response)
    elif isinstance(result, DeleteRangeResult):
        message.deleted = result.deleted
        for kv in result.prev_kvs:
            fill_kv(message.prev_kvs.add(), kv)
    elif isinstance(result, t.LeaseGrantResult | t.LeaseKeepAliveResult):
        message.ID, message.TTL = result.id, result.ttl_s
    elif isinstance(result, t.SetQuotaResult):
        message.state_bytes = result.state_bytes
    return message


_OPERATIONS = {kind: f"response_{name}" for kind, (name, _) in _RESPONSE_OF.items()}


def _fill_operation(message: pb.ResponseOp, result: t.OperationResult) -> None:
    response = _fill(getattr(message, _OPERATIONS[type(result)]), result)
    if isinstance(result, KvTxnResult):
        # As in etcd, the header is present and empty.
        response.header.Clear()
        response.header.SetInParent()


class KvCodec:
    # The functions themselves, without another call in between: `decode_checked` runs for each command.
    decode = staticmethod(decode_command)
    decode_checked = staticmethod(decode_checked)
    portable = staticmethod(portable_command)
    encode_result = staticmethod(encode_result)
    encode_large_result = staticmethod(encode_large_result)
