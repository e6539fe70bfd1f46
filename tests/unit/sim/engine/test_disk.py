"""The faults of a simulated disk. test_writer.py has those that the log notices."""

from random import Random

import pytest

from paxos_rsm.sim.engine.disk import DATA_DIRECTORY, Disk


def disk_with(**contents):
    disk = Disk(Random(1))
    disk.files.mkdir(DATA_DIRECTORY)
    for name, data in contents.items():
        disk.files.create(f"{DATA_DIRECTORY}/{name}", 0).pwrite(data, 0)
    return disk


def test_one_bit_is_flipped_and_can_be_flipped_back():
    disk = disk_with(LOCK=b"4711", identity=b"\xff" * 8)
    for _ in range(10):
        assert disk.flip_bit() == f"{DATA_DIRECTORY}/identity"
        assert int.from_bytes(disk.files.read(f"{DATA_DIRECTORY}/identity")).bit_count() == 63
        assert disk.flip_back()
    assert not disk.flip_back()
    assert not disk_with(LOCK=b"4711").flip_bit()


@pytest.mark.parametrize("copies_on_write", [False, True])
def test_a_full_disk_takes_no_new_file(copies_on_write):
    disk = disk_with(identity=b"some bytes")
    disk.fill(copies_on_write=copies_on_write)
    assert disk.blocks_log is copies_on_write
    with pytest.raises(OSError, match="No space"):
        disk.files.create("/new", 1)
    disk.cancel_faults()
    disk.files.create("/new", 1)
