"""A replay with other results, on real servers in simulated time."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from random import Random

import grpc
import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.grpcio import ServiceMachine, scheduled
from paxos_rsm.paxos.messages import ResultRecords
from paxos_rsm.server.bootstrap.code_file import read_record, write_record
from paxos_rsm.server.bootstrap.forcing import Survivor
from paxos_rsm.services.machine.service_machine import upgrades_of
from paxos_rsm.slot_log.datadir.results_file import ResultRecord, Weight
from paxos_rsm.slot_log.replica.replays import replay_check
from paxos_rsm.slot_log.replica.snapshots import snapshot_policy
from paxos_rsm.slot_log.transport.transport import Transport
from tests.stage import simulated, staged_cluster, until
from tests.support.rollouts import Members, call, running
from tests.support.till import ADD, GET, Entry, Till, add, noticed, stubs

pytestmark = [simulated, pytest.mark.slow]

RESULTS = "/data/results"
FEES = [0]
REMARK, REFUSAL, PAYMENT = 101, 102, 103
"""Amounts for which a command does something else."""


class Shop(ServiceMachine, stubs.TillServicer):
    unsaved_attributes = ("setting",)
    cents: int = 0

    def __init__(self, setting=0):
        self.setting = setting

    def Add(self, request, context):
        if request.cents == REMARK:
            return Entry(cents=self.cents, note=str(self.setting))
        if request.cents == REFUSAL:
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, f"wording {self.setting}")
        if request.cents == PAYMENT:
            self.pay.schedule(after=0.1)
        else:
            self.cents += request.cents + self.setting + FEES[0]
        return Entry(cents=self.cents)

    @scheduled
    def pay(self) -> None:
        if self.setting:
            raise ValueError("no price list")
        self.cents += 1

    def Get(self, request, context):
        return Entry(cents=self.cents)


async def execute(members, *amounts):
    """Sends commands that no snapshot covers, and lets all running members apply them."""
    await asyncio.sleep(1)
    for cents in amounts:
        await call(members[0], ADD, cents)
    await asyncio.sleep(1)


async def crash(members, *settings):
    for index in range(len(settings)):
        await members.kill(index)
    for index, setting in enumerate(settings):
        await members.start(index, partial(Shop, setting))


async def balances(members):
    """Returns what each member answers after all waits have ended. None stands for a refusal."""
    await asyncio.sleep(10)
    answers = [await call(each, GET, timeout_s=2) for each in members]
    return [each if isinstance(each, int) else None for each in answers]


# ---- a lone member -------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("cents", "named"), [(1, r"Add \(which uses FEES, PAYMENT"), (PAYMENT, "pay now")])
async def test_a_lone_member_names_the_method_and_loses_nothing(cents, named):
    async with running(Shop, 1) as members:
        await execute(members, cents, REFUSAL)
        with pytest.raises(MachineFailed, match=f"{named}.*other results.*{RESULTS}"):
            await crash(members, 10)
        await members.start(0, Shop)
        assert await balances(members) == [6]


async def test_deleting_the_file_accepts_the_new_results_which_then_bind():
    async with running(Shop, 1) as members:
        await execute(members, 1)
        members[0].host.files.delete(RESULTS)
        await crash(members, 10)
        assert await balances(members) == [16]
        with pytest.raises(MachineFailed, match="other results"):
            await crash(members, 0)


async def test_results_of_a_start_bind_once_the_member_has_served_them():
    async with running(Shop, 1) as members:
        await execute(members, 1)
        members[0].host.files.truncate(RESULTS)  # as after a power failure
        await crash(members, 0)
        assert await balances(members) == [6]
        with pytest.raises(MachineFailed, match="other results"):
            await crash(members, 10)


async def test_the_text_of_a_failure_may_change():
    async with running(Shop, 1) as members:
        await execute(members, REFUSAL)
        await crash(members, 10)
        assert await balances(members) == [5]


async def test_the_record_of_another_entry_does_not_count():
    async with running(Shop, 1) as members:
        await execute(members, 1)
        for slot in range(1, members[0].node.released_through + 1):
            members[0].loop.directory.results().write(slot, ResultRecord(1, Weight.GIVEN, entry_crc=1))
        await crash(members, 0)
        assert await balances(members) == [6]


@pytest.mark.parametrize("has_new_format", [True, False])
def test_a_response_counts_only_where_sets_are_sorted(has_new_format):
    def checksum(cents, *, fails=False):
        till = noticed(Till(), knows_format_2=has_new_format)
        if fails:
            till.then = lambda context: context.set_code(grpc.StatusCode.NOT_FOUND)
        add(till, cents)
        return upgrades_of(till).results.take()[0]

    assert (checksum(1) != checksum(2)) is has_new_format
    assert checksum(1) != checksum(1, fails=True)


async def test_a_rescue_refuses_other_results_and_changes_nothing():
    async with running(Shop, 1) as members:
        await execute(members, 1)
        await members.kill(0)
        rescue = partial(Survivor, members[0].config, members[0].host.files, Random(1).getrandbits)
        with rescue() as survivor, pytest.raises(MachineFailed, match=r"Add.*other results"):
            survivor.force(Shop(10))
        with rescue() as survivor:
            survivor.force(rescued := Shop())
        assert rescued.cents == 6


# ---- several members -----------------------------------------------------------------------------------------


async def test_a_member_copies_the_state_of_one_with_its_results(monkeypatch):
    monkeypatch.setattr(replay_check, "PAGE_SLOTS", 2)
    async with running(Shop) as members:
        await execute(members, 1, 1, 1, 1, 1)
        await crash(members, 10)
        assert await balances(members) == [10, 10, 10]


async def test_all_members_wait_until_one_has_the_earlier_setting():
    async with running(Shop) as members:
        await execute(members, 1)
        await crash(members, 10, 10, 10)
        assert await balances(members) == [None] * 3
        assert "other results" in await call(members[0], ADD, 1)
        problems = (await members.overview()).problems
        assert any("Add" in each.text and RESULTS in each.remedy for each in problems)
        await members.deploy(1, Shop)
        assert await balances(members) == [6] * 3


async def test_all_members_follow_the_one_whose_file_is_deleted():
    async with running(Shop) as members:
        await execute(members, 1, 1)
        await crash(members, 10, 10, 20)
        members[0].host.files.delete(RESULTS)
        await crash(members, 10)
        assert await balances(members) == [27] * 3


async def test_a_member_that_has_missed_a_command_serves_no_other_result(monkeypatch):
    monkeypatch.setattr(replay_check, "PAGE_MS", 3_000)  # an election is quicker than the next round
    async with running(Shop) as members:
        await execute(members, 1)
        await members[2].server.stop()
        await execute(members, 1)
        await crash(members, 10, 10, 10)
        assert await balances(members) == [None] * 3
        await members.deploy(2, Shop)
        assert await balances(members) == [7] * 3


async def test_a_member_whose_earlier_results_were_outvoted_resumes(caplog):
    async with running(Shop) as members:
        await execute(members)
        members[2].machine.setting = 10
        await call(members[0], ADD, 1)
        await until(lambda: members[2].machine.cents == 16)
        await members.kill(2)
        await members.start(2, Shop)
        assert await balances(members) == [6] * 3
        assert "serves again" in caplog.text


@pytest.mark.parametrize("settings", [(4, 5, 6), (7, 7, 7), (4, 5)])
async def test_results_that_differ_in_each_process_keep_no_cluster_down(settings):
    async with running(Shop) as members:
        await execute(members)
        for index, member in enumerate(members):
            member.machine.setting = index
        await execute(members, REMARK, REMARK)
        await members.kill(2)
        await crash(members, *settings)
        restarted = members[: len(settings)]
        await until(lambda: all(each.replica.has_caught_up for each in restarted))
        assert [each.machine.cents for each in restarted] == [5] * len(settings)


async def test_a_blocked_member_sends_no_records_to_an_earlier_release(monkeypatch):
    sent = []
    send = Transport.send

    def watched_send(transport, envelopes):
        sent.extend(type(each.message) for each in envelopes)
        send(transport, envelopes)

    async with running(Shop) as members:
        await execute(members, 1)
        monkeypatch.setattr(Transport, "level_of", lambda *_: replay_check.RECORDS_LEVEL - 1)
        monkeypatch.setattr(Transport, "send", watched_send)
        await crash(members, 10)
        assert await balances(members) == [None, 6, 6]
        assert ResultRecords not in sent


async def test_a_member_without_a_source_exits_before_its_log_grows_too_large(monkeypatch):
    monkeypatch.setattr(replay_check, "LOG_BYTES_MAX", 1)
    monkeypatch.setattr(replay_check, "REMIND_MS", 5_000)
    monkeypatch.setattr(Transport, "level_of", lambda *_: 0)
    async with running(Shop) as members:
        await execute(members, 1)
        await crash(members, 10)
        assert await call(members[1], ADD, 1) == 7
        with pytest.raises(MachineFailed, match="other results"):
            await members[0].server.wait()


class QuietShop(Shop):
    """Only a remark shows what the earlier commands have added."""

    def Add(self, request, context):
        response = super().Add(request, context)
        return response if request.cents == REMARK else Entry()


@pytest.mark.parametrize("cause", ["a stop", "the policy"])
async def test_no_snapshot_replaces_the_right_state_before_the_replay_is_checked(cause, monkeypatch):
    async with staged_cluster(3, QuietShop) as staged, AsyncExitStack() as stack:
        members = Members(staged, stack)
        await execute(members, 0)
        await asyncio.sleep(5)
        await execute(members, 1, 1, 1)
        await call(members[0], ADD, REMARK)
        for index in range(3):
            await members.kill(index)
        with monkeypatch.context() as patch:
            if cause == "the policy":
                patch.setattr(snapshot_policy, "WORK_S", 0)
                patch.setattr(snapshot_policy, "WORK_FACTOR", 0)
            for index in range(3):
                await members.start(index, partial(QuietShop, 10))
                await asyncio.sleep(2)
                await members[index].server.stop()
        for index in range(3):
            await members.start(index, QuietShop)
        assert await balances(members) == [3, 3, 3]


async def test_a_directory_of_a_release_without_the_file_accepts_nothing():
    async with running(Shop) as members:
        await execute(members, 1)
        await members[2].server.stop()
        files = members[2].host.files
        files.delete(RESULTS)
        write_record(files, "/data", replace(read_record(files, "/data"), has_results=False))
        await execute(members, 1)
        acknowledged = await call(members[0], GET)
        await members.kill(0)
        await members.kill(1)
        for index in range(3):
            await members.start(index, partial(Shop, 10))
        assert await balances(members) == [None] * 3
        await members.deploy(0, Shop)
        assert await balances(members) == [acknowledged] * 3
