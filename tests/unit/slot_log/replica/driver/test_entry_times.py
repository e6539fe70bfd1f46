"""Where the time of an entry went, according to the recorded times of turns.

``parts`` splits the time from ``began_at`` to ``until`` into queue, disk and quorum.
"""

import pytest

from paxos_rsm.slot_log.replica.driver.entry_times import KEPT, EntryTimes


@pytest.fixture
def times():
    """Slot 4 was written at 10 and durable at 12; slots 5 and 6 at 13 and 16."""
    times = EntryTimes()
    times.written(10, 1, 4)
    times.durable(12, 1)
    times.written(13, 2, 6)
    times.durable(16, 2)
    return times


@pytest.mark.parametrize(
    ("slot", "began_at", "until", "parts"),
    [
        (4, 9, 15, (1, 2, 3)),
        (5, 9, 20, (4, 3, 4)),
        (6, 9, 14, (4, 0, 1)),  # the others decided it without this disk
        (4, 11, 15, (0, 1, 3)),  # a repeated frame, whose first copy was on its way
        (7, 9, 30, (21, 0, 0)),  # in a snapshot from another server, so never written here
    ],
)
def test_the_time_of_a_decided_entry_is_split(times, slot, began_at, until, parts):
    assert tuple(times.parts(slot, began_at, until, is_decided=True).values()) == parts


def test_an_undecided_entry_shows_what_it_waits_for(times):
    times.written(20, 3, 7)
    assert times.parts(7, 19, 25, is_decided=False) == {"queue": 1, "disk": 5, "quorum": 0}
    times.durable(21, 3)
    assert times.parts(7, 19, 25, is_decided=False) == {"queue": 1, "disk": 1, "quorum": 4}
    assert times.parts(8, 19, 25, is_decided=False) == {"queue": 6, "disk": 0, "quorum": 0}


def test_only_the_newest_times_are_kept(times):
    for at in range(20, 20 + 2 * KEPT):
        times.written(at, at, at)
        times.durable(at + 0.5, at)
    assert times.parts(at, at - 1, at + 1, is_decided=True) == {"queue": 1, "disk": 0.5, "quorum": 0.5}
    assert len(times._written) == len(times._durable) == KEPT
