"""The asyncio loop around the replica, in staged servers.

``opened(loop)`` returns the sink of a new session and a function that submits a command. ``stopped_by(error)`` runs
a server that must stop with that error. The Journal machine answers each command with its number.
"""

import asyncio
import time

import pytest

from paxos_rsm.errors import (
    InvariantViolation,
    LogIOError,
    MachineFailed,
    RefusedByCluster,
    SessionExpired,
    Unavailable,
)
from paxos_rsm.machines.base import Caller
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.messages import Accept, CatchUpReply, Decide, Prepare
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.types import Ballot, Batch, ConfigChange
from paxos_rsm.server.app import Server
from paxos_rsm.slot_log.codec.frames import commands_frame
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.slot_log.transport.handshake import Refusal, RefusalReason
from paxos_rsm.slot_log.transport.transport import Transport
from paxos_rsm.testing.local.ports import PortHolder
from tests.stage import Stage, _config, settle, simulated, staged_cluster, until
from tests.unit.server.sandbox import Sandbox
from tests.unit.slot_log.replica.harness import Journal, Sink
from tests.unit.slot_log.replica.journals import opened, read, status, stopped_by, write


@pytest.fixture
def sent(monkeypatch):
    """The messages that servers send."""
    messages, send = [], Transport.send

    def record(transport, envelopes):
        messages.extend(each.message for each in envelopes)
        send(transport, envelopes)

    monkeypatch.setattr(Transport, "send", record)
    return messages


async def test_a_server_alone_forms_answers_and_reads(loop):
    sink, submit = await opened(loop)
    submit(1, b"a")
    await until(lambda: sink.answers == {1: b"1"})
    applied = []
    loop.when_readable(applied.append)
    await until(lambda: applied == [loop.replica.machine.applied_slot])
    assert loop.replica.machine.query(b"") == b"a"

    found = status(loop)
    assert (found.role, found.leader) == ("leader", loop.replica.node.me)
    assert found.leader_age_ms < 1000

    await loop.stop()
    with pytest.raises(Unavailable):
        ReplicaHandle(loop).attach(Sink())


@pytest.mark.slow
@simulated
async def test_the_leader_age_of_a_frozen_server_includes_the_pause():
    async with staged_cluster() as (_, slept, _):
        await asyncio.sleep(1)
        slept.process.freeze()
        await asyncio.sleep(0.4)
        assert slept.replica.status().leader_age_ms >= 400
        slept.process.thaw()
        # Late messages arrive and a tick passes. Neither may make the leader look more recent.
        await asyncio.sleep(0.05)
        assert slept.replica.status().leader_age_ms >= 400
        await until(lambda: slept.replica.status().leader_age_ms < 400)


@pytest.mark.parametrize("library", ["asyncio", "uvloop"])
def test_an_event_loop_that_is_busy_knows_how_late_it_is(library, tmp_path):
    async def story():
        async with Server(Sandbox(tmp_path, ports).config()) as server:
            loop = server._replica_loop
            await until(lambda: loop.ticker._timer is not None)
            due_s = max(0, loop.ticker._timer_at - asyncio.get_running_loop().time())
            time.sleep(due_s + 0.03)  # noqa: ASYNC251 - keeps the loop busy; uvloop's clock counts whole milliseconds
            assert loop.ticker.late_s() >= 0.02
        assert loop.ticker.late_s() == 0

    make_loop = pytest.importorskip(library, exc_type=ImportError).new_event_loop
    with PortHolder() as ports, asyncio.Runner(loop_factory=make_loop) as runner:
        runner.run(story())


@pytest.mark.slow
async def test_three_form_and_go_on_when_the_leader_is_gone(loops):
    first, *others = loops
    leading = []
    ReplicaHandle(others[0]).watch_leader(leading.append)
    await until(lambda: leading[-1])
    sink, submit = await opened(others[0])
    await first.stop()
    submit(1, b"a")
    await until(lambda: sink.answers == {1: b"1"})
    await read(others[1])
    assert others[1].replica.machine.query(b"") == b"a"


@pytest.mark.slow
async def test_any_server_ends_the_sessions_of_a_user(loops):
    leader, *others = loops
    ann, other = Sink(), Sink()
    handle = ReplicaHandle(leader).attach(ann, caller=Caller("ann", 2))
    ReplicaHandle(leader).attach(other, caller=Caller("bob", 2))
    await until(lambda: bool(ann.session and other.session))
    await read(others[0])
    while ReplicaHandle(others[0]).end_sessions_of("ann"):
        await read(others[0])
    assert [each.session for each in others[0].replica.machine.sessions()] == [other.session]

    handle.submit(commands_frame(ann.session, 1, 1, [b"a"], Caller("ann", 2)), 1, 1)
    await until(lambda: bool(ann.errors))
    assert isinstance(ann.errors[0], SessionExpired)


@pytest.mark.slow
async def test_the_decision_is_sent_to_the_followers_before_the_client_gets_its_result(sent, loops):
    leader = loops[0]
    sink, submit = await opened(leader)
    for seq in range(1, 21):
        answered = asyncio.Event()
        sink.results = lambda *_, answered=answered: answered.set()
        submit(seq, b"%d" % seq)
        await answered.wait()  # ends right after the turn that answers
        told = [each for each in sent if type(each) is Decide]
        assert told[-1].decided_through == leader.replica.machine.applied_slot


async def test_reads_of_one_turn_share_an_index_and_later_ones_do_not(stage):
    stage.hold()
    served = []
    stage.replica.when_readable(served.append)
    stage.replica.when_readable(served.append)
    await asyncio.sleep(0)
    assert stage.reads == 1

    stage.replica.when_readable(served.append)
    await settle()
    assert (stage.reads, served) == (2, [])

    stage.release()
    await until(lambda: len(served) == 3)


async def test_a_before_turn_callback_runs_once_even_after_the_stop(loop):
    prepared = []
    loop.before_turn(lambda: prepared.append("a turn"))
    assert not prepared

    await until(lambda: bool(prepared))
    await read(loop)
    await loop.stop()
    loop.before_turn(lambda: prepared.append("after the end"))
    await until(lambda: len(prepared) > 1)
    assert prepared == ["a turn", "after the end"]


async def test_a_serializable_read_waits_for_a_turn_only_if_one_is_due(loop):
    await until(lambda: loop.replica.reads.has_caught_up and not loop._turn_due)
    order = []
    loop.when_readable(lambda _: order.append("no turn is due"), serializable=True)
    assert order == ["no turn is due"]
    loop.before_turn(lambda: order.append("the turn"))
    loop.when_readable(lambda _: order.append("after it"), serializable=True)
    await until(lambda: len(order) == 3)
    assert order == ["no turn is due", "the turn", "after it"]


async def test_a_serializable_read_needs_a_read_index_until_the_server_has_caught_up(stage):
    stage.loop.replica.reads.has_caught_up, served = False, []
    stage.hold()
    stage.replica.when_readable(served.append, serializable=True)
    await settle()
    assert (stage.reads, served) == (1, [])
    stage.release()
    await until(lambda: served)


async def test_a_read_without_a_leader_fails(stage):
    await stage.set_leader(False)
    with pytest.raises(Unavailable):
        await read(stage.loop)


@simulated
async def test_a_failing_log_stops_the_server_and_it_says_nothing_more():
    async with stopped_by(LogIOError) as stage:
        loop, sink = stage.loop, Sink()
        stage.host.disk.fail_next_sync()
        ReplicaHandle(loop).attach(sink)
        await until(loop.failed.done)
        written = []
        loop.writer.submit = lambda *batch: written.append(batch)
        await asyncio.sleep(1)
        assert (written, sink.session) == ([], 0)


@pytest.mark.slow
@simulated
async def test_a_leader_whose_disk_is_full_leads_no_more_and_reads_what_the_others_write():
    async with staged_cluster(3, Journal) as stages:
        full, *others = [stage.loop for stage in stages]
        stages[0].host.disk.fill(copies_on_write=True)
        await write(others[0], 1)
        await until(lambda: any(status(loop).role == "leader" for loop in others))
        assert status(full).disk_full

        await write(others[0], 1)
        await read(full)
        assert full.replica.machine.query(b"") == b"1 1"

        stages[0].host.disk.free_space()
        await until(lambda: not status(full).disk_full)
        follower, leader = sorted(others, key=lambda loop: status(loop).role == "leader")
        await follower.stop()
        await opened(leader)  # with the vote of the server whose disk was full


@simulated
async def test_a_machine_that_raises_stops_the_server():
    class Broken(Journal):
        def apply(self, command, at):
            raise ZeroDivisionError("oops")

    async with stopped_by(MachineFailed, "Broken", Broken) as stage:
        sink, submit = await opened(stage.loop)
        submit(1, b"a")
    assert sink.answers == {}


@simulated
async def test_a_refusal_by_the_cluster_stops_the_server():
    async with stopped_by(RefusedByCluster, "wiped") as stage:
        stage.loop.on_refused(Refusal(RefusalReason.UNKNOWN_INCARNATION, "wiped", True))


@simulated
async def test_a_wiped_server_that_learns_of_a_cluster_formed_without_it_stops(sent):
    """Rule 9: the server voted while the cluster formed and was then wiped.

    The configuration names its old incarnation.
    """
    network = asyncio.get_running_loop().network
    hosts = [network.add_machine(name) for name in ("n1", "n2", "n3")]
    stage = Stage(hosts[2], _config(hosts[2], hosts, {}, {}), None)
    await stage._start()
    loop, ids = stage.loop, stage.config.member_ids
    people = tuple(Member(node, ids[name], name, f"http://{name}") for node, name in enumerate(ids, 1))
    genesis = ConfigChange(Configuration(stage.config.cluster_id, people, QuorumSizes.majority(3)))
    loop.on_messages(1, [CatchUpReply(Ballot(1, 1), ((1, genesis),), 1)])
    await until(loop.failed.done)
    sent.clear()
    loop.on_messages(1, [Prepare(Ballot(2, 1), 1)])
    await settle()
    assert not sent, "it sends nothing more"
    with pytest.raises(RefusedByCluster, match="member replace n3"):
        await stage._stop()


@pytest.mark.slow
@simulated
async def test_a_broken_invariant_stops_the_server():
    async with stopped_by(InvariantViolation, "slot 1") as stage:
        stage.loop.on_messages(2, [Accept(Ballot(99, 2), 1, Batch(b"\0\0\0\5other"), 0)])
    assert stage.loop.writer._is_closed


async def test_a_turn_after_the_stop_does_nothing(loop, monkeypatch):
    looked = []
    monkeypatch.setattr(loop.replica, "turn", lambda clock_us: looked.append(None))
    loop.ask_turn()
    await loop.stop()
    await asyncio.sleep(0)
    assert not looked
    assert loop.failed.cancelled()


@simulated
async def test_what_fails_before_a_turn_stops_the_server():
    async with stopped_by(IndexError) as stage:
        stage.replica.before_turn(lambda: [].pop())
        await until(stage.loop.failed.done)
        now = stage.node.ticks.now
        await asyncio.sleep(1)
        stage.loop.on_peer_down(2)
        assert stage.node.ticks.now == now, "a server that has failed handles no ticks"
