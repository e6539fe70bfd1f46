"""One simulated server: restarts, refusals, and the errors that it must report."""

import errno

import pytest

from paxos_rsm.errors import LogIOError
from paxos_rsm.testing.engine import disk
from paxos_rsm.testing.engine.disk import DATA_DIRECTORY
from paxos_rsm.testing.engine.memory import CrashMode, PowerLost
from tests.support.unsynced import unsynced_bytes
from tests.unit.testing.protocol_sim.helpers import (
    answered,
    broken,
    busy,
    busy_follower,
    calm,
    continue_with,
    follower,
    lose_power,
    play,
    start_again,
    the_leader,
    until,
    wait_for_whole,
)

pytestmark = pytest.mark.long_form


def set_crash_mode(monkeypatch, mode):
    """Makes every power failure lose data in this way."""
    monkeypatch.setattr(disk, "CRASH_MODES", (mode,))


class TestLossOfPower:
    @pytest.mark.parametrize("mode", disk.CRASH_MODES, ids=lambda mode: mode.value)
    def test_the_cluster_recovers_from_power_losses_with_unsynced_writes(self, mode, monkeypatch):
        set_crash_mode(monkeypatch, mode)
        simulation = busy(sync_units=2000)
        for number in (1, 2, 3, 1, 2, 3):
            server = simulation.servers[number]
            until(simulation, lambda s=server: unsynced_bytes(s.files, newest_segment(s)) > 0)
            server.crash()
            assert not server.up
            server.boot()
            wait_for_whole(simulation)
        lost = simulation.env.fired["unsynced writes lost"]
        assert simulation.env.fired[f"power loss: {mode.value}"] == 6
        if mode is CrashMode.DROP:
            assert lost == 6
        if mode is CrashMode.KEEP:
            assert lost == 0

    def test_a_kill_leaves_the_page_cache(self):
        simulation = busy(sync_units=2000)
        server = the_leader(simulation)
        until(simulation, lambda: unsynced_bytes(server.files, newest_segment(server)) > 0)
        held = server.files.read(newest_segment(server))
        server.kill()
        assert server.files.read(newest_segment(server)) == held
        server.boot()
        assert simulation.env.fired["unsynced writes lost"] == 0
        wait_for_whole(simulation)

    @pytest.mark.parametrize("leads", [True, False])
    def test_a_server_recovers_from_a_power_loss_between_any_two_effects(self, leads):
        """An effect is a write or a sent message. Each case continues in a copy of the process."""
        simulation = busy()
        server = the_leader(simulation) if leads else follower(simulation)

        def lose(effects):
            lose_power(simulation, server, effects)
            assert sum(n for name, n in simulation.env.fired.items() if name.startswith("power loss")) == 1
            assert server.armed is None

        continue_with(range(10), lose)

    def test_the_leader_recovers_from_a_power_loss_between_disk_operations(self):
        """The limit of ``1 << 30`` effects is never reached, so the number of disk operations decides."""
        simulation = busy()
        server = the_leader(simulation)
        continue_with(range(6), lambda operations: lose_power(simulation, server, 1 << 30, operations))

    @pytest.mark.parametrize("operations", range(0, 14, 2))
    def test_a_server_recovers_from_a_power_loss_during_its_first_start(self, operations):
        simulation = calm()
        one, *others = simulation.servers.values()
        one.files.power_off_after(operations)
        for server in (one, *others):
            server.boot()
        simulation.clients[0].start()
        start_again(simulation, one)
        assert not one.fatal_error


def newest_segment(server):
    """Returns the path of the server's newest log segment."""
    return max(path for path in server.files.paths(f"{DATA_DIRECTORY}/log") if not path.endswith(".new"))


class TestDisks:
    def test_a_failed_sync_stops_the_server_until_it_is_restarted(self):
        simulation = busy()
        server = the_leader(simulation)
        server.files.fail("fdatasync", 1, errno.EIO)
        until(simulation, lambda: not server.up, "it stops")
        assert simulation.env.fired["stopped by its disk"] == 1
        assert not server.fatal_error
        server.boot()
        wait_for_whole(simulation)

    @pytest.mark.slow
    @pytest.mark.parametrize("fault", ["sync error", "power loss"])
    def test_a_server_runs_again_if_it_notices_a_failure_after_the_faults_have_ended(self, fault):
        for steps in range(24):
            simulation, server = busy_follower()
            if fault == "sync error":
                server.disk.fail_next_sync()
            else:
                server.files.power_off_after(0)
            server.feed(server.snapshots.take)
            for _ in range(steps):
                simulation.env.step()
            simulation.nemesis.heal()
            play(simulation, 2)
            assert server.up, steps

    def test_a_server_runs_again_if_a_task_reports_a_power_loss_after_the_faults_have_ended(self):
        simulation, server = busy_follower()
        server.arm(0)
        with pytest.raises(PowerLost) as lost:
            server.count_effect()
        simulation.nemesis.heal()
        server.call(server.loop.on_failed, lost.value)
        play(simulation, 2)
        assert server.up

    def test_a_server_stays_down_after_a_disk_error_that_no_fault_explains(self):
        simulation, server = busy_follower()
        simulation.nemesis.heal()
        server.call(server.loop.on_failed, LogIOError("the log is closed"))
        play(simulation, 2)
        assert not server.up

    def test_a_full_disk_stops_the_server_until_there_is_space(self):
        simulation, server = busy_follower(segment_bytes=16 << 10)
        server.files.capacity_bytes = server.files.used_bytes
        until(
            simulation, lambda: not server.up, "the segment is full, and there is no room for another", 5000
        )
        server.boot()
        assert not server.up
        assert not server.fatal_error
        assert simulation.env.fired["cannot start now"] == 1
        server.files.capacity_bytes = None
        server.boot()
        wait_for_whole(simulation)

    def test_a_damaged_identity_file_is_a_fatal_error(self):
        simulation, server = busy_follower()
        server.kill()
        server.corrupted = True
        server.files.flip(f"{DATA_DIRECTORY}/identity", 77)
        server.boot()
        assert not server.up
        assert "identity" in server.fatal_error
        assert server.fatal_error in server.describe()
        assert simulation.env.fired["damage found"] == 1
        server.files.flip(f"{DATA_DIRECTORY}/identity", 77)
        server.boot()  # the damage remains
        assert not server.up

    def test_a_valid_directory_that_does_not_open_is_reported(self):
        """The test damages the file without marking the server as corrupted."""
        _, server = busy_follower()
        server.kill()
        server.files.flip(f"{DATA_DIRECTORY}/identity", 77)
        with broken("liveness", f"n{server.number} does not start on an undamaged directory"):
            server.boot()

    def test_a_log_that_forgot_what_was_synced_is_reported(self):
        simulation, server = busy_follower()
        older = server.disk.copy()
        answered(simulation, simulation.clients[0], 10)
        server.kill()
        server.disk.put_back(older)
        with broken("4", "came back with promise"):
            server.boot()

    def test_a_wiped_server_is_refused_by_its_peers(self):
        simulation, server = busy_follower()
        node = server.node
        server.kill()
        server.corrupted = True
        server.disk.wipe()
        server.boot()
        assert (server.up, server.node != node) == (True, True)
        until(simulation, lambda: not server.up, "it is refused")
        assert "wiped or replaced" in server.fatal_error
        server.boot()
        assert not server.up
        answered(simulation, simulation.clients[0], 5)

    def test_an_unexpected_refusal_is_reported(self):
        """The test wipes the disk without marking the server as corrupted."""
        simulation, server = busy_follower()
        server.kill()
        server.disk.wipe()
        server.boot()
        with broken("9", f"n{server.number} is refused although it has its own directory"):
            play(simulation, 50)


# ---- what it says of itself --------------------------------------------------------------------------------------
