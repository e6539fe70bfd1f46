"""An intact data directory with several log segments, for tests that damage it."""

from functools import cache
from random import Random

from paxos_rsm.paxos.ready import WriteCompacted, WriteDecidedThrough
from paxos_rsm.slot_log.wal.headers import segment_name
from paxos_rsm.testing.engine.memory import MemoryFiles
from tests.unit.slot_log.datadir.helpers import PATH, accepted, opened, take

FIRST, SECOND = (f"{PATH}/log/{segment_name(sequence)}" for sequence in (3, 4))
"""The first two segments that remain."""


def used():
    """Returns a copy of the intact directory of ``_used``."""
    return _used().clone()


@cache
def _used():
    """Returns a directory after a clean stop, with six segments, of which two are dropped, and two snapshots."""
    files = MemoryFiles()
    directory = opened(files)
    writes = [accepted(slot, Random(slot).randbytes(3000), round_=2) for slot in range(1, 12)]
    directory.log.append([*writes, WriteDecidedThrough(9)])
    take(directory.snapshots, 4)
    take(directory.snapshots, 6)
    directory.log.append([WriteCompacted(4)])
    directory.log.append([])
    directory.close()
    return files
