"""The asyncio loop around the replica, with network and log in memory."""

import asyncio
import time

import pytest

from paxos_rsm.codec.frames import commands_frame
from paxos_rsm.errors import InvariantViolation, LogIOError, RefusedByCluster, SessionExpired, Unavailable
from paxos_rsm.machines.base import Caller
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.messages import Accept, CatchUpReply, Decide, Prepare
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.types import Ballot, Batch, ConfigChange
from paxos_rsm.replica.turns import Turns
from tests.unit.replica.harness import Journal, Sink
from tests.unit.replica.loops import WAIT_S, Hub, build, opened, running, started, until


async def test_a_server_alone_forms_answers_and_reads(hub):
    loop = await running(hub)
    sink, submit = await opened(loop)
    submit(1, b"a")
    await until(lambda: sink.answers == {1: b"1"})
    applied = await asyncio.wait_for(loop.read(), WAIT_S)
    assert applied == loop.replica.machine.applied_slot
    assert loop.query(b"") == b"a"
    status = loop.status()
    assert (status.role, status.leader) == ("leader", 1)
    assert status.leader_age_ms < WAIT_S * 1000
    assert loop.network.configuration == status.configuration
    await loop.stop()
    with pytest.raises(Unavailable):
        loop.attach(Sink())


async def test_who_has_slept_says_how_old_its_knowledge_is(hub):
    loops = [build(hub, number, 3) for number in (1, 2, 3)]
    for loop in loops:
        await loop.start()
    await until(lambda: all(loop.status().role in ("leader", "follower") for loop in loops))
    time.sleep(0.3)  # noqa: ASYNC251 - the process is paused, so no tick passes
    assert all(loop.status().leader_age_ms >= 300 for loop in loops)
    # Late messages arrive and a tick passes. Neither may make the leader look more recent.
    await asyncio.sleep(0.05)
    assert all(loop.status().leader_age_ms >= 300 for loop in loops)
    await until(lambda: all(loop.status().leader_age_ms < 300 for loop in loops))


@pytest.mark.parametrize("library", ["asyncio", "uvloop"])
def test_an_event_loop_that_is_busy_knows_how_late_it_is(library):
    async def story():
        loop = await running(Hub())
        loop.wake_at(asyncio.get_running_loop().time())
        time.sleep(0.03)  # noqa: ASYNC251 - keeps the loop busy; uvloop's clock counts whole milliseconds
        assert loop.late_s() >= 0.02
        await loop.stop()
        assert loop.late_s() == 0

    make_loop = pytest.importorskip(library, exc_type=ImportError).new_event_loop
    with asyncio.Runner(loop_factory=make_loop) as runner:
        runner.run(story())


async def test_three_form_and_go_on_when_the_leader_is_gone(hub):
    first, others = await started(hub)
    leading = []
    others[0].watch_leader(leading.append)
    await until(lambda: leading[-1])
    sink, submit = await opened(others[0])
    await first.stop()
    submit(1, b"a")
    await until(lambda: sink.answers == {1: b"1"})
    await asyncio.wait_for(others[1].read(), WAIT_S)
    assert others[1].query(b"") == b"a"


async def test_any_server_ends_the_sessions_of_a_user(hub):
    leader, others = await started(hub)
    ann, other = Sink(), Sink()
    handle = leader.attach(ann, caller=Caller("ann", 2))
    leader.attach(other, caller=Caller("bob", 2))
    await until(lambda: bool(ann.session and other.session))
    await others[0].read()
    while others[0].end_sessions_of("ann"):
        await others[0].read()
    assert [each.session for each in others[0].replica.machine.sessions()] == [other.session]
    handle.submit(commands_frame(ann.session, 1, 1, [b"a"], Caller("ann", 2)), 1, 1)
    await until(lambda: bool(ann.errors))
    assert isinstance(ann.errors[0], SessionExpired)


async def test_who_has_an_answer_finds_the_others_told_of_the_decision(hub):
    leader, _ = await started(hub)
    sink, submit = await opened(leader)
    for seq in range(1, 21):
        submit(seq, b"%d" % seq)
        while seq not in sink.answers:  # noqa: ASYNC110 - looks right after the turn that answers
            await asyncio.sleep(0)
        told = [each.message for each in leader.network.sent if type(each.message) is Decide]
        assert told[-1].decided_through == leader.replica.machine.applied_slot


async def test_reads_of_one_turn_share_an_index_and_later_ones_do_not(hub):
    loop = await running(hub)
    await until(lambda: loop.status().role == "leader")
    first, second = loop.read(), loop.read()
    assert first is second
    await asyncio.sleep(0)
    assert loop.read() is not first
    await asyncio.wait_for(first, WAIT_S)


async def test_a_turn_is_prepared_once_also_after_the_end(hub):
    loop = await running(hub)
    prepared = []
    loop.before_turn(lambda: prepared.append("a turn"))
    assert not prepared
    await until(lambda: bool(prepared))
    await loop.read()
    await loop.stop()
    loop.before_turn(lambda: prepared.append("after the end"))
    await until(lambda: len(prepared) > 1)
    assert prepared == ["a turn", "after the end"]


async def test_callbacks_wait_for_a_turn_only_if_one_is_due(hub):
    loop = await running(hub)
    await until(lambda: loop.status().role == "leader" and not loop._turn_due)
    order = []
    loop.after_turn(lambda: order.append("no turn is due"))
    assert order == ["no turn is due"]
    loop.before_turn(lambda: order.append("the turn"))
    loop.after_turn(lambda: order.append("after it"))
    await until(lambda: len(order) == 3)
    assert order == ["no turn is due", "the turn", "after it"]


async def test_a_read_without_a_leader_fails(hub):
    loop = await running(hub, count=3)
    with pytest.raises(Unavailable):
        await asyncio.wait_for(loop.read(), WAIT_S)


async def test_a_failing_log_stops_the_server_and_it_says_nothing_more(hub):
    loop = await running(hub)
    await until(lambda: loop.status().role == "leader")
    loop.writer.error = LogIOError("the disk is gone")
    sink = Sink()
    loop.attach(sink)
    with pytest.raises(LogIOError):
        await asyncio.wait_for(asyncio.shield(loop.failed), WAIT_S)
    batches = len(loop.writer.batches)
    await asyncio.sleep(0.05)
    assert len(loop.writer.batches) == batches
    assert sink.session == 0


async def test_a_leader_whose_disk_is_full_leads_no_more_and_reads_what_the_others_write(hub):
    full, others = await started(hub)
    writer = full.writer
    writer.stuck = True
    full.on_storage_full(True)
    await until(lambda: any(loop.status().role == "leader" for loop in others))
    assert full.status().disk_full
    sink, submit = await opened(others[0])
    submit(1, b"a")
    await until(lambda: sink.answers == {1: b"1"})
    await asyncio.wait_for(full.read(), WAIT_S)
    assert full.query(b"") == b"a"
    writer.stuck = False
    full.on_durable(writer.batches[-1])
    full.on_storage_full(False)
    await until(lambda: not full.status().disk_full)
    follower = next(loop for loop in others if loop.status().role != "leader")
    leader = next(loop for loop in others if loop is not follower)
    await follower.stop()
    await opened(leader)  # with the vote of the server whose disk was full


async def test_a_machine_that_raises_stops_the_server(hub):
    class Broken(Journal):
        def apply(self, command, at):
            raise ZeroDivisionError("oops")

    loop = await running(hub, machine=Broken)
    sink, submit = await opened(loop)
    submit(1, b"a")
    with pytest.raises(Exception, match="Broken"):
        await asyncio.wait_for(asyncio.shield(loop.failed), WAIT_S)
    assert sink.answers == {}


async def test_a_refusal_by_the_cluster_stops_the_server(hub):
    loop = await running(hub, count=3)
    loop.on_failed(RefusedByCluster("wiped"))
    with pytest.raises(RefusedByCluster):
        await asyncio.wait_for(asyncio.shield(loop.failed), WAIT_S)


async def test_a_wiped_server_that_learns_of_a_cluster_formed_without_it_stops(hub):
    """Rule 9: the server voted while the cluster formed and was then wiped.

    The configuration names its old incarnation.
    """
    loop = build(hub, 3, 3)
    await loop.start()
    wiped = (1, 2, 99)
    people = tuple(Member(node, 101 + i, f"n{i + 1}", f"http://n{i + 1}") for i, node in enumerate(wiped))
    genesis = ConfigChange(Configuration(7, people, QuorumSizes.majority(3)))
    loop.on_messages(1, [CatchUpReply(Ballot(1, 1), ((1, genesis),), 1)])
    with pytest.raises(RefusedByCluster, match="member replace n3"):
        await asyncio.wait_for(asyncio.shield(loop.failed), WAIT_S)
    said = len(loop.network.sent)
    loop.on_messages(1, [Prepare(Ballot(2, 1), 1)])
    await asyncio.sleep(0.05)
    assert len(loop.network.sent) == said, "it sends nothing more"


async def test_a_broken_invariant_stops_the_server(hub):
    loop = await running(hub)
    await until(lambda: loop.status().role == "leader")
    loop.on_messages(2, [Accept(Ballot(99, 2), 1, Batch(b"\0\0\0\5other"), 0)])
    with pytest.raises(InvariantViolation, match="slot 1"):
        await asyncio.wait_for(asyncio.shield(loop.failed), WAIT_S)
    await loop.stop()
    assert loop.writer.closed


async def test_a_turn_after_the_stop_does_nothing(hub, monkeypatch):
    loop = await running(hub)
    looked = []
    monkeypatch.setattr(Turns, "take", lambda *arguments, **options: looked.append(None))
    loop.ask_turn()
    await loop.stop()
    await asyncio.sleep(0)
    assert not looked
    assert loop.failed.cancelled()


async def test_what_fails_before_a_turn_stops_the_server(hub):
    loop = await running(hub)
    loop.before_turn(lambda: [].pop())
    with pytest.raises(IndexError):
        await asyncio.wait_for(asyncio.shield(loop.failed), WAIT_S)
    now = loop.replica.node.ticks.now
    await asyncio.sleep(0.05)
    loop.on_peer_down(2)
    assert loop.replica.node.ticks.now == now, "a server that has failed handles no ticks"
