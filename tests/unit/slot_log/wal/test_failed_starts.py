"""Torn writes and failed syncs across starts. No synced byte changes, so the log must always open with its votes."""

import errno
from random import Random

import pytest

from paxos_rsm.errors import LogIOError
from paxos_rsm.testing.engine.memory import MemoryFiles, PowerLost
from tests.support.unsynced import crash_keeping
from tests.unit.slot_log.datadir.helpers import PATH, accepted, opened


def last_segment(files):
    """Returns the path of the newest segment of the log."""
    return max(path for path in files.paths(f"{PATH}/log") if path.endswith(".log"))


def test_a_second_torn_write_after_a_start_whose_sync_has_failed():
    files, body = MemoryFiles(), Random(1).randbytes
    log = opened(files).log
    log.append([accepted(1, body(2000))])
    log.sync()
    log.append([accepted(2, body(2000))])
    crash_keeping(files, last_segment(files), 1500)
    files.fail("fdatasync", 1, errno.EIO)
    with pytest.raises(LogIOError):
        opened(files)

    files.kill()
    opened(files).log.append([accepted(2, body(2000), round_=2)])
    crash_keeping(files, last_segment(files), 45)
    assert list(opened(files, repair=True).recovered.slots) == [1]


def run_until_a_fault(files, random, round_, synced):
    """Starts on the disk and votes, until a sync fails or the process ends."""
    directory = opened(files)
    assert {slot: directory.recovered.slots[slot].entry for slot in synced} == synced
    for _ in range(random.randint(1, 3)):
        first = len(synced) + 1
        slots = range(first, first + random.randint(1, 3))
        votes = [accepted(slot, random.randbytes(random.choice((10, 600, 2000))), round_) for slot in slots]
        directory.log.append(votes)
        if random.random() < 0.6:
            return
        directory.log.sync()
        synced.update({vote.slot: vote.entry for vote in votes})
    directory.close()


def lose_power(files, random):
    """Most writes are followed by zeros, so a tear at a random byte would rarely hit a record."""
    if random.random() < 0.3 or not any(path.endswith(".log") for path in files.paths(PATH)):
        files.crash(random)
    else:
        crash_keeping(files, last_segment(files), random.randrange(random.choice((64, 600, 3000))))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(30))
def test_every_start_finds_the_synced_votes(seed):
    files, random, synced = MemoryFiles(), Random(seed), {}
    for round_ in range(1, 25):
        if random.random() < 0.4:
            call = random.choice(("fdatasync", "fdatasync", "fdatasync", "sync_directory", "pwrite"))
            files.fail(call, random.choice((1, 1, 1, 1, 2, 3, 4, 5)), errno.EIO)
        if random.random() < 0.1:
            files.power_off_after(random.randrange(20))
        try:
            run_until_a_fault(files, random, round_, synced)
            loses_power = random.random() < 0.8
        except LogIOError:
            loses_power = random.random() < 0.2
        except PowerLost:
            loses_power = True
        files.forget_failures()
        files.power_off_after(None)
        if loses_power:
            lose_power(files, random)
        else:
            files.kill()
