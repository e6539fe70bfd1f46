"""One record: complete, torn at every byte, with missing sectors, and with every bit flipped.

A record is *torn* if an interrupted write explains it, and *damaged* otherwise.
"""

from itertools import pairwise, product
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from paxos_rsm.slot_log.wal.files import SECTOR_BYTES
from paxos_rsm.slot_log.wal.log_records import PAYLOAD_BYTES_MAX, SYNC_PROOF, RecordFormat, Row, record_bytes

FORMAT = RecordFormat(0x0123456789ABCDEF)
SEGMENT_BYTES = 12 << 10
PAYLOADS = [
    b"",
    b"x",
    b"promise",
    b"12345678",
    Random(1).randbytes(500),
    Random(2).randbytes(3000),
    bytes(200),
    bytes(505),
    bytes(512),
    bytes(3000),
    b"a" * 700 + bytes(900) + b"b",
]
STARTS = [0, 8, 472, 480, 496, 504]


def row(payload):
    """Returns a row with a value in every field."""
    return Row(255, 2**64 - 1, 2**64 - 2, 9, payload)


def image(payload, start, number=5, durable_through=3, flags=0):
    """Returns a zero-filled segment with one record, and the end of the record."""
    parts = []
    FORMAT.encode(parts, row(payload), number, durable_through, 77, flags)
    record = b"".join(parts)
    assert len(record) == record_bytes(len(payload))
    return (bytes(start) + record).ljust(SEGMENT_BYTES, b"\0"), start + len(record)


def is_invalid(data, start):
    """Whether there is no valid record at ``start``."""
    record = FORMAT.read(data, start)
    return record is None or not record.is_valid


def is_torn(data, start):
    """Whether the record at ``start`` is invalid, and a torn write explains it."""
    return is_invalid(data, start) and FORMAT.damage(data, start) is None


def sectors(start, end):
    """Returns the part of a record in each sector."""
    first, last = start // SECTOR_BYTES, (end - 1) // SECTOR_BYTES
    borders = [start, *(sector * SECTOR_BYTES for sector in range(first + 1, last + 1)), end]
    return list(pairwise(borders))


def test_a_record_round_trips():
    for payload, start in product(PAYLOADS, STARTS):
        data, end = image(payload, start)
        record = FORMAT.read(data, start)
        assert record.is_valid
        assert record[:5] == (5, 3, 77, False, row(payload))
        assert record.end == end
        assert end % 8 == 0
        parts = []
        assert record.crc == FORMAT.encode(parts, row(payload), 5, 3, 77), "the next record has it"


def test_a_mark_round_trips():
    assert FORMAT.read(image(b"", 0, flags=SYNC_PROOF)[0], 0).is_sync_proof


@pytest.mark.slow
def test_a_record_cut_at_any_byte_is_torn():
    """The power failed while the record was written, or while recovery overwrote a torn one with zeros."""
    for payload, start in product(PAYLOADS, STARTS):
        data, end = image(payload, start)
        for cut in range(start + STARTS.index(start) % 3, end, 3):  # every byte with some of the starts
            assert is_torn(data[:cut].ljust(SEGMENT_BYTES, b"\0"), start), (payload[:9], start, cut)
            erased = data[:start] + bytes(cut + 1 - start) + data[cut + 1 :]
            assert is_torn(erased, start), (payload[:9], start, cut)


def test_a_record_that_misses_sectors_is_torn():
    for payload, start in product(PAYLOADS, STARTS):
        data, end = image(payload, start)
        parts = sectors(start, end)
        for missing in range(1, 2 ** len(parts)):
            torn = bytearray(data)
            for bit, (low, high) in enumerate(parts):
                if missing >> bit & 1:
                    torn[low:high] = bytes(high - low)
            assert is_torn(bytes(torn), start), (payload[:9], start, f"{missing:b}")


@pytest.mark.slow
def test_every_flipped_bit_is_damage():
    """Flips every bit of short records, and every seventh bit of long ones."""
    for payload, start in product(PAYLOADS, STARTS[::2]):
        data, end = image(payload, start)
        flipped = bytearray(data[: end + 64])
        for bit in range(start * 8, end * 8, 1 if len(payload) < 100 else 7):
            flipped[bit // 8] ^= 1 << bit % 8
            changed = bytes(flipped)
            assert is_invalid(changed, start), (payload[:9], start, bit)
            assert FORMAT.damage(changed, start), (payload[:9], start, bit)
            flipped[bit // 8] ^= 1 << bit % 8


def test_a_payload_of_one_bit_a_sector_is_not_lost_by_one_flip():
    """Without the mask, a flipped bit would make the sector look like a missing one."""
    payload = bytearray(4096)
    payload[SECTOR_BYTES * 3] = 1
    data, end = image(bytes(payload), 0)
    for sector in range(end // SECTOR_BYTES):
        part = data[sector * SECTOR_BYTES : (sector + 1) * SECTOR_BYTES]
        assert len(part) - part.count(0) >= 4


def test_zeros_with_one_flipped_bit_count_as_torn():
    for bit in range(record_bytes(16) * 8):
        data = bytearray(4096)
        data[bit // 8] ^= 1 << bit % 8
        assert is_torn(bytes(data), 0)


def test_the_end_of_a_segment_holds_no_record():
    data, _ = image(b"payload", 0)
    for length in range(record_bytes(7)):
        assert is_invalid(data[:length], 0)
    assert FORMAT.read(data, SEGMENT_BYTES) is None
    assert FORMAT.damage(data, SEGMENT_BYTES) is None
    assert FORMAT.damage(data, SEGMENT_BYTES - 8) is None


def test_a_valid_header_that_reaches_beyond_the_segment_is_damage():
    data, end = image(Random(3).randbytes(600), 0)
    assert FORMAT.damage(data[: end - 8], 0) == "it is longer than its segment"


def test_another_log_does_not_take_the_record_for_its_own():
    data, _ = image(b"payload", 0)
    assert RecordFormat(1).read(data, 0) is None
    assert list(RecordFormat(1).later(data.rjust(SEGMENT_BYTES + 8, b"\0"), 0, 0)) == []


def test_later_records_are_found():
    data = bytearray(SEGMENT_BYTES)
    for at, number in ((1024, 7), (2048, 9), (4096, 4)):
        record, end = image(b"payload", 0, number)
        data[at : at + end] = record[:end]
    data[8192:8196] = data[1024:1028]  # only the magic number
    found = [(at, record.number) for at, record in FORMAT.later(bytes(data), 0, 4)]
    assert found == [(1024, 7), (2048, 9)]
    assert [at for at, _ in FORMAT.later(bytes(data), 1024, 4)] == [2048]


def test_a_record_at_an_unaligned_offset_is_not_found():
    data, end = image(b"payload", 0)
    assert list(FORMAT.later(bytes(1001) + data[:end] + bytes(100), 0, 0)) == []


def test_the_longest_payload_is_legal():
    assert PAYLOAD_BYTES_MAX >= 8 << 20
    payload = Random(4).randbytes(8 << 20)
    parts = []
    FORMAT.encode(parts, row(payload), 1, 0, 0)
    assert FORMAT.read(b"".join(parts), 0).row == row(payload)


@pytest.mark.slow
@given(st.integers(0, 2**32 - 1))
def test_torn_is_torn_and_damaged_is_damaged_whatever_the_payload(seed):
    rng = Random(seed)
    start = 8 * rng.randint(0, 64)
    runs = [
        rng.choice((b"\0", b"\1", b"\xa5", b"\xff")) * rng.randint(0, 1500) for _ in range(rng.randint(0, 6))
    ]
    payload = b"".join(runs)
    data, end = image(payload, start)
    assert FORMAT.read(data, start).row == row(payload)

    flipped = bytearray(data)
    bit = rng.randrange(start * 8, end * 8)
    flipped[bit // 8] ^= 1 << bit % 8
    assert is_invalid(bytes(flipped), start)
    assert FORMAT.damage(bytes(flipped), start)

    torn = bytearray(data)
    for low, high in sectors(start, end):
        if rng.random() < 0.5:
            torn[low:high] = bytes(high - low)
    assert bytes(torn) == data or is_torn(bytes(torn), start)
