"""A second, naive implementation of users, roles and permissions, and the changes that simulated clients make.

Like ``kv_reference.py``, it shares only the types of commands and results with the real one. A user may
use a range if their permissions cover its first key, and each key in it at which one of them ends.
"""

from collections.abc import Iterator
from random import Random
from typing import Any

from paxos_rsm.machines.base import Caller
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine import access_commands as a
from paxos_rsm.store.machine import types as t
from paxos_rsm.testing.checks.kv_reference import KvReference, in_range

ROOT = "root"
USERS = (ROOT, ROOT, ROOT, "ann", "ann", "bob")
ROLES = ("r", "s")
KEYS = tuple(b"k%d" % number for number in range(8))
NO_PASSWORD = None

READ, WRITE, READ_WRITE = a.Right
SETUP_COMMANDS: tuple[a.AccessCommand, ...] = (
    a.AddUser(ROOT, NO_PASSWORD),
    a.GrantRole(ROOT, ROOT),
    a.AddUser("ann", NO_PASSWORD),
    a.AddRole("r"),
    a.GrantPermission("r", a.Permission(WRITE, b"k0", b"k2")),
    a.GrantPermission("r", a.Permission(READ_WRITE, b"k2", b"k6")),
    a.GrantRole("ann", "r"),
    a.SwitchAccessControl(True),
)


def _error(message: str, code: int = 9) -> t.KvError:
    return t.KvError(code, f"etcdserver: {message}")


DENIED = _error("permission denied", 7)
OLD_REVISION = _error("revision of auth store is old", 3)
NO_USER, NO_ROLE = _error("user name not found"), _error("role name not found")


class AccessReference:
    """Naive access control. It must get every command of the log once, in order."""

    def __init__(self, store: KvReference) -> None:
        self._store = store
        self._users: dict[str, set[str]] = {}
        self._roles: dict[str, dict[tuple[bytes, bytes], int]] = {}
        self._is_enabled = False
        self._revision = 1
        self._drawn = 0
        self.refused = 0
        """Number of commands that were refused."""

    def caller(self, rnd: Random) -> Caller:
        """Draws the user of a frame. The server that identifies the user may not know the last change."""
        revision = max(1, self._revision - (rnd.random() < 0.1))
        return Caller(rnd.choice(USERS), revision, is_relayed=True)

    def draw(self, rnd: Random) -> a.AccessCommand:
        """Draws a change. The first ones add users and enable access control."""
        self._drawn += 1
        if self._drawn <= len(SETUP_COMMANDS):
            return SETUP_COMMANDS[self._drawn - 1]
        user, role = rnd.choice(("ann", "bob")), rnd.choice(ROLES)
        first, last = sorted(rnd.sample(KEYS, 2))
        end = rnd.choice((b"", last, ALL_FROM))
        changes: tuple[a.AccessCommand, ...] = (
            a.AddUser(user, NO_PASSWORD),
            a.DeleteUser(user),
            a.AddRole(role),
            a.DeleteRole(role),
            a.RevokeRole(user, role),
            a.RevokePermission(role, first, end),
            a.SwitchAccessControl(rnd.random() < 0.8),
            *(a.GrantRole(user, role),) * 3,
            *(a.GrantPermission(role, a.Permission(rnd.choice((READ, WRITE, READ_WRITE)), first, end)),) * 4,
        )
        return rnd.choice(changes)

    def execute(self, caller: Caller | None, command: Any) -> t.Result:
        if isinstance(command, t.Txn) and (malformed := self._store.shape_error(command)) is not None:
            return malformed
        error = self._refusal(caller, command) if caller is not None and self._is_enabled else None
        if error is not None:
            self.refused += 1
            return error
        if not isinstance(command, a.AccessCommand):
            return self._store.execute(command)
        return self._change(command) or t.AccessResult(self._store.revision)

    def _refusal(self, caller: Caller, command: Any) -> t.KvError | None:
        """Returns the error if the caller lacks a permission for the command, and otherwise None."""
        roles = self._users.get(caller.user)  # None: the user does not exist
        if isinstance(command, t.SetRules):
            return None  # only servers send it
        if isinstance(command, a.AccessCommand | t.Compact):
            return NO_USER if roles is None else None if ROOT in roles else DENIED
        needs = list(self._accessed_ranges(command, is_root=roles is not None and ROOT in roles))
        if needs and caller.revision < self._revision:
            return OLD_REVISION
        if roles is None:
            return DENIED if needs else None
        return None if ROOT in roles or all(self._permits(roles, *need) for need in needs) else DENIED

    def _accessed_ranges(self, command: Any, *, is_root: bool) -> Iterator[tuple[bytes, bytes, bool]]:
        """Yields (key, range end, is_write) for each range that a command accesses, including the keys of its lease."""
        if isinstance(command, t.Txn):
            for compare in command.compare:
                yield compare.key, compare.range_end, False
            for operation in (*command.success, *command.failure):
                yield from self._accessed_ranges(operation, is_root=is_root)
        elif isinstance(command, t.Range):
            yield command.key, command.range_end, False
        elif isinstance(command, t.Put | t.DeleteRange):
            end = command.range_end if isinstance(command, t.DeleteRange) else b""
            yield command.key, end, True
            if command.prev_kv:
                yield command.key, end, False
        lease = command.lease if isinstance(command, t.Put) else 0
        if isinstance(command, t.LeaseRevoke | t.LeaseKeepAlive):
            lease = command.id
        if lease and not is_root:
            for key in self._store.keys_of(lease):
                yield key, b"", True

    def _permits(self, roles: set[str], key: bytes, range_end: bytes, write: bool) -> bool:
        """Whether the permissions of these roles together cover a range, for writing or for reading."""
        wanted = (WRITE if write else READ, READ_WRITE)
        spans = [
            (first, end)
            for role in roles
            for (first, end), right in self._roles.get(role, {}).items()
            if right in wanted
        ]
        if range_end == ALL_FROM:
            return any(first <= key and end == ALL_FROM for first, end in spans) or any(
                end == ALL_FROM and self._permits(roles, key, first, write)
                for first, end in spans
                if first > key
            )
        # A gap in the permissions can only begin at the first key or at the end of a span.
        span_ends = {end or first + b"\0" for first, end in spans if end != ALL_FROM}
        probes = {key} | {edge for edge in span_ends if key < edge < (range_end or key + b"\0")}
        return all(any(in_range(each, first, end) for first, end in spans) for each in probes)

    def _change(self, command: Any) -> t.KvError | None:
        """Executes a change of users or roles. It increases the auth revision, unless it fails."""
        revision, self._revision = self._revision, self._revision + 1
        error = self._apply_change(command)
        if error is not None:
            self._revision = revision
        return error

    def _apply_change(self, command: Any) -> t.KvError | None:
        """Applies a change, or returns its error. Some changes take back the increase of the revision, as in etcd."""
        users, roles = self._users, self._roles
        match command:
            case a.SwitchAccessControl(enable):
                if enable or not self._is_enabled:
                    self._revision -= 1
                if enable and not self._is_enabled and ROOT not in users:
                    return _error("root user does not exist")
                if enable and not self._is_enabled and ROOT not in users[ROOT]:
                    return _error("root user does not have root role")
                self._is_enabled = enable
            case a.AddUser(name):
                if name in users:
                    return _error("user name already exists")
                users[name] = set()
            case a.DeleteUser(name):
                if users.pop(name, None) is None:
                    return NO_USER
            case a.GrantRole(user, role):
                if user not in users:
                    return NO_USER
                if role != ROOT and role not in roles:
                    return NO_ROLE
                self._revision -= role in users[user]  # a repeated grant changes nothing
                users[user].add(role)
            case a.RevokeRole(user, role):
                if user not in users:
                    return NO_USER
                if role not in users[user]:
                    return _error("role is not granted to the user")
                users[user].remove(role)
            case a.AddRole(name):
                if name in roles:
                    return _error("role name already exists")
                roles[name] = {}
            case a.DeleteRole(name):
                if roles.pop(name, None) is None:
                    return NO_ROLE
                for granted in users.values():
                    granted.discard(name)
            case a.GrantPermission(role, a.Permission() as permission):
                if role not in roles:
                    return NO_ROLE
                roles[role][permission.key, permission.range_end] = permission.right
            case a.RevokePermission(role, key, range_end):
                if role not in roles:
                    return NO_ROLE
                if roles[role].pop((key, range_end), None) is None:
                    return _error("permission is not granted to the role")
        return None
