"""The format of snapshot files: round trips, and detection of every change."""

from random import Random
from zlib import crc32

import pytest

from paxos_rsm.errors import SnapshotDamaged
from paxos_rsm.slot_log.datadir.snapshot_format import (
    CHUNK_BYTES_MAX,
    END_BYTES,
    SnapshotEncoder,
    SnapshotMeta,
    SnapshotScan,
    decode_header,
    has_end,
)
from paxos_rsm.testing.engine.memory import MemoryFiles
from tests.unit.slot_log.datadir.helpers import configuration, snapshot_meta

META = snapshot_meta(40)
PATH = "/snapshot"


def encoded(slices, meta=META):
    """Returns a snapshot file with these slices."""
    encoder = SnapshotEncoder(meta)
    parts = [encoder.header]
    for each in slices:
        parts += encoder.slice(each)
    return b"".join([*parts, encoder.end()])


def opened(data):
    """Returns an open file in memory with this content."""
    file = MemoryFiles().create(PATH, len(data))
    file.pwrite(data, 0)
    return file


def read(data):
    """Returns the metadata and the slices of a snapshot file."""
    scan = SnapshotScan(opened(data), PATH)
    return scan.meta, list(scan.slices())


@pytest.mark.parametrize(
    "sizes",
    [
        [],
        [0],
        [0, 0, 5],
        [1, 100, 3000],
        [CHUNK_BYTES_MAX - 1, CHUNK_BYTES_MAX, CHUNK_BYTES_MAX + 1],
        [3 * CHUNK_BYTES_MAX, 0, 2 * CHUNK_BYTES_MAX + 17],
    ],
)
def test_slices_come_back_as_they_were_given(sizes):
    rng = Random(1)
    slices = [rng.randbytes(size) for size in sizes]
    data = encoded(slices)
    assert read(data) == (META, slices)

    scan = SnapshotScan(opened(data), PATH)
    scan.check()
    assert scan.offset == len(data)
    assert scan.slices_read == len(sizes)
    assert has_end(opened(data), len(data))


def test_no_chunk_is_longer_than_the_most():
    pieces = list(SnapshotEncoder(META).slice(bytes(5 * CHUNK_BYTES_MAX)))
    assert max(map(len, pieces)) == CHUNK_BYTES_MAX


@pytest.mark.parametrize(
    "meta",
    [
        SnapshotMeta(0, 5, 1, configuration()),
        SnapshotMeta(1, 0, 0, configuration()),
        SnapshotMeta(1, 5, 6, configuration()),
        SnapshotMeta(1, 2**63, 6, configuration()),
    ],
)
def test_a_header_that_no_server_writes_is_rejected(meta):
    assert decode_header(opened(encoded([], meta))) is None


def test_a_header_without_a_message_is_rejected():
    """The checksum is right, but the length is beyond all bounds, or the bytes are no message."""
    for length, payload in ((1 << 31, b""), (3, b"\xff\xff\xff")):
        head = encoded([])[:8] + length.to_bytes(4, "little")
        data = head + crc32(payload, crc32(head)).to_bytes(4, "little") + payload + bytes(100)
        assert decode_header(opened(data)) is None


@pytest.mark.slow
def test_every_byte_of_a_file_with_a_flipped_bit():
    """Reading yields only original data, up to a damaged place that the error names."""
    rng = Random(2)
    slices = [rng.randbytes(700), b"", bytes(900), rng.randbytes(30)]
    data = encoded(slices)
    for byte in range(len(data)):
        flipped = bytearray(data)
        flipped[byte] ^= 1 << byte % 7
        yielded = []
        with pytest.raises(SnapshotDamaged, match=r"/snapshot is damaged at byte \d+: ") as caught:
            yielded.extend(SnapshotScan(opened(bytes(flipped)), PATH).slices())
        assert yielded == slices[: len(yielded)]
        offset = int(str(caught.value).split("at byte ")[1].split(":")[0])
        assert offset <= byte


def test_an_extended_or_truncated_file_is_damaged():
    data = encoded([b"a" * 50, b"b" * 60])
    with pytest.raises(SnapshotDamaged, match="goes on after its end"):
        read(data + b"\0")
    for cut in range(len(data)):
        with pytest.raises(SnapshotDamaged):
            read(data[:cut])
        assert not has_end(opened(data[:cut]), cut)


def test_chunks_that_are_valid_elsewhere_are_refused():
    """Chunks are missing, repeated, in another order, or from another snapshot."""
    encoder = SnapshotEncoder(META)
    first, second = b"".join(encoder.slice(b"first")), b"".join(encoder.slice(b"other"))
    end = encoder.end()
    assert read(encoder.header + first + second + end)[1] == [b"first", b"other"]
    other = b"".join(SnapshotEncoder(snapshot_meta(41)).slice(b"first"))
    for body in (first, second, first + first, second + first, first + second + second, other + second):
        with pytest.raises(SnapshotDamaged):
            read(encoder.header + body + end)


def test_an_end_that_does_not_fit_is_reported():
    """All checksums of chunks are right, but the end is within a slice, or the hash of the whole file is wrong."""
    for is_open in (True, False):
        encoder = SnapshotEncoder(META)
        body = b"".join(encoder._chunk(1, b"goes on") if is_open else encoder.slice(b"first"))
        if not is_open:
            encoder._sha.update(b"x")
        with pytest.raises(SnapshotDamaged, match="does not add up"):
            read(encoder.header + body + encoder.end())


def test_has_end_is_false_for_shifted_or_zeroed_files():
    data = encoded([b"x" * 100])
    assert not has_end(opened(data + b"\0"), len(data) + 1)
    assert not has_end(opened(data[END_BYTES:]), len(data) - END_BYTES)
    assert not has_end(opened(bytes(200)), 200)
