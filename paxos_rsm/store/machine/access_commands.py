"""The commands that change users, roles and permissions. The ``repr`` of a command never shows a secret."""

from enum import IntEnum
from typing import NamedTuple, TypeAlias


class Right(IntEnum):
    """What a permission allows. The numbers are etcd's."""

    READ = 0
    WRITE = 1
    READ_WRITE = 2


class Permission(NamedTuple):
    """A right to a key, or to the keys of a range."""

    right: int
    key: bytes
    range_end: bytes = b""


class SwitchAccessControl(NamedTuple):
    enable: bool


class AddUser(NamedTuple):
    """Creates a user without roles."""

    name: str
    password_hash: bytes | None
    """A bcrypt hash. None: a user without a password, whom a client certificate identifies."""

    def __repr__(self) -> str:
        return f"AddUser({self.name!r})"


class DeleteUser(NamedTuple):
    name: str


class ChangePassword(NamedTuple):
    """Replaces the password of a user. A user without a password stays without."""

    name: str
    password_hash: bytes

    def __repr__(self) -> str:
        return f"ChangePassword({self.name!r})"


class GrantRole(NamedTuple):
    user: str
    role: str


class RevokeRole(NamedTuple):
    user: str
    role: str


class AddRole(NamedTuple):
    name: str


class DeleteRole(NamedTuple):
    """Deletes a role and takes it from all users."""

    name: str


class GrantPermission(NamedTuple):
    """Adds a permission to a role. It replaces a permission for the same range."""

    role: str
    permission: Permission | None
    """None if the request had none, which is an error."""


class RevokePermission(NamedTuple):
    """Removes the permission for exactly this range from a role."""

    role: str
    key: bytes
    range_end: bytes


class Authenticate(NamedTuple):
    """Makes a token valid, at every server. Tokens are not part of the state."""

    user: str
    token: str
    revision: int
    """The revision of the access control at which the server compared the password."""

    def __repr__(self) -> str:
        return f"Authenticate({self.user!r})"


AccessCommand: TypeAlias = (
    SwitchAccessControl
    | AddUser
    | DeleteUser
    | ChangePassword
    | GrantRole
    | RevokeRole
    | AddRole
    | DeleteRole
    | GrantPermission
    | RevokePermission
    | Authenticate
)
