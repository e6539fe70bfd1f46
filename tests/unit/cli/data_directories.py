"""Real data directories for the commands that inspect them."""

from random import Random

from paxos_rsm.paxos.ready import WriteDecidedThrough
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.wal.files import RealFiles
from paxos_rsm.slot_log.wal.segments import SEGMENT_BYTES_MIN
from tests.unit.slot_log.datadir.helpers import accepted, take


def opened(path):
    """Opens a data directory as the server n1 (cluster 1, member 11) does, and holds its lock."""
    return DataDirectory.open(
        path,
        RealFiles(),
        cluster_id=1,
        member_id=11,
        name="n1",
        draw_bits=Random(1).getrandbits,
        segment_bytes=SEGMENT_BYTES_MIN,
    )


def stopped_server(tmp_path):
    """Creates the directory of a server that has decided three slots, created a snapshot and stopped."""
    data = opened(tmp_path / "n1")
    data.log.append([*[accepted(slot, b"x" * 500) for slot in (1, 2, 3)], WriteDecidedThrough(3)])
    take(data.snapshots, 2)
    data.close()
    return tmp_path / "n1"


def damage(path, offset):
    """Flips one bit of a file."""
    with path.open("r+b") as file:
        file.seek(offset)
        byte = file.read(1)
        file.seek(offset)
        file.write(bytes([byte[0] ^ 1]))
