"""The kept writes lead to the same log. test_lost_files.py writes them to a disk."""

import weakref

import pytest

from paxos_rsm.paxos.ready import (
    WriteAccepted,
    WriteCompacted,
    WriteDecided,
    WriteDecidedThrough,
    WritePromise,
)
from paxos_rsm.paxos.types import Ballot, Batch
from paxos_rsm.slot_log.wal.base import Recovered
from paxos_rsm.slot_log.wal.kept_writes import KeptWrites
from tests.unit.slot_log.datadir.helpers import accepted, replayed

WRITES = [
    accepted(3),
    accepted(1),
    accepted(2),
    WriteDecidedThrough(1),
    accepted(2, b"another", round_=2),
    WriteDecided(4, Batch(b"learned")),
    WriteCompacted(1),
    WritePromise(Ballot(3, 7)),
    WriteDecidedThrough(2),
]


@pytest.mark.parametrize("restart", range(len(WRITES) + 1))
def test_the_replay_gives_the_same_log_wherever_the_server_has_restarted(restart):
    kept = KeptWrites(replayed(WRITES[:restart]))
    kept.add(WRITES[restart:])
    writes = [WriteCompacted(kept.compacted_through), *(write for write, _ in kept.replay())]
    assert replayed(writes) == replayed(WRITES)


def test_compacted_entries_are_not_kept_in_memory():
    class Entry:
        """Unlike a batch, it can have a weak reference."""

    kept, entry = KeptWrites(Recovered()), Entry()
    is_there = weakref.ref(entry)
    kept.add([WriteAccepted(1, Ballot(1, 7), entry)])
    del entry
    assert is_there()
    kept.add([WriteCompacted(1)])
    assert not is_there()
