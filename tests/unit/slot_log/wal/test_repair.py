"""A record with a damaged entry and a valid header: recovery names the slot, keeps the promise, and continues.

``accepted(slot)`` is a vote to write. ``open_log`` returns the log and the recovered state. ``replayed(writes)`` is
the state that these writes must give.
"""

import re
from random import Random

import pytest

from paxos_rsm.errors import LogDamaged
from paxos_rsm.paxos.ready import (
    WriteAccepted,
    WriteCompacted,
    WriteDecided,
    WriteDecidedThrough,
    WritePromise,
)
from paxos_rsm.paxos.types import Ballot, Batch, Noop
from paxos_rsm.slot_log.datadir.identity import FORMAT_VERSION, read_identity
from paxos_rsm.slot_log.wal.base import Recovered
from paxos_rsm.slot_log.wal.files import SECTOR_BYTES
from paxos_rsm.slot_log.wal.headers import RECORDS_START, segment_name
from paxos_rsm.slot_log.wal.recovery import read_log
from paxos_rsm.testing.engine.memory import CrashMode
from tests.support.forms import short_or_long
from tests.unit.slot_log.datadir.helpers import (
    FIRST,
    LOG,
    OWNER,
    PATH,
    accepted,
    disk,
    open_log,
    opened,
    replayed,
    spoil,
)
from tests.unit.slot_log.datadir.version_1 import WRITES, version_1

HEADER = 64
"""Bytes of a record's header."""


def written(writes, *, is_closed=False):
    """Writes a log with one group a write. Returns its disk, the start of each record, and the end of the last."""
    files = disk()
    log, _ = open_log(files, create=True)
    starts = [RECORDS_START]
    for write in writes:
        log.append([write])
        log.sync()
        starts.append(log.bytes_on_disk)
    if is_closed:
        log.close()
    files.kill()
    return files, starts


def repaired(files):
    """Opens the log with repair allowed. Returns the log and the recovered state."""
    return open_log(files, repair=True)


def without(writes, *lost):
    """Returns the recovered state if the entries of the writes ``lost`` cannot be read."""
    recovered = Recovered()
    for at, write in enumerate(writes):
        if at not in lost:
            recovered.apply(write)
        elif isinstance(write, WriteAccepted):
            recovered.lose(write.slot, write.ballot)
        elif isinstance(write, WriteDecided):
            recovered.lose(write.slot, None)
    return recovered


VOTES = [accepted(1), accepted(2, bytes(700), round_=4), accepted(3, round_=5)]


def damaged(writes, *lost):
    """Returns a disk with these writes, of which some have a damaged entry."""
    files, starts = written(writes)
    for at in lost:
        files.flip(FIRST, (starts[at] + HEADER + 3) * 8)
    return files


def test_a_vote_that_cannot_be_read_is_named():
    """The last record, too: it was complete and was damaged later."""
    for at in range(len(VOTES)):
        files = damaged(VOTES, at)
        with pytest.raises(LogDamaged, match=rf"byte \d+, record {at + 1}:"):
            open_log(files)
        files.kill()
        log, recovered = repaired(files)
        assert recovered == without(VOTES, at)
        assert recovered.unreadable == {at + 1}
        assert recovered.promised == Ballot(5, 7), "the promise stays, even without the vote that raised it"
        log.append([accepted(4, round_=9)])
        log.sync()
        files.crash(Random(1), CrashMode.DROP)
        assert repaired(files)[1] == without([*VOTES, accepted(4, round_=9)], at)


@pytest.mark.slow
def test_a_flipped_bit_marks_a_slot_or_is_refused_or_changes_nothing():
    writes = [
        accepted(1),
        accepted(2, b"two", round_=4),
        WriteDecided(4, Batch(b"four")),
        WritePromise(Ballot(6, 9)),
        WriteDecidedThrough(1),
        accepted(5, b"five", round_=7),
    ]
    files, starts = written(writes, is_closed=True)
    expected = replayed(writes)
    outcomes = []
    end = len(files.read(FIRST).rstrip(b"\0"))
    for bit in range(RECORDS_START * 8, end * 8, short_or_long(7, 1)):  # at least one bit of each byte
        files.flip(FIRST, bit)
        at = sum(start <= bit // 8 for start in starts) - 1
        with pytest.raises(LogDamaged) as caught:
            read_log(files, LOG, OWNER)
        assert f"damaged in {FIRST} at byte {starts[at]}, record {at + 1}: " in str(caught.value), bit
        within = bit // 8 - starts[at]
        try:
            found = read_log(files, LOG, OWNER, repair=True)[0]
        except LogDamaged:
            found = None
        files.flip(FIRST, bit)
        if within < HEADER:
            assert found is None, "the header is damaged"
        elif at < len(writes) and isinstance(writes[at], WriteAccepted | WriteDecided):
            assert found == without(writes, at)
        else:
            assert found == expected, "promises and marks have no payload"
        outcomes.append(found is None or bool(found.unreadable))
    assert 0 < sum(outcomes) < len(outcomes)
    assert re.search(r"Restore the disk .*member replace NAME.*do not edit or delete", str(caught.value))


def test_several_damaged_entries_are_marked_and_the_others_are_recovered():
    rng = Random(3)
    writes = [accepted(slot, rng.randbytes(300)) for slot in range(1, 200)]
    files, starts = written(writes)
    size = starts[1] - starts[0]
    names = [name for name in files.names(LOG) if name.endswith(".log")]
    assert len(names) > 3

    for name in names:
        data = files.read(f"{LOG}/{name}")
        for at in range(RECORDS_START + HEADER + 30, len(data.rstrip(b"\0")), 5 * size):
            files.flip(f"{LOG}/{name}", at * 8)
    _, recovered = repaired(files)
    lost = recovered.unreadable
    assert len(lost) > 10
    assert recovered == without(writes, *(slot - 1 for slot in lost))


def test_a_zeroed_sector_in_synced_data_is_damage_not_a_torn_write():
    """A later record proves it, and so does a later segment."""
    for size, proof in ((2000, "says that it was synced"), (6000, f"{segment_name(2)} goes on after it")):
        writes = [accepted(1, b"a" * size), accepted(2, b"b" * size)]
        files, _ = written(writes)
        spoil(files, FIRST, RECORDS_START + SECTOR_BYTES, bytes(SECTOR_BYTES))
        with pytest.raises(LogDamaged, match=f"record 1: .*{proof}"):
            open_log(files)
        assert repaired(files)[1] == without(writes, 0)


def test_what_is_written_again_is_readable():
    """A new record decides the slot or has a vote of a later ballot, so the damaged record does not matter."""
    for again in (WriteDecided(2, Noop()), accepted(2, b"other", round_=8)):
        files = damaged(VOTES, 1)
        log, recovered = repaired(files)
        assert recovered.unreadable == {2}
        log.append([again])
        log.close()
        recovered = repaired(files)[1]
        assert not recovered.unreadable
        assert recovered.slots[2].entry == again.entry


def test_a_decided_entry_that_was_written_before_is_kept():
    """The lost records are later votes for entries that are known to be decided."""
    writes = [WriteDecided(1, Batch(b"one")), accepted(2, b"two"), WriteDecidedThrough(2)]
    writes += [accepted(1, b"one", round_=3), accepted(2, b"two", round_=3), accepted(3, round_=3)]
    recovered = repaired(damaged(writes, 3, 4))[1]
    assert not recovered.unreadable
    assert recovered.promised == Ballot(3, 7)
    assert recovered.slots == replayed([*writes[:3], writes[5]]).slots


def test_a_decided_slot_may_be_unreadable():
    writes = [accepted(1), accepted(2), WriteDecidedThrough(2), accepted(3)]
    recovered = repaired(damaged(writes, 0))[1]
    assert (recovered.unreadable, recovered.decided_through) == ({1}, 2)
    assert not recovered.is_empty


def test_a_damaged_entry_in_a_compacted_slot_does_not_matter():
    writes = [accepted(1), accepted(2), accepted(3), WriteCompacted(2)]
    assert repaired(damaged(writes, 1))[1] == replayed(writes)
    recovered = Recovered()
    recovered.lose(1, None)
    recovered.lose(5, None)
    recovered.apply(WriteCompacted(3))
    assert recovered.unreadable == {5}


def test_a_record_that_does_not_follow_is_damage_all_the_same():
    """The header is valid, but belongs to a later record. The slot of the missing record is unknown."""
    files, starts = written(VOTES)
    data = files.read(FIRST)
    moved = data[starts[2] : starts[3]]
    spoil(files, FIRST, starts[1], moved[:-20] + b"\x55" + moved[-19:])
    with pytest.raises(LogDamaged, match=f"byte {starts[1]}, record 2:"):
        repaired(files)


# ---- version 1 -----------------------------------------------------------------------------------------------

OLD_FIRST, OLD_SECOND, NEW = (f"{PATH}/log/{segment_name(sequence)}" for sequence in (1, 2, 3))


def test_a_directory_of_format_1_is_read_and_goes_on_as_format_2():
    files = version_1(PATH)
    before = read_identity(files, PATH)
    assert (before.format_version, before.boot_count) == (1, 2)

    for _ in range(3):
        opened(files).close()
    assert NEW not in files.paths(PATH), "starts without a write create no segment"

    directory = opened(files)
    assert directory.recovered == replayed(WRITES)
    assert (directory.identity.format_version, directory.identity.boot_count) == (FORMAT_VERSION, 6)
    assert read_identity(files, PATH) == directory.identity

    more = [accepted(5, round_=6), accepted(6, round_=6)]
    directory.log.append(more)
    directory.log.sync()
    files.crash(Random(1), CrashMode.DROP)
    assert opened(files).recovered == replayed([*WRITES, *more])
    assert [files.read(path)[7:8] for path in (OLD_FIRST, OLD_SECOND, NEW)] == [b"1", b"1", b"2"]
