"""Reading the log again after torn writes and damage. test_crash_images.py has power failures at any moment.

``accepted(slot)`` is a vote to write. ``open_log`` returns the log and the recovered state. ``replayed(writes)`` is
the state that these writes must give.
"""

import errno
from collections import Counter
from itertools import product
from random import Random

import pytest

from paxos_rsm.errors import IdentityMismatch, LogDamaged, LogIOError
from paxos_rsm.paxos.ready import WriteDecided, WriteDecidedThrough, WritePromise
from paxos_rsm.paxos.types import Ballot, Noop
from paxos_rsm.slot_log.wal.files import SECTOR_BYTES
from paxos_rsm.slot_log.wal.headers import (
    RECORDS_START,
    SEAL_BYTES,
    SEAL_START,
    decode_header,
    encode_header,
    segment_name,
)
from paxos_rsm.slot_log.wal.log_records import RecordFormat, Row
from paxos_rsm.slot_log.wal.recovery import read_log
from paxos_rsm.testing.engine.memory import CrashMode
from tests.support.forms import short_or_long
from tests.support.unsynced import crash_keeping, unsynced_bytes
from tests.unit.slot_log.datadir.helpers import (
    FIRST,
    LOG,
    OWNER,
    PATH,
    SECOND,
    accepted,
    disk,
    new_log,
    open_log,
    opened,
    places,
    replayed,
    spoil,
)
from tests.unit.slot_log.datadir.version_1 import WRITES, version_1

GROUP = [
    WritePromise(Ballot(2, 7)),
    accepted(10, Random(1).randbytes(700), round_=2),
    accepted(11, bytes(1200), round_=2),
    WriteDecided(12, Noop()),
    accepted(13, b"short", round_=3),
    accepted(14, b"a" * 300 + bytes(600) + b"\x01", round_=3),
]


def recovered_from(files):
    """Returns the state that recovery reads from this disk."""
    return read_log(files, LOG, OWNER)[0]


# ------------------------------------------------------------------------------------------- torn tails


@pytest.mark.slow
@pytest.mark.parametrize("lead", [0, 24, 48])
def test_a_crash_at_every_byte_of_the_last_group(lead):
    """All synced writes are there, and of the interrupted group a prefix of complete records."""
    synced = [accepted(1, b"x" * (300 + lead))]
    files, log = new_log()
    log.append(synced)
    log.sync()
    start = log.bytes_on_disk
    log.append(GROUP)
    group_bytes = log.bytes_on_disk - start
    assert unsynced_bytes(files, FIRST) >= group_bytes

    expected, left = replayed(synced), list(GROUP)
    for cut in [
        *range(lead // 24, group_bytes, short_or_long(12, 3)),
        group_bytes,
    ]:  # all bytes in the long form
        image = files.clone()
        crash_keeping(image, FIRST, cut)
        recovered = recovered_from(image)
        if recovered != expected:
            expected.apply(left.pop(0))
            assert recovered == expected, f"cut at {cut} of {group_bytes}"
    assert not left


def test_the_log_goes_on_after_a_tear():
    files, log = new_log()
    log.append([accepted(1)])
    log.sync()
    start = log.bytes_on_disk
    log.append(GROUP)
    for cut in range(0, log.bytes_on_disk - start, 97):
        image = files.clone()
        crash_keeping(image, FIRST, cut)
        log, recovered = open_log(image)
        image.crash(Random(1), CrashMode.DROP)
        log, again = open_log(image)
        assert again == recovered, "the recovered state is durable"
        log.append([accepted(50, round_=9)])
        log.sync()
        image.crash(Random(1), CrashMode.DROP)
        recovered.apply(accepted(50, round_=9))
        assert recovered_from(image) == recovered


def test_valid_records_after_a_torn_one_are_dropped_with_it():
    files, log = new_log()
    log.append([accepted(1)])
    log.sync()
    log.append([accepted(2, Random(1).randbytes(2000)), accepted(3), accepted(4)])
    crash_keeping(files, FIRST, lambda sector: sector != RECORDS_START // SECTOR_BYTES + 2)
    log, recovered = open_log(files, repair=True)
    assert recovered == replayed([accepted(1)]), "a torn record is not taken for a damaged one"

    # This record has the length of the torn one. In its place, the dropped records would follow it.
    other = accepted(2, Random(2).randbytes(2000))
    log.append([other])
    log.sync()
    assert recovered_from(files) == replayed([accepted(1), other])


def test_what_a_failed_sync_lost_is_written_again_before_it_is_believed():
    """The bytes can be read, but the kernel believes that they are on disk. Only a new write brings them there."""
    files, log = new_log()
    log.append([accepted(1)])
    log.sync()
    log.append([accepted(2)])
    files.fail("fdatasync", 1, errno.EIO)
    with pytest.raises(LogIOError):
        log.sync()

    files.kill()
    _, recovered = open_log(files)
    assert recovered == replayed([accepted(1), accepted(2)])

    files.crash(Random(1), CrashMode.DROP)
    assert open_log(files)[1] == recovered


# ------------------------------------------------------------------------------------------- damage


@pytest.mark.slow
def test_a_flipped_bit_is_found_or_changes_nothing():
    """Both logs have two open segments. test_repair.py tests damage that only loses an entry."""
    rng = Random(1)
    files, log = new_log()
    groups = [
        [accepted(1, rng.randbytes(3000))],
        [accepted(2, rng.randbytes(3000)), WriteDecidedThrough(2)],
        [accepted(3, rng.randbytes(6000))],
        [WritePromise(Ballot(2, 1)), accepted(4, rng.randbytes(900) + bytes(600), round_=2)],
    ]
    for group in groups:
        log.append(group)
        log.sync()
    old = version_1(PATH)  # format 1 does not say what a damaged record held, so it cannot be repaired
    old_owner = opened(old.clone()).identity.incarnation
    for image, log_path, owner, written, is_old in (
        (files, LOG, OWNER, [write for group in groups for write in group], False),
        (old, f"{PATH}/log", old_owner, WRITES, True),
    ):
        expected = replayed(written)
        outcomes = Counter()
        for path in image.paths(log_path)[:2]:
            for byte in places(image.read(path), short_or_long(29, 1)):
                bit = byte * 8 + byte % 7
                image.flip(path, bit)
                try:
                    assert read_log(image, log_path, owner, repair=is_old)[0] == expected, (
                        f"byte {byte} of {path}"
                    )
                    outcomes["unchanged"] += 1
                except LogDamaged:
                    outcomes["refused"] += 1
                image.flip(path, bit)
        assert min(outcomes.values()) > 400


def test_a_hole_in_the_last_group_is_damage_once_the_log_was_closed():
    """If the log was not closed, a lost sector looks like one that was never written."""
    for is_closed in (True, False):
        files, log = new_log()
        log.append([accepted(1, Random(1).randbytes(2000))])
        log.sync()
        if is_closed:
            log.close()
        spoil(files, FIRST, RECORDS_START + SECTOR_BYTES, bytes(SECTOR_BYTES))
        if is_closed:
            with pytest.raises(LogDamaged, match=r"record 1: .* record 2 .* says that it was synced"):
                open_log(files)
        else:
            assert open_log(files)[1].is_empty


def forge(files, row, number, previous_crc=0):
    """Appends a record with a correct checksum. By default, it also has the checksum of the record before it."""
    tail = read_log(files, LOG, OWNER)[1]
    parts = []
    RecordFormat(tail.header.salt).encode(parts, row, number, 0, previous_crc or tail.previous_crc)
    spoil(files, FIRST, tail.end, b"".join(parts))


def test_a_record_that_does_not_follow_or_that_no_server_writes_is_damage():
    """The disk has put a write in the wrong place, or returns an old one.

    Recovery once raised DecodeError or ConfigError (fuzzing). test_payloads.py has more invalid contents.
    """
    valid, invalid = Row(4, 1, 0, 0, b""), Row(3, 1, 0, 0, b"\x08\x03\x12\x00")
    for row, number, previous_crc, said in (
        (valid, 3, 0, "does not follow"),
        (valid, 1, 0, "does not follow"),
        (valid, 2, 12345, "does not follow"),
        (invalid, 2, 0, r"record 2: .*a configuration needs at least one member"),
    ):
        files, log = new_log()
        log.append([accepted(1)])
        log.sync()
        forge(files, row, number, previous_crc)
        with pytest.raises(LogDamaged, match=said):
            open_log(files)


def test_a_header_whose_capacity_is_too_small_for_records_is_damage():
    """A segment of 100 bytes was once read as an empty log (fuzzing)."""
    files, log = new_log()
    log.append([accepted(1)])
    log.sync()
    header = decode_header(files.read(FIRST))
    spoil(files, FIRST, 0, encode_header(header._replace(capacity=100)))
    with pytest.raises(LogDamaged, match="its header says that it is 100 bytes long"):
        open_log(files)


@pytest.mark.parametrize("knows_the_salt", [False, True])
def test_a_value_that_looks_like_a_record_is_a_value(knows_the_salt):
    """A client that knew the salt could make a torn end look like damage."""
    files, log = new_log()
    header = read_log(files, LOG, OWNER)[1].header
    parts = []
    # The value holds copies of a record 100 that claims an earlier sync. They lie beyond the sector that is lost.
    RecordFormat(header.salt if knows_the_salt else 0).encode(parts, Row(4, 1, 0, 0, b""), 100, 99, 0)
    forged = b"".join(b"." * 7 + b"".join(parts) for _ in range(8))
    log.append([accepted(1, b"." * 600 + forged)])
    crash_keeping(files, FIRST, lambda sector: sector != RECORDS_START // SECTOR_BYTES)
    if knows_the_salt:
        with pytest.raises(LogDamaged, match=r"record 100 .* says that it was synced"):
            open_log(files)
    else:
        assert open_log(files)[1].is_empty


# ------------------------------------------------------------------------------------------- segments


def three_segments():
    """Returns a disk with a log of three segments, and the state that it holds."""
    files, log = new_log()
    writes = [accepted(slot, Random(slot).randbytes(6000)) for slot in range(1, 4)]
    log.append(writes)
    log.sync()
    assert files.names(LOG) == [segment_name(sequence) for sequence in (1, 2, 3)]
    files.kill()
    return files, replayed(writes)


def test_a_missing_or_shorter_segment_is_damage():
    files, _ = three_segments()
    for sequence, size in product((1, 2, 3), (None, 0, 10, 12 << 10, (16 << 10) - 1)):
        image, name = files.clone(), segment_name(sequence)
        if size is None:
            image.remove(f"{LOG}/{name}")
        else:
            image.create(f"{LOG}/{name}", 0).pwrite(files.read(f"{LOG}/{name}")[:size], 0)
        with pytest.raises(LogDamaged, match=rf"{name}.*is missing" if size is None else name):
            open_log(image)


def test_swapped_segments_are_damage():
    files, _ = three_segments()
    files.rename(FIRST, f"{LOG}/aside")
    files.rename(SECOND, FIRST)
    files.rename(f"{LOG}/aside", SECOND)
    with pytest.raises(LogDamaged, match="under another name"):
        open_log(files)


def test_a_segment_of_another_history_is_damage():
    """The segment has the same member and number, but does not follow these records."""
    files, _ = three_segments()
    other = disk()
    log, _ = open_log(other, create=True)
    log.append([accepted(slot, Random(slot + 10).randbytes(6000)) for slot in range(1, 4)])
    log.sync()
    spoil(files, SECOND, 0, other.read(SECOND))
    with pytest.raises(LogDamaged, match="does not follow the segment before"):
        open_log(files)


def test_a_log_of_another_member_is_reported():
    files, _ = three_segments()
    with pytest.raises(IdentityMismatch, match="belongs to another member"):
        open_log(files, owner=OWNER + 1)


def test_any_part_of_a_seal_says_that_the_log_goes_on():
    files, expected = three_segments()
    third = f"{LOG}/{segment_name(3)}"
    seal = files.read(SECOND)[SEAL_START : SEAL_START + SEAL_BYTES]
    assert any(seal)
    assert not any(files.read(third)[SEAL_START : SEAL_START + SEAL_BYTES])

    # The power failed when the third segment had its name and the seal of the second was not synced.
    unsealed = files.clone()
    spoil(unsealed, SECOND, SEAL_START, bytes(SEAL_BYTES))
    assert open_log(unsealed)[1] == expected

    unsealed.crash(Random(1), CrashMode.DROP)
    assert unsealed.read(SECOND)[SEAL_START : SEAL_START + SEAL_BYTES] == seal, "the seal was written again"
    files.remove(third)
    for cut in range(1, SEAL_BYTES):
        spoil(files, SECOND, SEAL_START, seal[:cut].ljust(SEAL_BYTES, b"\0"))
        with pytest.raises(LogDamaged, match=r"was sealed.*is missing"):
            open_log(files)


def test_other_files_are_left_alone():
    """One of the files is a segment without its final name, from a power failure during its creation."""
    files, expected = three_segments()
    files.create(f"{LOG}/notes.txt", 10)
    files.create(f"{LOG}/{segment_name(4)}.new", 100).fdatasync()
    log, recovered = open_log(files)
    assert recovered == expected

    more = accepted(4, Random(4).randbytes(6000))
    log.append([more])
    log.sync()
    expected.apply(more)
    assert recovered_from(files) == expected
