"""Whole servers of a service or a raw state machine repair their differences, in simulated time. n1 leads at first."""

import asyncio
import logging
from contextlib import AsyncExitStack
from itertools import count

import pytest

from examples.counter import Counter
from paxos_rsm import AsyncClient
from paxos_rsm.errors import Unavailable
from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.slot_log.replica.checks.repair import GAP_S, STAND_BY_S, YIELD_S
from paxos_rsm.slot_log.replica.driver.loop import REBUILDS_MAX
from paxos_rsm.v1 import health_pb2
from tests.stage import simulated, staged_cluster, until
from tests.support.rollouts import Members, phase
from tests.support.till import ADD, GET, Entry, stubs

pytestmark = [simulated, pytest.mark.slow]

FOUND_S = 25
"""Seconds within which a difference in results or values is repaired."""
REFUSED = None


class Fees(ServiceMachine, stubs.TillServicer):
    """Each command adds the member's own fee. The response shows the sum only if the request has a note."""

    unsaved_attributes = ("fee", "names")
    cents: int = 0
    seen: dict[str, int] = {}  # noqa: RUF012

    def __init__(self):
        self.fee, self.names = 0, "ab"

    def Add(self, request, context):
        self.cents += request.cents + self.fee
        self.seen = dict.fromkeys(self.names, 1)
        return Entry(cents=self.cents if request.note else 0)

    def Get(self, request, context):
        if self.cents < request.cents:
            context.retry_on_change()
        return Entry(cents=self.cents)


def charge(stages, *fees):
    for stage, fee in zip(stages, fees, strict=True):
        stage.machine.fee = fee


async def call(stage, path, **fields):
    try:
        response = await stage.channel.unary(path, Entry(**fields).SerializeToString())
    except RpcError as error:
        assert (error.code.name, "not executed" in error.details) == ("UNAVAILABLE", True)  # noqa: PT017
        return REFUSED
    return Entry.FromString(response).cents


async def add(stage, note="shown"):
    return await call(stage, ADD, cents=100, note=note)


async def answers(stages):
    return [await call(each, GET) for each in stages]


async def readiness(stage):
    """Returns what gRPC's health service and /readyz say."""
    check = health_pb2.HealthCheckResponse.FromString(
        await stage.channel.unary("/grpc.health.v1.Health/Check", b"")
    )
    response = await stage.server._services.ports.http._monitoring.answer("GET", "/readyz", "")
    return check.status == health_pb2.HealthCheckResponse.SERVING, response.status == 200


async def remedies(stage):
    overview = await stage.call("Admin/Overview")
    return {each.member: each.remedy for each in overview.problems if each.alert == "PaxosReplicasDiffer"}


def copies(caplog):
    return caplog.text.count("installed a snapshot")


def leader_of(stages):
    (leader,) = [each for each in stages if each.node.leadership]
    return leader


@pytest.fixture(autouse=True)
def logs_everything(caplog):
    caplog.set_level(logging.INFO, "paxos_rsm")


@pytest.mark.parametrize("note", ["shown", ""], ids=["results", "values"])
async def test_without_a_majority_the_followers_copy_the_leader_and_stand_by(caplog, note):
    async with staged_cluster(3, Fees) as stages:
        charge(stages, 1, 2, 3)
        await add(stages[1], note)
        await asyncio.sleep(FOUND_S)
        assert [each.machine.cents for each in stages] == [101] * 3
        assert await answers(stages) == [101, REFUSED, REFUSED]
        assert await add(stages[1]) is REFUSED
        assert [await readiness(each) for each in stages] == [(True, True), (False, False), (False, False)]
        found = await remedies(stages[0])
        assert sorted(found) == ["n2", "n3"]
        assert all("answers calls again in" in each and "RAM" not in each for each in found.values())

        await asyncio.sleep(STAND_BY_S)
        assert await answers(stages) == [101] * 3
        assert [await readiness(each) for each in stages] == [(True, True)] * 3
        overview = await stages[0].call("Admin/Overview")
        assert not [each for each in (*overview.problems, *overview.notes) if "Differ" in each.alert]
        assert copies(caplog) == 2


@pytest.mark.parametrize("note", ["shown", ""], ids=["results", "values"])
async def test_an_outvoted_leader_copies_the_majority(caplog, note):
    async with staged_cluster(3, Fees) as stages:
        charge(stages, 7, 5, 5)
        await add(stages[0], note)
        await asyncio.sleep(FOUND_S)
        assert await answers(stages) == [REFUSED, 105, 105]
        assert (stages[0].machine.cents, copies(caplog)) == (105, 1)
        assert len(stages[0].server._directory.snapshots.infos()) == 1, "its own snapshot is set aside"


async def test_an_outvoted_member_that_is_elected_hands_over_without_answering():
    async with staged_cluster(3, Fees) as stages:
        charge(stages, 5, 5, 7)
        await add(stages[0])
        await asyncio.sleep(FOUND_S)
        for _ in range(2):
            ballot = stages[2].node.promised
            assert leader_of(stages).node.hand_over(stages[2].node.me)
            for _ in range(100):
                assert stages[2].replica.is_repairing
                await asyncio.sleep(0.002)
            assert stages[2].node.promised > ballot
            await asyncio.sleep(2 * GAP_S)
            assert leader_of(stages) is not stages[2]


async def test_an_outvoted_leader_that_cannot_hand_over_answers_after_a_while():
    async with staged_cluster(3, Fees) as stages:
        charge(stages, 5, 5, 7)
        await add(stages[0])
        await asyncio.sleep(FOUND_S)
        stages[2].node.hand_over = lambda to: None
        await stages[2].set_leader(True)
        assert await call(stages[2], GET) is REFUSED
        await asyncio.sleep(YIELD_S + 1)
        assert await call(stages[2], GET) == 105


async def test_while_the_cause_remains_the_leader_keeps_its_answers_and_no_member_stops(caplog):
    async with staged_cluster(3, Fees) as stages:
        charge(stages, 1, 2, 3)
        seconds = 2 * (REBUILDS_MAX + 1) * GAP_S
        for number in range(1, seconds + 1):
            assert await add(stages[0]) == 101 * number
            if number > FOUND_S:
                assert await answers(stages[1:]) == [REFUSED, REFUSED]
            await asyncio.sleep(1)
        assert 2 * REBUILDS_MAX < copies(caplog) <= 2 * seconds / GAP_S
        assert "faulty" not in caplog.text


async def test_a_difference_is_repaired_although_an_outvoted_member_has_stopped():
    async with staged_cluster(3, Fees) as stages:
        charge(stages, 5, 5, 7)
        stages[2].loop.replica.transfer.want = lambda peer, at_least: None
        await add(stages[0])
        await until(lambda: stages[0].replica.status().divergent and stages[1].replica.status().divergent)
        await stages[2].crash()
        charge(stages, 1, 2, 7)
        await add(stages[0])
        await asyncio.sleep(FOUND_S)
        assert await answers(stages[:2]) == [206, REFUSED]


async def test_members_go_on_with_their_own_states_if_their_source_dies():
    async with staged_cluster(3, Fees) as stages:
        charge(stages, 1, 2, 3)
        stages[0].loop.replica.transfer.asked = lambda sender, message: None
        await add(stages[0])
        await until(lambda: all(each.loop.replica.repair.is_copying for each in stages[1:]))
        await stages[0].crash()
        await asyncio.sleep(FOUND_S)
        assert await call(leader_of(stages[1:]), GET) == stages[1].machine.cents == stages[2].machine.cents


async def test_followers_abandon_a_stalled_copy_if_their_source_gives_up_the_leadership():
    """A leader whose disk hangs resigns, but stays connected."""
    async with staged_cluster(3, Fees) as stages:
        charge(stages, 1, 2, 3)
        transfer = stages[0].loop.replica.transfer
        send_part, served = transfer.send_part, set()

        def send_only_the_start(to, slot, size, offset, data):
            if not offset:
                send_part(to, slot, size, offset, data[:10])
                served.add(to)

        transfer.send_part = send_only_the_start
        await add(stages[0])
        await until(lambda: len(served) == 2)
        await stages[0].set_leader(False)
        await asyncio.sleep(5)
        assert await call(leader_of(stages[1:]), GET) in (102, 103)


async def test_a_member_that_stops_during_a_copy_still_takes_its_last_snapshot():
    async with staged_cluster(2, Fees) as stages:
        charge(stages, 1, 2)
        stages[0].loop.replica.transfer.asked = lambda sender, message: None
        await add(stages[0])
        await until(lambda: stages[1].loop.replica.repair.is_copying)
        assert await stages[1].loop.take_last_snapshot()


async def test_a_waiting_query_is_sent_elsewhere():
    async with staged_cluster(2, Fees) as stages:
        charge(stages, 1, 2)
        waiting = asyncio.ensure_future(call(stages[1], GET, cents=10**6))
        await add(stages[0])
        await until(lambda: stages[1].replica.is_repairing)
        assert await asyncio.wait_for(waiting, 2) is REFUSED


async def test_a_member_that_stands_by_still_shows_its_state_to_the_operator():
    async with staged_cluster(2, Fees) as stages:
        charge(stages, 1, 2)
        await add(stages[0])
        await asyncio.sleep(FOUND_S)
        one, other = [await each.call("Admin/Status digest: true") for each in stages]
        assert one.digest == other.digest
        assert (one.stand_by_ms, other.stand_by_ms > 0) == (0, True)
        (problem,) = [
            each for each in (await stages[0].call("Admin/Overview")).problems if each.member == "n2"
        ]
        assert "Add" in problem.text


async def test_equal_values_in_another_order_are_never_repaired(caplog):
    async with staged_cluster(3, Fees) as stages:
        stages[2].machine.names = "ba"
        await add(stages[0])
        await asyncio.sleep(2 * FOUND_S)
        assert stages[2].replica.states.differing
        slot = stages[0].replica.states._slot
        await asyncio.sleep(FOUND_S)
        assert stages[0].replica.states._slot == slot, "the finding needs no further digest point"
        assert (await answers(stages), copies(caplog)) == ([100] * 3, 0)


async def test_an_own_digest_keeps_the_values_from_being_compared(caplog):
    class OwnDigest(Fees):
        def digest(self):
            return b"%d" % self.cents

    async with staged_cluster(3, OwnDigest) as stages:
        charge(stages, 5, 5, 7)
        await add(stages[0], note="")
        await asyncio.sleep(2 * FOUND_S)
        assert (await answers(stages), copies(caplog)) == ([105, 105, 107], 0)


async def test_the_clients_of_a_raw_machine_move_to_the_leader():
    numbers = count()

    class Drawing(Counter):
        def apply(self, command, at):
            return super().apply(b"%d" % next(numbers), at)

    async with staged_cluster(3, Drawing) as stages:
        async with stages[0].client() as client:
            told = await client.submit(b"")
        await asyncio.sleep(FOUND_S)
        assert [each.machine.query(b"") for each in stages] == [told] * 3
        with pytest.raises(Unavailable):
            async with stages[1].client(timeout_s=2) as client:
                await client.query(b"")
        async with AsyncClient([each.endpoint for each in reversed(stages)]) as client:
            assert await client.query(b"") == told


class Migrated(Fees):
    code_version = 2
    migrations = {2: lambda state: state | {"cents": state["cents"] + 1000}}  # noqa: RUF012


@pytest.mark.parametrize(("fees", "winners"), [((7, 5, 5), {1105}), ((1, 2, 3), {1101, 1102, 1103})])
async def test_different_dumps_are_repaired_before_a_migration_without_a_stand_by(fees, winners):
    async with staged_cluster(3, Fees, compare_states_ms=0) as stages, AsyncExitStack() as stack:
        members = Members(stages, stack)
        charge(members, *fees)
        await add(members[0], note="")
        for index in (1, 0, 2):
            deployed = await members.deploy(index, Migrated)
            # A member that missed the pause would fetch a snapshot anyway, perhaps that of the odd one.
            await until(lambda deployed=deployed: phase(deployed).name in ("PREPARED", "SERVING"))
        await until(lambda: all(each.replica.executes_commands for each in members))
        assert not any(each.replica.status().stand_by_ms for each in members)
        (cents,) = set(await answers(members))
        assert cents in winners
