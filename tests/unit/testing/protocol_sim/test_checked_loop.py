"""Pauses and turns of simulated servers, and what the oracle sees of them."""

import pytest

from paxos_rsm.machines.base import Position
from paxos_rsm.slot_log.replica.checks.comparison import Difference, StateVerdict
from paxos_rsm.slot_log.replica.driver.loop import REBUILDS_MAX
from paxos_rsm.slot_log.replica.replica import Replica
from paxos_rsm.store.codec import encode_command
from paxos_rsm.store.machine.types import Put
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.protocol_sim.checked_loop import CHECK_TURNS
from paxos_rsm.testing.protocol_sim.scenario import TICK_UNITS
from tests.unit.testing.protocol_sim.helpers import (
    broken,
    busy,
    busy_follower,
    follower,
    formed,
    pass_units,
    play,
    the_leader,
    wait_for_whole,
)


class TestInputs:
    def test_a_paused_leader_stands_still_is_replaced_and_then_catches_up(self):
        simulation = busy()
        server = the_leader(simulation)
        server.pause(30 * TICK_UNITS)
        frozen = server.replica.node.ticks.now, server.replica.node.decided_through
        pass_units(simulation.env, 30 * TICK_UNITS - 1)
        assert (server.replica.node.ticks.now, server.replica.node.decided_through) == frozen
        others = [s for s in simulation.servers.values() if s is not server]
        assert any(s.leads for s in others)
        assert server.leads  # it does not know of the other leader
        wait_for_whole(simulation)

    def test_a_turn_that_never_ends_is_reported(self, monkeypatch):
        simulation = formed()
        monkeypatch.setattr(Replica, "needs_turn", property(lambda replica: True))
        with broken("liveness", "n2 still needs a turn after 200 turns"):
            simulation.servers[2].feed(lambda: None)

    def test_the_invariants_of_the_node_are_checked_periodically(self, monkeypatch):
        simulation = formed()
        server, asked = follower(simulation), 0
        check = server.replica.node.check

        def counted():
            nonlocal asked
            asked += 1
            check()

        monkeypatch.setattr(server.replica.node, "check", counted)
        for _ in range(2 * CHECK_TURNS):
            server.feed(lambda: None)
        assert asked == 2


def test_a_server_stops_after_too_many_rebuilds_of_its_state():
    simulation, server = busy_follower()
    others = tuple(each.node for each in simulation.servers.values() if each is not server)
    simulation.oracle.flaws.note(server.node, 5)
    for times in range(REBUILDS_MAX + 1):
        assert server.up, times
        server.replica.differences.append(Difference(StateVerdict.MINORITY, others, 64, 0))
        play(simulation, 2)
    assert not server.up
    assert simulation.env.fired["stopped by its memory"] == 1


class TestWhatTheOracleSees:
    def test_sending_before_the_sync_breaks_rule_4(self, monkeypatch):
        """The server treats its writes as durable too early."""
        simulation, server = busy_follower(sync_units=2000)
        submit = server.loop.writer.submit

        def hasty(batch, writes, sync=True):
            submit(batch, writes, sync)
            server.replica.durable(batch)

        monkeypatch.setattr(server.loop.writer, "submit", hasty)
        with pytest.raises(Broken) as caught:
            play(simulation, 100)
        assert caught.value.rule == "4"

    def test_a_state_that_differs_from_the_others_is_reported(self):
        simulation, server = busy_follower(digest_slots=1)
        server.loop.compare_digest()
        store = simulation.workload.machine()
        store.apply(encode_command(Put(b"k0", b"nobody wrote this")), Position(1, 0))
        server.loop.watched.restore(store.snapshot())
        with broken("7", "has another state than others after slot"):
            server.loop.compare_digest()

    def test_a_slot_applied_twice_is_reported(self, monkeypatch):
        simulation, server = busy_follower()
        turn = server.replica.turn

        def twice(clock_us=None):
            effects = turn(clock_us)
            effects.decided += effects.decided[-1:]
            return effects

        monkeypatch.setattr(server.replica, "turn", twice)
        with broken("7", "was told to apply slot"):
            play(simulation, 100)
