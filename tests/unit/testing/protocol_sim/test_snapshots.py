"""Snapshots of simulated servers: created, fetched, installed, damaged, and interrupted at every step."""

from dataclasses import replace

import pytest

from paxos_rsm.paxos.types import Noop
from paxos_rsm.slot_log.datadir.snapshot_files import SnapshotStore
from paxos_rsm.slot_log.replica.replica import Effects
from paxos_rsm.slot_log.transport.handshake import PeerBook
from paxos_rsm.testing.protocol_sim import network
from paxos_rsm.testing.protocol_sim.host import SNAPSHOTS
from tests.unit.testing.protocol_sim import helpers
from tests.unit.testing.protocol_sim.helpers import (
    broken,
    continue_with,
    follower,
    lose_power,
    play,
    quiet,
    the_leader,
    until,
    wait_for_whole,
)

pytestmark = pytest.mark.long_form


def busy(**changes):
    """Returns a cluster with short logs and a client that has some results."""
    settings = replace(quiet()["replica"], snapshot_log_bytes=1500)
    return helpers.busy(**{"replica": settings, **changes})


def compacted(server):
    """Returns the last slot that the server has compacted."""
    return server.replica.node.compacted_through


def compacted_follower():
    """Returns a whole cluster, and a follower that has compacted its log."""
    simulation = busy()
    server = follower(simulation)
    until(simulation, lambda: compacted(server) > 20, "it has compacted", 4000)
    wait_for_whole(simulation)
    return simulation, server


def leave_behind(simulation):
    """Stops a follower until the others have compacted slots that it needs."""
    server = follower(simulation)
    server.kill()
    simulation.network.went_down(server)
    known = max(server.replica.node.log.slots)  # it needs no snapshot for slots in which it has voted
    others = [other for other in simulation.servers.values() if other.up]
    until(
        simulation,
        lambda: all(compacted(other) > known for other in others),
        "the others have forgotten",
        4000,
    )
    return server


class TestTaking:
    def test_recovery_from_a_power_loss_at_every_disk_operation(self):
        simulation = busy()
        server = follower(simulation)
        until(simulation, lambda: server.snapshots.taking)
        continue_with(range(14), lambda operations: lose_power(simulation, server, 1 << 30, operations))

    def test_a_full_disk_skips_the_snapshot_without_stopping_the_server(self):
        simulation = busy()
        server = follower(simulation)
        until(simulation, lambda: server.snapshots.taking)
        server.files.capacity_bytes = 0
        until(simulation, lambda: not server.snapshots.taking)
        assert simulation.env.fired["no space for a snapshot"] == 1
        assert server.up
        server.files.capacity_bytes = None
        until(simulation, lambda: compacted(server) > 0, "the next one is taken", 2000)


class TestFetching:
    def test_recovery_from_a_power_loss_at_every_disk_operation(self):
        simulation = busy()
        server = leave_behind(simulation)
        server.boot()
        until(simulation, lambda: server.replica.transfer.fetching, "it asks for one", 2000)
        continue_with(range(16), lambda operations: lose_power(simulation, server, 1 << 30, operations))

    def test_recovery_from_a_power_loss_between_any_two_effects_of_installing(self):
        simulation = busy(sync_units=100)
        server = leave_behind(simulation)
        server.boot()
        until(simulation, lambda: server.snapshots.installing, "it installs one", 2000)
        continue_with(range(8), lambda effects: lose_power(simulation, server, effects))

    def test_fetched_parts_are_not_fetched_again(self):
        simulation = busy(
            replica=replace(quiet()["replica"], snapshot_log_bytes=1500, snapshot_part_bytes=200)
        )
        server = leave_behind(simulation)
        server.boot()

        # Step until more than two parts (400 bytes) are on disk, and then restart the server.
        parts = [path for path in server.files.paths(SNAPSHOTS) if path.endswith(".part")]
        for _ in range(400):
            if parts and server.files.read(parts[0]).rstrip(b"\0")[400:]:
                break
            simulation.env.step()
            parts = [path for path in server.files.paths(SNAPSHOTS) if path.endswith(".part")]
        server.kill()
        server.boot()
        assert simulation.env.fired["resuming the fetch of a snapshot"] == 1
        wait_for_whole(simulation)


class TestDamage:
    def test_a_damaged_snapshot_is_replaced_from_a_peer(self):
        simulation, server = compacted_follower()
        server.kill()
        for path in server.files.paths(SNAPSHOTS):
            server.files.flip(path, 8 * 90)
        server.lacks_snapshot = True
        server.boot()
        assert server.up
        assert simulation.env.fired["state missing"] == 1
        assert server.replica.node.log.waits_for_state
        wait_for_whole(simulation)
        assert not server.lacks_snapshot
        assert not server.replica.node.log.waits_for_state

    def test_a_server_that_gave_up_its_right_state_may_start_without_one(self):
        """If a wrong state has spread to a majority, the server with the right one puts its snapshots aside."""
        simulation, server = compacted_follower()
        server.knows_diverged = True
        server.snapshots._put_aside()
        server.kill()
        server.boot()
        assert simulation.env.fired["state missing"] == 1

    def test_a_compacted_log_without_a_covering_snapshot_is_reported(self):
        _, server = compacted_follower()
        newest = server.snapshots._store.newest()
        server.loop._expect_snapshot(newest.slot)
        with broken("7", "has no durable snapshot of them"):
            server.loop._expect_snapshot(newest.slot + 1)
        server.kill()
        for path in server.files.paths(SNAPSHOTS):
            server.files.remove(path)
        with broken("7", "but no snapshot reaches that slot"):
            server.boot()

    def test_a_snapshot_whose_directory_was_not_synced_does_not_count(self, monkeypatch):
        def adopt(store, temporary, size, meta):
            with monkeypatch.context() as patched:
                patched.setattr(server.files, "sync_directory", lambda path: None)
                return real(store, temporary, size, meta)

        real = SnapshotStore.adopt
        simulation = busy(replica=replace(quiet()["replica"], snapshot_log_bytes=1 << 40))
        monkeypatch.setattr(SnapshotStore, "adopt", adopt)
        server = follower(simulation)
        server.feed(server.snapshots.take)
        with broken("7", "has no durable snapshot of them"):
            until(simulation, lambda: not server.snapshots.taking)
            server.loop._expect_snapshot(1)

    def test_applying_to_a_state_that_is_replaced_is_reported(self):
        simulation = busy(sync_units=3000)
        server = leave_behind(simulation)
        server.boot()
        until(simulation, lambda: server.snapshots.installing, "it installs one", 4000)
        with broken("7", "applies slots while its state is being replaced"):
            server.loop._apply(Effects(decided=[(1, Noop())]))


class TestOldCopies:
    def prepared(self):
        """Returns a cluster, a follower, and a copy of its disk from before its last restart."""
        simulation = busy()
        server = follower(simulation)
        server.corrupted = True  # pretends that it has lost data, so that the simulator accepts its old copy
        copy = server.copy()
        server.kill()
        server.boot()
        until(simulation, lambda: len(simulation.network.connected()) == 3, "all are connected")
        play(simulation, 20)
        return simulation, server, copy

    def test_a_server_on_an_old_copy_of_its_disk_is_refused(self):
        simulation, server, copy = self.prepared()
        leader = the_leader(simulation)
        server.put_back(copy)
        assert not server.fatal_error
        simulation.network.introduce(server, leader)
        assert "old copy of its data directory" in server.fatal_error

    def test_an_old_copy_that_peers_accept_is_reported(self, monkeypatch):
        simulation, server, copy = self.prepared()
        monkeypatch.setattr(PeerBook, "rolled_back", lambda book, hello: None)
        monkeypatch.setattr(network, "check_own_log", lambda mine, theirs: None)
        server.corrupted = False
        simulation.nemesis._may_lose = lambda server: True
        with broken("9", "runs on an old copy of its disk, and no peer refuses it"):
            simulation.nemesis._put_back(server, copy)
