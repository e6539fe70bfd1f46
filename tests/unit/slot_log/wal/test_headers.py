"""The header and the file name of a log segment."""

from paxos_rsm.slot_log.wal.headers import (
    HEADER_BYTES,
    SegmentHeader,
    decode_header,
    encode_header,
    segment_name,
    segment_sequence,
)

HEADER = SegmentHeader(3, 64 << 20, 2**63 - 1, 2**64 - 1, 2**40, 0xFFFFFFFF)


def test_a_header_comes_back_in_each_version():
    for version in (1, 2):
        header = HEADER._replace(version=version)
        data = encode_header(header)
        assert data[:8] == b"\xd7paxlog%d" % version
        assert len(data) == HEADER_BYTES
        assert decode_header(data) == decode_header(data + b"more") == header


def test_a_header_with_a_flipped_bit_or_a_torn_one_is_found():
    data = encode_header(HEADER)
    for bit in range(len(data) * 8):
        flipped = bytearray(data)
        flipped[bit // 8] ^= 1 << bit % 8
        assert decode_header(bytes(flipped)) is None, bit
    for length in range(HEADER_BYTES):
        assert decode_header(data[:length]) is None, length
        assert decode_header(data[:length].ljust(HEADER_BYTES, b"\0")) in (None, HEADER), length
    assert decode_header(bytes(HEADER_BYTES)) is None


def test_segment_names_round_trip_and_sort_and_other_names_are_no_segments():
    sequences = [1, 2, 9, 10, 99, 100, 12345]
    names = [segment_name(sequence) for sequence in sequences]
    assert names == sorted(names)
    assert [segment_sequence(name) for name in names] == sequences
    others = ["0000000000000001.log.new", "1.log", "lost+found", "0000000000000001", "000000000000000x.log"]
    assert not any(map(segment_sequence, [*others, "²" * 16 + ".log"]))
