"""The plan is carried out, every fault is ended, and unexpected events are reported. The time is simulated."""

import asyncio
from types import SimpleNamespace

import pytest

from paxos_rsm.testing.chaos.kinds import KINDS, NEEDS
from paxos_rsm.testing.chaos.nemesis import Nemesis
from paxos_rsm.testing.chaos.observer import DOWN
from paxos_rsm.testing.chaos.plan import ChaosPlan, PlannedFault
from paxos_rsm.testing.chaos.recorder import RunRecorder
from paxos_rsm.testing.local.errors import LocalClusterError
from tests.unit.testing.chaos.fakes import FakeCluster, events_of
from tests.unit.testing.world.worlds import play


class Scene:
    """A nemesis with its cluster and observer."""

    def __init__(self, directory, world):
        self.cluster = FakeCluster(3)
        self.watched = SimpleNamespace(
            leader="n2", roles={"n1": "follower", "n2": "leader", "n3": "follower"}
        )
        self.recorder = RunRecorder(directory, lambda: world.now)

    def nemesis(self, *faults, missing=()):
        """Each of ``faults`` has a kind, role, start, duration, and the number of the fault that it accompanies."""
        planned = tuple(
            PlannedFault(number, KINDS[kind], role, start_s, duration_s, 7, companion)
            for number, (kind, role, start_s, duration_s, companion) in enumerate(faults)
        )
        plan = ChaosPlan(1, 3, max(each.end_s for each in planned) + 0.1, planned)
        return Nemesis(plan, self.cluster, self.watched, self.recorder, None, missing=missing)


async def faults_begin_and_end_as_planned(scene):
    nemesis = scene.nemesis(("leader-kill", "leader", 0.1, 0.2, None), ("restart", "leader", 0.5, 0.1, None))
    await nemesis.run()
    assert scene.cluster.done == ["kill n2", "start n2", "ask to end n2", "terminate n2", "start n2"]
    first, second = nemesis.occurrences
    assert (first.kind, first.victims, first.what) == ("leader-kill", ("n2",), "killed n2 (the leader)")
    assert [first.begin_ms, first.end_ms, second.begin_ms] == pytest.approx([100, 300, 500], abs=1)
    assert nemesis.problems == []
    events = [event["event"] for event in events_of(scene.recorder)]
    assert events == ["fault-begin", "fault-end"] * 2


async def unsupported_and_failing_faults_are_skipped(scene):
    nemesis = scene.nemesis(
        ("full-disk", "leader", 0.0, 0.1, None),
        ("quorum-loss", "follower", 0.0, 0.1, None),
        missing=("disk", "shim"),
    )
    original = scene.cluster.links.quorum_loss

    def refuse(hub):
        original(hub)
        raise LocalClusterError("the proxy is gone")

    scene.cluster.links.quorum_loss = refuse
    await nemesis.run()
    assert nemesis.skipped == {0: f"missing on this machine: {NEEDS['disk']}", 1: "the proxy is gone"}
    assert nemesis.occurrences == []
    assert scene.cluster.done[0].startswith("links.quorum_loss")
    assert all(each.startswith("links.heal") for each in scene.cluster.done[1:])
    assert len(scene.cluster.done) > 1  # a fault that may have begun is undone


async def a_crashed_server_is_reported_once_and_restarted(scene):
    nemesis = scene.nemesis(("leader-pause", "leader", 0.0, 1.0, None))
    running = asyncio.create_task(nemesis.run())
    await asyncio.sleep(0.5)
    scene.cluster["n3"].running, scene.cluster["n3"].returncode = False, 1
    scene.watched.roles["n3"] = DOWN
    await asyncio.sleep(1)
    assert scene.cluster.done == ["stop n2", "cont n2", "start n3"]
    scene.watched.roles["n3"] = "follower"
    await running
    assert nemesis.problems == ["n3 ended with exit code 1 without a fault that ends it: last line"]


async def a_cluster_that_does_not_recover_is_a_problem_and_a_kill_is_none(scene):
    nemesis = scene.nemesis(("all-kill", "all", 0.0, 0.3, None))
    await nemesis.run()
    assert nemesis.problems == []
    scene.watched.leader = None
    nemesis = scene.nemesis(("all-kill", "all", 0.0, 0.1, None))
    await nemesis.run()
    assert len(nemesis.problems) == 2  # one before the fault, one after it
    assert all("there is no leader" in each for each in nemesis.problems)


async def cancelling_ends_the_active_fault(scene):
    nemesis = scene.nemesis(("leader-pause", "leader", 0.0, 60.0, None))
    running = asyncio.create_task(nemesis.run())
    await asyncio.sleep(1)
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    assert scene.cluster.done == ["stop n2", "cont n2"]


STORIES = (
    faults_begin_and_end_as_planned,
    unsupported_and_failing_faults_are_skipped,
    a_crashed_server_is_reported_once_and_restarted,
    a_cluster_that_does_not_recover_is_a_problem_and_a_kill_is_none,
    cancelling_ends_the_active_fault,
)


def test_the_plan_is_carried_out(tmp_path):
    """Runs each scenario of ``STORIES`` with a new fake cluster. The scenarios hold the assertions."""

    async def program(world):
        for story in STORIES:
            await story(Scene(tmp_path, world))

    play(program)
