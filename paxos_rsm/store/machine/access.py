"""Users, roles and permissions, with etcd's rules. They are part of the replicated state.

Each command carries the revision of this state at which a server identified its :class:`Caller`. If the revision has
changed since, the command is refused with OLD_REVISION. So revoking a right affects every later command in the log.

There is one difference to etcd. A permission always replaces the one for the same range. In etcd, a narrower right does
not if the role has another range with the same first key.
"""

from bisect import bisect_right
from collections.abc import Callable, Mapping
from typing import Any, ClassVar, NamedTuple

from paxos_rsm.machines.base import Caller
from paxos_rsm.store.key_ranges import ALL_FROM, Span, covers, joined, span
from paxos_rsm.store.machine.access_commands import (
    AccessCommand,
    AddRole,
    AddUser,
    Authenticate,
    ChangePassword,
    DeleteRole,
    DeleteUser,
    GrantPermission,
    GrantRole,
    Permission,
    RevokePermission,
    RevokeRole,
    Right,
    SwitchAccessControl,
)
from paxos_rsm.store.machine.types import INVALID_ARGUMENT, KvError

ROOT = "root"
"""Name of the user without whom access control cannot be enabled, and of the role that may do everything."""

FIRST_REVISION = 1

NAME_BYTES_MAX = 256
"""Maximum size of a user's name. It is part of every frame."""

_RIGHTS = frozenset(int(each) for each in Right)

UNKNOWN, PERMISSION, FAILED_PRECONDITION, UNAUTHENTICATED = 2, 7, 9, 16

NO_ROOT_USER = KvError(FAILED_PRECONDITION, "etcdserver: root user does not exist")
NO_ROOT_ROLE = KvError(FAILED_PRECONDITION, "etcdserver: root user does not have root role")
USER_EXISTS = KvError(FAILED_PRECONDITION, "etcdserver: user name already exists")
USER_EMPTY = KvError(INVALID_ARGUMENT, "etcdserver: user name is empty")
USER_NOT_FOUND = KvError(FAILED_PRECONDITION, "etcdserver: user name not found")
ROLE_EXISTS = KvError(FAILED_PRECONDITION, "etcdserver: role name already exists")
ROLE_NOT_FOUND = KvError(FAILED_PRECONDITION, "etcdserver: role name not found")
ROLE_EMPTY = KvError(INVALID_ARGUMENT, "etcdserver: role name is empty")
ROLE_NOT_GRANTED = KvError(FAILED_PRECONDITION, "etcdserver: role is not granted to the user")
PERMISSION_MISSING = KvError(INVALID_ARGUMENT, "etcdserver: permission not given")
NOT_GRANTED = KvError(FAILED_PRECONDITION, "etcdserver: permission is not granted to the role")
PERMISSION_DENIED = KvError(PERMISSION, "etcdserver: permission denied")
INVALID_MANAGEMENT = KvError(INVALID_ARGUMENT, "etcdserver: invalid auth management")
OLD_REVISION = KvError(INVALID_ARGUMENT, "etcdserver: revision of auth store is old")
NOT_ENABLED = KvError(FAILED_PRECONDITION, "etcdserver: authentication is not enabled")
INVALID_TOKEN = KvError(UNAUTHENTICATED, "etcdserver: invalid auth token")
AUTH_FAILED = KvError(INVALID_ARGUMENT, "etcdserver: authentication failed, invalid user ID or password")
NO_PASSWORD = KvError(UNKNOWN, "auth: authentication failed, password was given for no password user")


class User(NamedTuple):
    """A user. The name is the key in :attr:`AccessControl.users`."""

    password_hash: bytes | None
    """None if the user has no password and is identified by a certificate."""
    roles: tuple[str, ...] = ()
    """Sorted."""

    def __repr__(self) -> str:
        return f"User(roles={self.roles})"


class AccessControl:
    def __init__(self) -> None:
        self.is_enabled = False
        self.revision = FIRST_REVISION
        """Counts the changes of users, roles and permissions, and each end of access control."""
        self.users: dict[str, User] = {}
        self.roles: dict[str, tuple[Permission, ...]] = {}
        """Permissions by role, in the order of their keys."""
        self._spans: dict[tuple[str, bool], list[Span]] = {}
        """Ranges that a user may read (False) or write (True). Valid until the next change."""

    def may(
        self, caller: Caller, key: bytes, range_end: bytes = b"", *, write: bool = False
    ) -> KvError | None:
        """Returns None if the caller may read the range (or write it, with ``write``), and otherwise the error."""
        if not self.is_enabled:
            return None
        if not caller.revision:
            return USER_EMPTY
        if caller.revision < self.revision:
            return OLD_REVISION
        user = self.users.get(caller.user)
        if user is None:
            return PERMISSION_DENIED
        if ROOT in user.roles:
            return None
        spans = self._spans.get((caller.user, write))
        if spans is None:
            spans = self._spans[caller.user, write] = self._spans_of(user, write)
        return None if covers(spans, span(key, range_end)) else PERMISSION_DENIED

    def may_administer(self, caller: Caller) -> KvError | None:
        """Returns None if the caller may administer the cluster, and otherwise the error."""
        if not self.is_enabled:
            return None
        if not caller.user:
            return USER_EMPTY
        user = self.users.get(caller.user)
        if user is None:
            return USER_NOT_FOUND
        return None if ROOT in user.roles else PERMISSION_DENIED

    def _spans_of(self, user: User, write: bool) -> list[Span]:
        wanted = (Right.WRITE if write else Right.READ, Right.READ_WRITE)
        return joined(
            span(key, range_end)
            for role in user.roles
            for right, key, range_end in self.roles.get(role, ())
            if right in wanted
        )

    def change(self, command: AccessCommand) -> KvError | None:
        """Executes a command. Returns the error that refused it, or None."""
        error = self._CHANGES[type(command)](self, command)
        self._spans.clear()
        return error

    def _switch(self, command: SwitchAccessControl) -> KvError | None:
        if command.enable == self.is_enabled:
            return None
        if not command.enable:
            self.revision += 1
        elif ROOT not in self.users:
            return NO_ROOT_USER
        elif ROOT not in self.users[ROOT].roles:
            return NO_ROOT_ROLE
        self.is_enabled = command.enable
        return None

    def _authenticate(self, command: Authenticate) -> KvError | None:
        if not self.is_enabled:
            return NOT_ENABLED
        if command.revision != self.revision:
            return OLD_REVISION
        user = self.users.get(command.user)
        return AUTH_FAILED if user is None or user.password_hash is None else None

    def _add_user(self, command: AddUser) -> KvError | None:
        if not command.name:
            return USER_EMPTY
        if len(command.name.encode()) > NAME_BYTES_MAX:
            return INVALID_MANAGEMENT
        if command.name in self.users:
            return USER_EXISTS
        self._set_user(command.name, User(command.password_hash))
        return None

    def _delete_user(self, command: DeleteUser) -> KvError | None:
        if self.is_enabled and command.name == ROOT:
            return INVALID_MANAGEMENT
        if self.users.pop(command.name, None) is None:
            return USER_NOT_FOUND
        self.revision += 1
        return None

    def _change_password(self, command: ChangePassword) -> KvError | None:
        user = self.users.get(command.name)
        if user is None:
            return USER_NOT_FOUND
        if user.password_hash is not None:
            user = user._replace(password_hash=command.password_hash)
        self._set_user(command.name, user)
        return None

    def _grant_role(self, command: GrantRole) -> KvError | None:
        user = self.users.get(command.user)
        if user is None:
            return USER_NOT_FOUND
        if command.role != ROOT and command.role not in self.roles:
            return ROLE_NOT_FOUND
        if command.role in user.roles:
            return None
        self._set_user(command.user, user._replace(roles=tuple(sorted((*user.roles, command.role)))))
        return None

    def _revoke_role(self, command: RevokeRole) -> KvError | None:
        if self.is_enabled and command.user == command.role == ROOT:
            return INVALID_MANAGEMENT
        user = self.users.get(command.user)
        if user is None:
            return USER_NOT_FOUND
        if command.role not in user.roles:
            return ROLE_NOT_GRANTED
        self._set_user(command.user, _without(user, command.role))
        return None

    def _set_user(self, name: str, user: User) -> None:
        self.users[name] = user
        self.revision += 1

    def _add_role(self, command: AddRole) -> KvError | None:
        if not command.name:
            return ROLE_EMPTY
        if command.name in self.roles:
            return ROLE_EXISTS
        self._set_role(command.name, ())
        return None

    def _delete_role(self, command: DeleteRole) -> KvError | None:
        if self.is_enabled and command.name == ROOT:
            return INVALID_MANAGEMENT
        if self.roles.pop(command.name, None) is None:
            return ROLE_NOT_FOUND
        for name, user in self.users.items():
            if command.name in user.roles:
                self.users[name] = _without(user, command.name)
        self.revision += 1
        return None

    def _grant_permission(self, command: GrantPermission) -> KvError | None:
        """Adds a permission to a role, in key order. It replaces a permission for the same range."""
        new = command.permission
        if new is None:
            return PERMISSION_MISSING
        if new.right not in _RIGHTS or not new.key:
            return INVALID_MANAGEMENT
        if new.range_end not in (b"", ALL_FROM) and new.range_end <= new.key:
            return INVALID_MANAGEMENT
        permissions = self.roles.get(command.role)
        if permissions is None:
            return ROLE_NOT_FOUND
        key_range = new.key, new.range_end
        if any((old.key, old.range_end) == key_range for old in permissions):
            changed = tuple(new if (old.key, old.range_end) == key_range else old for old in permissions)
        else:
            at = bisect_right(permissions, new.key, key=lambda each: each.key)
            changed = (*permissions[:at], new, *permissions[at:])
        self._set_role(command.role, changed)
        return None

    def _revoke_permission(self, command: RevokePermission) -> KvError | None:
        permissions = self.roles.get(command.role)
        if permissions is None:
            return ROLE_NOT_FOUND
        key_range = command.key, command.range_end
        kept = tuple(old for old in permissions if (old.key, old.range_end) != key_range)
        if len(kept) == len(permissions):
            return NOT_GRANTED
        self._set_role(command.role, kept)
        return None

    def _set_role(self, name: str, permissions: tuple[Permission, ...]) -> None:
        self.roles[name] = permissions
        self.revision += 1

    _CHANGES: ClassVar[Mapping[type, Callable[["AccessControl", Any], KvError | None]]] = {
        SwitchAccessControl: _switch,
        Authenticate: _authenticate,
        AddUser: _add_user,
        DeleteUser: _delete_user,
        ChangePassword: _change_password,
        GrantRole: _grant_role,
        RevokeRole: _revoke_role,
        AddRole: _add_role,
        DeleteRole: _delete_role,
        GrantPermission: _grant_permission,
        RevokePermission: _revoke_permission,
    }


def _without(user: User, role: str) -> User:
    return user._replace(roles=tuple(each for each in user.roles if each != role))
