"""Flips bits on the disks of servers (bit rot), if the cluster can survive that.

A server that finds damage fetches the lost data from the others, or refuses to start if a vote may be lost. So a bit is
flipped only if two other servers have every slot of this one on their disks. One of the two may be removed from the
cluster meanwhile. If the server refuses to start, the bit is flipped back.
"""

from random import Random

from paxos_rsm.errors import StorageError
from paxos_rsm.paxos.types import Slot
from paxos_rsm.slot_log.datadir.identity import read_identity
from paxos_rsm.slot_log.datadir.verify import DirectoryVerdict, verify
from paxos_rsm.slot_log.wal.recovery import LOG_NAME, read_log
from paxos_rsm.testing.engine.disk import DATA_DIRECTORY
from paxos_rsm.testing.engine.machine import Machine
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles

HOLDERS_MIN = 2


def rot(machine: Machine) -> str:
    """Flips a bit on the disk of a server that is down. Returns the file, or "" if the cluster needs this disk."""
    newest = _newest_slot(machine.files)
    others = [each.files for each in machine.cluster or () if each is not machine]
    if not newest or sum(_holds(each, newest) for each in others) < HOLDERS_MIN:
        return ""
    return machine.disk.flip_bit()


def _newest_slot(files: MemoryFiles) -> Slot:
    """Returns the newest slot in which a server has voted. 0 if there is none or the log cannot be read."""
    try:
        identity = read_identity(files, DATA_DIRECTORY)
        log = f"{DATA_DIRECTORY}/{LOG_NAME}"
        found = read_log(files, log, identity.incarnation, repair=True) if identity is not None else None
    except (StorageError, OSError):
        return 0
    if found is None:
        return 0
    recovered, _tail = found
    return max(recovered.slots, default=recovered.decided_through)


def _holds(files: MemoryFiles, slot: Slot) -> bool:
    """Whether a server would still know every slot up to this one after a power failure."""
    durable = files.clone()
    durable.crash(Random(0), CrashMode.DROP)
    try:
        report = verify(durable, DATA_DIRECTORY)
    except StorageError:
        return False
    return report.verdict is DirectoryVerdict.INTACT and report.decided_through >= slot
