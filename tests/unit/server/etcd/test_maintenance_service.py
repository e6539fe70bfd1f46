"""The Maintenance service over real gRPC, under both its names."""

import asyncio
import hashlib

import grpc

from examples.counter import Counter
from paxos_rsm._proto import maintenance_pb2 as pb
from paxos_rsm.codec.kv import KvCodec
from paxos_rsm.machines.kv.machine import KeyValueMachine
from paxos_rsm.machines.kv.types import Compact, DeleteRange, Put, SetQuota
from paxos_rsm.paxos.membership import Member
from paxos_rsm.server.etcd.maintenance_service import ALARM_LEVEL, BLOB_BYTES, DISK_FULL, ETCD_VERSION
from paxos_rsm.server.etcd.services import EtcdServices
from paxos_rsm.storage.backup_format import check_backup, read_slices
from paxos_rsm.storage.memory import MemoryFiles
from paxos_rsm.wire.codes import StatusCode as Code
from tests.databases import content, store_in
from tests.unit.server.fakes import FakeReplica, call, config, formed, refused, serving
from tests.unit.server.recipes import staged

THREE = formed(
    Member(1, 0x39, "n1", "http://a:2380"),
    Member(2, 0x32, "n2", "http://b:2380"),
    Member(3, 0x33, "n3", "http://c:2380", learner=True),
    Member(0, 0x34, "", "http://d:2380", learner=True),
)


async def rest_of(stream):
    while (data := await stream.read()) is not grpc.aio.EOF:
        yield data


async def snapshot(stage, service="paxos_rsm.v1.Maintenance"):
    rpc = stage.channel.unary_stream(f"/{service}/Snapshot")
    return [pb.SnapshotResponse.FromString(data) async for data in rpc(b"")]


async def test_status_tells_the_log_and_the_leader_by_its_member_id(stage):
    members = (Member(1, 0x39, "n1", "http://a:2380"), Member(2, 0x31, "n2", "http://b:2380"))
    stage.replica.configuration = formed(*members)
    status = await stage.call("Maintenance/Status")
    assert status.header.member_id == 0x31
    assert status.version == ETCD_VERSION
    assert status.leader == 0x39
    assert (status.dbSize, status.dbSizeInUse, status.dbSizeQuota) == (12_345, 0, 0)
    assert status.raftTerm == 7
    assert status.raftIndex == status.raftAppliedIndex == stage.replica.machine.applied_slot
    assert not status.errors
    assert not status.isLearner
    assert not status.downgradeInfo.enabled


async def test_the_size_is_never_below_the_size_in_use(stage):
    stage.machine.execute(Put(b"k", b"v" * 20_000))
    status = await stage.call("Maintenance/Status")
    assert status.dbSize == status.dbSizeInUse == stage.machine.state_bytes


async def test_cancelling_a_downgrade_succeeds_without_one(stage):
    assert (await stage.call("Maintenance/Downgrade action: CANCEL")).version == "3.7"


async def test_a_full_state_is_an_alarm_that_ends_when_there_is_room(stage):
    assert not (await stage.call("Maintenance/Alarm")).alarms
    stage.machine.execute(Put(b"k", b"v"))
    stage.machine.execute(SetQuota(stage.machine.state_bytes))
    before = stage.replica.reads_asked
    (alarm,) = (await stage.call("Maintenance/Alarm")).alarms
    assert (alarm.memberID, alarm.alarm) == (0x31, pb.NOSPACE)
    assert stage.replica.reads_asked > before, "the list of alarms waits for a read index"
    assert len((await stage.call("Maintenance/Alarm alarm: NOSPACE")).alarms) == 1
    assert not (await stage.call("Maintenance/Alarm alarm: CORRUPT")).alarms
    status = await stage.call("Maintenance/Status")
    assert list(status.errors) == ["memberID:49 alarm:NOSPACE "]
    assert status.dbSizeInUse == status.dbSizeQuota == stage.machine.state_bytes > 0
    assert not (await stage.call("Maintenance/Alarm action: DEACTIVATE alarm: NOSPACE")).alarms
    assert (await stage.call("Maintenance/Alarm")).alarms, "the alarm stays until there is space"
    stage.machine.execute(DeleteRange(b"k"))
    stage.machine.execute(Compact(stage.machine.revision))
    assert not (await stage.call("Maintenance/Alarm")).alarms
    assert not (await stage.call("Maintenance/Status")).errors


async def test_an_alarm_that_a_person_sets_stays_until_a_person_ends_it(stage):
    stage.machine.execute(Put(b"k", b"v"))
    no_space = "alarm: NOSPACE memberID: 9"
    for _ in range(2):
        (alarm,) = (await stage.call(f"Maintenance/Alarm action: ACTIVATE {no_space}")).alarms
        assert (alarm.memberID, alarm.alarm) == (9, pb.NOSPACE)
        assert list((await stage.call("Maintenance/Alarm")).alarms) == [alarm]
    assert list((await stage.call("Maintenance/Status")).errors) == ["memberID:9 alarm:NOSPACE "]
    exceeded = (Code.RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded")
    assert await stage.refused("KV/Put key: 'k'") == exceeded
    assert (await stage.call("KV/Range key: 'k'")).count == 1
    await stage.call("KV/DeleteRange key: 'k'")
    await stage.call("Maintenance/Alarm action: ACTIVATE alarm: CORRUPT")
    assert await stage.refused("KV/DeleteRange key: 'k'") == (Code.DATA_LOSS, "etcdserver: corrupt cluster")
    assert not (await stage.call("Maintenance/Alarm action: DEACTIVATE alarm: NOSPACE")).alarms, "of member 0"
    assert list((await stage.call(f"Maintenance/Alarm action: DEACTIVATE {no_space}")).alarms) == [alarm]
    assert len((await stage.call("Maintenance/Alarm action: DEACTIVATE alarm: CORRUPT")).alarms) == 1
    assert not (await stage.call("Maintenance/Alarm")).alarms
    await stage.call("KV/Put key: 'k'")


async def test_alarms_wait_for_the_upgrade_of_every_member(stage):
    stage.replica.level = ALARM_LEVEL - 1
    code, words = await stage.refused("Maintenance/Alarm action: ACTIVATE alarm: NOSPACE")
    assert (code, "upgrade or start" in words) == (Code.FAILED_PRECONDITION, True)
    assert not (await stage.call("Maintenance/Alarm")).alarms


async def test_an_alarm_can_be_ended_while_a_member_is_down(stage):
    await stage.call("Maintenance/Alarm action: ACTIVATE alarm: CORRUPT")
    stage.replica.level = 0
    assert len((await stage.call("Maintenance/Alarm action: DEACTIVATE alarm: CORRUPT")).alarms) == 1
    assert not (await stage.call("Maintenance/Alarm")).alarms


async def test_a_full_state_is_that_of_all_members_and_a_wrong_one_is_that_of_one(stage):
    stage.replica.configuration = THREE
    stage.replica.divergent = frozenset({2, 77})
    assert list((await stage.call("Maintenance/Status")).errors) == ["memberID:50 alarm:CORRUPT "]
    stage.machine.execute(Put(b"k", b"v"))
    stage.machine.execute(SetQuota(1))
    alarms = (await stage.call("Maintenance/Alarm")).alarms
    assert [each.memberID for each in alarms if each.alarm == pb.NOSPACE] == [0x32, 0x33, 0x34, 0x39]
    assert [each.memberID for each in alarms if each.alarm == pb.CORRUPT] == [0x32]


async def test_a_full_disk_and_a_missing_leader_are_among_its_members_errors():
    async with staged(leader=False) as stage:
        stage.replica.disk_full = True
        status = await stage.call("Maintenance/Status")
        assert (status.leader, list(status.errors)) == (0, ["etcdserver: no leader", DISK_FULL])
        stage.replica.set_leader(True)
        assert not (await stage.call("Maintenance/Alarm")).alarms, (
            "no alarm, because the store still accepts puts"
        )


async def test_leadership_is_moved_by_the_leader_to_another_voter(stage):
    move = "Maintenance/MoveLeader targetID: 0x32"
    not_leader = (Code.FAILED_PRECONDITION, "etcdserver: not leader")
    assert await stage.refused(move) == not_leader
    stage.replica.configuration, stage.replica.role = THREE, "follower"
    assert await stage.refused(move) == not_leader
    stage.replica.role, stage.replica.heir = "leader", 2
    assert (await stage.call(move)).header.cluster_id == 0xC1
    await stage.call("Maintenance/MoveLeader targetID: 0x39")  # it leads already
    assert stage.replica.handed_over == [2]
    stage.replica.heir = None
    timed_out = "etcdserver: request timed out, leader transfer took too long"
    assert await stage.refused(move) == (Code.UNAVAILABLE, timed_out)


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


async def test_a_snapshot_restores_the_state_of_its_beginning_and_ends_with_its_hash(stage):
    for number in range(2_000):
        stage.machine.execute(Put(b"key%d" % number, b"v" * 500))
    expected = stage.machine.digest()
    reading = stage.channel.unary_stream("/paxos_rsm.v1.Maintenance/Snapshot")(b"")
    blobs = [pb.SnapshotResponse.FromString(await reading.read())]
    stage.machine.execute(Put(b"key1", b"changed"))
    blobs += [pb.SnapshotResponse.FromString(data) async for data in rest_of(reading)]
    assert all(len(each.blob) <= BLOB_BYTES for each in blobs)
    assert len(blobs) > 3
    whole, last = b"".join(each.blob for each in blobs[:-1]), blobs[-1]
    assert last.blob == hashlib.sha256(whole).digest()
    # etcd's tools accept a file as complete only with this size.
    assert (len(whole) + len(last.blob)) % 512 == 32
    left = len(whole)
    for each in blobs[:-1]:
        left -= len(each.blob)
        assert each.remaining_bytes == left
    assert last.remaining_bytes == left == 0
    head, slices = backup_in(whole + last.blob)
    assert (head.revision, head.keys) == (blobs[0].header.revision, 2_000) == (2_001, 2_000)
    assert (head.cluster_id, head.version) == (0xC1, 2)
    restored = KeyValueMachine(KvCodec())
    restored.restore(slices)
    assert restored.digest() == expected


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


async def test_a_snapshot_needs_a_leader_and_there_are_only_some_at_once(stage):
    stage.replica.hold()
    reading = [asyncio.create_task(snapshot(stage)) for _ in range(5)]
    done, _ = await asyncio.wait(reading, return_when=asyncio.FIRST_COMPLETED)
    error = done.pop().exception()
    assert error.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    stage.replica.release()
    ended = await asyncio.gather(*reading, return_exceptions=True)
    assert [type(each) for each in ended].count(list) == 4
    stage.replica.set_leader(False)
    assert await refused(snapshot(stage)) == (Code.UNAVAILABLE, "etcdserver: no leader")


async def test_another_state_machine_has_everything_but_revisions():
    machine = Counter()
    replica = FakeReplica(machine)
    etcd = EtcdServices(replica, machine, config())
    async with serving(etcd.methods) as (_, channel):
        name = "etcdserverpb.Maintenance"
        before = (await call(channel, f"{name}/Hash")).hash
        machine.total = 1
        assert (await call(channel, f"{name}/Hash")).hash != before
        code, words = await refused(call(channel, f"{name}/HashKV"))
        assert code == Code.UNIMPLEMENTED
        assert "Counter" in words
        rpc = channel.unary_stream(f"/{name}/Snapshot")
        whole = b"".join([pb.SnapshotResponse.FromString(data).blob async for data in rpc(b"")])
        head, slices = backup_in(whole)
        assert (slices, head.keys, head.machine) == ([b"1"], None, "examples.counter:Counter")
        await call(channel, f"{name}/Status")
