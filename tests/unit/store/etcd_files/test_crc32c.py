from random import Random

from paxos_rsm.store.etcd_files.crc32c import BLOCK_BYTES, POLYNOMIAL, crc32c


def bit_by_bit(data, checksum=0):
    """Computes CRC-32C in the slow textbook way, as a reference."""
    checksum ^= 0xFFFFFFFF
    for byte in data:
        checksum ^= byte
        for _ in range(8):
            checksum = checksum >> 1 ^ (POLYNOMIAL if checksum & 1 else 0)
    return checksum ^ 0xFFFFFFFF


def test_the_standard_check_value():
    assert crc32c(b"123456789") == 0xE3069283


def test_a_continued_checksum_matches_the_reference_for_any_length():
    random = Random(1)
    for length in (*range(40), 1_000, BLOCK_BYTES, BLOCK_BYTES + 1):
        data, before = random.randbytes(length), random.randbytes(5)
        assert crc32c(data, crc32c(before)) == bit_by_bit(before + data)
