"""Snapshots that are deleted under a running server. The simulator plays the same with the log (sim/deletions.py)."""

from paxos_rsm.slot_log.datadir.snapshot_files import SnapshotStore
from tests.stage import until
from tests.unit.slot_log.replica.journals import SNAPSHOTS, status, write


async def lose_snapshot(stage):
    """Takes a snapshot and deletes it. Returns its slot and its path."""
    await write(stage.loop, 3)
    slot, _ = await stage.replica.admin.take_snapshot()
    (path,) = stage.host.files.paths(SNAPSHOTS)
    stage.host.files.delete(SNAPSHOTS)
    return slot, path


async def test_an_idle_server_logs_a_deleted_snapshot_and_takes_another(stage, caplog):
    loop, (slot, path) = stage.loop, await lose_snapshot(stage)
    await until(lambda: status(loop).lost_file == path and status(loop).snapshot_slot >= slot)
    assert "another program has deleted" in caplog.text
    await write(loop, 1)
    assert SnapshotStore.open(stage.host.files, SNAPSHOTS).newest().slot >= slot


async def test_a_stopping_server_replaces_a_deleted_snapshot(stage):
    slot, _ = await lose_snapshot(stage)
    await stage.loop.stop()
    assert SnapshotStore.open(stage.host.files, SNAPSHOTS).newest().slot >= slot


async def test_a_server_whose_log_waits_for_the_disk_still_stops(loop):
    closed = []
    loop.writer.run = lambda work: loop.on_storage_full(True)
    loop.writer.close = lambda: closed.append(True)
    await loop.stop()
    assert closed
