"""Compacting the start of a log: what is kept, what is removed, and in which order.

The file ``start`` holds a ``LogStart``: the first segment, the last compacted slot, and the promise. Each later
append deletes one obsolete segment.

``accepted(slot)`` is a vote to write. ``open_log`` returns the log and the recovered state. ``replayed(writes)`` is
the state that these writes must give.
"""

import errno
from random import Random

import pytest

from paxos_rsm.errors import LogDamaged, LogIOError
from paxos_rsm.paxos.ready import WriteCompacted, WriteDecided, WritePromise
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Noop
from paxos_rsm.slot_log.wal.headers import segment_name
from paxos_rsm.slot_log.wal.start import LogStart, decode_start, write_start
from paxos_rsm.testing.engine.memory import CrashMode
from tests.unit.slot_log.datadir.helpers import FIRST, LOG, accepted, disk, new_log, open_log, replayed

START = f"{LOG}/start"
BODY = Random(1).randbytes(6000)


def segments(files):
    """Returns the names of the log's segments."""
    return [name for name in files.names(LOG) if name.endswith(".log")]


def long_log():
    """Returns a log of five segments with one slot each. The promise changes in the third."""
    files, log = new_log()
    writes = [accepted(1, BODY), accepted(2, BODY), WritePromise(Ballot(3, 9))]
    writes += [accepted(slot, BODY, round_=4) for slot in (3, 4, 5)]
    log.append(writes)
    log.sync()
    assert len(segments(files)) == 5
    return files, log, writes


# ---- the file ------------------------------------------------------------------------------------------------


def written(start):
    """Returns the bytes of the file for this LogStart."""
    files = disk()
    write_start(files, LOG, start)
    return files.read(START)


def test_a_start_round_trips():
    for start in (LogStart(1, 1, NO_BALLOT), LogStart(7, 2**63 - 1, Ballot(2**63 - 1, 2**63 - 1))):
        assert decode_start(written(start)) == start
        assert decode_start(written(start)[:-1]) is None


def test_a_start_that_no_server_writes_is_rejected():
    for start in (
        LogStart(0, 1, NO_BALLOT),
        LogStart(1, 0, NO_BALLOT),
        LogStart(1, 2**63, NO_BALLOT),
        LogStart(1, 1, Ballot(0, 5)),
        LogStart(1, 1, Ballot(2**63, 5)),
    ):
        assert decode_start(written(start)) is None, start


# ---- what is kept --------------------------------------------------------------------------------------------


def test_what_is_compacted_is_forgotten_and_the_rest_is_there():
    files, log, writes = long_log()
    before = log.bytes_on_disk
    log.append([WriteCompacted(3)])

    # Repeating a compaction writes nothing.
    start, calls = files.read(START), files.counts["sync_directory"]
    log.append([WriteCompacted(1), WriteCompacted(3)])
    assert (files.read(START), files.counts["sync_directory"]) == (start, calls), "nothing more to compact"

    # Each append deletes one obsolete segment.
    for _ in range(3):
        log.append([])
    assert segments(files) == [segment_name(4), segment_name(5)]
    assert log.bytes_on_disk < before / 2

    # The compaction is durable.
    files.crash(Random(1), CrashMode.DROP)
    log, recovered = open_log(files)
    assert recovered == replayed([*writes, WriteCompacted(3)])
    assert (recovered.compacted_through, recovered.decided_through, sorted(recovered.slots)) == (3, 3, [4, 5])
    assert recovered.promised == Ballot(4, 7)
    assert not recovered.is_empty


def test_a_segment_with_a_slot_that_is_needed_stays_and_all_after_it():
    for is_reopened in (False, True):
        files, log = new_log()
        log.append([accepted(1, BODY), accepted(9, BODY), accepted(1), accepted(2, BODY), accepted(3, BODY)])
        if is_reopened:
            log.close()
            log, _ = open_log(files)
        log.append([WriteCompacted(4)])
        log.append([])
        assert segments(files) == [segment_name(sequence) for sequence in (2, 3, 4)]
        assert sorted(open_log(files.clone())[1].slots) == [9]
        log.append([WriteCompacted(9)])
        log.append([])
        assert segments(files) == [segment_name(4)], "the last segment always stays"
        assert sorted(open_log(files.clone())[1].slots) == []


def test_a_vote_below_what_is_compacted_is_forgotten_at_once():
    files, log = new_log()
    log.append([accepted(1), WriteCompacted(5), accepted(4, round_=6), WriteDecided(3, Noop())])
    log.sync()
    recovered = open_log(files)[1]
    assert (recovered.slots, recovered.promised) == ({}, Ballot(6, 7))


# ---- the order -----------------------------------------------------------------------------------------------


def test_what_was_written_before_is_durable_before_anything_is_dropped():
    """The test calls no sync. The promise and the vote are in the same group as the compaction."""
    files, log, writes = long_log()
    more = [accepted(6, b"x", round_=5), WriteCompacted(4)]
    log.append(more)
    files.crash(Random(1), CrashMode.DROP)
    assert open_log(files)[1] == replayed(writes + more)


@pytest.mark.parametrize("call", ["fdatasync", "create", "pwrite", "rename", "sync_directory", "remove"])
def test_an_error_on_the_way_is_final_and_loses_nothing(call):
    files, log, writes = long_log()
    files.fail(call, 1, errno.EIO)
    if call == "fdatasync":
        log.append([accepted(6, round_=4)])
        writes.append(accepted(6, round_=4))
    with pytest.raises(LogIOError):
        log.append([WriteCompacted(3)])
    with pytest.raises(LogIOError, match="takes no more"):
        log.append([])
    files.kill()
    assert open_log(files)[1] in (replayed(writes), replayed([*writes, WriteCompacted(3)]))


def test_each_group_removes_one_segment_and_a_start_reads_none_that_is_left_over():
    files, log, writes = long_log()
    log.append([WriteCompacted(4)])
    left = segments(files)
    assert len(left) == 4

    log.append([])
    left = segments(files)
    assert len(left) == 3

    files.kill()
    files.flip(f"{LOG}/{left[0]}", 5)
    assert open_log(files)[1] == replayed([*writes, WriteCompacted(4)])
    assert len(segments(files)) == 1


# ---- damage --------------------------------------------------------------------------------------------------


def compacted():
    """Returns a disk with a closed log of the segments 3 to 5."""
    files, log, _ = long_log()
    log.append([WriteCompacted(2)])
    log.append([])
    log.close()
    return files


def test_a_damaged_start_or_a_missing_segment_is_refused():
    names = [segment_name(sequence) for sequence in (3, 4, 5)]
    for spoil, said in (
        (lambda files: files.flip(START, 100), f"{START} at byte 0: it does not match its checksum"),
        *((lambda files, name=name: files.remove(f"{LOG}/{name}"), f"{name}.* is missing") for name in names),
        (
            lambda files: [files.remove(f"{LOG}/{name}") for name in names],
            f"{names[0]}.* is missing, and start names it",
        ),
        (lambda files: files.remove(START), f"{FIRST} .*is missing"),
        (lambda files: write_start(files, LOG, LogStart(1, 1, NO_BALLOT)), f"{FIRST} .*is missing"),
    ):
        files = compacted()
        spoil(files)
        with pytest.raises(LogDamaged, match=said):
            open_log(files)


def test_an_unfinished_start_file_is_ignored():
    files = disk()
    log, _ = open_log(files, create=True)
    log.append([accepted(1)])
    log.close()
    files.create(f"{LOG}/start.new", 10).fdatasync()
    assert open_log(files)[1] == replayed([accepted(1)])
