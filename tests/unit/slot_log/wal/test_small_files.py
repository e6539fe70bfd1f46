"""After a crash, a small file has its old or new content. Any other content is refused."""

import pytest

from paxos_rsm.slot_log.wal.small_files import payload_of, replace_file
from paxos_rsm.testing.engine.memory import CrashMode
from tests.unit.slot_log.datadir.helpers import LOG, disk, power_losses

MAGIC = b"magic\n"


def replace(files, payload):
    """Atomically replaces the file "small" with this payload."""
    replace_file(files, LOG, "small", (MAGIC, payload), temporary="small.new")


@pytest.mark.parametrize("mode", list(CrashMode))
def test_a_crash_during_the_replacement_leaves_the_old_or_the_new_file(mode):
    files = disk()
    replace(files, b"old")
    for changes, crashed in power_losses(files, lambda each: replace(each, b"newer"), mode, seeds=20):
        found = payload_of(crashed.read(f"{LOG}/small"), MAGIC)
        assert found in ([b"newer"] if changes == 5 else [b"old", b"newer"])
    assert changes == 5


def test_a_flipped_bit_or_another_length_is_found():
    files = disk()
    replace(files, b"payload")
    data = files.read(f"{LOG}/small")
    assert payload_of(data, MAGIC) == b"payload"
    for bit in range(len(data) * 8):
        flipped = bytearray(data)
        flipped[bit // 8] ^= 1 << bit % 8
        assert payload_of(bytes(flipped), MAGIC) is None
    for other in [*(data[:length] for length in range(len(data))), data + b"\0", bytes(len(data))]:
        assert payload_of(other, MAGIC) is None
