"""Small writes, logs, directories and snapshots in memory, for the tests of the storage."""

from dataclasses import replace
from functools import cache
from random import Random

from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.ready import WriteAccepted
from paxos_rsm.paxos.types import Ballot, Batch
from paxos_rsm.slot_log.datadir.backup_format import BackupHead, write_backup
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.datadir.restore import restore_directory
from paxos_rsm.slot_log.datadir.snapshot_files import SnapshotStore
from paxos_rsm.slot_log.datadir.snapshot_format import SnapshotMeta
from paxos_rsm.slot_log.wal.base import Recovered
from paxos_rsm.slot_log.wal.headers import HEADER_BYTES, RECORDS_START, SEAL_BYTES, SEAL_START, segment_name
from paxos_rsm.slot_log.wal.log_records import _MAGIC_BYTES
from paxos_rsm.slot_log.wal.segments import SEGMENT_BYTES_MIN, SegmentLog
from paxos_rsm.testing.engine.memory import MemoryFiles, PowerLost

PATH = "/n1"
LOG = "/log"
OWNER = 0x5EED
FIRST = f"{LOG}/{segment_name(1)}"
SECOND = f"{LOG}/{segment_name(2)}"


def accepted(slot, data=b"value", round_=1):
    """Returns a vote of node 7."""
    return WriteAccepted(slot, Ballot(round_, 7), Batch(data))


def disk():
    """Returns an empty disk with a durable log directory."""
    files = MemoryFiles()
    files.mkdir(LOG)
    files.sync_directory("/")
    return files


def open_log(files, path=LOG, **changes):
    options = {"owner": OWNER, "draw_bits": Random(1).getrandbits, "segment_bytes": SEGMENT_BYTES_MIN}
    return SegmentLog.open(files, path, **(options | changes))


def opened(files, path=PATH, **changes):
    """Opens the directory of member 11, named n1, of cluster 1."""
    options = {"cluster_id": 1, "member_id": 11, "name": "n1", "draw_bits": Random(1).getrandbits}
    return DataDirectory.open(path, files, **(options | {"segment_bytes": SEGMENT_BYTES_MIN} | changes))


def new_log(segment_bytes=SEGMENT_BYTES_MIN):
    files = disk()
    return files, open_log(files, create=True, segment_bytes=segment_bytes)[0]


def spoil(files, path, offset, data):
    """Overwrites durable bytes without the log's knowledge."""
    file = files.open(path)
    file.pwrite(data, offset)
    file.fdatasync()


def power_losses(disk, act, mode, seeds=1):
    """Yields copies of a disk whose power failed before each change by ``act``, and after the last one.

    Each comes with the number of changes that were made.
    """
    changes, is_done = 0, False
    while not is_done:
        for seed in range(seeds):
            files = disk.clone()
            files.power_off_after(changes)
            try:
                act(files)
                is_done = True
            except PowerLost:
                pass
            files.crash(Random(seed * 1_000 + changes), mode)
            yield changes, files
        changes += 1
    assert changes > 5, "too few moments to show anything"


def replayed(writes):
    """Returns the state that recovery finds after these writes."""
    recovered = Recovered()
    for write in writes:
        recovered.apply(write)
    return recovered


def copied(recovered):
    return replace(recovered, slots=dict(recovered.slots), unreadable=set(recovered.unreadable))


def places(segment, step):
    """Yields offsets to damage: each byte of headers and ends of records, and every ``step``-th of the others."""
    near = {*range(HEADER_BYTES + 1), *range(SEAL_START, SEAL_START + SEAL_BYTES)}
    at = RECORDS_START - 1
    while (at := segment.find(_MAGIC_BYTES, at + 1)) >= 0:
        near.update(range(at - 8, at + 65))
    used = len(segment.rstrip(b"\0"))
    near.update(range(used - 8, used + 1))
    return (at for at in range(len(segment)) if at in near or at % step == 0)


@cache
def configuration(cluster_id=1):
    """Returns a configuration with one member."""
    member = Member(7, 11, "n1", "http://n1:2380")
    return Configuration(cluster_id, (member,), QuorumSizes(1, 1, 1))


@cache
def snapshot_meta(slot, cluster_id=1):
    """Returns the metadata of a snapshot of ``slot``."""
    return SnapshotMeta(cluster_id, slot, 1, configuration(cluster_id))


@cache
def state(slot, slices=5):
    """Returns slices with random content that depends on the slot."""
    rng = Random(slot)
    return [rng.randbytes((900, 0, 40, 333)[at % 4]) for at in range(slices)]


def take(store, slot, slices=None):
    """Writes a complete snapshot."""
    writer = store.begin(snapshot_meta(slot))
    for each in state(slot) if slices is None else slices:
        writer.write(each)
    return writer.finish()


@cache
def snapshot_bytes(slot):
    """Returns a complete snapshot file as a peer would send it."""
    files = MemoryFiles()
    return files.read(take(SnapshotStore.open(files, "/snapshots"), slot).path)


def restored(files, backup, path=PATH, **changes):
    """Restores a backup to the directory of member 11, named n1, of cluster 1."""
    options = {"name": "n1", "member_id": 11, "draw_bits": Random(1).getrandbits}
    options |= {"cluster_id_of": lambda sha256: 1} | changes
    return restore_directory(files, path, lambda file: file.pwrite(backup, 0), **options)[0]


def backup_bytes(slices, machine="m:M"):
    """Returns a complete backup file."""
    files = MemoryFiles()
    write_backup(files.create("/b", 0), BackupHead(0, 0xC1, 0x31, 17, 9, machine, keys=3), slices)
    return files.read("/b")


def snapshot_missing(directory):
    """Whether no snapshot has the state that the log continues."""
    newest = directory.snapshots.newest()
    return directory.recovered.compacted_through > (newest.slot if newest else 0)
