"""The Maintenance service of a server, under both its names."""

import asyncio
import hashlib

import pytest

from examples.counter import Counter
from paxos_rsm.net.builtin.codes import StatusCode as Code
from paxos_rsm.paxos.membership import Member
from paxos_rsm.server.bootstrap.machine_loading import load_store
from paxos_rsm.server.etcd.maintenance_service import BLOB_BYTES, DISK_FULL, ETCD_VERSION
from paxos_rsm.server.kinds import hosting_of
from paxos_rsm.slot_log.datadir.backup_format import check_backup, read_slices
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import Compact, DeleteRange, Put, SetQuota
from paxos_rsm.testing.engine.memory import MemoryFiles
from paxos_rsm.v1 import maintenance_pb2 as pb
from tests.calls import refused
from tests.stage import simulated, staged, staged_cluster
from tests.support.databases import content, store_in
from tests.unit.server.fakes import formed

pytestmark = simulated

THREE = formed(
    Member(1, 0x39, "n1", "http://a:2380"),
    Member(2, 0x32, "n2", "http://b:2380"),
    Member(3, 0x33, "n3", "http://c:2380", learner=True),
    Member(0, 0x34, "", "http://d:2380", learner=True),
)


async def snapshot(stage, service="paxos_rsm.v1.Maintenance"):
    """Returns all responses of a Snapshot call."""
    return await (await stage.stream(f"{service}/Snapshot")).rest()


@pytest.mark.slow
async def test_status_reports_the_log_and_the_leader_and_move_leader_transfers_leadership():
    async with staged_cluster() as (first, second, third):
        status = await second.call("Maintenance/Status")
        assert (status.header.member_id, status.leader) == (second.config.member_id, first.config.member_id)
        assert status.version == ETCD_VERSION
        assert 0 < status.dbSize <= second.replica.status().log_bytes
        assert (status.dbSizeInUse, status.dbSizeQuota) == (0, 0)
        assert status.raftTerm == first.replica.ballot.round
        assert status.raftIndex == status.raftAppliedIndex == first.replica.state.applied_slot
        assert not status.errors
        assert not status.isLearner
        assert not status.downgradeInfo.enabled

        move = f"Maintenance/MoveLeader targetID: {second.config.member_id}"
        assert await third.refused(move) == (Code.FAILED_PRECONDITION, "etcdserver: not leader")
        assert (await first.call(move)).header.cluster_id == first.config.cluster_id
        ballot = second.replica.ballot
        await second.call(move)  # it leads already
        assert (second.node.role, second.replica.ballot) == ("leader", ballot)

        # A transfer to a member that stays out of elections times out.
        await third.set_leader(False)
        timed_out = (Code.UNAVAILABLE, "etcdserver: request timed out, leader transfer took too long")
        assert await second.refused(f"Maintenance/MoveLeader targetID: {third.config.member_id}") == timed_out


@pytest.mark.slow
async def test_move_leader_does_not_take_the_previous_leader_for_the_next_one():
    async with staged_cluster() as stages:
        for turn in range(12):  # faster than heartbeats, which still name earlier leaders
            leader, successor = stages[turn % 3], stages[(turn + 1) % 3]
            await leader.call(f"Maintenance/MoveLeader targetID: {successor.config.member_id}")
            assert successor.node.role == "leader"


async def test_the_size_is_never_below_the_size_in_use(stage):
    stage.machine.execute(Put(b"k", b"v" * 20_000))
    status = await stage.call("Maintenance/Status")
    assert status.dbSize == status.dbSizeInUse == stage.machine.state_bytes


async def test_cancelling_a_downgrade_succeeds_without_one(stage):
    assert (await stage.call("Maintenance/Downgrade action: CANCEL")).version == "3.7"


async def test_a_full_store_raises_nospace_until_space_is_freed(stage):
    assert not (await stage.call("Maintenance/Alarm")).alarms

    # Fill the store to its quota.
    stage.machine.execute(Put(b"k", b"v"))
    stage.etcd._housekeeping.stop()  # it would propose the quota of the settings
    stage.machine.execute(SetQuota(stage.machine.state_bytes))
    before = stage.reads
    (alarm,) = (await stage.call("Maintenance/Alarm")).alarms
    assert (alarm.memberID, alarm.alarm) == (stage.config.member_id, pb.NOSPACE)
    assert stage.reads > before, "the list of alarms waits for a read index"
    assert len((await stage.call("Maintenance/Alarm alarm: NOSPACE")).alarms) == 1
    assert not (await stage.call("Maintenance/Alarm alarm: CORRUPT")).alarms
    status = await stage.call("Maintenance/Status")
    assert list(status.errors) == [f"memberID:{alarm.memberID} alarm:NOSPACE "]
    assert status.dbSizeInUse == status.dbSizeQuota == stage.machine.state_bytes > 0

    # Deactivating does not help, but deleting and compacting does.
    assert not (await stage.call("Maintenance/Alarm action: DEACTIVATE alarm: NOSPACE")).alarms
    assert (await stage.call("Maintenance/Alarm")).alarms, "the alarm stays until there is space"
    stage.machine.execute(DeleteRange(b"k"))
    stage.machine.execute(Compact(stage.machine.revision))
    assert not (await stage.call("Maintenance/Alarm")).alarms
    assert not (await stage.call("Maintenance/Status")).errors


async def test_a_manual_alarm_stays_until_it_is_deactivated(stage):
    stage.machine.execute(Put(b"k", b"v"))
    no_space = "alarm: NOSPACE memberID: 9"
    for _ in range(2):
        (alarm,) = (await stage.call(f"Maintenance/Alarm action: ACTIVATE {no_space}")).alarms
        assert (alarm.memberID, alarm.alarm) == (9, pb.NOSPACE)
        assert list((await stage.call("Maintenance/Alarm")).alarms) == [alarm]
    assert list((await stage.call("Maintenance/Status")).errors) == ["memberID:9 alarm:NOSPACE "]

    # NOSPACE refuses puts, but allows reads and deletions.
    exceeded = (Code.RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded")
    assert await stage.refused("KV/Put key: 'k'") == exceeded
    assert (await stage.call("KV/Range key: 'k'")).count == 1
    await stage.call("KV/DeleteRange key: 'k'")

    # CORRUPT refuses deletions, too.
    await stage.call("Maintenance/Alarm action: ACTIVATE alarm: CORRUPT")
    assert await stage.refused("KV/DeleteRange key: 'k'") == (Code.DATA_LOSS, "etcdserver: corrupt cluster")

    # Deactivating needs the same member id.
    assert not (await stage.call("Maintenance/Alarm action: DEACTIVATE alarm: NOSPACE")).alarms, "of member 0"
    assert list((await stage.call(f"Maintenance/Alarm action: DEACTIVATE {no_space}")).alarms) == [alarm]
    assert len((await stage.call("Maintenance/Alarm action: DEACTIVATE alarm: CORRUPT")).alarms) == 1
    assert not (await stage.call("Maintenance/Alarm")).alarms
    await stage.call("KV/Put key: 'k'")


async def test_nospace_names_all_members_and_corrupt_only_the_divergent_one(stage):
    # Incarnation 2 is member 0x32, or 50. Incarnation 77 is not a member.
    stage.show_status(configuration=THREE, divergent=frozenset({2, 77}))
    assert list((await stage.call("Maintenance/Status")).errors) == ["memberID:50 alarm:CORRUPT "]
    stage.machine.execute(Put(b"k", b"v"))
    stage.machine.execute(SetQuota(1))
    alarms = (await stage.call("Maintenance/Alarm")).alarms
    assert [each.memberID for each in alarms if each.alarm == pb.NOSPACE] == [0x32, 0x33, 0x34, 0x39]
    assert [each.memberID for each in alarms if each.alarm == pb.CORRUPT] == [0x32]


async def test_a_full_disk_and_a_missing_leader_are_among_its_members_errors(stage):
    stage.loop.on_storage_full(True)
    await stage.set_leader(False)
    status = await stage.call("Maintenance/Status")
    assert (status.leader, list(status.errors)) == (0, ["etcdserver: no leader", DISK_FULL])
    await stage.set_leader(True)
    assert not (await stage.call("Maintenance/Alarm")).alarms, (
        "no alarm, because the store still accepts puts"
    )


async def test_hashes_follow_the_state(stage):
    empty = await stage.call("Maintenance/Hash")
    await stage.call("Maintenance/Defragment")  # has nothing to do
    assert (await stage.call("Maintenance/Hash")).hash == empty.hash
    stage.machine.execute(Put(b"a", b"1"))
    one, kv_one = await stage.call("Maintenance/Hash"), await stage.call("Maintenance/HashKV")
    stage.machine.execute(Put(b"a", b"2"))
    kv_two = await stage.call("Maintenance/HashKV")
    kv_again = await stage.call("Maintenance/HashKV revision: 2")
    assert empty.hash != one.hash
    assert one.header.revision == kv_one.header.revision == 2
    assert kv_one.compact_revision == -1
    assert kv_again.hash == kv_one.hash != kv_two.hash
    assert kv_again.header.revision == 3
    assert [each.hash_revision for each in (kv_one, kv_two, kv_again)] == [2, 3, 2]


def backup_in(data):
    """Returns the head and the slices of a complete backup."""
    files = MemoryFiles()
    file = files.create("/backup", 0)
    file.pwrite(data, 0)
    backup = check_backup(file, "/backup")
    return backup.head, list(read_slices(file, backup))


@pytest.mark.slow
async def test_a_snapshot_has_the_state_at_its_start_and_ends_with_its_sha256(stage):
    for number in range(2_000):
        stage.machine.execute(Put(b"key%d" % number, b"v" * 500))
    expected = stage.machine.digest()
    reading = await stage.stream("paxos_rsm.v1.Maintenance/Snapshot")
    blobs = [await reading.receive()]
    stage.machine.execute(Put(b"key1", b"changed"))
    blobs += await reading.rest()
    assert all(len(each.blob) <= BLOB_BYTES for each in blobs)
    assert len(blobs) > 3
    whole, last = b"".join(each.blob for each in blobs[:-1]), blobs[-1]
    assert last.blob == hashlib.sha256(whole).digest()
    # etcd's tools accept a file as complete only with this size.
    assert (len(whole) + len(last.blob)) % 512 == 32

    # Each response says how many bytes remain.
    left = len(whole)
    for each in blobs[:-1]:
        left -= len(each.blob)
        assert each.remaining_bytes == left
    assert last.remaining_bytes == left == 0

    # The backup restores the state from before the last put.
    head, slices = backup_in(whole + last.blob)
    assert (head.revision, head.keys) == (blobs[0].header.revision, 2_000) == (2_001, 2_000)
    assert (head.cluster_id, head.version) == (stage.config.cluster_id, 2)
    restored = KeyValueMachine(KvCodec())
    restored.restore(slices)
    assert restored.digest() == expected


@pytest.mark.slow
async def test_etcds_tools_get_etcds_database(stage):
    """They use etcd's name of the service, and every released ``paxos-rsm`` uses ours."""
    for number in range(2_000):
        stage.machine.execute(Put(b"key%d" % number, b"v" * 500))
    stage.machine.execute(Compact(1_000))
    expected = content(stage.machine)
    blobs = await snapshot(stage, "etcdserverpb.Maintenance")
    whole, last = b"".join(each.blob for each in blobs[:-1]), blobs[-1]
    assert last.blob == hashlib.sha256(whole).digest()
    assert blobs[0].remaining_bytes == len(whole) - len(blobs[0].blob)
    assert (blobs[-2].remaining_bytes, last.remaining_bytes) == (0, 0)
    assert {each.version for each in blobs} == {"3.7.0"}
    assert content(store_in(whole)) == expected


@pytest.mark.parametrize(
    ("objects", "name"),
    [
        ({}, "paxos_rsm.machines.kv.machine:KeyValueMachine"),
        ({"jobs": "paxos_rsm.recipes:Counter"}, "paxos_rsm.machines.kv.with_objects:StoreWithObjects"),
    ],
)
async def test_a_backup_names_our_state_machines_as_earlier_releases_do(objects, name):
    async with staged(load_store(objects)) as stage:
        blobs = await snapshot(stage, "paxos_rsm.v1.Maintenance")
    assert backup_in(b"".join(each.blob for each in blobs))[0].machine == name


async def test_snapshots_are_limited_to_four_at_once_and_need_a_leader(stage):
    stage.hold()
    reading = [asyncio.create_task(snapshot(stage)) for _ in range(5)]
    done, _ = await asyncio.wait(reading, return_when=asyncio.FIRST_COMPLETED)
    error = done.pop().exception()
    assert error.code == Code.RESOURCE_EXHAUSTED
    stage.release()
    ended = await asyncio.gather(*reading, return_exceptions=True)
    assert [type(each) for each in ended].count(list) == 4
    await stage.set_leader(False)
    assert await refused(snapshot(stage)) == (Code.UNAVAILABLE, "etcdserver: no leader")


async def test_a_custom_state_machine_supports_hash_snapshot_and_status_but_not_hash_kv():
    machine = Counter()
    async with staged(machine) as stage:
        before = (await stage.call("Maintenance/Hash")).hash
        machine.total = 1
        assert (await stage.call("Maintenance/Hash")).hash != before
        code, words = await stage.refused("Maintenance/HashKV")
        assert code == Code.UNIMPLEMENTED
        assert "Counter" in words
        whole = b"".join(each.blob for each in await snapshot(stage, "etcdserverpb.Maintenance"))
        head, slices = backup_in(whole)
        assert (slices, head.keys, head.machine) == ([b"1"], None, "examples.counter:Counter")
        await stage.call("Maintenance/Status")


def test_backups_name_a_machine_as_all_releases_do():
    assert hosting_of(KeyValueMachine(KvCodec())).name == "paxos_rsm.machines.kv.machine:KeyValueMachine"
    with_objects = load_store({"stock": "examples.inventory:Inventory"})
    assert hosting_of(with_objects).name == "paxos_rsm.machines.kv.with_objects:StoreWithObjects"
    namesake = type("StoreWithObjects", (KeyValueMachine,), {"__module__": "shop"})
    assert hosting_of(namesake(KvCodec())).name == "shop:StoreWithObjects"
