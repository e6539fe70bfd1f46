"""Access control as bytes, for snapshots and for the comparison of servers.

The format is SWITCH, COUNT users and COUNT roles, in the order of their names. A user has a name, whether there is a
password, its hash, and COUNT names of roles. A role has a name and COUNT permissions: RIGHT, key and range end. Each
text follows its LENGTH.
"""

from collections.abc import Iterator
from struct import Struct

from paxos_rsm.machines.slices import SliceReader
from paxos_rsm.store.machine.access import FIRST_REVISION, AccessControl, User
from paxos_rsm.store.machine.access_commands import Permission, Right

SWITCH = Struct(">?Q")  # whether it is enabled, revision
LENGTH = COUNT = Struct(">I")
FLAG = Struct(">?")
RIGHT = Struct(">B")


def packed_access(access: AccessControl) -> bytes:
    """Returns the bytes of the whole state. Empty if nothing has ever been changed."""
    if access.revision == FIRST_REVISION and not access.is_enabled:
        return b""
    return b"".join(_parts(access))


def _parts(access: AccessControl) -> Iterator[bytes]:
    yield SWITCH.pack(access.is_enabled, access.revision)
    yield COUNT.pack(len(access.users))
    for name, user in sorted(access.users.items()):
        yield from _text(name.encode())
        yield FLAG.pack(user.password_hash is not None)
        yield from _text(user.password_hash or b"")
        yield COUNT.pack(len(user.roles))
        for role in user.roles:
            yield from _text(role.encode())
    yield COUNT.pack(len(access.roles))
    for name, permissions in sorted(access.roles.items()):
        yield from _text(name.encode())
        yield COUNT.pack(len(permissions))
        for right, key, range_end in permissions:
            yield RIGHT.pack(right)
            yield from _text(key)
            yield from _text(range_end)


def _text(text: bytes) -> tuple[bytes, bytes]:
    return LENGTH.pack(len(text)), text


def read_access(reader: SliceReader) -> AccessControl:
    """Reads the bytes of :func:`packed_access`. Raises MachineFailed if they are invalid."""
    access = AccessControl()
    access.is_enabled, access.revision = SWITCH.unpack(reader.read(SWITCH.size))
    if access.revision <= FIRST_REVISION:
        raise reader.damaged(f"it has access control at revision {access.revision}")
    for _ in range(_count(reader)):
        name = _name(reader)
        (has_password,) = FLAG.unpack(reader.read(FLAG.size))
        password_hash = _read_text(reader)
        roles = tuple([_name(reader) for _ in range(_count(reader))])
        access.users[name] = User(password_hash if has_password else None, roles)
    for _ in range(_count(reader)):
        name = _name(reader)
        access.roles[name] = tuple([_permission(reader) for _ in range(_count(reader))])
    return access


def _count(reader: SliceReader) -> int:
    (count,) = COUNT.unpack(reader.read(COUNT.size))
    return int(count)


def _read_text(reader: SliceReader) -> bytes:
    return reader.read(_count(reader))


def _name(reader: SliceReader) -> str:
    try:
        return _read_text(reader).decode()
    except UnicodeDecodeError:
        raise reader.damaged("the name of a user or a role is not valid UTF-8") from None


def _permission(reader: SliceReader) -> Permission:
    (right,) = RIGHT.unpack(reader.read(RIGHT.size))
    if right > max(Right):
        raise reader.damaged(f"a permission has the unknown right {right}")
    return Permission(right, _read_text(reader), _read_text(reader))
