"""A raw state machine whose replay gives other results. unit/services/upgrade has the rules that all kinds share."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from functools import partial
from random import Random
from unittest.mock import AsyncMock

import pytest

from paxos_rsm import SimpleMachine
from paxos_rsm.errors import MachineFailed, PaxosRsmError
from paxos_rsm.paxos.messages import FetchSnapshot
from paxos_rsm.server.admin.health import HealthService
from paxos_rsm.server.bootstrap.code_file import read_record, write_record
from paxos_rsm.server.bootstrap.forcing import Survivor
from paxos_rsm.slot_log.replica.replays.replay_check import ReplayCheck
from tests.stage import simulated, staged_cluster, until
from tests.support.rollouts import Members

pytestmark = [simulated, pytest.mark.slow]

RESULTS, SNAPSHOTS = "/data/results", "/data/snapshots"
FEES = [0]


class Counter(SimpleMachine):
    def __init__(self, step=1):
        self.step, self.total = step, 0

    def apply(self, command, at):
        self.total += self.step + FEES[0]
        return b"%d" % self.total

    def query(self, request):
        return b"%d" % self.total

    def dump(self):
        return b"%d" % self.total

    def load(self, data):
        self.total = int(data)


class BatchCounter(Counter):
    """Its results are numbers until the server encodes them."""

    def apply_batch(self, commands, at):
        return [int(self.apply(command, at)) for command in commands]

    def encode_result(self, result):
        return b"%d" % result


@asynccontextmanager
async def counting(size, machine=Counter):
    """Yields members that have answered two commands since their last snapshot."""
    async with staged_cluster(size, machine) as staged, AsyncExitStack() as stack:
        members = Members(staged, stack)
        await members[0].server.submit(b"")
        await asyncio.sleep(5)
        assert [await members[0].server.submit(b"") for _ in range(2)] == [b"2", b"3"]
        await until(lambda: all(each.machine.total == 3 for each in members))
        yield members


async def crash(members, *steps, machine=Counter):
    for index in range(len(steps)):
        await members.kill(index)
    for index, step in enumerate(steps):
        await members.start(index, partial(machine, step))


async def totals(members):
    """Returns what each member answers after all waits have ended. None stands for a refusal."""

    async def total(member):
        try:
            return int(await member.server.query(b"", timeout_s=2))
        except PaxosRsmError:
            return None

    await asyncio.sleep(10)
    return [await total(each) for each in members]


@pytest.mark.parametrize(
    ("machine", "named"), [(Counter, r"apply \(which uses FEES\)"), (BatchCounter, "apply_batch")]
)
async def test_a_lone_member_names_the_method_and_loses_nothing(machine, named):
    async with counting(1, machine) as members:
        with pytest.raises(MachineFailed, match=f"{named}.*other results.*{RESULTS}"):
            await crash(members, 10, machine=machine)
        await members.start(0, machine)
        assert await totals(members) == [3]


async def test_a_member_copies_the_state_of_one_with_its_results():
    async with counting(3) as members:
        await crash(members, 10)
        assert await totals(members) == [3, 3, 3]


async def test_all_members_wait_until_one_has_the_earlier_setting():
    async with counting(3) as members:
        await crash(members, 10, 10, 10)
        assert await totals(members) == [None] * 3
        with pytest.raises(PaxosRsmError):
            await members[0].server.submit(b"", timeout_s=2)
        problems = (await members.overview()).problems
        assert any("apply" in each.text for each in problems)
        assert RESULTS in problems[0].remedy
        await members.deploy(1, Counter)
        assert await totals(members) == [3] * 3


async def test_all_members_follow_the_one_whose_file_is_deleted():
    async with counting(3) as members:
        await crash(members, 10, 10, 10)
        members[0].host.files.delete(RESULTS)
        await crash(members, 10)
        assert await totals(members) == [21] * 3


async def test_a_clean_stop_leaves_nothing_to_replay():
    async with counting(1) as members:
        await members.deploy(0, partial(Counter, 10))
        assert await members[0].server.submit(b"") == b"13"


async def test_a_result_binds_even_if_no_read_has_preceded_its_command(monkeypatch):
    async with counting(1) as members:
        monkeypatch.setattr(HealthService, "catch_up", AsyncMock())
        await members.deploy(0, Counter)
        assert await members[0].server.submit(b"") == b"4"
        await crash(members, 10)
        assert await totals(members) == [None]
        with pytest.raises(MachineFailed, match="other results"):
            await members[0].server.wait()


async def test_a_lost_snapshot_is_replaced_even_during_the_replay(monkeypatch):
    async with counting(1) as members:
        monkeypatch.setattr(ReplayCheck, "is_unfinished", True)
        files = members[0].host.files
        assert files.paths(SNAPSHOTS)
        files.delete(SNAPSHOTS)
        await asyncio.sleep(5)
        assert files.paths(SNAPSHOTS)


async def test_a_peer_gets_a_snapshot_even_during_the_replay(monkeypatch):
    async with counting(3) as members:
        monkeypatch.setattr(ReplayCheck, "is_unfinished", True)
        replica = members[0].loop.replica
        slot = replica.machine.applied_slot
        assert replica.transfer.newest < slot
        replica.receive(members[1].node.me, [FetchSnapshot(slot, 0)])
        await asyncio.sleep(5)
        assert replica.transfer.newest >= slot


async def test_a_member_whose_replay_is_unfinished_is_no_source(monkeypatch):
    async with counting(3) as members:
        with monkeypatch.context() as patch:
            patch.setattr(ReplayCheck, "is_unfinished", True)
            await crash(members, 10)
            assert await totals(members) == [None, 3, 3]
        assert await totals(members) == [3, 3, 3]


async def test_a_directory_of_a_release_without_the_file_accepts_nothing():
    async with counting(3) as members:
        for index in range(3):
            await members.kill(index)
        files = members[2].host.files
        files.delete(RESULTS)
        write_record(files, "/data", replace(read_record(files, "/data"), has_results=False))
        for index in range(3):
            await members.start(index, partial(Counter, 10))
        assert await totals(members) == [None] * 3


async def test_a_rescue_refuses_other_results_and_changes_nothing():
    async with counting(1) as members:
        await members.kill(0)
        rescue = partial(Survivor, members[0].config, members[0].host.files, Random(1).getrandbits)
        with rescue() as survivor, pytest.raises(MachineFailed, match=r"apply.*other results"):
            survivor.force(Counter(10))
        with rescue() as survivor:
            survivor.force(rescued := Counter())
        assert rescued.total == 3
