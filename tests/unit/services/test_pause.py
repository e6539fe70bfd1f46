"""Servers whose service has raised ``oldest_compatible_version``, and new members after a change of the code."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from random import Random

import pytest

from paxos_rsm.net.addresses import host_and_port
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.server.monitoring.reported_pause import upgrade_obstacle
from tests.stage import Stage, joining, simulated, staged, staged_cluster, until
from tests.support.forms import short_or_long
from tests.support.tallies import Tally
from tests.support.till import ADD, GET, Entry, Till
from tests.unit.server.http_stage import LAST

pytestmark = [simulated, pytest.mark.slow]


class Doubling(Till):
    code_version = oldest_compatible_version = 2

    def Add(self, request, context):
        return super().Add(Entry(cents=2 * request.cents), context)


async def call(stage, path, cents=0):
    try:
        response = await stage.channel.unary(path, Entry(cents=cents).SerializeToString(), timeout_s=12)
    except RpcError as error:
        return f"{error.code.name}: {error.details}"
    return Entry.FromString(response).cents


@asynccontextmanager
async def stopped_cluster(order=range(3), pause_s=0, machine_class=Till, asks_leader=True):
    """Yields a function that starts a member of a cluster which had 5 cents, and was stopped member by member.

    Without ``asks_leader``, they stop without asking the leader, so their snapshots are not paused.
    """
    async with staged_cluster(3, machine_class) as stages, AsyncExitStack() as stack:

        async def start(index, machine):
            stage = Stage(stages[index].host, stages[index].config, machine)
            await stage._start()
            stack.push_async_callback(stage.channel.close)
            stack.push_async_callback(stage.server.stop, 0)
            return stage

        assert await call(stages[0], ADD, 5) == 5
        assert [await call(each, GET) for each in stages] == [5] * 3
        for index in order:
            if not asks_leader:
                stages[index].loop.replica.policy.ask_to_leave = lambda on_granted: on_granted()
            await stages[index].server.stop()
            await asyncio.sleep(pause_s)
        yield start


async def outlast_pause(stage):
    """Until its timeout, a pause is no problem."""
    await asyncio.sleep(stage.config.tuning.pause_timeout_ms / 1000)


@pytest.mark.parametrize("seed", range(short_or_long(3, 12)))
@pytest.mark.parametrize("asks_leader", [True, False])
async def test_a_full_stop_works_in_any_order_and_at_any_pace(seed, asks_leader):
    rnd, started = Random(seed), []
    async with stopped_cluster(
        rnd.sample(range(3), 3), rnd.choice([0, 0.1, 3, 30]), asks_leader=asks_leader
    ) as start:
        for index in rnd.sample(range(3), 3):
            started.append(await start(index, Doubling()))
            await asyncio.sleep(rnd.choice([0, 0.1, 3, 70]))
        await until(lambda: all(each.machine.cluster_version == 2 for each in started))
        assert [await call(each, ADD, 1) for each in started] == [7, 9, 11]


@pytest.mark.parametrize("caller", range(3))
async def test_an_idle_service_logs_its_keepalives_without_the_time(caller):
    async with staged_cluster(3, Till) as stages:
        assert await call(stages[caller], ADD, 5) == 5
        await asyncio.sleep(5)
        leader = next(each for each in stages if each.node.leadership)
        time_ms, state = leader.machine.time_ms, leader.loop.replica.machine
        slot = state.applied_slot
        await asyncio.sleep(60)
        assert state.applied_slot > slot
        assert leader.machine.time_ms == time_ms
        assert await call(stages[caller], ADD, 1) == 6
        assert stages[caller].machine.time_ms > time_ms + 60_000


class Ticking(Till):
    def next_deadline_ms(self):
        return self.time_ms + 300 if self.cents else None


@pytest.mark.parametrize("order", [(0, 1, 2), (1, 2, 0), (2, 0, 1)])
@pytest.mark.parametrize("asks_leader", [True, False])
async def test_the_last_member_to_stop_leaves_no_undecided_deadline_for_the_new_code(order, asks_leader):
    async with stopped_cluster(order, 3, Ticking, asks_leader) as start:
        started = [await start(index, Doubling()) for index in reversed(order)]
        assert [await call(each, ADD, 1) for each in started] == [7, 9, 11]


@pytest.mark.parametrize("way_on", ["upgrade", "removal"])
@pytest.mark.parametrize("is_paused", [True, False])
async def test_commands_wait_for_the_last_member_and_the_cluster_names_it(way_on, is_paused):
    async with stopped_cluster(asks_leader=is_paused) as start:
        first, second = [await start(index, Doubling()) for index in (0, 1)]
        first.machine.then = lambda context: first.machine.time_ms
        assert await call(second, GET) == 5
        query, command = await call(first, GET), await call(second, ADD, 1)
        assert query.startswith("UNAVAILABLE")
        assert "new code" in query
        if is_paused:
            assert command.startswith("DEADLINE_EXCEEDED")
            await outlast_pause(first)
        else:
            assert command.startswith("UNAVAILABLE: not executed")
            assert "new code" in command
        async with first.client(timeout_s=30) as client:
            (problem,) = [each for each in (await client.overview()).problems if "commands wait" in each.text]
            assert "Start n3" in problem.remedy
            assert "Start n3" in upgrade_obstacle([await first.call("Admin/Status")]).remedy
            if way_on == "upgrade":
                await start(2, Doubling())
            else:
                await client.member_remove("n3")
            await until(lambda: second.machine.cluster_version == 2)
            assert await call(second, ADD, 1) == 7
            assert upgrade_obstacle([await second.call("Admin/Status")]) is None


async def test_a_new_leader_logs_no_command_of_old_code_and_can_go_back():
    async with stopped_cluster(asks_leader=False) as start:
        new, old = await start(0, Doubling()), await start(1, Till())
        old.node.start_election = lambda: None
        assert "DEADLINE_EXCEEDED" in await call(old, ADD, 100)
        assert not new.replica.is_blocked
        obstacle = upgrade_obstacle([await each.call("Admin/Status") for each in (new, old)])
        assert "n1 cannot serve" in obstacle.text
        await new.server.stop()
        await new.server.wait()
        back = await start(0, Till())
        await until(lambda: back.replica.has_caught_up)
        assert await call(back, ADD, 1) == 6


async def test_a_new_follower_pauses_a_leader_with_old_code_and_can_go_back():
    async with stopped_cluster() as start:
        old = [await start(index, Till()) for index in (0, 1)]
        assert await call(old[0], ADD, 1) == 6
        new = await start(2, Doubling())
        await until(lambda: new.loop.replica.machine.terms.is_paused and new.machine.cents == 6)
        assert await call(new, GET) == 6
        await new.server.stop(0)
        assert await call(old[0], ADD, 1) == 7
        assert await call(await start(2, Till()), GET, 7) == 7


@pytest.mark.parametrize(
    ("cls", "command"), [(Till, b"\xaa\x06\x0e/till.Till/Add\xb2\x06\x02\x08\x01"), (Tally, b"1")]
)
async def test_a_new_member_reruns_no_command_from_before_a_restart(cls, command):
    executed = []

    def spy(machine):
        apply = machine.apply
        vars(machine)["apply"] = lambda *arguments: (executed.append(arguments), apply(*arguments))[1]
        return machine

    async with staged(cls()) as old:
        await old.server.submit(command)
        await old.server.stop()
        first = Stage(old.host, old.config, cls())
        await first._start()
        await until(lambda: first.replica.has_caught_up)
        async with joining(first, machine=spy(cls())) as second:
            assert (executed, first.node.compacted_through) == ([], 0)
            await second.server.submit(command)
            assert len(executed) == 1
            await first.server.query(b"")
            assert second.machine.digest() == first.machine.digest()
        await first._stop()


@pytest.mark.parametrize("is_paused", [True, False])
async def test_the_pause_has_a_gauge_and_a_critical_problem(is_paused):
    async def gauge(stage):
        reader, writer = await asyncio.open_connection(*host_and_port(stage.endpoint))
        writer.write(LAST % b"/metrics")
        return (await reader.read()).partition(b"\npaxos_rsm_upgrade_paused ")[2].split()[0]

    async with stopped_cluster(asks_leader=is_paused) as start:
        started = [await start(index, Doubling()) for index in range(2)]
        assert [await gauge(each) for each in started] == [b"1.0"] * 2
        await until(lambda: started[0].node.route)
        if is_paused:
            await outlast_pause(started[0])
        problems = (await started[0].call("Admin/Overview")).problems
        assert [each.critical for each in problems if each.alert == "PaxosUpgradePaused"] == [True]

        started.append(await start(2, Doubling()))
        await until(lambda: all(each.machine.cluster_version == 2 for each in started))
        assert [await gauge(each) for each in started] == [b"0.0"] * 3
