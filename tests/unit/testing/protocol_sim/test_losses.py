"""Restored clusters, wrong states, and lost data in clusters whose members change."""

from dataclasses import replace

import pytest

from paxos_rsm.paxos.configuration_changes import AddMember
from paxos_rsm.testing.protocol_sim.host import INITIAL
from paxos_rsm.testing.protocol_sim.simulation import Simulation
from tests.support.forms import short_or_long
from tests.unit.testing.protocol_sim.helpers import broken, busy, busy_follower, is_whole, play, quiet, until

SEEDS = pytest.mark.parametrize("seed", range(1, short_or_long(2, 40)))
MEMBERS = {"change": 0.04, "flip": 0.1, "wipe": 0.02, "rot": 0.1, "old-copy": 0.03, "diverge": 0.0}


def run(seed, events=1500, **changes):
    """Simulates a seed with these changes, asserts that it breaks no rule, and returns the simulation."""
    simulation = Simulation(seed, events=events, changes=changes)
    result = simulation.run()
    assert result.failure is None, result.failure
    return simulation


def diverge(simulation):
    """Makes the state of a server wrong, if the others can detect it."""
    return simulation.nemesis._at_random_server(simulation.nemesis._diverge)


class TestRestored:
    """A cluster founded from a backup. Its states have the mark ``beginning == 7``."""

    def test_founders_start_from_the_backup_and_a_new_member_gets_it_by_snapshot(self):
        simulation = busy(restored=True, change=0.001)
        leader = next(server for server in simulation.servers.values() if server.leads)
        assert {s.loop.watched.marks.beginning for s in simulation.servers.values() if s.up} == {7}
        added = simulation.servers[4]
        member = replace(added.introduction, member_id=204, promote=True)
        leader.feed(leader.replica.member_requests.ask, 5, AddMember(member), lambda outcome: None)
        play(simulation, 5)
        configuration = leader.configuration
        simulation.nemesis.start_added(configuration)
        until(simulation, lambda: simulation.env.fired["installed a snapshot"], "it has a state")
        assert added.loop.watched.marks.beginning == 7
        added.loop.compare_digest()

    def test_a_state_that_did_not_start_from_the_backup_is_reported(self):
        simulation, server = busy_follower(restored=True)
        server.loop.watched.marks.beginning = 0
        until(simulation, lambda: is_whole(simulation))
        for other in simulation.servers.values():
            if other is not server:
                other.loop.compare_digest()
        with broken("7", "has another state than others"):
            server.loop.compare_digest()

    def test_the_nemesis_spares_the_last_copy_of_the_initial_state(self):
        simulation = busy(restored=True)
        last, *others = simulation.servers.values()
        until(simulation, lambda: all(server.knows_genesis for server in simulation.servers.values()))
        for server in others:
            assert simulation.nemesis._state_survives_without(last)
            server.kill()
            server.files.delete(INITIAL)
            server.boot()
            assert server.replica.node.log.waits_for_state
        assert not simulation.nemesis._state_survives_without(last)

    @SEEDS
    def test_random_runs_break_no_rule(self, seed):
        run(seed, restored=True, change=0.04 if seed % 2 else 0.0)


class TestWrongStates:
    def diverged(self):
        """Returns a busy cluster in which the state of one server was just corrupted."""
        settings = replace(quiet()["replica"], compare_ticks=4)
        simulation = busy(diverge=0.001, replica=settings)
        assert diverge(simulation)
        return simulation

    def test_a_diverged_server_is_detected_and_rebuilt(self):
        simulation = self.diverged()
        fired = simulation.env.fired
        (server,) = [server for server in simulation.servers.values() if server.diverged]
        until(simulation, lambda: server.knows_diverged, "it finds out")
        assert server.snapshots.installing
        with broken("8", "its state is wrong or missing"):
            server.loop.serves(1, 1)
        until(simulation, lambda: fired["rebuilt"] == 1, "it is rebuilt")
        assert not simulation._has_bad_state(server)
        assert not server.knows_diverged
        until(simulation, lambda: fired["states found equal"] > 0, "all are equal again")

    def test_a_rebuild_survives_a_crash(self):
        simulation = self.diverged()
        (server,) = [server for server in simulation.servers.values() if server.diverged]
        until(
            simulation,
            lambda: server.knows_diverged and not server.snapshot_slots,
            "its snapshots are put aside",
        )
        server.crash()
        server.boot()
        until(simulation, lambda: not simulation._has_bad_state(server) and server.up, "it has a state again")
        until(simulation, lambda: is_whole(simulation))

    def test_old_snapshots_after_a_rebuild_are_reported(self):
        _, server = busy_follower(diverge=0.001)
        with broken("7", "still has snapshots of the old state"):
            server.loop._expect_rebuilt()

    @SEEDS
    def test_random_runs_break_no_rule(self, seed):
        run(seed, servers=3 + seed % 3, change=0.0, diverge=0.05)


class TestChangingMembers:
    @SEEDS
    def test_random_runs_break_no_rule(self, seed):
        run(seed, **MEMBERS)
