"""What a user needs for each command, also for those inside transactions."""

import pytest

from paxos_rsm.machines.base import Caller, GuardedStateMachine, Position
from paxos_rsm.store.codec import KvCodec, encode_command
from paxos_rsm.store.machine.access import OLD_REVISION, PERMISSION_DENIED, ROOT, USER_EMPTY
from paxos_rsm.store.machine.access_commands import (
    AddRole,
    AddUser,
    Authenticate,
    GrantPermission,
    GrantRole,
    Permission,
    RevokePermission,
    Right,
    SwitchAccessControl,
)
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import (
    BAD_COMMAND,
    AccessResult,
    Compact,
    DeleteRange,
    KvCompare,
    KvError,
    LeaseGrant,
    LeaseKeepAlive,
    LeaseRevoke,
    Put,
    Range,
    SetQuota,
    Txn,
)

AT = Position(9, 0)
SERVER = Caller("", 1, is_relayed=True)
READ, WRITE, READ_WRITE = Right

BOTH, READABLE, WRITABLE, NEITHER = b"both", b"readable", b"writable", b"neither"
MINE, SHARED = 7, 8
"""Leases: all keys of the first one may be written, but not those of the other."""


def change(machine, *commands, user=""):
    """Executes commands of access control through a server, and checks that they succeed."""
    for command in commands:
        caller = Caller(user, machine.access.revision, is_relayed=True)
        assert isinstance(machine.execute(command, caller), AccessResult)


@pytest.fixture
def machine():
    """A store with access control, whose user ann may do to each key what its name says."""
    machine = KeyValueMachine(KvCodec())
    change(machine, AddUser(ROOT, b"#"), GrantRole(ROOT, ROOT), AddUser("ann", b"#"), AddRole("role"))
    change(machine, GrantRole("ann", "role"))
    for right, key in ((READ_WRITE, BOTH), (READ, READABLE), (WRITE, WRITABLE)):
        change(machine, GrantPermission("role", Permission(right, key)))
    machine.execute(LeaseGrant(60, MINE))
    machine.execute(LeaseGrant(60, SHARED))
    machine.execute(Put(WRITABLE, lease=MINE))
    machine.execute(Put(NEITHER, lease=SHARED))
    change(machine, SwitchAccessControl(True))
    return machine


def as_user(machine, command, user="ann"):
    """Returns the result of a command of this user. An empty name is an anonymous caller."""
    caller = Caller(user, machine.access.revision if user else 0)
    [result] = machine.apply_as(caller, [encode_command(command)], AT)
    return result


OPERATIONS = [
    (Range(READABLE), True),
    (Range(WRITABLE), False),
    (Range(BOTH, WRITABLE), False),
    (Put(WRITABLE), True),
    (Put(READABLE), False),
    (Put(BOTH, prev_kv=True), True),
    (Put(WRITABLE, prev_kv=True), False),
    (Put(BOTH, lease=MINE), True),
    (Put(BOTH, lease=SHARED), False),
    (DeleteRange(WRITABLE), True),
    (DeleteRange(READABLE), False),
    (DeleteRange(BOTH, prev_kv=True), True),
    (DeleteRange(WRITABLE, prev_kv=True), False),
    (DeleteRange(BOTH, WRITABLE), False),
]


def test_an_operation_needs_the_same_rights_wherever_it_stands(machine):
    for operation, allowed in OPERATIONS:
        within = (
            Txn(success=(operation,)),
            Txn(failure=(operation,)),
            Txn(success=(Txn(failure=(operation,)),)),
        )
        for command in (operation, *within):
            digest, result = machine.digest(), as_user(machine, command)
            assert isinstance(result, KvError) is not allowed, command
            if not allowed:
                assert (result, machine.digest()) == (PERMISSION_DENIED, digest), command


def test_a_comparison_needs_to_read():
    machine = KeyValueMachine(KvCodec())
    change(
        machine, AddUser(ROOT, b"#"), GrantRole(ROOT, ROOT), AddUser("ann", b"#"), SwitchAccessControl(True)
    )
    for compares in ((KvCompare(b"a"),), (KvCompare(b"a", range_end=b"b"),)):
        for txn in (Txn(compares), Txn(success=(Txn(compares),))):
            assert as_user(machine, txn) == PERMISSION_DENIED
            assert not isinstance(as_user(machine, txn, ROOT), KvError)


def test_a_lease_belongs_to_whoever_may_write_its_keys(machine):
    for command in (LeaseKeepAlive(SHARED), LeaseRevoke(SHARED)):
        assert as_user(machine, command) == PERMISSION_DENIED
        assert as_user(machine, command, "") == USER_EMPTY
    for command in (LeaseKeepAlive(MINE), LeaseRevoke(MINE), LeaseKeepAlive(MINE), LeaseGrant(60, 9)):
        assert not isinstance(as_user(machine, command), KvError)
    assert as_user(machine, LeaseGrant(60, 10), "") == USER_EMPTY
    assert not isinstance(as_user(machine, LeaseRevoke(SHARED), ROOT), KvError)


def test_only_root_changes_access_control_and_only_through_a_server(machine):
    command = encode_command(AddRole("more"))
    revision = machine.access.revision
    for caller, error in (
        (Caller("ann", revision, is_relayed=True), PERMISSION_DENIED),
        (Caller("", 0, is_relayed=True), USER_EMPTY),
        (Caller(ROOT, revision), BAD_COMMAND),
    ):
        assert machine.apply_as(caller, [command], AT) == [error]
    assert machine.apply_as(Caller(ROOT, revision, is_relayed=True), [command], AT) == [
        AccessResult(machine.revision)
    ]
    assert not isinstance(machine.execute(Authenticate("ann", "t", revision + 1), SERVER), KvError)


def test_while_it_is_off_its_commands_are_as_unknown_as_to_older_versions():
    machine = KeyValueMachine(KvCodec())
    digest = machine.digest()
    assert machine.apply_batch([encode_command(AddUser("ann", b"#"))], AT) == [BAD_COMMAND]
    assert machine.apply_as(Caller("", 0), [encode_command(AddUser("ann", b"#"))], AT) == [BAD_COMMAND]
    assert machine.digest() == digest


def test_commands_without_a_user_are_refused_except_the_servers_own(machine):
    assert isinstance(machine, GuardedStateMachine)
    commands = [encode_command(each) for each in (Put(BOTH), Range(BOTH), SetQuota(9))]
    assert machine.apply_batch(commands, AT) == [USER_EMPTY, USER_EMPTY, PERMISSION_DENIED]
    assert not isinstance(machine.execute(SetQuota(0), SERVER), KvError)
    assert as_user(machine, Compact(2)) == PERMISSION_DENIED
    assert not isinstance(machine.execute(Compact(2), SERVER), KvError)


def test_a_revoked_right_stops_working_at_the_revocation_in_the_log(machine):
    before = Caller("ann", machine.access.revision)
    put = [encode_command(Put(BOTH))]
    assert not isinstance(machine.apply_as(before, put, AT)[0], KvError)
    change(machine, RevokePermission("role", BOTH, b""), user=ROOT)
    assert machine.apply_as(before, put, AT) == [OLD_REVISION]
    assert as_user(machine, Put(BOTH)) == PERMISSION_DENIED
