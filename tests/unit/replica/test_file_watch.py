"""Snapshots that are deleted under a running loop. The simulator plays the same with the log (sim/deletions.py)."""

from paxos_rsm.replica import file_watch
from paxos_rsm.storage.memory import MemoryFiles
from paxos_rsm.storage.snapshot_files import SnapshotStore
from tests.unit.replica.loops import SNAPSHOTS, running, until, write


async def with_snapshot(hub):
    files = MemoryFiles()
    loop = await running(hub, files=files)
    await write(loop, 3)
    slot, _ = await loop.take_snapshot()
    return files, loop, slot


async def test_an_idle_server_notices_it_says_so_and_takes_another(hub, monkeypatch, caplog):
    monkeypatch.setattr(file_watch, "LOOK_S", 0.01)
    files, loop, slot = await with_snapshot(hub)
    (path,) = files.paths(SNAPSHOTS)
    files.delete(SNAPSHOTS)
    await until(lambda: loop.status().lost_file == path and loop.status().snapshot_slot >= slot)
    assert "another program has deleted" in caplog.text
    await write(loop, 1)
    await loop.stop()
    assert SnapshotStore.open(files, SNAPSHOTS).newest().slot >= slot


async def test_a_server_that_stops_looks_first(hub, monkeypatch):
    monkeypatch.setattr(file_watch, "LOOK_S", 1e6)
    files, loop, slot = await with_snapshot(hub)
    files.delete(SNAPSHOTS)
    await loop.stop()
    assert SnapshotStore.open(files, SNAPSHOTS).newest().slot >= slot


async def test_a_server_whose_log_waits_for_the_disk_still_stops(hub):
    loop = await running(hub)
    loop.writer.run = lambda work: loop.on_storage_full(True)
    await loop.stop()
    assert loop.writer.closed
