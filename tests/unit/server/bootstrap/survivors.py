"""The data directory of the only surviving member of a cluster."""

from paxos_rsm.config import ServerConfig, Tuning
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.ready import WriteAccepted, WriteCompacted, WriteDecided, WriteDecidedThrough
from paxos_rsm.paxos.types import Ballot, Batch, ConfigChange, join_frames
from paxos_rsm.slot_log.codec.frames import commands_frame, decode_frame, register_frame
from paxos_rsm.slot_log.datadir.snapshot_format import SnapshotMeta
from paxos_rsm.slot_log.wal.segments import SEGMENT_BYTES_MIN
from paxos_rsm.store.codec import KvCodec, encode_command
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import LeaseGrant, Put
from paxos_rsm.testing.engine.memory import MemoryFiles
from tests.unit.slot_log.datadir.helpers import opened

PATH = "/var/n1"
CONFIG = ServerConfig(
    name="n1",
    data_dir=PATH,
    initial_cluster="n1=http://h1:1,n2=http://h2:2,n3=http://h3:3",
    tuning=Tuning(log_segment_bytes=SEGMENT_BYTES_MIN),
)
INCARNATION = 0x111
OLD = Configuration(
    CONFIG.cluster_id,
    (
        Member(INCARNATION, CONFIG.member_id, "n1", "http://h1:1"),
        Member(0x222, 2, "n2", "http://h2:2"),
        Member(0x333, 3, "n3", "http://h3:3"),
    ),
    QuorumSizes.majority(3),
    removed=(0x999,),
)
SESSION = 2 << 16
LEASE = 7


def put(key, seq, lease=0):
    """Returns a log entry with one put."""
    frame = commands_frame(SESSION, seq, 1, [encode_command(Put(key, b"v", lease=lease))])
    return Batch(join_frames([frame]))


GENESIS = WriteDecided(1, ConfigChange(OLD))
REGISTER = WriteDecided(2, Batch(join_frames([register_frame(5, 60_000)])))
GRANT = WriteDecided(
    3, Batch(join_frames([commands_frame(SESSION, 1, 1, [encode_command(LeaseGrant(60, LEASE))])]))
)
DECIDED = WriteDecided(4, put(b"decided", 2, LEASE))
ACCEPTED = WriteAccepted(5, Ballot(1, 0x222), put(b"accepted", 3))
BEYOND = WriteAccepted(7, Ballot(1, 0x222), put(b"beyond", 4))
LOG = (GENESIS, REGISTER, GRANT, DECIDED, WriteDecidedThrough(4), ACCEPTED, BEYOND)


def survivor(writes=LOG, snapshot=0, compact=0):
    """Returns a disk with the directory of n1, one of three members.

    ``snapshot`` is the slot of its snapshot, and ``compact`` the slot up to which the log is compacted. 0: none.
    """
    files = MemoryFiles()
    files.mkdir("/var")
    directory = start(files)
    directory.log.append(list(writes))
    if snapshot:
        writer = directory.snapshots.begin(SnapshotMeta(CONFIG.cluster_id, snapshot, 1, OLD))
        for each in machine_at(snapshot).snapshot():
            writer.write(each)
        writer.finish()
    if compact:
        directory.log.append([WriteCompacted(compact)])
    directory.close()
    return files


def machine_at(slot):
    """Returns the state after a slot of LOG."""
    sessions = SessionMachine(KeyValueMachine(KvCodec()), decode_frame)
    entries = {write.slot: write.entry for write in LOG if isinstance(write, WriteDecided)}
    for each in range(1, slot + 1):
        entry = entries[each]
        frames = [entry.data[4:]] if isinstance(entry, Batch) else []
        sessions.apply_slot(each, frames)
    return sessions


def start(files):
    """Opens the directory as a server does, whatever its current identity is."""
    ids = {"cluster_id": CONFIG.cluster_id, "member_id": CONFIG.member_id}
    return opened(files, PATH, draw_bits=lambda bits: INCARNATION, **ids)
