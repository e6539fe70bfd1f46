"""Access control through all of a server's services: who may call what, and etcd's messages for refusals.

Requests are lines such as ``KV/Range key: 'k'``: a method, and protobuf's text format.
"""

import asyncio
import weakref
from unittest.mock import AsyncMock

import pytest

from paxos_rsm.calls.callers.identity import SERVER
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.server.etcd import passwords
from paxos_rsm.store.key_ranges import prefix_end
from paxos_rsm.store.machine.access_commands import Authenticate, Permission, Right, SwitchAccessControl
from paxos_rsm.store.machine.types import Range
from tests.calls import SessionClient, WatchStream, refused
from tests.stage import settle, simulated, staged_cluster, until
from tests.unit.server.fakes import enable_auth

pytestmark = simulated

DENIED = (StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")
EMPTY = (StatusCode.INVALID_ARGUMENT, "etcdserver: user name is empty")
INVALID_TOKEN = (StatusCode.UNAUTHENTICATED, "etcdserver: invalid auth token")
OLD = (StatusCode.INVALID_ARGUMENT, "etcdserver: revision of auth store is old")
FAILED = (StatusCode.INVALID_ARGUMENT, "etcdserver: authentication failed, invalid user ID or password")

BELOW_A = "key: 'a/' range_end: 'a0'"


class Cluster:
    """A server, and calls to it as different users."""

    def __init__(self, stage):
        self.stage = stage
        self.tokens = {}

    async def call(self, line, user="root", token=""):
        return await self.stage.call(line, token=token or self.tokens.get(user, ""))

    async def refusal(self, line, user="root", token=""):
        """Returns the code and message of a call that must fail. The user "" sends no token."""
        return await refused(self.call(line, user, token))

    async def log_in(self, user, password="pw"):
        answer = await self.call(f"Auth/Authenticate name: '{user}' password: '{password}'")
        self.tokens[user] = answer.token

    async def add(self, user, permission=""):
        """Adds a user with a role of the same name."""
        await self.call(f"Auth/UserAdd name: '{user}' password: 'pw'")
        await self.call(f"Auth/RoleAdd name: '{user}'")
        await self.call(f"Auth/UserGrantRole user: '{user}' role: '{user}'")
        if permission:
            await self.call(f"Auth/RoleGrantPermission name: '{user}' perm {{ {permission} }}")


@pytest.fixture
def cluster(stage):
    """A server without access control."""
    return Cluster(stage)


@pytest.fixture
async def guarded(cluster):
    """With access control, root, and ann, who may read and write below ``a/``."""
    enable_auth(cluster.stage.machine, "ann", permission=Permission(Right.READ_WRITE, b"a/", b"a0"))
    cluster.tokens = {user: user for user in ("root", "ann")}
    return cluster


def keys(cluster, prefix):
    """Returns the stored keys with a prefix."""
    machine = cluster.stage.machine
    return [each.key for each in machine.execute_query(Range(prefix, prefix_end(prefix))).kvs]


async def test_a_server_that_cannot_confirm_its_leader_does_not_deliver_a_change_later(cluster):
    await cluster.call("Auth/UserAdd name: 'ann' password: 'pw'")
    await cluster.call("Auth/RoleAdd name: 'admin'")
    cluster.stage.hold()
    code, _ = await cluster.refusal("Auth/UserGrantRole user: 'ann' role: 'admin'")
    assert code in (StatusCode.UNAVAILABLE, StatusCode.DEADLINE_EXCEEDED)
    cluster.stage.release()
    await settle()
    assert not (await cluster.call("Auth/UserGet name: 'ann'")).roles


async def test_while_it_is_off_everybody_may_do_everything(cluster):
    status = await cluster.call("Auth/AuthStatus")
    assert (status.enabled, status.authRevision) == (False, 1)
    await cluster.call("Auth/AuthDisable")
    assert list((await cluster.call("Auth/UserList")).users) == []
    # Clients with a password get a token that ends when access control is enabled. Then they log in.
    token = (await cluster.call("Auth/Authenticate name: 'root' password: 'x'")).token
    await cluster.call("KV/Put key: 'x'", token=token)
    enable_auth(cluster.stage.machine)
    assert await cluster.refusal("KV/Put key: 'x'", token=token) == INVALID_TOKEN


async def test_reads_and_writes_need_a_permission_for_their_keys(guarded):
    await guarded.call("KV/Put key: 'a/1' value: '1'", "ann")
    await guarded.call("KV/Put key: 'b'")
    assert (await guarded.call(f"KV/Range {BELOW_A}", "ann")).count == 1
    for serializable in ("", "serializable: true"):
        for where in ("key: 'b'", "key: 'a/' range_end: 'b'", r"key: '\000' range_end: '\000'"):
            line = f"KV/Range {where} {serializable}"
            assert await guarded.refusal(line, "ann") == DENIED
            assert await guarded.refusal(line, "") == EMPTY
            await guarded.call(line)
    assert await guarded.refusal("KV/Put key: 'b'", "ann") == DENIED
    assert await guarded.refusal("KV/Put key: 'a/1'", "") == EMPTY
    assert await guarded.refusal("KV/Put key: 'a/1'", token="nonsense") == INVALID_TOKEN


async def test_revoking_a_permission_and_changing_a_password_take_effect_at_once(guarded):
    await guarded.call(f"Auth/RoleRevokePermission role: 'ann' {BELOW_A}")
    assert await guarded.refusal("KV/Put key: 'a/1'", "ann") == DENIED
    await guarded.call("Auth/UserChangePassword name: 'ann' password: 'new'")
    assert await guarded.refusal("KV/Put key: 'a/1'", "ann") == INVALID_TOKEN
    for name, password in (("ann", "pw"), ("bob", "pw"), ("ann", ""), ("ann", "x" * 100)):
        assert await guarded.refusal(f"Auth/Authenticate name: '{name}' password: '{password}'") == FAILED
    await guarded.log_in("ann", "new")


@pytest.mark.parametrize("change", ["UserChangePassword name: 'ann'", "UserAdd name: 'new'"])
async def test_a_hash_instead_of_a_password_is_refused(guarded, change):
    code, message = await guarded.refusal(f"Auth/{change} hashedPassword: 'abc'", "root")
    assert code == StatusCode.INVALID_ARGUMENT
    assert "hashedPassword" in message
    await guarded.log_in("ann", "pw")
    assert await guarded.refusal("Auth/Authenticate name: 'new' password: ''") == FAILED


async def test_a_login_waits_for_a_leader_even_if_its_watch_does_not(guarded):
    await guarded.stage.set_leader(False)
    options = {"metadata": [("hasleader", "true")], "token": "root"}
    login = asyncio.create_task(
        guarded.stage.call("Auth/Authenticate name: 'root' password: 'pw'", **options)
    )
    assert await guarded.stage.refused("Auth/UserList", **options) == (
        StatusCode.UNAVAILABLE,
        "etcdserver: no leader",
    )
    await settle()
    await guarded.stage.set_leader(True)
    assert (await login).token


async def test_users_see_themselves_and_only_root_the_others(guarded):
    assert list((await guarded.call("Auth/UserGet name: 'ann'", "ann")).roles) == ["ann"]
    [permission] = (await guarded.call("Auth/RoleGet role: 'ann'", "ann")).perm
    assert (permission.permType, permission.key, permission.range_end) == (2, b"a/", b"a0")
    for line in ("UserGet name: 'root'", "RoleGet role: 'root'", "UserAdd name: 'eve' password: 'pw'"):
        assert await guarded.refusal(f"Auth/{line}", "ann") == DENIED
    for method in ("UserList", "RoleList", "AuthDisable"):
        assert await guarded.refusal(f"Auth/{method}", "ann") == DENIED
        assert await guarded.refusal(f"Auth/{method}", "") == EMPTY
    assert list((await guarded.call("Auth/UserList")).users) == ["ann", "root"]
    assert list((await guarded.call("Auth/RoleList")).roles) == ["ann", "root"]
    await guarded.call("Auth/AuthDisable")
    await guarded.call("KV/Put key: 'b'", "")


async def test_everybody_may_ask_whether_a_login_is_needed(guarded):
    for user in ("", "ann", "root"):
        assert (await guarded.call("Auth/AuthStatus", user)).enabled
    assert await guarded.refusal("Auth/AuthStatus", token="nonsense") == INVALID_TOKEN


async def test_the_role_root_shows_its_right_to_all_keys(guarded):
    await guarded.call("Auth/RoleGrantPermission name: 'root' perm { key: 'k' }")
    [permission] = (await guarded.call("Auth/RoleGet role: 'root'")).perm
    assert (permission.permType, permission.key, permission.range_end) == (Right.READ_WRITE, b"", b"\0")


async def test_cluster_administration_needs_root(guarded):
    for line in (
        "Maintenance/Defragment",
        "Maintenance/Hash",
        "Cluster/MemberAdd",
        "Cluster/MemberRemove",
        "KV/Compact revision: 1",
    ):
        assert await guarded.refusal(line, "ann") == DENIED
        assert await guarded.refusal(line, "") == EMPTY
    await guarded.call("KV/Compact revision: 1")
    for line in ("Maintenance/Status", "Maintenance/Alarm", "Cluster/MemberList"):
        await guarded.call(line, "ann")
        assert await guarded.refusal(line, "") == EMPTY


async def test_leases_locks_and_elections_need_permissions_for_their_keys(guarded):
    await guarded.call("Lease/LeaseGrant TTL: 60 ID: 7", "ann")
    assert await guarded.refusal("Lease/LeaseGrant TTL: 60", "") == EMPTY
    await guarded.call("KV/Put key: 'b' lease: 7")  # root attaches a key that ann may not use
    assert (await guarded.call("Lease/LeaseTimeToLive ID: 7", "ann")).grantedTTL == 60
    for line in (
        "KV/Put key: 'a/1' lease: 7",
        "Lease/LeaseRevoke ID: 7",
        "Lease/LeaseTimeToLive ID: 7 keys: true",
        "Lease/LeaseLeases",
    ):
        assert await guarded.refusal(line, "ann") == DENIED, line
    assert list((await guarded.call("Lease/LeaseTimeToLive ID: 7 keys: true")).keys) == [b"b"]

    held = await guarded.call("Lock/Lock name: 'a/lock'", "ann")
    unlock = f"Lock/Unlock key: '{held.key.decode()}'"
    words = (StatusCode.UNKNOWN, "etcdserver: permission denied")
    assert await guarded.refusal("Lock/Lock name: 'b/lock'", "ann") == words
    assert (await guarded.refusal(unlock, ""))[1] == EMPTY[1]
    await guarded.call(unlock, "ann")
    assert await guarded.refusal("Election/Leader name: 'b'", "ann") == words


def watching(cluster):
    """Opens a watch stream of ann."""
    return WatchStream(cluster.stage.channel, token=cluster.tokens.get("ann", ""))


@pytest.mark.slow
async def test_a_watch_ends_when_its_right_is_taken_away(guarded):
    stream = watching(guarded)
    for key, range_end in ((b"a/", b"a0"), (b"b", b"")):
        await stream.create(key, range_end=range_end)
    assert not (await stream.receive()).canceled
    denied = await stream.receive()
    text = "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
    assert (denied.created, denied.canceled, denied.cancel_reason) == (True, True, text)
    await guarded.call("KV/Put key: 'a/1'")
    assert (await stream.receive()).events[0].kv.key == b"a/1"
    await guarded.call(f"Auth/RoleRevokePermission role: 'ann' {BELOW_A}")
    await guarded.call("KV/Put key: 'a/2'")
    ended = await stream.receive()
    assert (ended.canceled, ended.cancel_reason, len(ended.events)) == (True, text, 0)


async def test_a_password_change_ends_watches_lock_waits_and_observers(guarded):
    """What was allowed under the old password is checked again before each response."""
    held = (await guarded.call("Lock/Lock name: 'a/lock'")).key
    observing = await guarded.stage.stream("Election/Observe name: 'a/lock'", token="ann")
    assert (await observing.receive()).kv.key == held
    waiting = asyncio.create_task(guarded.call("Lock/Lock name: 'a/lock'", "ann"))
    await until(lambda: len(keys(guarded, b"a/lock/")) == 2)
    stream = watching(guarded)
    await stream.created(b"a/1")

    await guarded.call("Auth/UserChangePassword name: 'ann' password: 'new'")
    await guarded.call("KV/Put key: 'a/1'")  # a watch that continues would report it
    ended = await stream.receive()
    reason = f"rpc error: code = Unauthenticated desc = {INVALID_TOKEN[1]}"
    assert (ended.canceled, ended.cancel_reason) == (True, reason)
    await guarded.call(f"Lock/Unlock key: '{held.decode()}'")
    for call in (waiting, observing.receive()):
        assert (await refused(call))[1] == INVALID_TOKEN[1]
    await until(lambda: not keys(guarded, b"a/lock/"))  # so that others can have the lock


async def test_calls_without_a_user_end_so_that_their_clients_log_in(cluster):
    """Go clients do not continue a watch that is cancelled, or ended with another status."""
    held = (await cluster.call("Lock/Lock name: 'a/lock'")).key
    observing = await cluster.stage.stream("Election/Observe name: 'a/lock'")
    assert (await observing.receive()).kv.key == held
    waiting = asyncio.create_task(cluster.call("Lock/Lock name: 'a/lock'"))
    await until(lambda: len(keys(cluster, b"a/lock/")) == 2)
    stream = watching(cluster)
    await stream.created(b"a/1")

    enable_auth(cluster.stage.machine, "ann", permission=Permission(Right.READ_WRITE, b"a/", b"a0"))
    assert (await refused(stream.receive()))[0] == StatusCode.UNAVAILABLE
    await cluster.call(f"Lock/Unlock key: '{held.decode()}'", token="root")
    for call in (waiting, observing.receive()):
        assert (await refused(call))[0] == StatusCode.UNAVAILABLE


async def test_a_new_user_does_not_inherit_the_sessions_of_a_deleted_one(guarded):
    sessions_of, add = (
        guarded.stage.loop.replica.machine.sessions_of,
        "Auth/UserAdd name: 'ann' password: 'pw'",
    )
    for user in ("ann", "root"):
        await SessionClient(guarded.stage.channel, user).open()
    assert (await guarded.refusal(add))[0] == StatusCode.FAILED_PRECONDITION
    assert sessions_of("ann")
    await guarded.call("Auth/UserDelete name: 'ann'")
    await guarded.call(add)
    assert not sessions_of("ann")
    assert sessions_of("root")


async def test_a_call_with_a_token_from_another_server_waits_until_the_login_is_applied(guarded):
    machine = guarded.stage.machine
    for number, line in enumerate(
        ("KV/Put key: 'a'", "KV/Range key: 'a' serializable: true", "Lease/LeaseGrant", "Maintenance/Status")
    ):
        guarded.stage.hold()
        calling = asyncio.create_task(guarded.call(line, token=f"other{number}"))
        await asyncio.sleep(0.05)
        assert not calling.done(), line
        machine.execute(Authenticate("root", f"other{number}", machine.access.revision), SERVER)
        guarded.stage.release()
        await calling


async def test_a_write_with_an_unknown_token_is_sent_elsewhere_if_its_read_index_fails(guarded, monkeypatch):
    monkeypatch.setattr(guarded.stage.replica, "when_readable", lambda done: done(None))
    assert (await guarded.refusal("KV/Put key: 'a'", token="other"))[0] == StatusCode.UNAVAILABLE


async def test_a_lagging_server_checks_access_again_after_it_catches_up(cluster, monkeypatch):
    """Access control is enabled while each call waits for its read index."""
    await cluster.add("root")
    machine, read = cluster.stage.machine, cluster.stage.replica.when_readable

    def catch_up(done):
        machine.execute(SwitchAccessControl(True), SERVER)
        read(done)

    monkeypatch.setattr(cluster.stage.replica, "when_readable", catch_up)
    for line in (
        "Maintenance/Snapshot",
        "Cluster/MemberList linearizable: true",
        "Cluster/MemberRemove ID: 2",
    ):
        machine.execute(SwitchAccessControl(False), SERVER._replace(user="root"))
        assert await cluster.refusal(line) == EMPTY


@pytest.mark.slow
async def test_signed_tokens_work_at_every_server_and_end_with_a_change(tmp_path):
    (tmp_path / "secret").write_bytes(b"s" * 32)
    async with staged_cluster(2, auth_token=f"jwt,sign-method=HS256,priv-key={tmp_path}/secret") as (
        one,
        other,
    ):
        cluster = Cluster(one)
        await cluster.add("root")
        await cluster.add("ann", f"permType: READWRITE {BELOW_A}")
        await cluster.call("Auth/AuthEnable")
        await cluster.log_in("root")
        await cluster.log_in("ann")

        # The other server accepts the tokens.
        cluster.stage = other
        await cluster.call("KV/Put key: 'a/1'", "ann")
        assert await cluster.refusal("KV/Put key: 'b'", "ann") == DENIED
        assert await cluster.refusal("KV/Put key: 'a/1'", token="nonsense") == INVALID_TOKEN

        # Any change of access control makes all tokens stale, until the next login.
        await cluster.add("bob")
        for user in ("ann", "root"):
            for method in ("KV/Put key:", "KV/Range key:", "Lock/Lock name:", "Election/Leader name:"):
                code, words = await cluster.refusal(f"{method} 'a/1'", user)
                assert words == OLD[1], method
                assert code == OLD[0] or not method.startswith("KV/")
            await cluster.log_in(user)
            await cluster.call("KV/Put key: 'a/1'", user)


ENDS_OF_A_PASSWORD = ["Auth/UserChangePassword name: 'ann' password: 'new'", "Auth/UserDelete name: 'ann'"]


@pytest.mark.parametrize("change", ENDS_OF_A_PASSWORD)
async def test_a_password_is_remembered_until_it_ends(guarded, monkeypatch, change):
    checks = weakref.WeakSet()

    class TrackedCheck(passwords.PasswordCheck):
        def __init__(self, password_hash):
            super().__init__(password_hash)
            checks.add(self)

    monkeypatch.setattr(passwords, "PasswordCheck", TrackedCheck)
    monkeypatch.setattr(passwords, "matches", AsyncMock(wraps=passwords.matches))
    await guarded.log_in("ann")
    await guarded.add("bob")
    await guarded.log_in("ann")
    assert passwords.matches.call_count == len(checks) == 1

    await guarded.call(change)
    assert not checks
    assert await refused(guarded.log_in("ann")) == FAILED


@pytest.mark.slow
@pytest.mark.parametrize("change", ENDS_OF_A_PASSWORD)
async def test_a_waiting_login_gets_no_signed_token_for_a_password_that_has_ended(
    tmp_path, monkeypatch, change
):
    (tmp_path / "secret").write_bytes(b"s" * 32)
    matches, begun, changed = passwords.matches, asyncio.Event(), asyncio.Event()

    async def delayed(*arguments):
        begun.set()
        await changed.wait()
        return await matches(*arguments)

    async with staged_cluster(1, auth_token=f"jwt,sign-method=HS256,priv-key={tmp_path}/secret") as (stage,):
        cluster = Cluster(stage)
        enable_auth(stage.machine, "ann")
        await cluster.log_in("root")
        monkeypatch.setattr(passwords, "matches", delayed)
        login = asyncio.create_task(cluster.log_in("ann"))
        await begun.wait()
        await cluster.call(change)
        changed.set()
        assert await refused(login) == FAILED
