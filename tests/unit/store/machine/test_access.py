"""Users, roles and permissions: etcd's rules and messages, and who may read or write which range.

``change`` and ``may`` return an error, or None on success.
"""

from paxos_rsm.machines.base import Caller
from paxos_rsm.store.key_ranges import ALL_FROM, prefix_end
from paxos_rsm.store.machine import access as rules
from paxos_rsm.store.machine.access import ROOT, AccessControl
from paxos_rsm.store.machine.access_commands import (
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

READ, WRITE, READ_WRITE = Right


def enabled():
    """Returns enabled access control with only the user root."""
    access = AccessControl()
    for command in (AddUser(ROOT, b"#"), GrantRole(ROOT, ROOT), SwitchAccessControl(True)):
        assert access.change(command) is None
    return access


def with_user(*permissions):
    """Access control with the user ann, whose role has these permissions."""
    access = enabled()
    access.change(AddUser("ann", b"#"))
    access.change(AddRole("role"))
    access.change(GrantRole("ann", "role"))
    for permission in permissions:
        assert access.change(GrantPermission("role", permission)) is None
    return access


def caller(access, user="ann"):
    """Returns this user as identified at the current revision."""
    return Caller(user, access.revision)


def test_enabling_needs_root_with_its_role_and_then_protects_both():
    access = AccessControl()
    assert access.change(SwitchAccessControl(True)) == rules.NO_ROOT_USER
    access.change(AddUser(ROOT, b"#"))
    assert access.change(SwitchAccessControl(True)) == rules.NO_ROOT_ROLE
    access.change(GrantRole(ROOT, ROOT))
    revision = access.revision
    assert access.change(SwitchAccessControl(True)) is None
    assert access.change(SwitchAccessControl(True)) is None
    assert (access.is_enabled, access.revision) == (True, revision)

    # While it is enabled, root and its role cannot be removed.
    for command in (DeleteUser(ROOT), RevokeRole(ROOT, ROOT), DeleteRole(ROOT)):
        assert access.change(command) == rules.INVALID_MANAGEMENT

    # Once it is disabled, they can.
    assert access.change(SwitchAccessControl(False)) is None
    assert access.change(SwitchAccessControl(False)) is None
    assert access.revision == revision + 1
    assert access.change(DeleteRole(ROOT)) == rules.ROLE_NOT_FOUND
    assert access.change(RevokeRole(ROOT, ROOT)) is None
    assert access.change(DeleteUser(ROOT)) is None


def test_refused_changes_have_etcds_words_and_change_nothing():
    access = with_user(Permission(READ, b"a"))
    revision = access.revision
    refused = [
        (AddUser("", b""), rules.USER_EMPTY),
        (AddUser("ann", b""), rules.USER_EXISTS),
        (AddUser("é" * 129, b""), rules.INVALID_MANAGEMENT),
        (DeleteUser("bob"), rules.USER_NOT_FOUND),
        (ChangePassword("bob", b""), rules.USER_NOT_FOUND),
        (GrantRole("bob", "role"), rules.USER_NOT_FOUND),
        (GrantRole("ann", "other"), rules.ROLE_NOT_FOUND),
        (RevokeRole("bob", "role"), rules.USER_NOT_FOUND),
        (RevokeRole("ann", "other"), rules.ROLE_NOT_GRANTED),
        (AddRole(""), rules.ROLE_EMPTY),
        (AddRole("role"), rules.ROLE_EXISTS),
        (DeleteRole("other"), rules.ROLE_NOT_FOUND),
        (GrantPermission("role", None), rules.PERMISSION_MISSING),
        (GrantPermission("other", Permission(READ, b"a")), rules.ROLE_NOT_FOUND),
        (GrantPermission("role", Permission(READ, b"")), rules.INVALID_MANAGEMENT),
        (GrantPermission("role", Permission(READ, b"b", b"a")), rules.INVALID_MANAGEMENT),
        (GrantPermission("role", Permission(7, b"b")), rules.INVALID_MANAGEMENT),
        (RevokePermission("other", b"a", b""), rules.ROLE_NOT_FOUND),
        (RevokePermission("role", b"a", b"b"), rules.NOT_GRANTED),
    ]
    for command, error in refused:
        assert access.change(command) == error
    assert access.change(GrantRole("ann", "role")) is None  # she has it already
    assert access.revision == revision


def test_each_right_covers_its_range_and_no_more():
    access = with_user(
        Permission(READ, b"r"),
        Permission(WRITE, b"w/", prefix_end(b"w/")),
        Permission(READ_WRITE, b"x", ALL_FROM),
    )
    ann = caller(access)
    allowed = [(b"r", b""), (b"r", b"r\0"), (b"x", b""), (b"y", b"z"), (b"x", ALL_FROM)]
    denied = [(b"r\0", b""), (b"r", b"s"), (b"q", b""), (b"w/", b""), (b"w", ALL_FROM), (b"a", b"z")]
    assert [access.may(ann, *each) for each in allowed] == [None] * len(allowed)
    assert [access.may(ann, *each) for each in denied] == [rules.PERMISSION_DENIED] * len(denied)
    assert access.may(ann, b"w/1", b"w/9", write=True) is None
    assert access.may(ann, b"w/", b"w1", write=True) == rules.PERMISSION_DENIED
    assert access.may(ann, b"r", write=True) == rules.PERMISSION_DENIED


def test_a_range_may_be_covered_by_several_permissions():
    ranges = [(READ, b"a", b"c"), (READ_WRITE, b"c", b"e"), (READ, b"b"), (READ, b"a", ALL_FROM)]
    access = with_user(*(Permission(*each) for each in ranges))
    assert access.may(caller(access), b"a", ALL_FROM) is None
    access.change(RevokePermission("role", b"a", ALL_FROM))
    assert access.may(caller(access), b"a", b"e") is None
    assert access.may(caller(access), b"a", b"f") == rules.PERMISSION_DENIED
    access.change(RevokePermission("role", b"c", b"e"))
    assert access.may(caller(access), b"a", b"e") == rules.PERMISSION_DENIED


def test_a_narrower_right_replaces_the_wider_one():
    access = with_user(Permission(READ_WRITE, b"a", b"b"), Permission(READ_WRITE, b"a", b"c"))
    access.change(GrantPermission("role", Permission(READ, b"a", b"c")))
    assert access.roles["role"] == (Permission(READ_WRITE, b"a", b"b"), Permission(READ, b"a", b"c"))
    assert access.may(caller(access), b"b", write=True) == rules.PERMISSION_DENIED


def test_root_and_everybody_with_its_role_may_do_everything():
    access = with_user()
    assert access.may(caller(access, ROOT), b"a", ALL_FROM, write=True) is None
    assert access.may_administer(caller(access, ROOT)) is None
    assert access.may_administer(caller(access)) == rules.PERMISSION_DENIED
    access.change(GrantRole("ann", ROOT))
    assert access.may(caller(access), b"a", write=True) is None
    assert access.may_administer(caller(access)) is None


def test_anonymous_unknown_and_outdated_callers_are_refused():
    access = with_user(Permission(READ, b"a"))
    before = caller(access)
    assert access.may(Caller("", 0), b"a") == rules.USER_EMPTY
    assert access.may_administer(Caller("", 0)) == rules.USER_EMPTY
    assert access.may(caller(access, "bob"), b"a") == rules.PERMISSION_DENIED
    assert access.may_administer(caller(access, "bob")) == rules.USER_NOT_FOUND

    access.change(AddRole("unrelated"))
    assert access.may(before, b"a") == rules.OLD_REVISION
    access.change(SwitchAccessControl(False))
    assert access.may(Caller("", 0), b"a") is None
    assert access.may_administer(Caller("", 0)) is None


def test_a_deleted_role_is_taken_from_its_users():
    access = with_user(Permission(READ, b"a"))
    access.change(AddRole("kept"))
    access.change(GrantRole("ann", "kept"))
    assert access.change(DeleteRole("role")) is None
    assert access.users["ann"].roles == ("kept",)
    assert access.may(caller(access), b"a") == rules.PERMISSION_DENIED
    assert access.change(RevokeRole("ann", "kept")) is None
    assert access.users["ann"].roles == ()


def test_a_user_without_a_password_stays_without():
    access = enabled()
    access.change(AddUser("certified", None))
    access.change(AddUser("ann", b"old"))
    for name in ("certified", "ann"):
        assert access.change(ChangePassword(name, b"new")) is None
    assert access.users["certified"].password_hash is None
    assert access.users["ann"].password_hash == b"new"


def test_a_token_is_only_made_for_a_password_that_still_counts():
    access = enabled()
    access.change(AddUser("certified", None))
    now = access.revision
    assert access.change(Authenticate(ROOT, "t", now)) is None
    assert access.change(Authenticate(ROOT, "t", now - 1)) == rules.OLD_REVISION
    assert access.change(Authenticate("certified", "t", now)) == rules.AUTH_FAILED
    assert access.change(Authenticate("bob", "t", now)) == rules.AUTH_FAILED

    access.change(SwitchAccessControl(False))
    assert access.change(Authenticate(ROOT, "t", access.revision)) == rules.NOT_ENABLED
