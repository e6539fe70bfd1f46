"""Changed code without a version number, on real servers in simulated time. A class's name is part of its program."""

import asyncio
import random
from contextlib import asynccontextmanager

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.machines.upgrade import FORMAT, ServicePhase
from paxos_rsm.server.stop_timeout import STOP_TIMEOUT_S
from tests.stage import simulated, staged_cluster, until
from tests.support.rollouts import call, phase, running
from tests.support.till import ADD, GET, Entry, Till, stubs

pytestmark = [simulated, pytest.mark.slow]

SERVING, PAUSED, PREPARED, BLOCKED = (
    ServicePhase.SERVING,
    ServicePhase.PAUSED,
    ServicePhase.PREPARED,
    ServicePhase.BLOCKED,
)
HOST = {"bonus": 100}
"""What the migration of Bonus reads."""


class Single(ServiceMachine, stubs.TillServicer):
    cents: int = 0

    def Add(self, request, context):
        self.cents += request.cents * self.factor()
        return Entry(cents=self.cents)

    def Get(self, request, context):
        return Entry(cents=self.cents)

    def factor(self):
        return 1


class Double(Single):
    def factor(self):
        return 2


class Triple(Single):
    def factor(self):
        return 3


class Bonus(Single):
    code_version = 2
    migrations = {2: lambda state: {"cents": state["cents"] + HOST["bonus"]}}  # noqa: RUF012


def terms(stage):
    return stage.loop.replica.machine.terms.name


def obstacle(stage):
    return str(stage.loop.replica.policy.obstacle)


async def roll(members, cls):
    for index in range(len(members)):
        await members.deploy(index, cls)
        await until(lambda index=index: phase(members[index]) in (PREPARED, SERVING))
    await members.reach(*[SERVING] * len(members))


@pytest.mark.parametrize("size", [1, 3])
async def test_changed_code_deploys_and_goes_back_by_rolling_restarts(size):
    async with running(Single, size) as members:
        await roll(members, Double)
        assert await call(members[0], ADD, 1) == 7
        await roll(members, Single)
        assert await call(members[-1], ADD, 1) == 8
        assert [await call(each, GET) for each in members] == [8] * size
        assert terms(members[0])[:3] == (1, 2, FORMAT)


async def test_a_member_with_other_code_never_executes_a_command():
    async with running(Single, pause_timeout_ms=2000) as members:
        await members.deploy(2, Double)
        await members.reach(PAUSED, PAUSED, PREPARED)
        assert "Restart n1, n2" in obstacle(members[0])
        assert await call(members[0], ADD, 1) == 6
        await members.reach(SERVING, SERVING, BLOCKED)
        assert ("n3" in obstacle(members[0]), "name of the class" in obstacle(members[2])) == (True, True)
        assert await call(await members.deploy(2, Single), GET) == 6


async def test_a_founder_with_an_earlier_version_stops_at_the_first_terms():
    classes = iter([Bonus, Bonus, Single])

    async def found():
        async with staged_cluster(3, lambda: next(classes)()) as stages:
            await until(lambda: all(phase(each) is SERVING for each in stages[:2]))
            await until(lambda: stages[2].loop.failed.done() or phase(stages[2]) is SERVING)

    with pytest.raises(MachineFailed, match="needs version 2"):
        await found()


async def test_new_members_that_disagree_leave_the_old_one_serving():
    async with running(Single) as members:
        await members.deploy(1, Double)
        await members.deploy(2, Triple)
        assert await call(members[0], ADD, 1, timeout_s=5) == 6
        assert "n3 and the others (n2)" in obstacle(members[0])


async def test_no_terms_begin_while_only_one_member_has_their_state():
    async with running(Single, pause_timeout_ms=1000) as members:
        for index in (1, 2):
            await members.deploy(index, Double)
        await members.reach(PAUSED, PREPARED, PREPARED)
        assert await call(members[0], ADD, 1) == 6
        await members.reach(SERVING, BLOCKED, BLOCKED)
        members[2].loop.replica.transfer.want = lambda *_: None
        await members.deploy(0, Double)
        await members.reach(PREPARED, PREPARED, BLOCKED)
        await asyncio.sleep(10)
        assert (terms(members[0]).serial, "Wait for n3" in obstacle(members[0])) == (0, True)
        del members[2].loop.replica.transfer.want
        await members.reach(SERVING, SERVING, SERVING)
        assert await call(members[2], ADD, 1) == 8


@asynccontextmanager
async def migrated_without_a_snapshot(monkeypatch):
    """Yields members that have begun Bonus and executed a command, but would migrate again after a crash."""
    async with running(Single) as members:
        monkeypatch.setattr(type(members[0].loop.replica.snapshot_policy), "timed_out", lambda *_: None)
        await roll(members, Bonus)
        assert await call(members[0], ADD, 1) == 106
        await asyncio.sleep(1)
        yield members


async def test_a_member_that_migrates_differently_after_a_crash_fetches_the_state(monkeypatch):
    async with migrated_without_a_snapshot(monkeypatch) as members:
        await members.kill(2)
        monkeypatch.setitem(HOST, "bonus", 200)
        await members.start(2, Bonus)
        await members.reach(SERVING, SERVING, SERVING)
        assert await call(members[2], GET) == 106


async def test_members_that_all_migrate_differently_after_a_crash_say_so(monkeypatch):
    async with migrated_without_a_snapshot(monkeypatch) as members:
        for index in range(3):
            await members.kill(index)
        monkeypatch.setitem(HOST, "bonus", 200)
        for index in range(3):
            await members.start(index, Bonus)
        await members.reach(BLOCKED, BLOCKED, BLOCKED)
        assert "migrated the state differently" in obstacle(members[0])
        monkeypatch.setitem(HOST, "bonus", 100)
        await members.deploy(0, Bonus)
        await members.reach(SERVING, SERVING, SERVING)
        assert await call(members[2], GET) == 106


async def test_the_only_member_refuses_changed_code_after_a_crash_until_its_author_vouches():
    async with running(Single, size=1) as members:
        assert await call(members[0], ADD, 1) == 6
        await members.kill(0)
        with pytest.raises(MachineFailed, match="oldest_compatible_version = 1"):
            await members.start(0, Double)
        vouched = type("Vouched", (Single,), {"code_version": 2, "oldest_compatible_version": 1})
        assert await call(await members.start(0, vouched), GET) == 6


@pytest.mark.parametrize("size", [1, 3])
async def test_a_fix_starts_after_code_with_a_new_field_has_failed_before_its_first_snapshot(
    size, monkeypatch
):
    class Failing(Single):
        calls: int = 0

        def factor(self):
            raise ImportError("rates")

    class Fixed(Single):
        code_version = 2
        oldest_compatible_version = 1
        calls: int = 0

    async with running(Single, size) as members:
        monkeypatch.setattr(type(members[0].loop.replica.snapshot_policy), "timed_out", lambda *_: None)
        await roll(members, Failing)
        await call(members[0], ADD, 1, timeout_s=1)
        await until(lambda: all(each.loop.failed.done() for each in members))
        for index in range(size):
            await members.deploy(index, Fixed)
        await until(lambda: all(terms(each).version == 2 for each in members))
        assert [await call(each, GET) for each in members] == [6] * size


@pytest.mark.parametrize(("remedy", "balance"), [(3, 7), (2, 6)])
async def test_a_promise_that_is_left_from_an_earlier_upgrade_is_refused(remedy, balance):
    gated = type("Gated", (Single,), {"code_version": 2, "oldest_compatible_version": 1})
    leftover = type("Leftover", (Double,), {"code_version": 3, "oldest_compatible_version": 1})
    base = Double if remedy == 3 else Single
    corrected = type("Corrected", (base,), {"code_version": 3, "oldest_compatible_version": remedy})
    async with running(Single) as members:
        await roll(members, gated)
        await until(lambda: all(terms(each).version == 2 for each in members))
        with pytest.raises(MachineFailed, match=r"oldest_compatible_version is 1.*version 2"):
            await members.deploy(0, leftover)
        await members.start(0, gated)
        await roll(members, corrected)
        await until(lambda: all(terms(each).version == 3 for each in members))
        assert await call(members[0], ADD, 1) == balance


async def test_a_promise_covers_several_versions_if_the_log_has_them_all(monkeypatch):
    class Failing(Single):
        code_version = 2
        oldest_compatible_version = 1

        def factor(self):
            raise ImportError("rates")

    fixed = type("Fixed", (Single,), {"code_version": 3, "oldest_compatible_version": 1})
    async with running(Single, size=1) as members:
        monkeypatch.setattr(type(members[0].loop.replica.snapshot_policy), "timed_out", lambda *_: None)
        await roll(members, Failing)
        await call(members[0], ADD, 1, timeout_s=1)
        await until(members[0].loop.failed.done)
        assert terms(members[0]).version == 2
        await members.deploy(0, fixed)
        assert await call(members[0], GET) == 6


async def test_changed_code_whose_load_drops_data_needs_a_version():
    class Forgetful(Till):
        def dump(self):
            return b"{}"

        def load(self, state):
            pass

    class Keeping(Till):
        def dump(self):
            return b'{"cents": %d}' % self.cents

    async with running(Keeping, size=1) as members:
        with pytest.raises(MachineFailed, match="code_version = 2"):
            await members.deploy(0, Forgetful)
        assert await call(await members.start(0, type("Raised", (Forgetful,), {"code_version": 2})), GET) == 0


@pytest.mark.parametrize("seed", range(12))
async def test_changed_code_starts_after_a_full_stop_under_load(seed):
    """The members stop at the same moment, or one after another, in any order."""
    rng = random.Random(seed)
    async with running(Single) as members:
        answers = [5]

        async def write(member):
            while True:
                answer = await call(member, ADD, 1, timeout_s=1)
                if isinstance(answer, int):
                    answers.append(answer)
                else:
                    await asyncio.sleep(0.01)

        async def stop(member, after_s):
            await asyncio.sleep(after_s)
            await member.server.stop()

        writers = [asyncio.create_task(write(each)) for each in members for _ in range(2)]
        await until(lambda: len(answers) > 20)
        spread_s = rng.choice([0, 0.002, 0.02, 0.3])
        await asyncio.gather(*(stop(each, rng.random() * spread_s) for each in members))
        for writer in writers:
            writer.cancel()

        for index in rng.sample(range(3), 3):
            await members.start(index, Double)
        await members.reach(SERVING, SERVING, SERVING)
        cents = await call(members[0], GET)
        assert cents >= max(answers)
        assert await call(members[1], ADD, 1) == cents + 2


async def test_a_stop_pauses_the_service_only_while_the_others_cannot_go_on():
    async with running(Single) as members:
        await members[2].server.stop()
        assert phase(members[0]) is SERVING
        await members[1].server.stop()
        await asyncio.sleep(5)
        assert phase(members[0]) is PAUSED
        await members.start(2, Single)
        assert await call(members[2], ADD, 1, timeout_s=5) == 6


async def test_a_stopping_leader_pauses_the_service_if_too_few_remain_for_an_election():
    async with running(Single, phase2_quorum=1) as members:
        await members[2].server.stop()
        await until(lambda: members[2].node.me not in members[0].node.links)
        await members[0].server.stop()
        assert phase(members[0]) is PAUSED


@pytest.mark.parametrize("gap_s", [0, 0.005, 0.02])
async def test_members_that_stop_just_after_their_leader_wait_for_the_next_one(gap_s):
    async with running(Single) as members:
        await members[0].server.stop(0)  # without a hand-over
        await asyncio.sleep(gap_s)
        await asyncio.gather(members[1].server.stop(0), members[2].server.stop(0))
        assert PAUSED in map(phase, members)


async def test_a_member_with_a_long_election_timeout_stops_before_its_process_gives_up():
    async with running(Single, election_timeout_ms=5000) as members:
        now = asyncio.get_running_loop().time
        members[0].loop.replica.policy.receive = lambda *_: None
        began = now()
        await members[1].server.stop()
        assert now() - began < STOP_TIMEOUT_S


async def test_the_pause_of_a_stop_ends_although_a_member_returns_with_new_code_while_another_is_down():
    async with running(Single) as members:
        await members[2].server.stop()
        await members.deploy(1, Double)
        assert await call(members[0], ADD, 1, timeout_s=10) == 6


async def test_doctor_names_the_odd_member_at_once_if_no_code_can_serve():
    async with running(Single) as members:
        for index, cls in enumerate([Double, Triple, Double]):
            await members.deploy(index, cls)
        await members.reach(PREPARED, PREPARED, PREPARED)
        await until(lambda: all("n2 and the others (n1, n3)" in obstacle(each) for each in members))
        [problem] = [each for each in (await members.overview()).problems if each.critical]
        assert "between n2 and" in problem.text


async def test_a_declared_state_may_list_its_local_modules():
    async with running(type("Local", (Single,), {"local_modules": ["json"]}), size=1) as members:
        assert b"local_modules" not in members[0].machine.dump()


async def test_a_member_stops_at_once_without_a_quorum_and_soon_without_an_answer():
    async with running(Single) as members:
        now = asyncio.get_running_loop().time
        members[0].loop.replica.policy.receive = lambda *_: None
        began = now()
        await members[1].server.stop()
        assert now() - began < 10
        await members.kill(0)
        await asyncio.sleep(3)
        began = now()
        await members[2].server.stop()
        assert now() - began < 1
