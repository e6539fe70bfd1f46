"""The leader's part of tasks, on real servers in simulated time. A test decides when each attempt ends."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from paxos_rsm.grpcio import task
from paxos_rsm.machines.upgrade import ServicePhase
from paxos_rsm.services.machine.scheduling.queues import FAILING_ATTEMPTS
from paxos_rsm.services.machine.service_machine import local_state_of, parts_of
from paxos_rsm.services.tasks.runner import REPRIEVE_S
from tests.stage import simulated, staged_cluster, until
from tests.support.planner import TIMEOUT_MS, Planner
from tests.support.rollouts import Members, phase
from tests.support.vault import call_of, text_of

pytestmark = [simulated, pytest.mark.slow]

TIMEOUT_S = TIMEOUT_MS / 1000


class Sender(Planner):
    @task(timeout=1, backoff=[1])
    def ping(self, call): ...


class HeldWorkers:
    """Stands in for the threads of all members."""

    def __init__(self):
        self.begun = []
        self._ends = {}

    def run(self, attempt, ended):
        self.begun.append(attempt)
        self._ends[attempt] = ended

    def close(self):
        pass

    def end(self, index):
        attempt = self.begun[index]
        self._ends.pop(attempt)(attempt, attempt.run())

    async def reach(self, count):
        await until(lambda: len(self.begun) >= count)
        assert len(self.begun) == count

    def release(self, version=1):
        def init(machine):
            local_state_of(machine).new_workers = lambda: self

        return type(
            "Released", (Sender,), {"__module__": __name__, "code_version": version, "__init__": init}
        )


@asynccontextmanager
async def cluster(size=3, **tuning):
    workers = HeldWorkers()
    async with staged_cluster(size, workers.release(), **tuning) as stages, AsyncExitStack() as stack:
        yield Members(stages, stack), workers


async def do(stage, expression):
    return text_of(await stage.server.submit(call_of("Do", expression), timeout_s=60))


def machine_of(stage):
    return stage.replica.state.interfaces.original


async def see(members, *texts):
    await until(lambda: all(machine_of(each).seen == list(texts) for each in members))


async def test_only_the_leader_runs_attempts_and_no_more_than_the_concurrency():
    async with cluster() as (members, workers):
        await do(members[1], "[self.send.schedule(each) for self in [self] for each in 'abc']")
        await asyncio.sleep(TIMEOUT_S / 2)
        await workers.reach(2)
        workers.end(1)
        await workers.reach(3)
        workers.end(2)
        workers.end(0)
        await see(members, "b", "c", "a")


async def test_an_outcome_and_the_next_start_share_a_slot():
    async with cluster() as (members, workers):
        await do(members[0], "[self.send.schedule(each, 'None') for self in [self] for each in 'abcd']")
        await workers.reach(2)
        slot = members[0].replica.state.applied_slot
        workers.end(0)
        workers.end(1)
        await workers.reach(4)
        assert members[0].replica.state.applied_slot == slot + 1


async def test_a_call_begins_at_its_time():
    async with cluster() as (members, workers):
        await do(members[0], "self.send.schedule('a', after=30)")
        await asyncio.sleep(29.9)
        assert workers.begun == []
        await asyncio.sleep(0.2)
        assert len(workers.begun) == 1


async def test_a_timeout_frees_the_place_and_a_late_success_counts_once():
    async with cluster() as (members, workers):
        await do(members[0], "self.send.schedule('a')")
        await workers.reach(1)
        await asyncio.sleep(TIMEOUT_S)
        await workers.reach(2)
        assert workers.begun[1].call.error == "TimeoutError"
        workers.end(0)
        workers.end(1)
        await do(members[0], "self.note.schedule('end', after=1)")
        await see(members, "a", "end")


async def test_the_successor_of_a_cancelled_call_waits_for_its_attempt():
    async with cluster() as (members, workers):
        await do(members[0], "self.send.schedule('old', key='k')")
        await workers.reach(1)
        await do(members[0], "self.send.cancel('k'), self.send.schedule('new', key='k')")
        await asyncio.sleep(TIMEOUT_S / 2)
        await workers.reach(1)
        workers.end(0)
        await workers.reach(2)
        workers.end(1)
        await see(members, "old", "new")


async def test_a_cancelled_attempt_that_outlasts_its_hold_delivers_its_result(monkeypatch):
    async with cluster(1) as (members, workers):
        await do(members[0], "self.send.schedule('a', key='k')")
        await workers.reach(1)
        await do(members[0], "self.send.cancel('k')")
        wall = members[0].host.wall
        monkeypatch.setattr(members[0].host, "wall", lambda now: wall(now) + 2 * TIMEOUT_S)
        await asyncio.sleep(TIMEOUT_S / 2)
        workers.end(0)
        await do(members[0], "self.note.schedule('end', after=1)")
        await until(lambda: "end" in machine_of(members[0]).seen)
        assert machine_of(members[0]).seen == ["a", "end"]


async def test_a_former_leader_reports_its_outcome():
    async with cluster() as (members, workers):
        await do(members[0], "self.send.schedule('a')")
        await workers.reach(1)
        assert await members[0].replica.admin.hand_over()
        await asyncio.sleep(TIMEOUT_S / 2)
        workers.end(0)
        await see(members, "a")
        assert len(workers.begun) == 1


async def test_the_next_leader_repeats_a_lost_attempt():
    async with cluster() as (members, workers):
        await do(members[0], "self.send.schedule('a')")
        await workers.reach(1)
        await members.kill(0)
        await asyncio.sleep(TIMEOUT_S)
        await workers.reach(2)
        first, second = workers.begun
        assert (second.id, second.call.error) == (first.id, "Interrupted")
        workers.end(1)
        await see(members[1:], "a")


async def test_calls_that_were_interrupted_twice_run_one_at_a_time_beside_the_others():
    async with cluster(1) as (members, workers):
        await do(members[0], "self.send.schedule('a'), self.send.schedule('b')")
        for begun in (2, 4):
            await asyncio.sleep(TIMEOUT_S / 2)
            await workers.reach(begun)
            await members.kill(0)
            await asyncio.sleep(2 * TIMEOUT_S)
            await members.start(0, workers.release())
        await asyncio.sleep(TIMEOUT_S / 4)
        await workers.reach(5)
        await do(members[0], "self.send.schedule('c')")
        await workers.reach(6)
        workers.end(5)
        await asyncio.sleep(TIMEOUT_S / 4)
        await workers.reach(6)
        workers.end(4)
        await workers.reach(7)
        assert [each.args["text"] for each in workers.begun] == list("ababacb")


async def test_the_suspects_of_different_tasks_take_turns_too():
    async with cluster(1) as (members, workers):
        await do(members[0], "self.send.schedule('a'), self.ping.schedule()")
        for begun in (2, 4):
            await workers.reach(begun)
            await members.kill(0)
            await asyncio.sleep(2 * TIMEOUT_S)
            await members.start(0, workers.release())
        await until(lambda: len(workers.begun) > 4)
        await asyncio.sleep(0.5)
        await workers.reach(5)
        workers.end(4)
        await workers.reach(6)
        assert {each.task.method.name for each in workers.begun[4:]} == {"send", "ping"}


async def test_a_call_that_keeps_crashing_its_member_leaves_time_to_remove_it():
    async with cluster(1) as (members, workers):
        await do(members[0], "self.send.schedule('a')")
        for begun in range(1, FAILING_ATTEMPTS + 1):
            await workers.reach(begun)
            await members.kill(0)
            await asyncio.sleep(2 * TIMEOUT_S + 10)
            await members.start(0, workers.release())
        await asyncio.sleep(REPRIEVE_S - 3)
        assert len(workers.begun) == FAILING_ATTEMPTS
        await workers.reach(FAILING_ATTEMPTS + 1)


async def test_a_pause_that_waits_admits_the_attempts_that_end_earlier():
    async with cluster() as (members, workers):
        pings = f"self.ping.schedule(after=5), self.ping.schedule(after={TIMEOUT_S - 0.5})"
        await do(members[0], f"self.send.schedule('a'), {pings}")
        await workers.reach(1)
        await members.deploy(2, workers.release(2))
        await until(lambda: members[0].replica.wants_pause)
        await workers.reach(2)
        workers.end(1)
        assert phase(members[0]) is ServicePhase.SERVING
        await members.reach(ServicePhase.PAUSED, ServicePhase.PAUSED, ServicePhase.PREPARED)
        assert [each.task.method.name for each in workers.begun] == ["send", "ping"]


@pytest.mark.parametrize("size", [1, 3])
async def test_a_stopping_member_logs_the_outcome_and_begins_nothing(size):
    async with cluster(size) as (members, workers):
        await do(members[0], "self.send.schedule('a'), self.send.schedule('b', after=3600)")
        await workers.reach(1)
        stopping = asyncio.create_task(members[0].server.stop())
        await asyncio.sleep(3)
        workers.end(0)
        await stopping
        await members.start(0, workers.release())
        await see(members, "a")
        assert len(workers.begun) == 1


@pytest.mark.parametrize("size", [1, 3])
async def test_an_attempt_that_outlasts_a_stop_is_repeated_before_its_timeout(size, caplog):
    async with cluster(size, shutdown_grace_ms=1000) as (members, workers):
        await do(members[0], "self.send.schedule('a')")
        await workers.reach(1)
        await members.deploy(0, workers.release())
        await asyncio.sleep(TIMEOUT_S / 2)
        _, second = workers.begun
        assert second.call.error == "Interrupted"
        assert any("begins" in line and second.call.id in line for line in caplog.messages)


async def test_a_pause_waits_for_the_running_attempts_and_none_begins():
    async with cluster() as (members, workers):
        await do(members[0], "self.send.schedule('a'), self.send.schedule('b', after=5)")
        await workers.reach(1)
        await members.deploy(2, workers.release(2))
        await asyncio.sleep(6)
        assert (phase(members[0]), len(workers.begun)) == (ServicePhase.SERVING, 1)
        assert ": send" in str(members[0].replica.status().obstacle)
        workers.end(0)
        await members.reach(ServicePhase.PAUSED, ServicePhase.PAUSED, ServicePhase.PREPARED)
        for index in (1, 0):
            await members.deploy(index, workers.release(2))
        await workers.reach(2)
        workers.end(1)
        await see(members, "a", "b")


@pytest.mark.parametrize(
    ("upgraded", "after_s"), [([2], 0), ([2, 1], 2)], ids=["before the pause", "after its timeout"]
)
async def test_a_leader_that_stops_in_a_rollout_logs_its_outcomes_before_another_can_pause(upgraded, after_s):
    async with cluster(pause_timeout_ms=3000) as (members, workers):
        await do(members[0], f"self.send.schedule('a', after={after_s})")
        for index in upgraded:
            await members.deploy(index, workers.release(2))
        await workers.reach(1)
        await until(lambda: members[0].replica.status().obstacle)
        deploying = asyncio.create_task(members.deploy(0, workers.release(2)))
        await asyncio.sleep(2)
        workers.end(0)
        await deploying
        if 1 not in upgraded:
            await members.deploy(1, workers.release(2))
        await until(lambda: machine_of(members[0]).seen or len(workers.begun) > 1)
        assert len(workers.begun) == 1


async def test_tasks_go_on_after_a_pause_has_timed_out():
    async with cluster(pause_timeout_ms=3000) as (members, workers):
        await do(members[0], "self.send.schedule('a', after=2)")
        await members.deploy(2, workers.release(2))
        await members.reach(ServicePhase.PAUSED, ServicePhase.PAUSED, ServicePhase.PREPARED)
        await workers.reach(1)
        assert phase(members[0]) is ServicePhase.SERVING


async def test_an_outcome_that_exceeds_the_request_limit_fails_its_attempt():
    async with cluster(1) as (members, workers):
        await do(members[0], "self.send.schedule('a', 'self.note.schedule(text * 5_000_000)')")
        await workers.reach(1)
        workers.end(0)
        await workers.reach(2)
        assert workers.begun[1].call.error == "RequestTooLarge"


async def test_a_held_cluster_runs_commands_but_no_task():
    async with cluster(1) as (members, workers):
        parts_of(machine_of(members[0])).snapshots.holds_tasks = True
        await do(members[0], "self.send.schedule('a')")
        await members.deploy(0, workers.release())
        await do(members[0], "self.note.schedule('b', after=5)")
        await see(members, "b")
        assert workers.begun == []
