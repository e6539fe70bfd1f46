"""Staged servers create, fetch and install snapshots.

``write(loop, n)`` submits n commands. ``take_snapshot`` returns the slot and the size of the snapshot.
``stopped_by(error)`` runs a server that must stop with that error.
"""

import asyncio
import errno
import os
from collections import deque

import pytest

from paxos_rsm.errors import LogIOError, SnapshotDamaged, Unavailable
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.paxos.messages import SnapshotChunk
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.slot_log.datadir.snapshot_files import SnapshotStore
from paxos_rsm.slot_log.datadir.snapshot_format import SnapshotMeta
from paxos_rsm.slot_log.replica.driver import snapshot_thread
from paxos_rsm.slot_log.replica.driver.loop import ReplicaLoop
from paxos_rsm.slot_log.replica.driver.snapshot_keeper import newest_valid_snapshot
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.slot_log.replica.snapshots.transfer import DropSnapshots, FinishFetch, ReadPart
from paxos_rsm.testing.engine.memory import MemoryFiles
from tests.stage import Stage, simulated, staged, staged_cluster, until
from tests.unit.paxos.harness import members
from tests.unit.slot_log.replica.harness import Journal
from tests.unit.slot_log.replica.journals import SNAPSHOTS, status, stopped_by, take_snapshot, write

pytestmark = pytest.mark.slow

KIB = 1024


@pytest.fixture(autouse=True)
def slow_snapshots(monkeypatch):
    """Gives a Journal many slices, each of which takes a step of the snapshot thread."""
    monkeypatch.setattr(snapshot_thread, "SLICE_S", 0)
    monkeypatch.setattr(Journal, "snapshot", lambda self: [b"\n".join(self.commands), *[b""] * 20])


@pytest.fixture
def deaf(monkeypatch):
    """The replicas that ignore the messages of their peers."""
    loops, receive = set(), ReplicaLoop._receive
    monkeypatch.setattr(
        ReplicaLoop, "_receive", lambda loop, *sent: loop not in loops and receive(loop, *sent)
    )
    return loops


async def caught_up(loop, leader):
    """Waits until ``loop`` has applied as much as the leader."""
    await until(lambda: loop.replica.machine.applied_slot == leader.replica.machine.applied_slot)


@pytest.fixture
async def parted(deaf, loops):
    """The leader, and a server that has a snapshot, has executed more, and missed five commands."""
    leader, late, _ = loops
    await write(leader, 5)
    await caught_up(late, leader)
    await take_snapshot(late)
    await write(leader, 1)
    await caught_up(late, leader)
    deaf.add(late)
    await write(leader, 5)
    return leader, late


def break_snapshots(stage, call, code):
    """Makes a method of all new snapshot files fail with this error number."""
    create = stage.host.files.create

    def fail(*_):
        raise OSError(code, os.strerror(code))

    def create_broken(path, *size):
        file = create(path, *size)
        if path.startswith(SNAPSHOTS):
            setattr(file, call, fail)
        return file

    stage.host.files.create = create_broken


async def fetched(source, to):
    """Copies a new snapshot of ``source`` to ``to``. Returns its slot and the task that finishes the fetch."""
    slot, size = await take_snapshot(source)
    return slot, copied(source, to, slot, size)


def copied(source, to, slot, size):
    """Writes a snapshot of ``source`` into a fetch at ``to``. Returns the task that finishes the fetch."""
    data = source.snapshots._store.read_range(slot, 0, size) or b""
    to.snapshots._open_fetch(slot, size).write(0, data)
    return FinishFetch(slot, size)


async def test_a_server_that_was_away_for_long_gets_a_snapshot_and_then_the_log(deaf, loops):
    leader, late, other = loops
    deaf.add(late)
    await write(leader, 30)
    await caught_up(other, leader)
    compacted = 0
    for loop in (leader, other):  # no server has these slots in its log any more
        compacted, _ = await take_snapshot(loop)
        loop.replica.node.compact(compacted)
    said = []
    ReplicaHandle(late).watch_install(said.append)
    deaf.clear()
    # The machine reports the slot of the snapshot before its restore has ended.
    await until(lambda: said == [True, False])
    assert late.replica.machine.applied_slot >= compacted
    assert not late.snapshots.installing

    await write(leader, 3)
    await caught_up(late, leader)
    assert late.replica.machine.query(b"") == leader.replica.machine.query(b"")
    assert status(late).compacted_slot >= compacted


HARM = {
    "flipped": lambda files, path: files.flip(path, 8 * (len(files.read(path)) // 2)),
    "header flipped": lambda files, path: files.flip(path, 8 * 20),
    "truncated": lambda files, path: files.truncate(path, 100),
    "missing": lambda files, path: files.delete(path),
}


@simulated
@pytest.mark.parametrize("helper", ["both", "the leader", "the third member"])
@pytest.mark.parametrize("harm", HARM)
async def test_a_damaged_snapshot_of_the_leader_does_not_hold_up_a_follower(deaf, caplog, harm, helper):
    async with staged_cluster(3, Journal) as (leader, late, other):
        deaf.add(late.loop)
        await write(leader.loop, 10, KIB)
        await caught_up(other.loop, leader.loop)
        for stage in (leader, other):
            stage.node.compact((await take_snapshot(stage.loop))[0])
        store = leader.loop.snapshots._store
        HARM[harm](leader.host.files, store.newest().path)
        if helper == "the leader":
            other.loop.replica.transfer.asked = lambda *request: None
        elif helper == "the third member":
            break_snapshots(leader, "pwrite", errno.ENOSPC)
        deaf.clear()
        await caught_up(late.loop, leader.loop)
        assert late.machine.query(b"") == leader.machine.query(b"")
        assert caplog.text.count("a fetched snapshot is damaged") <= 1

        if helper != "the third member":
            await until(lambda: store.newest() is not None)
            assert list(store.read(store.newest().slot)[1])


async def test_a_request_for_a_deleted_snapshot_gets_an_empty_chunk(loops):
    leader, *others = loops
    sent = []
    leader.replica.transfer._send = lambda to, message: sent.append(message)
    leader.snapshots.perform([ReadPart(others[0].replica.node.me, 99, 0)])
    await until(lambda: bool(sent))
    assert sent == [SnapshotChunk(99, 0, 0, b"")]


@simulated
async def test_the_log_stays_short_under_load_by_itself():
    async with staged_cluster(3, Journal, snapshot_log_bytes=64 * KIB) as stages:
        for _ in range(3):
            await write(stages[0].loop, 10, 4 * KIB)
            await asyncio.sleep(0.5)  # the servers learn how far the others are
        assert all(stage.replica.status().compacted_slot > 0 for stage in stages)
        assert all(len(stage.node.log.slots) < 30 for stage in stages)


async def test_concurrent_requests_share_a_snapshot_and_an_unchanged_state_gets_no_new_one(loop):
    await write(loop, 3)
    first, second = await asyncio.gather(take_snapshot(loop), take_snapshot(loop))
    assert first == second
    assert first[1] > 0
    assert await take_snapshot(loop) == (first[0], 0)

    await write(loop, 1)
    third = await take_snapshot(loop)
    assert third[0] > first[0]

    await loop.stop()
    with pytest.raises(Unavailable):
        await take_snapshot(loop)


async def begin_outdated_snapshot(loop, monkeypatch):
    """Leaves a snapshot running that lacks the last three commands."""
    keeper, held = loop.snapshots, []
    with monkeypatch.context() as slow_disk:
        slow_disk.setattr(keeper._host, "work_on_files", lambda *work: held.append(work))
        await write(loop, 3)
        keeper.take()
        await write(loop, 3)
    for work in held:
        keeper._host.work_on_files(*work)
    assert keeper.taking


async def test_a_requested_snapshot_has_the_commands_that_a_running_one_lacks(loop, monkeypatch):
    await begin_outdated_snapshot(loop, monkeypatch)
    applied_slot = loop.replica.machine.applied_slot
    slot, size = await take_snapshot(loop)
    assert slot >= applied_slot
    assert size > 0


async def test_a_request_fails_if_the_state_is_discarded_during_its_second_snapshot(loops, monkeypatch):
    loop = loops[1]
    await begin_outdated_snapshot(loop, monkeypatch)
    write_snapshot = loop.snapshots._write_snapshot

    def discard_and_write():
        loop.snapshots.perform([DropSnapshots()])
        return write_snapshot()

    monkeypatch.setattr(loop.snapshots, "_write_snapshot", discard_and_write)
    with pytest.raises(Unavailable, match="discarded"):
        await take_snapshot(loop)


async def test_a_fetched_snapshot_that_is_not_installed_is_offered_to_peers(parted, monkeypatch):
    """The fetched snapshot may replace this server's own.

    If the server offered the old slot, others would ask for it again and again.
    """
    leader, late = parted
    slot, task = await fetched(leader, late)
    # The server cannot install a snapshot, for example because it leads now.
    monkeypatch.setattr(late.replica.node, "may_install", lambda slot: False)
    late.snapshots.perform([task])
    await until(lambda: late.replica.transfer.newest == slot)
    assert late.replica.machine.applied_slot < slot
    assert not late.replica.snapshot_policy.is_due


async def test_no_snapshot_begins_while_an_install_waits_for_the_previous_one(parted):
    """A snapshot that begins then would read a state that is being replaced, and be wrong."""
    leader, late = parted
    slot, task = await fetched(leader, late)
    keeper = late.snapshots
    begun = []
    ReplicaHandle(late).watch_install(lambda begins: begun.append(keeper.taking) if begins else None)

    async def take_twice():
        await take_snapshot(late)
        await take_snapshot(late)

    twice = asyncio.create_task(take_twice())
    await asyncio.sleep(0)
    keeper.perform([task])
    await until(lambda: late.replica.machine.applied_slot == slot)
    await asyncio.gather(twice, return_exceptions=True)
    assert begun == [False]


async def test_dropping_wrong_snapshots_keeps_one_that_is_fetched_meanwhile(parted):
    leader, late = parted
    slot, size = await take_snapshot(leader)
    keeper = late.snapshots
    keeper._open_fetch(1, 1_000)  # an earlier fetch
    taking = asyncio.create_task(take_snapshot(late))
    await asyncio.sleep(0)
    keeper.perform([DropSnapshots()])
    await until(lambda: len(keeper._until_taken) == 2)  # the drop waits for the snapshot, too
    assert keeper._fetch is None

    keeper.perform([copied(leader, late, slot, size)])
    assert keeper.taking
    await until(lambda: late.replica.machine.applied_slot == slot)
    with pytest.raises(Unavailable, match="replacing"):
        await taking
    assert [info.slot for info in keeper._store.infos()] == [slot]


async def test_a_fetched_snapshot_that_is_damaged_is_not_installed(parted, caplog):
    _, late = parted
    before = late.replica.machine.applied_slot
    late.snapshots._open_fetch(before + 1, 1_000)
    # This finishes the fetch of another snapshot, of which no part has arrived.
    late.snapshots.perform([FinishFetch(before + 2, 1_000)])
    await until(lambda: "a fetched snapshot is damaged" in caplog.text)
    assert (late.replica.machine.applied_slot, late.failed.done()) == (before, False)


async def test_a_snapshot_that_is_damaged_after_its_check_is_fetched_again(deaf, loops, caplog):
    leader, late, other = loops
    deaf.add(late)
    await write(leader, 20, 40 * KIB)
    await caught_up(other, leader)
    slot, finish = await fetched(leader, late)
    late.snapshots._fetch._file.pwrite(b"damage", 400 * KIB)
    for loop in (leader, other):
        await take_snapshot(loop)
        loop.replica.node.compact(slot)
    late.snapshots.perform([finish])
    await until(lambda: "a fetched snapshot is damaged" in caplog.text or late.failed.done())
    assert not late.failed.done()
    assert late.snapshots._store.newest() is None

    deaf.clear()
    await until(lambda: not late.snapshots.installing)
    await caught_up(late, leader)
    assert late.replica.machine.query(b"") == leader.replica.machine.query(b"")


async def test_commands_go_on_while_a_snapshot_is_taken_and_do_not_show_in_it(loop):
    await write(loop, 3)
    before = loop.replica.machine.applied_slot
    taking = asyncio.ensure_future(take_snapshot(loop))
    await write(loop, 5)
    slot, _ = await taking
    assert before <= slot < loop.replica.machine.applied_slot

    machine = SessionMachine(Journal(), decode_frame)
    machine.restore(loop.snapshots._store.read(slot)[1])
    assert machine.applied_slot == slot


@simulated
async def test_without_space_there_is_no_snapshot_and_the_server_goes_on():
    async with staged(Journal(), snapshot_log_bytes=64 * KIB) as stage:
        break_snapshots(stage, "pwrite", errno.ENOSPC)
        await write(stage.loop, 20, 4 * KIB)
        await until(lambda: stage.loop.snapshots._retry_at > 0)
        await write(stage.loop, 5)
        assert stage.replica.status().compacted_slot == 0


@simulated
@pytest.mark.parametrize("is_deleted_twice", [False, True])
async def test_a_deletion_during_a_snapshot_does_not_delay_the_repair(monkeypatch, is_deleted_twice):
    async with staged(Journal()) as stage:
        keeper, work, newest_after_checks = stage.loop.snapshots, deque(), []
        await write(stage.loop, 3)
        await take_snapshot(stage.loop)
        await write(stage.loop, 3)

        def check():
            keeper.check_files(lambda: newest_after_checks.append(stage.loop.replica.transfer.newest))

        def work_until(condition):
            while not condition():
                operation, done = work.popleft()
                try:
                    result = operation()
                except SnapshotDamaged as error:
                    done(None, error)
                else:
                    done(result)

        with monkeypatch.context() as patch:
            patch.setattr(keeper._host, "work_on_files", lambda *job: work.append(job))
            outcomes, files_before = [], len(stage.host.files.names(SNAPSHOTS))
            keeper.take(outcomes.append)
            work_until(lambda: len(stage.host.files.names(SNAPSHOTS)) > files_before)
            stage.host.files.delete(SNAPSHOTS)
            check()
            work_until(lambda: outcomes)
            if is_deleted_twice:
                work_until(lambda: stage.host.files.paths(SNAPSHOTS))
                stage.host.files.delete(SNAPSHOTS)
                work_until(lambda: not work)
            check()
            work_until(lambda: not work)

        assert isinstance(outcomes[0], SnapshotDamaged)
        slot = stage.replica.state.applied_slot
        assert newest_after_checks == [0 if is_deleted_twice else slot, slot]


@simulated
async def test_any_other_error_of_the_disk_stops_the_server():
    async with stopped_by(LogIOError, snapshot_log_bytes=64 * KIB) as stage:
        break_snapshots(stage, "fdatasync", errno.EIO)
        await write(stage.loop, 2, 40 * KIB)


@simulated
@pytest.mark.parametrize("error", [LogIOError, ZeroDivisionError])
async def test_a_server_also_stops_if_its_last_snapshot_fails(error):
    async with stopped_by(error) as stage:
        await write(stage.loop, 1)
        if error is LogIOError:
            break_snapshots(stage, "fdatasync", errno.EIO)
        else:
            stage.loop.replica.machine.snapshot = lambda: 1 // 0
        assert not await stage.loop.take_last_snapshot()


@simulated
async def test_a_start_goes_on_from_the_snapshot():
    async with staged(Journal()) as stage:
        await write(stage.loop, 3)
    slot, again = stage.replica.status().snapshot_slot, Stage(stage.host, stage.config, Journal())
    await again._start()
    assert again.loop.replica.machine.query(b"") == b"1 2 3"
    assert again.replica.status().snapshot_slot == slot == stage.replica.state.applied_slot
    await again._stop()


def test_an_older_snapshot_is_used_if_the_newest_is_damaged():
    files = MemoryFiles()
    store = SnapshotStore.open(files, "/snapshots")
    for slot in (5, 9):
        writer = store.begin(SnapshotMeta(7, slot, 1, members(1)))
        writer.write(bytes(1_000))
        writer.finish()
    newest = store.newest()
    files.open(newest.path).pwrite(b"\xff", newest.bytes // 2)
    found = newest_valid_snapshot(store, 0)
    assert found.slot == 5
    assert newest_valid_snapshot(store, 6) is None
