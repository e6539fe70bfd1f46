"""A server that continues alone: what it keeps and loses, its new identity, and power failures at any moment."""

from random import Random

import pytest

from paxos_rsm.errors import DirectoryLocked, DirectoryUnusable, DiskFull, LogDamaged, SnapshotDamaged
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.ready import WriteAccepted
from paxos_rsm.paxos.types import Ballot, ConfigChange
from paxos_rsm.server.bootstrap.forcing import Loss, Survivor
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles
from tests.unit.server.bootstrap.survivors import CONFIG, INCARNATION, LEASE, LOG, OLD, PATH, start, survivor
from tests.unit.slot_log.datadir.helpers import power_losses, snapshot_missing


def force(files, seed=1):
    """Forces a new cluster of one from the directory. Returns the recovered store."""
    machine = KeyValueMachine(KvCodec())
    with Survivor(CONFIG, files, Random(seed).getrandbits) as found:
        found.force(machine)
    return machine


def state_in(files):
    """Returns the directory after the next start, the state in its snapshot, and the keys."""
    directory = start(files)
    newest = directory.snapshots.newest()
    machine = KeyValueMachine(KvCodec())
    sessions = SessionMachine(machine, decode_frame)
    sessions.restore(directory.snapshots.read(newest.slot)[1])
    return directory, sessions, [record[0] for record in machine.changes(1, 100)]


def test_forcing_makes_a_cluster_of_one_that_keeps_all_accepted_entries():
    files = survivor()
    machine = force(files)
    directory, sessions, keys = state_in(files)
    # The server has accepted nothing in slot 6, so it becomes a no-op.
    assert keys == [b"decided", b"accepted", b"beyond"]

    # The cluster id and the incarnation are new.
    identity = directory.identity
    assert identity.cluster_id not in (0, CONFIG.cluster_id)
    assert identity.incarnation not in (0, INCARNATION)
    assert (identity.member_id, identity.name, identity.boot_count) == (CONFIG.member_id, "n1", 1)

    # A snapshot at slot 8, just after the old log, has only this member.
    [info] = directory.snapshots.infos()
    assert (info.slot, sessions.applied_slot, directory.recovered.compacted_through) == (8, 8, 8)
    configuration = info.meta.configuration
    configuration.validate()
    assert (info.meta.cluster_id, configuration.cluster_id) == (identity.cluster_id,) * 2
    assert [(m.incarnation, m.name, m.peer_url) for m in configuration.members] == [
        (identity.incarnation, "n1", "http://h1:1")
    ]
    assert configuration.removed == (), "clients of the old incarnations cannot continue sessions here"
    # Sessions end, and leases stay.
    assert sessions.session_count == 0
    assert machine.lease_ids() == [LEASE]
    assert [timer.timer for timer in sessions.take_timers()] == [LEASE]


def test_the_loss_is_described_in_advance_without_changing_the_directory():
    files = survivor()
    with Survivor(CONFIG, files, Random(1).getrandbits) as found:
        assert not found.is_alone
        loss = found.loss
    # decided through, accepted slots, empty slots, other members
    assert loss == Loss(4, (5, 7), (6,), OLD.members[1:])
    text = " ".join(loss.describe(PATH))
    assert "without n2, n3" in text
    assert "every slot up to 4, which it knows to be decided, and 2 more that it has accepted (5, 7)" in text
    assert "no entries for slots 6" in text
    assert "is lost, even if it was acknowledged" in text
    directory = start(files)
    assert directory.identity.incarnation == INCARNATION
    assert directory.recovered.slots.keys() == {1, 2, 3, 4, 5, 7}

    # A long list of slots is abbreviated.
    loss = Loss(1, tuple(range(2, 2_000)), (), OLD.members[1:])
    assert "(2, 3, 4, 5 ... 1999)" in " ".join(loss.describe(PATH))


@pytest.mark.parametrize(("snapshot", "compact"), [(2, 0), (3, 3), (4, 2)])
def test_forcing_from_a_snapshot_gives_the_same_state_as_from_the_log(snapshot, compact):
    plain, files = survivor(), survivor(snapshot=snapshot, compact=compact)
    expected, found = force(plain), force(files)
    assert found.digest() == expected.digest()
    directory, _, _ = state_in(files)
    assert [info.slot for info in directory.snapshots.infos()] == [8]


def test_a_configuration_that_was_only_accepted_counts_too():
    """The server that this configuration adds is named among those that are left behind."""
    members = (*OLD.members, Member(0x444, 4, "n4", "http://h4:4"))
    later = Configuration(CONFIG.cluster_id, members, QuorumSizes.majority(4), OLD.removed)
    files = survivor([*LOG, WriteAccepted(8, Ballot(1, 0x222), ConfigChange(later))])
    with Survivor(CONFIG, files, Random(1).getrandbits) as found:
        assert found.loss.others == members[1:]


def test_once_it_is_alone_there_is_nothing_to_force():
    files = survivor()
    force(files)
    before = start(files)
    before.close()
    with Survivor(CONFIG, files, Random(2).getrandbits) as found:
        assert found.is_alone
        assert found.loss.others == ()
    assert start(files).identity.incarnation == before.identity.incarnation


@pytest.mark.slow
@pytest.mark.parametrize("mode", list(CrashMode))
def test_a_loss_of_power_at_any_moment_leaves_the_old_member_or_the_new_cluster(mode):
    seen = set()
    for _, files in power_losses(survivor(snapshot=2, compact=2), force, mode):
        directory = start(files)
        is_new = directory.identity.cluster_id != CONFIG.cluster_id
        seen.add(is_new)
        if is_new:
            directory.close()
            directory, sessions, keys = state_in(files)
            assert (sessions.applied_slot, keys) == (8, [b"decided", b"accepted", b"beyond"])
            assert not directory.recovered.slots
        else:
            assert directory.recovered.slots.keys() == {3, 4, 5, 7}
            assert [info.slot for info in directory.snapshots.infos()] == [2]
        assert not snapshot_missing(directory)
        directory.close()
        assert not [path for path in files.paths(PATH) if path.endswith(".next")]
    assert seen == {False, True}


def test_a_full_disk_leaves_the_old_member():
    files = survivor()
    files.capacity_bytes = files.used_bytes + 100
    with pytest.raises(DiskFull):
        force(files)
    files.capacity_bytes = None
    assert start(files).identity.cluster_id == CONFIG.cluster_id
    assert not [path for path in files.paths(PATH) if path.endswith(".next")]


def test_a_directory_without_a_cluster_or_in_use_is_refused():
    with pytest.raises(DirectoryUnusable, match="there is no data directory at /var/n1"):
        force(MemoryFiles())
    files = survivor([])
    with pytest.raises(DirectoryUnusable, match="never been part of a cluster that had formed"):
        force(files)
    start(files).close()  # the refusal has released it
    files = survivor()
    running = start(files)
    with pytest.raises(DirectoryLocked):
        force(files)
    running.close()


def test_without_its_state_or_with_damage_it_is_refused():
    files = survivor(snapshot=3, compact=3)
    for path in files.paths(f"{PATH}/snapshots"):
        files.remove(path)
    with pytest.raises(SnapshotDamaged, match="the state is not here"):
        force(files)
    files = survivor()
    log = files.paths(f"{PATH}/log")[0]
    position = files.read(log).find(b"decided")
    files.flip(log, 8 * position)
    with pytest.raises(LogDamaged):
        force(files)
