"""Access control in a snapshot, in a backup and in the hashes that servers compare."""

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import Caller
from paxos_rsm.machines.slices import SliceReader
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.access import ROOT
from paxos_rsm.store.machine.access_commands import (
    AddRole,
    AddUser,
    GrantPermission,
    GrantRole,
    Permission,
    Right,
)
from paxos_rsm.store.machine.access_snapshot import packed_access, read_access
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.store_snapshot import read, slices_of
from paxos_rsm.store.machine.types import AccessResult, Put

SERVER = Caller("", 0, is_relayed=True)


def change(machine, *commands):
    """Executes commands of access control as the server, and checks that they succeed."""
    for command in commands:
        assert isinstance(machine.execute(command, SERVER), AccessResult)


def test_a_snapshot_has_users_and_roles_and_keeps_the_old_format_without_them():
    machine, copy = KeyValueMachine(KvCodec()), KeyValueMachine(KvCodec())
    machine.execute(Put(b"a"))
    assert b"".join(machine.snapshot()).startswith(b"paxos_rsm key-value 3\n")

    change(machine, AddUser(ROOT, b"#"), GrantRole(ROOT, ROOT), AddUser("none", None), AddRole("empty"))
    change(machine, AddRole("role"), GrantPermission("role", Permission(Right.READ, b"a", b"\xff")))
    copy.restore(machine.snapshot())
    for name in ("users", "roles", "revision", "is_enabled"):
        assert getattr(copy.access, name) == getattr(machine.access, name)
    assert copy.digest() == machine.digest()
    assert copy.running_digest() == machine.running_digest()

    raised = KeyValueMachine(KvCodec())
    content = read(SliceReader(machine.snapshot(), "the key-value store"))
    raised.restore(slices_of(content.bumped(100)))
    assert raised.access.users == machine.access.users

    change(machine, AddRole("more"))
    assert copy.running_digest() != machine.running_digest()
    assert copy.digest() != machine.digest()


def test_damaged_bytes_are_refused():
    machine = KeyValueMachine(KvCodec())
    change(machine, AddRole("role"), GrantPermission("role", Permission(Right.READ, b"a")))
    data = packed_access(machine.access)
    for damaged in (
        data.replace(b"role", b"r\xffle"),
        data.replace(b"\0\0\0\0\1a", b"\x07\0\0\0\1a"),
        data[:-1],
    ):
        assert damaged != data
        with pytest.raises(MachineFailed):
            read_access(SliceReader([damaged], "the key-value store"))
