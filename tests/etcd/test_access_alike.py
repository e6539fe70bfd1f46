"""Random changes of users, roles and permissions, and calls of different users, to a real etcd and to us.

Both get the same calls in the same order, so all answers must be equal, field by field. Tokens are random and left out.
``ACCESS_CALLS=20000`` plays more calls, ``ACCESS_SEED=7`` others.
"""

import os
import random
from collections.abc import Callable, Iterator

import grpc
import pytest
from google.protobuf import text_format

from paxos_rsm.server.etcd.auth_service import NO_TOKEN
from paxos_rsm.testing.local.cluster import LocalCluster
from tests.etcd.real_etcd import RealEtcd, etcd_version
from tests.etcd.stores import DIFFERENT_HEADERS
from tests.integration.raw import Calls

CALLS = int(os.environ.get("ACCESS_CALLS", "3000"))
SEED = int(os.environ.get("ACCESS_SEED", "1"))

USERS = ["root", "ann", "bob"]
ROLES = ["root", "r1", "r2"]
ALL_FROM = r"\000"
ENDS = {"a": "c", "b": "", "c": ALL_FROM, "d": "c"}
"""Ranges of permissions, by their first key. Each has one end, because we treat several unlike etcd."""
KEYS = list(ENDS)
OPEN_IN_34 = ("KV/Compact", "Lease/", "Maintenance/Alarm")
"""Methods that need no permission in etcd 3.4."""
CHANGED_IN = {"Auth/RoleGet role: 'root'": (3, 6, 0), "Auth/AuthStatus": (3, 7, 0)}
"""Calls that we answer as etcd does since this version."""
OPERATIONS = {
    "request_range": "KV/Range",
    "request_put": "KV/Put",
    "request_delete_range": "KV/DeleteRange",
    "request_txn": "KV/Txn",
}
"""The method for each operation of a transaction."""


class Side:
    """The real etcd or our server, and the tokens that it has issued."""

    def __init__(self, endpoint: str) -> None:
        self.calls = Calls(endpoint)
        self.tokens = {"nonsense": "nonsense.1"}

    def call(self, line: str, user: str) -> str:
        """Returns the answer as text, without what must differ."""
        method = line.partition(" ")[0]
        # etcd 3.4 refuses logins with a token that has ended.
        token = "" if method == "Auth/Authenticate" else self.tokens.get(user, "")
        try:
            answer = self.calls.ask(line, token=token)
        except grpc.RpcError as error:
            return f"{error.code().name}: {error.details()}"
        if method == "Auth/Authenticate" and answer.token == NO_TOKEN:
            return "FAILED_PRECONDITION: etcdserver: authentication is not enabled"
        if method == "Auth/Authenticate":
            self.tokens[line.split("'")[1]] = answer.token
            answer.token = "some"
        if method == "Lease/LeaseLeases":
            answer.leases.sort(key=lambda each: each.ID)  # etcd sorts them by the end of their time
        if method == "Lease/LeaseTimeToLive" and answer.TTL > 0:
            answer.TTL = 1  # the seconds that are left
            answer.keys.sort()
        for name in ("revision", *DIFFERENT_HEADERS) if "Maintenance" in method else DIFFERENT_HEADERS:
            answer.header.ClearField(name)
        return text_format.MessageToString(answer, as_one_line=True) or "(empty)"


@pytest.fixture
def sides() -> Iterator[tuple[Side, Side]]:
    """A real etcd, and a follower of our cluster."""
    cheap = {"bcrypt-cost": 4}
    with RealEtcd(1, "--bcrypt-cost", "4") as real, LocalCluster(3, options=cheap) as cluster:
        leader = cluster.wait_for_leader()
        follower = next(server for server in cluster if server.name != leader)
        yield Side(real.endpoints[0]), Side(follower.endpoint)


class Draw:
    """Draws calls. ``is_old``: for etcd 3.4, which checks fewer permissions in transactions."""

    def __init__(self, rnd: random.Random, is_old: bool) -> None:
        self.rnd = rnd
        self.is_old = is_old
        self.depth = 1 if is_old else 2
        """Levels of transactions."""
        self.no_password = "pw" if is_old else ""

    def line(self) -> str:
        """Returns a method and its request, as ``Calls.ask`` takes them."""
        makers = (
            [self.store] * 12 + [self.leases] * 3 + [self.change] * 6 + [self.look] * 2 + [self.log_in] * 2
        )
        return self.rnd.choice(makers)()

    def log_in(self) -> str:
        name = self.rnd.choice([*USERS, "eve"])
        password = self.rnd.choice(["pw"] * 8 + [self.no_password, "new"])
        return f"Auth/Authenticate name: '{name}' password: '{password}'"

    def look(self) -> str:
        return self.rnd.choice(
            [
                "Auth/AuthStatus",
                "Auth/UserList",
                "Auth/RoleList",
                f"Auth/UserGet name: '{self.rnd.choice([*USERS, 'eve', ''])}'",
                f"Auth/RoleGet role: '{self.rnd.choice([*ROLES, 'r9'])}'",
            ]
        )

    def change(self) -> str:
        choice = self.rnd.choice
        user, role, key = choice([*USERS, "bob", "ann", "eve"]), choice([*ROLES, "r1", "r9"]), choice(KEYS)
        if self.is_old and key == "d":
            key = "a"  # etcd 3.4 accepts invalid ranges
        where = f"key: '{key}' range_end: '{ENDS[key]}'"
        grant = (
            f"Auth/RoleGrantPermission name: '{role}' perm {{ permType: {self.rnd.randrange(3)} {where} }}"
        )
        password = choice([*["pw"] * 12, "new", self.no_password])
        return choice(
            [
                "Auth/AuthEnable",
                "Auth/AuthEnable",
                "Auth/AuthDisable",
                f"Auth/UserAdd name: '{choice([user, ''])}' password: 'pw'",
                f"Auth/UserAdd name: '{user}' password: 'pw'",
                "Auth/UserAdd name: 'bob' options { no_password: true }",
                f"Auth/UserDelete name: '{user}'",
                f"Auth/UserChangePassword name: '{user}' password: '{password}'",
                f"Auth/UserGrantRole user: '{user}' role: '{role}'",
                f"Auth/UserGrantRole user: '{user}' role: 'r1'",
                "Auth/UserGrantRole user: 'root' role: 'root'",
                f"Auth/UserRevokeRole name: '{user}' role: '{role}'",
                f"Auth/RoleAdd name: '{choice([role, role, ''])}'",
                f"Auth/RoleDelete role: '{role}'",
                *[grant] * 3,
                grant if self.is_old else f"Auth/RoleGrantPermission name: '{role}'",
                f"Auth/RoleRevokePermission role: '{role}' {where}",
            ]
        )

    def store(self) -> str:
        operation, _, request = self.operation(self.depth).partition(" { ")
        return f"{OPERATIONS[operation]} {request.removesuffix('}')}"

    def operation(self, depth: int) -> str:
        choice = self.rnd.choice
        chance, yes = self.rnd.random(), choice(["true", "false"])
        where = f"key: '{choice(KEYS)}' range_end: '{choice(['', '', 'c', 'e', ALL_FROM])}'"
        if chance < 0.35:
            return f"request_range {{ {where} serializable: {yes} }}"
        if chance < 0.7:
            is_checked = not self.is_old or depth == self.depth
            more = f"prev_kv: {yes} lease: {choice([0, 0, 0, 7, 8])}" if is_checked else ""
            return f"request_put {{ key: '{choice(KEYS)}' value: 'v' {more} }}"
        if chance < 0.8 or not depth:
            return f"request_delete_range {{ {where} prev_kv: {yes} }}"
        compare = f"compare {{ key: '{choice(KEYS)}' range_end: '{choice(['', '', 'e'])}' version: 1 }} "
        branches = [
            f"{branch} {{ {self.operation(depth - 1)} }} "
            for branch in ("success", "failure")
            for _ in range(self.rnd.randrange(3))
        ]
        return f"request_txn {{ {compare * self.rnd.randrange(2)}{''.join(branches)}}}"

    def leases(self) -> str:
        number = self.rnd.choice([7, 8])
        return self.rnd.choice(
            [
                f"Lease/LeaseGrant ID: {number} TTL: 6000",
                f"Lease/LeaseRevoke ID: {number}",
                f"Lease/LeaseTimeToLive ID: {number} keys: {self.rnd.choice(['true', 'false'])}",
                "Lease/LeaseLeases",
                "Maintenance/Alarm",
                f"KV/Compact revision: {self.rnd.randrange(1, CALLS // 10)}",
            ]
        )


def test_random_calls_of_different_users_are_answered_alike(
    sides: tuple[Side, Side], tell: Callable[[str], None]
) -> None:
    rnd = random.Random(SEED)
    version = etcd_version()
    is_old = version < (3, 5, 0)
    draw = Draw(rnd, is_old)
    said: dict[str, int] = {}
    history: list[str] = []
    for number in range(CALLS):
        user = rnd.choice(["root"] * 5 + ["ann"] * 4 + ["bob"] * 2 + ["", "" if is_old else "nonsense"])
        line = draw.line()
        if (is_old and line.startswith(OPEN_IN_34)) or version < CHANGED_IN.get(line, version):
            continue

        # Both sides get the call, and must give the same answer.
        theirs, ours = (side.call(line, user) for side in sides)
        history.append(f"{number}: {user or 'nobody'} {line} -> {theirs}")
        assert theirs == ours, "\n".join([*history[-25:], f"ours: {ours}"])
        words = theirs if theirs.partition(":")[0].isupper() else "OK"
        said[words] = said.get(words, 0) + 1
        if line == "Auth/AuthDisable" and words == "OK":
            if is_old:  # it refuses tokens that it does not know even while access control is off
                for side in sides:
                    side.tokens.clear()
            # Otherwise it would stay off, because no user is left who could enable it.
            for again in restored(rnd):
                assert len({side.call(again, "root") for side in sides}) == 1
    tell(f"access control beside etcd: {CALLS} calls alike, {said.get('OK', 0)} of them allowed")
    assert any("permission denied" in words for words in said)


def restored(rnd: random.Random) -> Iterator[str]:
    """Yields calls that enable access control again, with some rights."""
    yield from (f"Auth/UserAdd name: '{user}' password: 'pw'" for user in USERS)
    yield from (f"Auth/RoleAdd name: '{role}'" for role in ROLES)
    yield "Auth/UserGrantRole user: 'root' role: 'root'"
    for user, role in (("ann", "r1"), ("bob", "r2")):
        yield f"Auth/UserGrantRole user: '{user}' role: '{role}'"
        key = rnd.choice(KEYS[:3])
        where = f"key: '{key}' range_end: '{ENDS[key]}'"
        yield f"Auth/RoleGrantPermission name: '{role}' perm {{ permType: READWRITE {where} }}"
    yield "Auth/AuthEnable"
    yield from (f"Auth/Authenticate name: '{user}' password: 'pw'" for user in USERS)
