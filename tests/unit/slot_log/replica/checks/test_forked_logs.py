"""All machines of a staged cluster are restored from disk snapshots of different ages."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from random import Random

import pytest

from paxos_rsm.errors import ClientError, RefusedByCluster
from paxos_rsm.slot_log.datadir.identity import read_identity
from paxos_rsm.slot_log.replica.checks.forked_logs import LogForked, LogSamples
from paxos_rsm.slot_log.replica.driver.loop import ReplicaLoop
from paxos_rsm.testing.engine.memory import MemoryFiles
from tests.stage import Stage, joining, settle, simulated, staged, staged_cluster, until
from tests.unit.slot_log.replica.journals import take_snapshot

pytestmark = [simulated, pytest.mark.slow]

CONNECT_S = 3


async def put(stage, value, times=1):
    """Writes ``value`` to the key "owner" this number of times."""
    async with stage.client() as client:
        for _ in range(times):
            await client.put("owner", value)
    await asyncio.sleep(0.5)  # the watermarks reach the disks


async def disks_of(stages, surplus, *, compacted=False):
    """Returns the stages with snapshots of their disks. Each has its ``surplus`` of writes."""
    await put(stages[0], "before")
    disks, written = {}, 0
    for writes, number in sorted((writes, number) for number, writes in enumerate(surplus)):
        if writes > written:
            await put(stages[0], "lost", writes - written)
        if writes and compacted:
            await take_snapshot(stages[number].loop)
            stages[number].loop.replica.log_samples.keep()
            stages[number].loop.replica.snapshot_policy.compact_all()
            await asyncio.sleep(0.5)
        disks[number], written = stages[number].host.files.clone(), writes
    return [(stage, disks[number]) for number, stage in enumerate(stages)]


class Restored:
    """Servers that restart from disk snapshots. They are numbered from 0."""

    def __init__(self, disks):
        self._disks = disks
        self.running = {}
        for stage, disk in disks:
            stage.host.disk.files = disk

    async def start(self, *numbers):
        for number in numbers:
            old, _ = self._disks[number]
            self.running[number] = Stage(old.host, old.config, None)
            await self.running[number]._start()
        await asyncio.sleep(CONNECT_S)

    async def stop(self, *numbers):
        for number in numbers:
            with suppress(LogForked):
                await self.running.pop(number)._stop()

    async def answer(self, number):
        """Returns what a linearizable read finds, "forked" if the server has stopped, or None."""
        stage = self.running[number]
        if stage.loop.failed.done():
            assert isinstance(stage.loop.failed.exception(), LogForked)
            return "forked"
        with suppress(ClientError):
            async with stage.client(timeout_s=2) as client:
                return (await client.get("owner")).value.decode()

    async def answers(self):
        return [await self.answer(number) for number in sorted(self.running)]


@asynccontextmanager
async def restored(*surplus, compacted=False, has_learner=False, **tuning):
    """Yields a stopped cluster. Each ``surplus`` is the number of "lost" writes on the disk of one server."""
    async with AsyncExitStack() as stack:
        if has_learner:
            stages = [await stack.enter_async_context(staged())]
            stages.append(await stack.enter_async_context(joining(stages[0], learner=True)))
        else:
            stages = await stack.enter_async_context(staged_cluster(len(surplus), **tuning))
        disks = await disks_of(stages, surplus, compacted=compacted)
    cluster = Restored(disks)
    try:
        yield cluster
    finally:
        await cluster.stop(*cluster.running)


@pytest.mark.parametrize(
    ("ahead", "since", "options"),
    [
        (10, 1, {}),
        (1, 10, {}),
        (3, 2, {}),
        (10, 1, {"compacted": True}),
        (10, 1, {"compacted": True, "quorum_reads": 1}),
    ],
)
async def test_the_member_that_is_ahead_and_starts_last_stops_and_keeps_its_files(ahead, since, options):
    async with restored(0, 0, ahead, **options) as cluster:
        await cluster.start(0, 1)
        await put(cluster.running[0], "after", since)
        await cluster.start(2)
        assert await cluster.answers() == ["after", "after", "forked"]

        late = cluster.running[2]
        assert late.machine.revision == 2 + ahead
        await cluster.stop(2)
        assert "forked" in read_identity(late.host.files, "/data").refusal
        with pytest.raises(RefusedByCluster, match="forked"):
            await Stage(late.host, late.config, None)._start()

        overview = await cluster.running[0].call("Admin/Overview")
        [problem] = [each for each in overview.problems if each.member == "n3"]
        assert problem.alert == ("PaxosMemberDown" if options else "PaxosReplicasDiffer")
        assert "runbook.md#old-copies-and-forked-logs" in problem.remedy


async def test_a_member_stops_if_only_its_own_side_notices_the_fork():
    async with restored(0, 0, 3) as cluster:
        await cluster.start(0, 1)
        await put(cluster.running[0], "after", 2)
        for stage in cluster.running.values():
            stage.replica.peers.compare_logs = lambda theirs: None
        await cluster.start(2)
        assert await cluster.answers() == ["after", "after", "forked"]


async def test_two_members_that_differ_wait_for_the_third():
    async with restored(0, 0, 10) as cluster:
        await cluster.start(0, 1)
        await put(cluster.running[0], "after")
        await cluster.stop(0)
        await cluster.start(2)
        assert await cluster.answers() == [None, None]
        await cluster.start(0)
        assert await cluster.answers() == ["after", "after", "forked"]


async def test_a_member_that_is_ahead_takes_no_entries_from_a_relay():
    async with restored(0, 0, 0, 0, 3) as cluster:
        await cluster.start(0, 1, 2)
        await put(cluster.running[0], "after", 10)
        await cluster.stop(next(n for n, stage in cluster.running.items() if stage.node.role != "leader"))
        await cluster.start(3, 4)
        assert await cluster.answers() == ["after", "after", "after", "forked"]


async def test_a_learner_that_is_ahead_stops():
    async with restored(0, 5, has_learner=True) as cluster:
        await cluster.start(0)
        await put(cluster.running[0], "after", 10)
        await cluster.start(1)
        assert await cluster.answers() == ["after", "forked"]


async def test_a_learner_ignores_a_server_that_came_up_empty_in_place_of_its_member():
    async with restored(0, 0, has_learner=True) as cluster:
        host = cluster._disks[0][0].host
        volume, host.disk.files = host.disk.files, MemoryFiles()
        await cluster.start(0)
        await put(cluster.running[0], "on the wrong disk", 10)
        await cluster.start(1)
        assert not cluster.running[1].loop.failed.done()

        await cluster.stop(0)
        host.disk.files = volume
        await cluster.start(0)
        await put(cluster.running[0], "after")
        assert await cluster.answers() == ["after", "after"]


async def test_a_member_stops_if_only_its_peers_notice_the_fork(monkeypatch):
    async with restored(0, 0, 3) as cluster:
        await cluster.start(0, 1)
        await put(cluster.running[0], "after", 2)
        noticing, refusal = [stage.node.me for stage in cluster.running.values()], LogSamples.refusal
        monkeypatch.setattr(
            LogSamples,
            "refusal",
            lambda own, theirs: refusal(own, theirs) if own._node.me in noticing else None,
        )
        await cluster.start(2)
        assert await cluster.answers() == ["after", "after", "forked"]


async def test_nothing_is_lost_if_the_member_that_is_ahead_is_in_the_first_quorum():
    async with restored(0, 3, 10) as cluster:
        await cluster.start(2, 0)
        await cluster.start(1)
        assert await cluster.answers() == ["lost"] * 3


@pytest.mark.parametrize("seed", range(6))
async def test_in_any_order_a_majority_serves_and_no_member_answers_with_old_data(seed):
    rnd = Random(seed)
    size = rnd.choice((3, 3, 5))
    order, quorum = rnd.sample(range(size), size), size // 2 + 1
    async with restored(*(rnd.choice((0, 1, 4, 12)) for _ in order)) as cluster:
        await cluster.start(*order[:quorum])
        await put(cluster.running[order[0]], "after", rnd.choice((1, 3, 20)))
        await cluster.start(*order[quorum:])
        answers = await cluster.answers()
        assert set(answers) <= {"after", "forked"}
        assert all(answers[number] == "after" for number in order[:quorum])


async def test_an_undecided_vote_is_not_compared():
    async with staged() as stage:
        await settle()
        samples, log = LogSamples(stage.node), stage.node.log
        theirs = stage.loop.hello()
        theirs.log_samples[log.decided_through] += 1
        assert samples.refusal(theirs) is not None
        log.slots[log.decided_through].decided = False
        assert samples.refusal(theirs) is None
        log.slots[log.decided_through].decided = True


async def test_a_lease_that_outlives_its_leader_stops_no_healthy_member():
    """The clock of a suspended virtual machine stands still."""
    async with staged_cluster(read_lease_ms=200) as (old, new, third):
        await put(old, "before")
        await old.call("KV/Range key: 'owner'")
        suspended_at = old.loop.clock.read_us()
        old.loop.clock.read_us = lambda: suspended_at
        old.process.freeze()
        old.reset_connections()
        await until(lambda: third.node.leader and third.node.leader[0] != old.node.me)
        await put(third, "after")
        await new.crash()
        await third.crash()
        cluster = Restored([(third, third.host.files)])
        await cluster.start(0)
        old.process.thaw()
        await asyncio.sleep(CONNECT_S)
        assert await cluster.answers() == ["after"]
        await cluster.stop(0)


async def compact(stage):
    """Takes a snapshot and compacts the log up to it."""
    await take_snapshot(stage.loop)
    stage.node.compact(stage.loop.replica.transfer.newest)


@pytest.mark.parametrize("ahead", [1, 10, 100])
async def test_a_member_that_is_ahead_fetches_no_snapshot_over_its_writes(ahead):
    async with restored(0, 0, ahead) as cluster:
        await cluster.start(0, 1)
        await put(cluster.running[0], "after", ahead + 10)
        for stage in cluster.running.values():
            await compact(stage)
        await cluster.start(2)
        assert await cluster.answers() == ["after", "after", "forked"]
        assert cluster.running[2].machine.revision == 2 + ahead


async def test_a_member_that_is_ahead_stops_although_new_code_compacts_its_log(monkeypatch):
    async with staged_cluster() as stages:
        disks = await disks_of(stages, (0, 0, 3))
        await take_snapshot(stages[2].loop)
        disks[2] = stages[2], stages[2].host.files.clone()
    cluster = Restored(disks)
    await cluster.start(0, 1)
    await put(cluster.running[0], "after", 10)
    start = ReplicaLoop.start
    monkeypatch.setattr(
        ReplicaLoop, "start", lambda loop, **more: start(loop, **more | {"has_new_code": True})
    )
    await cluster.start(2)
    assert cluster.running[2].node.compacted_through == cluster.running[2].node.decided_through
    assert await cluster.answers() == ["after", "after", "forked"]
    await cluster.stop(0, 1, 2)
