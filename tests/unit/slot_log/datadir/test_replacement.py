"""A directory gets a new identity. After a power failure it has the old or the new one, never a mixture."""

from random import Random

import pytest

from paxos_rsm.errors import LogDamaged
from paxos_rsm.paxos.ready import WriteDecided, WriteDecidedThrough
from paxos_rsm.paxos.types import Noop
from paxos_rsm.slot_log.datadir.identity import Identity, coming_identity, read_identity
from paxos_rsm.slot_log.datadir.replacement import decide_replacement, finish_replacement, stage_snapshot
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles, PowerLost
from tests.unit.slot_log.datadir.helpers import (
    PATH,
    accepted,
    opened,
    power_losses,
    snapshot_meta,
    snapshot_missing,
    take,
)

OLD, NEW = 1, 2
STATE = [b"state", b"", b"more" * 1_000]
NEXT = Identity(NEW, 11, "n1", 77, joined=True)


def survivor():
    """Returns a directory with a snapshot of slot 2 and a log up to slot 4."""
    files = MemoryFiles()
    directory = opened(files, cluster_id=OLD)
    directory.log.append([WriteDecided(slot, Noop()) for slot in (1, 2, 3)])
    directory.log.append([WriteDecidedThrough(3), accepted(4)])
    take(directory.snapshots, 2)
    directory.close()
    return files


def replace(files):
    """Replaces the identity as the command does."""
    finish_replacement(files, PATH)
    stage_snapshot(files, PATH, snapshot_meta(5, NEW), STATE)
    decide_replacement(files, PATH, NEXT)
    finish_replacement(files, PATH)


def check_old(files):
    """Checks that the directory still has its old identity, log and snapshot."""
    directory = opened(files, cluster_id=OLD)
    assert directory.recovered.decided_through == 3
    assert directory.recovered.slots.keys() == {1, 2, 3, 4}
    assert [info.slot for info in directory.snapshots.infos()] == [2]
    directory.close()


def check_new(files):
    """Checks that the directory has the new identity and only the new snapshot."""
    assert coming_identity(files, PATH) == NEXT or read_identity(files, PATH) == NEXT
    directory = opened(files, cluster_id=NEW)
    assert (directory.identity.incarnation, directory.identity.boot_count) == (77, 1)
    assert [info.slot for info in directory.snapshots.infos()] == [5]
    meta, slices = directory.snapshots.read(5)
    assert meta == snapshot_meta(5, NEW)
    assert list(slices) == [each for each in STATE if each]
    assert directory.recovered.compacted_through == 5
    assert not directory.recovered.slots
    assert not snapshot_missing(directory)
    directory.close()
    assert not [path for path in files.paths(PATH) if path.endswith(".next")]


def test_the_directory_is_the_new_members_afterwards():
    files = survivor()
    replace(files)
    files.crash(Random(1), CrashMode.DROP)
    check_new(files)
    # The cluster id in the directory counts, not that of the command line.
    assert opened(files, cluster_id=OLD).identity.cluster_id == NEW


def test_the_next_start_undoes_what_was_not_decided_and_completes_what_was():
    for is_decided in (False, True):
        files = survivor()
        stage_snapshot(files, PATH, snapshot_meta(5, NEW), STATE)
        if is_decided:
            decide_replacement(files, PATH, NEXT)
            assert coming_identity(files, PATH) == NEXT
            check_new(files)
        else:
            check_old(files)
        assert not [path for path in files.paths(PATH) if path.endswith(".next")]


@pytest.mark.slow
@pytest.mark.parametrize("mode", list(CrashMode))
def test_a_loss_of_power_at_any_moment_leaves_the_old_or_the_new(mode):
    seen, rng = set(), Random(1)
    for _, files in power_losses(survivor(), replace, mode, seeds=4):
        # The power fails again while the next start completes the change.
        files.power_off_after(rng.randrange(1, 14))
        try:
            found = coming_identity(files, PATH)
            finish_replacement(files, PATH)
        except PowerLost:
            pass
        files.crash(rng, mode)
        seen.add(found.cluster_id)
        if found.cluster_id == OLD:
            check_old(files)
        else:
            check_new(files)
    assert seen == {OLD, NEW}


def test_a_new_identity_without_its_snapshot_is_refused():
    files = survivor()
    stage_snapshot(files, PATH, snapshot_meta(5, NEW), STATE)
    decide_replacement(files, PATH, NEXT)
    for path in files.paths(f"{PATH}/snapshots"):
        files.remove(path)
    with pytest.raises(LogDamaged, match="Put back the copy of the directory that was made before"):
        opened(files, cluster_id=NEW)


def test_a_directory_in_which_nothing_was_begun_stays_as_it_is():
    files = survivor()
    finish_replacement(files, PATH)
    check_old(files)
    finish_replacement(MemoryFiles(), "/none")
