"""Stories of several whole servers: callers that outlive a leader, and states that differ."""

import asyncio

import pytest

from paxos_rsm import AsyncClient, InvalidArgument
from paxos_rsm.machines.sessions import DIGEST_SLOTS
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.store.machine.types import DeleteRange
from tests.stage import simulated, staged_cluster, until
from tests.unit.store.locking.contenders import begin, keys

pytestmark = simulated

TOKEN_TTL_S = 2


@pytest.mark.slow
async def test_lock_and_election_waiters_survive_a_leader_crash():
    async with staged_cluster() as (leader, here, there):
        for lease in (1, 2, 3, 4):
            await here.call(f"Lease/LeaseGrant ID: {lease} TTL: 60")
        held = await here.call("Lock/Lock name: 'lock' lease: 1")
        elected = (await there.call("Election/Campaign name: 'office' lease: 3 value: 'third'")).leader
        late = await there.refused("Lock/Lock name: 'lock' lease: 4", timeout_s=0.2)
        assert late[0] is StatusCode.DEADLINE_EXCEEDED
        waiting = await begin(there.call("Lock/Lock name: 'lock' lease: 2"))
        behind = await begin(here.call("Election/Campaign name: 'office' lease: 4"))
        assert keys(here) == [b"lock/1", b"lock/2", b"office/3", b"office/4"]

        # The leader crashes, and both waiters keep waiting.
        await leader.crash()
        await until(lambda: "leader" in (here.node.role, there.node.role))
        assert not waiting.done()
        assert not behind.done()
        await here.call(f"Lock/Unlock key: '{held.key.decode()}'")
        assert (await waiting).key == b"lock/2"
        await there.call(f"Election/Resign leader {{ {elected} }}")
        assert (await behind).leader.key == b"office/4"


@pytest.mark.slow
async def test_a_logged_in_client_survives_token_expiry_and_a_leader_crash_but_not_a_revoked_role():
    async with staged_cluster(auth_token_ttl=TOKEN_TTL_S) as stages:
        leader, other, _ = stages
        endpoints = [stage.endpoint for stage in stages]
        for stage in stages:
            stage.identities._clock = asyncio.get_running_loop().time

        async def as_root(line):
            login = await other.call("Auth/Authenticate name: 'root' password: 'secret'")
            await other.call(f"Auth/{line}", token=login.token)

        for line in (
            "UserAdd name: 'root' password: 'secret'",
            "UserGrantRole user: 'root' role: 'root'",
            "UserAdd name: 'ann' password: 'hers'",
            "RoleAdd name: 'app'",
            "RoleGrantPermission name: 'app' perm { permType: READWRITE key: 'a/' range_end: 'a0' }",
            "UserGrantRole user: 'ann' role: 'app'",
        ):
            await other.call(f"Auth/{line}")

        async with AsyncClient(endpoints, user="ann", password="hers") as kv:
            assert (await kv.get("b")).value is None, "access control is off, so the password is ignored"
            await other.call("Auth/AuthEnable")
            for call in (kv.get, lambda key: kv.put(key, "1")):
                with pytest.raises(InvalidArgument, match="permission denied"):
                    await call("b")

            async with kv.watch("a/1") as watch, kv.lock("a/lock", ttl_s=60) as lock:
                await kv.put("a/1", "1")
                await asyncio.sleep(1.5 * TOKEN_TTL_S)  # the servers forget the token
                await kv.put("a/1", "2")
                await leader.crash()
                for number in range(3, 6):
                    assert (await kv.put("a/1", str(number), prev_kv=True)).prev.value == b"%d" % (number - 1)
                assert lock.held
                assert [(await watch.next(60)).value for _ in range(5)] == [b"1", b"2", b"3", b"4", b"5"]

                await as_root("UserRevokeRole name: 'ann' role: 'app'")
                with pytest.raises(InvalidArgument, match="permission denied"):
                    await watch.next(60)
                await as_root("UserGrantRole user: 'ann' role: 'app'")
            assert (await kv.get("a/1")).value == b"5"

        async with AsyncClient(endpoints, user="ann", password="his") as kv:
            for call in (kv.get("a/1"), kv.put("a/1", "x"), kv.leases(), kv.watch("a/1").start()):
                with pytest.raises(
                    InvalidArgument, match=r"cannot log in as 'ann': .* invalid user ID or password"
                ):
                    await call


@pytest.mark.slow
async def test_two_divergent_members_log_it_and_keep_serving(caplog):
    """``unit/slot_log/replica/checks/test_rebuilding.py`` shows what follows if a majority agrees."""
    async with staged_cluster(2) as stages, stages[0].client() as client:
        await client.put("lost", "")
        await until(lambda: len(stages[1].machine))
        # Corrupt one member, then write until the digests are compared.
        stages[1].machine._store.delete_range(DeleteRange(b"lost"))
        for _ in range(DIGEST_SLOTS):
            await client.put("k", "")
        await until(lambda: all(len(stage.replica.status().divergent) == 2 for stage in stages))
        assert caplog.text.count("no majority shows which is right") == 2
        await client.put("k", "")
        assert not any(stage.node.log.waits_for_state for stage in stages)
