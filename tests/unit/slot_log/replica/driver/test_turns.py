"""Ticks and the effects of turns, without a clock, a disk or a network."""

import random
from random import Random
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest

from paxos_rsm.errors import RefusedByCluster
from paxos_rsm.machines.base import Timer
from paxos_rsm.paxos.congestion import LinkLoad
from paxos_rsm.paxos.core import Ticks
from paxos_rsm.paxos.membership import Member
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.settings import Settings
from paxos_rsm.paxos.types import Ballot
from paxos_rsm.server.kinds import policy_of
from paxos_rsm.slot_log.replica.driver import loop as loop_module
from paxos_rsm.slot_log.replica.driver.loop import ReplicaLoop
from paxos_rsm.slot_log.replica.members.roster import InitialCluster
from paxos_rsm.slot_log.replica.policy import StorePolicy
from paxos_rsm.slot_log.replica.replica import Effects
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from paxos_rsm.slot_log.replica.timing.timers import Timers
from tests.support.tallies import Tally
from tests.unit.slot_log.replica.harness import pass_ticks

TICK_S = 0.01
CONFIRM_DELAY_S = 0.003


class ScriptedNode(Node):
    """A node on which a test can set these two properties."""

    removed = False
    unconfirmed_poll = 0


class Stage:
    """A loop around a replica that only counts ticks. ``done`` lists the effects of its turns."""

    def __init__(self, tick, idle_ticks=1, election_ticks=10):
        self.now = self.due = 0.0
        self.done = []
        self.effects = Effects()
        settings = Settings(heartbeat_ticks=1, election_ticks=election_ticks)
        self.node = ScriptedNode(1, settings, Random(0))
        self.node.request_join = self.done.append
        self.rtts_ms = {}
        self.node.pass_ticks = lambda ticks: None
        self.node.poll_all = lambda: self.done.append("all are asked")
        replica = SimpleNamespace(
            node=self.node,
            settings=ReplicaSettings(confirm_delay_s=CONFIRM_DELAY_S),
            policy=StorePolicy(self.node),
            needs_turn=False,
            apply=lambda effects: self.done.append("applied"),
            differences=[],
            tick=lambda ticks, log_waits, snapshots_fail: tick(ticks),
            idle_ticks=idle_ticks,
            reads=SimpleNamespace(granted=[]),
            turn=self.turn,
            durable=lambda batch: batch > 1,
            released=["a vote"],
            take_released=lambda: ["a vote"],
        )
        clock = SimpleNamespace(tick=TICK_S, now=lambda: self.now, read_us=lambda: 0, work_s=float)
        does = SimpleNamespace(
            send=lambda messages: self.done.append("sent"),
            submit=lambda batch, writes, sync: self.done.append("written"),
            forked_members=set,
            check_deliveries=LinkLoad,
            arrived=lambda: ["joined"],
            rtts_ms=lambda: self.rtts_ms,
            perform=lambda tasks: self.done.append("snapshots"),
            saving=0,
            failure="",
            begin_installing=lambda: None,
            tick=lambda: None,
        )
        initial = InitialCluster(7, [101], Member(1, 101, "n1", "http://n1"))
        parts = {"Replica": lambda *_: replica, "SnapshotKeeper": lambda *_: does}
        with (
            patch("asyncio.get_running_loop", lambda: Mock(call_at=self.call_at)),
            patch.multiple(loop_module, **parts),
        ):
            self.loop = ReplicaLoop(
                Mock(identity=Mock(restored_from="")),
                self.node,
                Tally(),
                initial,
                replica.settings,
                lambda _: does,
                lambda _: does,
                policy_of,
                clock,
            )
        self.loop.is_running, self.loop.on_failed = True, fail
        self.take()

    def turn(self, clock_us):
        return self.effects

    def call_at(self, at, callback):
        self.due, self.fire = at, callback
        return SimpleNamespace(cancel=lambda: None)

    def wake(self, late_s):
        """Fires the timer late."""
        self.now = self.due + late_s
        self.fire()

    def take(self):
        """Runs one turn of the loop."""
        self.loop._turn()


def fail(error):
    raise error


class OneTimer:
    """A machine whose timers are always armed."""

    def __init__(self):
        self.taken = []

    def take_timers(self):
        taken, self.taken = self.taken, []
        return taken

    def is_armed(self, timer):
        return True


def test_a_turn_sends_its_messages_before_it_writes_and_applies():
    stage = Stage(lambda ticks: None)
    stage.done.clear()
    some = ["something"]
    stage.effects = Effects(1, some, sync=True, messages=some, decided=some, snapshot_tasks=some)
    stage.take()
    assert stage.done == ["sent", "written", "snapshots", "applied"]

    stage.done.clear()
    stage.effects = Effects(messages=some, decided=some)
    stage.take()
    assert stage.done == ["sent", "applied"], "the others know a decision before a client has its answer"

    stage.done.clear()
    stage.effects = Effects()
    stage.wake(0)
    assert stage.done == ["joined"], "new members are looked for once in a tick"


def test_messages_that_waited_for_the_log_are_sent_without_a_turn():
    stage = Stage(lambda ticks: None)
    stage.done.clear()
    assert [stage.loop._release(1), stage.loop._release(2)] == [False, True]
    assert stage.done == ["sent", "sent"]


def test_a_read_is_served_without_a_turn_but_what_its_caller_does_next_may_need_one():
    stage = Stage(lambda ticks: None)
    replica = stage.loop.replica
    replica.receive = lambda sender, messages: False
    replica.reads.granted = ["a read"]
    for needs_turn in (False, True):
        stage.done.clear()
        replica.needs_turn = needs_turn
        assert stage.loop._receive(2, []) == needs_turn
        assert stage.done == ["applied", "sent"]


def test_all_members_confirm_a_read_if_those_that_were_asked_are_slow():
    stage = Stage(lambda ticks: None)
    stage.done.clear()
    node = stage.node
    stage.now, node.unconfirmed_poll = 0.001, 1
    stage.take()
    assert stage.due == 0.001 + CONFIRM_DELAY_S

    node.unconfirmed_poll = 2  # the first poll is confirmed, and the next one has its own time
    stage.wake(0)
    assert "all are asked" not in stage.done
    assert stage.due == stage.now + CONFIRM_DELAY_S

    stage.wake(0)
    assert stage.done.count("all are asked") == 1
    node.unconfirmed_poll = 0
    stage.take()
    assert stage.due == TICK_S


def test_a_timer_that_fires_early_is_set_again():
    stage = Stage(lambda ticks: None)
    stage.node.unconfirmed_poll = 1
    stage.take()
    due, stage.due = stage.due, 0.0
    stage.now = due - 1e-6
    stage.fire()
    assert stage.due == due
    assert "all are asked" not in stage.done


def test_a_removed_server_stops_at_the_next_tick():
    stage = Stage(lambda ticks: None)
    stage.node.removed = True
    stage.take()
    with pytest.raises(RefusedByCluster, match="removed from the cluster"):
        stage.wake(0)


@pytest.mark.slow
def test_no_timer_of_the_machine_is_early_however_late_ticks_come():
    """Late ticks are played together. A timer that was set just before them has not waited during any of them."""
    duration_s, earliest_s = 0.2, 1.0
    for seed in range(300):
        chance = random.Random(seed)
        machine = OneTimer()
        timers, said = Timers(Ticks(), 10), []
        stage = Stage(
            lambda ticks, said=said, timers=timers, machine=machine: said.extend(
                pass_ticks(timers, ticks, Ballot(1, 1), True, machine)
            )
        )
        armed_at = 0.0
        while not said:
            late_s = chance.choice([0.0, 0.0, chance.uniform(0, 0.06)])
            if not armed_at and stage.due + late_s > 0.1:
                armed_at = stage.due + late_s
                stage.now = armed_at
                stage.loop.ticker.catch_up()
                machine.taken.append(Timer(1, 1, int(duration_s * 1000)))
            stage.wake(late_s)
        earliest_s = min(earliest_s, stage.now - armed_at)
    assert duration_s <= earliest_s < duration_s + 0.03


@pytest.mark.parametrize(("late", "passed"), [(0, 4), (4, 8), (5, 5), (1_000, 5)])
def test_a_late_caller_does_not_hold_back_heartbeats(late, passed):
    """The timer waits for four ticks, and a heartbeat is due at the last one. It fires ``late`` ticks late."""
    ticks = []
    stage = Stage(ticks.append, idle_ticks=4)
    stage.wake(0)
    ticks.clear()
    stage.wake(late * TICK_S)
    assert sum(ticks) == passed


def test_an_input_between_the_ticks_that_the_timer_waits_for_comes_first():
    done = []
    stage = Stage(lambda ticks: done.append(f"{ticks} ticks"), idle_ticks=4)
    stage.wake(0)
    done.clear()
    stage.node.pass_ticks = lambda ticks: done.append(f"it is tick {ticks}")
    stage.now += 2 * TICK_S
    stage.effects = Effects(messages=["an answer"])
    stage.loop.network.send = done.append
    stage.take()
    assert done == ["it is tick 2", ["an answer"], "2 ticks"]

    done.clear()
    stage.wake(0)
    assert done == ["it is tick 4", "4 ticks", ["an answer"]]


@pytest.mark.parametrize(("is_decided", "later"), [(True, [2]), (False, [3])])
def test_the_work_of_ticks_does_not_delay_a_vote(is_decided, later):
    """It follows the turn that applies the entry. Without a decision, the timer fires at the very next tick."""
    ticks = []
    stage = Stage(ticks.append, idle_ticks=4)
    stage.wake(0)
    ticks.clear()
    stage.now += 2 * TICK_S
    stage.effects, stage.loop.replica.idle_ticks = Effects(batch=1, sync=True), 1
    stage.take()
    assert not ticks
    assert stage.due == pytest.approx(stage.now + TICK_S)

    stage.effects = Effects()
    stage.take() if is_decided else stage.wake(0)
    assert ticks == later


def test_the_ticks_after_a_pause_stay_below_the_election_timeout():
    """Messages of the pause are still in the sockets. The server reads them only after these ticks."""
    for election_ticks in range(5, 30):
        ticks = []
        stage = Stage(ticks.append, election_ticks=election_ticks)
        for late in range(100):
            stage.wake(late * TICK_S)
        assert max(ticks) < election_ticks


def test_timeouts_follow_the_round_trip_times_and_this_is_logged_once(caplog):
    caplog.set_level("INFO", "paxos_rsm.slot_log.replica.members.roster")
    stage = Stage(lambda ticks: None)
    for stage.rtts_ms, election_ticks in ({2: 225}, 68), ({2: 226}, 72), ({}, 10):
        stage.wake(0)
        assert stage.node.rtts.election_ticks == election_ticks
    [message] = caplog.messages
    assert "up to 225 ms, so its election timeout is 1700 ms" in message
