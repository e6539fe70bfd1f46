"""A rolling restart with a raised ``code_version``, on real servers in simulated time."""

import asyncio
from contextlib import asynccontextmanager

import grpc
import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.errors import MachineFailed, Unavailable
from paxos_rsm.grpcio import ServiceChannel, ServiceMachine
from paxos_rsm.machines.upgrade import ServicePhase
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.messages.calls import STARTING
from tests.stage import Stage, _config, joining, simulated, staged, until
from tests.support.rollouts import call, probes, running
from tests.support.tallies import Tally
from tests.support.till import ADD, GET, Entry, Till, call_of, outcome, stubs

pytestmark = [simulated, pytest.mark.slow]

SERVING, PAUSED, PREPARED, BLOCKED = (
    ServicePhase.SERVING,
    ServicePhase.PAUSED,
    ServicePhase.PREPARED,
    ServicePhase.BLOCKED,
)


def release(base=Till, version=1, **attributes):
    """Returns a class with the same name as all others, because a server compares only such classes."""
    return type("Released", (base,), {"__module__": __name__, "code_version": version, **attributes})


def doubling(self, request, context):
    return Till.Add(self, Entry(cents=2 * request.cents), context)


OLD, NEW = release(Add=Till.Add), release(version=2, Add=doubling)


def cluster(cls=OLD, size=3, **tuning):
    return running(cls, size, **tuning)


@asynccontextmanager
async def paused_cluster(**tuning):
    """The last member has the new code."""
    async with cluster(**tuning) as members:
        await members[2].server.stop()
        assert await call(members[0], ADD, 1) == 6
        await members.start(2, NEW)
        await members.reach(PAUSED, PAUSED, PREPARED)
        yield members


async def test_commands_of_every_kind_of_caller_wait_and_then_run_once_with_the_new_code():
    async with paused_cluster() as members, members[2].client(timeout_s=30) as client:
        new, add = members[2], call_of(ADD, cents=1)
        waiting = asyncio.gather(
            call(new, ADD, 1),
            stubs.TillStub(ServiceChannel(client)).Add(Entry(cents=1)),
            stubs.TillStub(ServiceChannel(new.server)).Add(Entry(cents=1), timeout=30),
            client.submit(add),
            new.server.submit(add, timeout_s=30),
        )
        await asyncio.sleep(8)
        assert [await call(each, GET) for each in members] == [6] * 3
        for index in (0, 1):
            await members.deploy(index, NEW)
        plain, *responses, remote, embedded = await waiting
        results = [plain, *(each.cents for each in responses), outcome(remote), outcome(embedded)]
        assert sorted(results) == [8, 10, 12, 14, 16]


async def test_callers_give_up_at_their_timeout_and_know_that_nothing_was_executed():
    async with paused_cluster() as members, members[0].client(timeout_s=3) as client:
        now = asyncio.get_running_loop().time
        for submit in (client.submit, members[0].server.submit):
            began = now()
            with pytest.raises(Unavailable, match=r"not executed.*new code"):
                await submit(call_of(ADD, cents=1), timeout_s=2)
            assert 1.5 < now() - began < 2.5
        began = now()
        with pytest.raises(grpc.RpcError) as failure:
            await stubs.TillStub(ServiceChannel(client)).Add(Entry(cents=1))
        assert (failure.value.code(), 2.5 < now() - began < 3.5) == (grpc.StatusCode.UNAVAILABLE, True)
        await members.deploy(2, OLD)
        assert await call(members[0], ADD, 1) == 7


async def test_a_command_that_the_pause_overtakes_is_sent_again():
    async with cluster() as members:
        leader = members[0]
        leader.hold()
        leader.run_out(leader.loop.replica.machine.terms.pausing_timeout())
        overtaken = asyncio.gather(call(leader, ADD, 1), leader.server.submit(call_of(ADD, cents=1)))
        await until(lambda: leader.replica.frames.pending_frames())
        await asyncio.sleep(0.1)
        leader.release()
        plain, embedded = await overtaken
        assert sorted([plain, outcome(embedded)]) == [6, 7]


async def test_a_raw_machine_may_return_the_bytes_of_that_refusal():
    class Mimic(Tally):
        def apply(self, command, at):
            return STARTING

    async with staged(Mimic()) as stage, stage.client() as client:
        assert await client.submit(b"1") == await stage.server.submit(b"1") == STARTING


async def test_a_stopping_member_refuses_the_commands_that_wait():
    async with paused_cluster() as members:
        waiting = asyncio.create_task(call(members[1], ADD, 1))
        await asyncio.sleep(1)
        await members[1].server.stop()
        assert (await waiting).startswith("UNAVAILABLE: not executed")


@pytest.mark.parametrize("is_restarted", [False, True])
async def test_a_blocked_member_names_the_cause_on_etcds_api(is_restarted):
    """`endpoint health` prints the error of this call."""
    async with paused_cluster(pause_timeout_ms=3000) as members:
        assert await call(members[0], ADD, 1) == 7
        await members.reach(SERVING, SERVING, BLOCKED)
        if is_restarted:
            await members.deploy(2, NEW)
            await members.reach(SERVING, SERVING, BLOCKED)
        code, message = await members[2].refused("Cluster/MemberList linearizable: true")
        assert (code, "new code" in message) == (StatusCode.UNAVAILABLE, True)


async def test_after_the_timeout_a_blocked_member_votes_and_sends_its_callers_away():
    async with paused_cluster(pause_timeout_ms=3000) as members:
        new, now = members[2], asyncio.get_running_loop().time
        assert await probes(new) == [200, 200]
        waiting = asyncio.gather(call(new, ADD, 1), call(new, GET, 1000))
        assert await call(members[0], ADD, 1) == 7
        await members.reach(SERVING, SERVING, BLOCKED)

        began = now()
        for refusal in (*await waiting, await call(new, ADD, 1), await call(new, GET)):
            assert refusal.startswith("UNAVAILABLE: not executed")
        for ask in (new.server.submit, new.server.query):
            with pytest.raises(Unavailable, match="not executed"):
                await ask(call_of(GET))
        assert await probes(new) == [200, 503]
        async with AsyncClient([new.endpoint, members[0].endpoint]) as client:
            assert outcome(await client.submit(call_of(ADD, cents=1))) == 8
        assert now() - began < 2

        await members[1].server.stop()
        assert await call(members[0], ADD, 1) == 9
        await members.start(1, NEW)
        await members.reach(PAUSED, PREPARED, PREPARED)
        assert await probes(new) == [200, 200]


async def test_the_leader_warns_once_that_a_pause_has_timed_out(caplog):
    async with paused_cluster(pause_timeout_ms=3000) as members:
        assert "--pause-timeout-ms" not in caplog.text
        assert await call(members[0], ADD, 1) == 7
        assert [each.levelname for each in caplog.records if "--pause-timeout-ms" in each.message] == [
            "WARNING"
        ]


async def test_a_member_that_goes_back_warns_of_no_wait_and_no_timeout(caplog):
    async with paused_cluster() as members:
        await until(lambda: "commands wait" in caplog.text)
        await members[2].server.stop()
        assert await call(members[0], ADD, 1) == 7
        assert "--pause-timeout-ms" not in caplog.text
        caplog.clear()
        assert await call(await members.start(2, OLD), ADD, 1) == 8
        assert "commands wait" not in caplog.text


async def test_doctor_notes_a_pause_and_warns_only_after_its_timeout():
    async with paused_cluster(pause_timeout_ms=3000) as members:
        overview = await members.overview()
        assert [each.text for each in overview.problems if "backup" not in each.text] == []
        [note] = [each for each in overview.notes if "commands wait" in each.text]
        assert ("code of n3" in note.text, "Restart n1, n2" in note.remedy) == (True, True)

        for _ in range(20):
            await call(members[0], ADD, 1)
            await asyncio.sleep(1)
        [problem] = [each for each in (await members.overview()).problems if "backup" not in each.text]
        assert ("n3 cannot serve" in problem.text, problem.critical) == (True, False)


async def test_the_log_of_a_blocked_member_stays_bounded():
    async with paused_cluster(pause_timeout_ms=1000, snapshot_log_bytes=65536) as members:
        note = Entry(note="x" * 10_000).SerializeToString()
        for _ in range(3):
            applied_slot = members[2].replica.state.applied_slot
            while members[2].replica.state.applied_slot <= applied_slot + 5:
                await members[0].channel.unary(ADD, note, timeout_s=30)
                await asyncio.sleep(0.05)
        assert members[2].node.compacted_through > applied_slot


async def test_a_dead_learner_prevents_the_pause_until_it_is_removed():
    async with cluster() as members, members[0].client(timeout_s=30) as client:
        host = asyncio.get_running_loop().network.add_machine("n4")
        url = f"http://{host.address}:2380"
        await client.member_add(url, learner=True)
        config = _config(
            host, [*(each.host for each in members), host], {"initial_cluster_state": "existing"}, {}
        )
        learner = Stage(host, config, OLD())
        await learner._start()
        await until(lambda: len(members[0].node.configuration.everybody) == 4)
        await learner.crash()

        await members.deploy(2, NEW)
        await asyncio.sleep(3)
        assert await call(members[0], ADD, 1) == 6
        await members.reach(SERVING, SERVING, BLOCKED)
        await client.member_remove("n4")
        await members.reach(PAUSED, PAUSED, PREPARED)


async def test_a_dead_learner_delays_the_new_version_until_it_is_removed():
    async with cluster(size=1) as members:
        async with joining(members[0], learner=True, machine=OLD()):
            pass
        await members.deploy(0, NEW)
        assert (await call(members[0], ADD, 1)).startswith("DEADLINE_EXCEEDED")
        async with members[0].client() as client:
            overview = await client.overview()
            assert any("Start n2" in each.remedy for each in (*overview.problems, *overview.notes))
            await client.member_remove("n2")
        await members.reach(SERVING)
        assert await call(members[0], ADD, 1) == 7


@asynccontextmanager
async def blocked_cluster():
    """All members were killed after a command, and have the new code."""
    async with cluster() as members:
        await asyncio.sleep(1)
        assert await call(members[0], ADD, 1) == 6
        await asyncio.sleep(1)
        for index in range(3):
            await members.kill(index)
        for index in range(3):
            await members.start(index, NEW)
        await members.reach(BLOCKED, BLOCKED, BLOCKED)
        yield members


async def test_a_blocked_member_that_exits_too_early_loses_nothing():
    async with blocked_cluster() as members:
        ended = [asyncio.create_task(each.server.wait()) for each in members]
        await asyncio.wait(ended, return_when=asyncio.FIRST_COMPLETED)
        for member in members:
            await member.server.stop(0)
        errors = [each for each in await asyncio.gather(*ended, return_exceptions=True) if each]
        assert {(type(each), "oldest_compatible_version = 1" in str(each)) for each in errors} == {
            (MachineFailed, True)
        }

        for index, cls in enumerate([OLD, NEW, NEW]):
            await members.start(index, cls)
        await members.reach(PAUSED, PREPARED, PREPARED)
        await members.deploy(0, NEW)
        assert await call(members[0], ADD, 1) == 8


@pytest.mark.parametrize("other", ["down", "busy"])
async def test_a_blocked_member_only_warns_while_another_might_still_help(other, caplog):
    async with blocked_cluster() as members:
        if other == "down":
            await members[2].server.stop()
        else:
            for member in members:
                member.node.election.is_busy = lambda peer: True
        await asyncio.sleep(20)
        assert not members[0].loop.failed.done()
        assert "earlier code" in caplog.text


async def test_new_terms_never_follow_a_command_that_only_old_code_can_execute():
    """The leader has resumed, and has taken a command behind that. Then the last old member is upgraded."""
    async with paused_cluster(pause_timeout_ms=3000) as members, members[2].client(timeout_s=60) as client:
        await members.deploy(1, NEW)
        leader = members[2]
        await members[0].replica.admin.hand_over(leader.node.me)
        await until(lambda: leader.node.leadership)
        leading = leader.node.proposer.leading
        leading.pump = lambda: None
        await asyncio.sleep(4)
        command = asyncio.create_task(client.submit(call_of(ADD, cents=1)))
        await members.deploy(0, NEW)
        await asyncio.sleep(2)
        del leading.pump
        leader.loop.ask_turn()
        await asyncio.sleep(2)
        command.cancel()
        await members.deploy(0, OLD)
        await members.reach(PAUSED, PREPARED, PREPARED)


async def test_a_leader_whose_snapshots_fail_lets_a_command_repair_the_state():
    def dump(self):
        assert self.cents != 6
        return Till.dump(self)

    async with cluster(release(dump=dump)) as members:
        assert await call(members[2], GET) == 5
        await members[2].server.stop()
        assert await call(members[0], ADD, 1) == 6
        await members.start(2, NEW)
        await until(lambda: members[0].loop.snapshots.failure)
        await members.reach(SERVING, SERVING, BLOCKED)
        assert any("no further member" in each.remedy for each in (await members.overview()).problems)
        assert await call(members[0], ADD, 1) == 7
        await members.reach(PAUSED, PAUSED, PREPARED)


class Declared(ServiceMachine, stubs.TillServicer):
    cents: int = 0

    def Add(self, request, context):
        self.cents += request.cents
        return Entry(cents=self.cents)


def migrating(factor):
    return release(Declared, 2, migrations={2: lambda state: {"cents": factor * state["cents"]}})


async def test_no_version_begins_on_states_that_were_migrated_differently(caplog):
    async with cluster(release(Declared)) as members, members[1].client(timeout_s=60) as client:
        await asyncio.sleep(1)
        for index, factor in enumerate([10, 10, 11]):
            await members.deploy(index, migrating(factor))
            await members.reach(*[PREPARED] * (index + 1), *[PAUSED] * (2 - index))
        command = asyncio.create_task(client.submit(call_of(ADD, cents=1)))
        await asyncio.sleep(10)
        [problem] = [each for each in (await members.overview()).problems if each.critical]
        assert ("migrations" in problem.remedy, "differently" in caplog.text) == (True, True)
        await members.deploy(2, migrating(10))
        assert outcome(await command) == 51


@pytest.mark.parametrize(
    ("idempotency_ms", "idempotency_bytes", "retried"),
    [(60_000, 4000, 6), (10_000, 1 << 20, 6), (10_000, 4000, 10)],
    ids=["the time covers the pause", "the table has space", "neither"],
)
async def test_a_receipt_outlives_the_jump_of_the_time_within_its_limits(
    idempotency_ms, idempotency_bytes, retried
):
    async def add(cents, key):
        return outcome(await members[0].server.submit(call_of(ADD, key, cents=cents), timeout_s=30))

    limits = {"idempotency_ms": idempotency_ms, "idempotency_bytes": idempotency_bytes}
    async with cluster(release(**limits)) as members:
        assert await add(1, "first") == 6
        for number in range(8):
            await add(0, f"filler {number}")
        for index in range(3):
            await members.deploy(index, release(version=2, Add=doubling, **limits))
            await asyncio.sleep(10)
        assert await add(1, "after the jump") == 8
        assert await add(1, "first") == retried


async def test_a_stopping_leader_proposes_no_deadline():
    ticking = release(next_deadline_ms=lambda self: self.time_ms + 100 if self.cents else None)
    async with cluster(ticking, size=1) as (stage,):
        stage.loop.replica.policy.note_stopping()
        await asyncio.sleep(0.1)
        time_ms = stage.machine.time_ms
        await asyncio.sleep(2)
        assert stage.machine.time_ms == time_ms


async def test_members_log_that_commands_wait_only_if_they_do(caplog):
    async with cluster() as members:
        await members[1].server.stop()
        await members.kill(2)
        await members.start(2, NEW)
        assert await call(members[0], ADD, 1) == 6
        assert "commands wait" not in caplog.text
        await members.start(1, OLD)
        await until(lambda: "commands wait" in caplog.text)
