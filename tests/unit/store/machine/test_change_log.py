"""The log of changes: positions, pages, and removal from the front."""

import random

from paxos_rsm.store.machine.change_log import ChangeLog


def record(revision):
    """Returns the record of a key that was created at this revision."""
    return (b"k%d" % revision, revision, revision, 1, b"", 0)


def log_of(*revisions):
    """Returns a change log with one record for each of these revisions."""
    log = ChangeLog()
    for revision in revisions:
        log.records.append(record(revision))
        log.freed.append(revision)
    return log


def test_a_page_has_whole_revisions_and_one_at_least():
    """A page never splits a revision, even if it then exceeds ``records_max``."""
    log = log_of(2, 3, 3, 3, 4)
    for first, records_max, expected in (
        (1, 1, [2]),
        (2, 2, [2]),
        (3, 1, [3, 3, 3]),
        (3, 9, [3, 3, 3, 4]),
        (5, 9, []),
    ):
        assert log.page(first, records_max) == [record(revision) for revision in expected]
    assert log.drop(9) == [record(revision) for revision in (2, 3, 3, 3, 4)]
    assert (log.first, log.end, len(log)) == (5, 5, 0), "more than there is cannot be dropped"


def test_what_is_dropped_moves_no_position():
    """Compares with a list that never drops anything. The run is long enough to free storage, too."""
    rnd = random.Random(1)
    log, plain = log_of(), []
    revision = first = 0
    for _ in range(300):
        for _ in range(rnd.randrange(60)):
            revision += rnd.random() < 0.7
            plain.append(record(revision))
            log.records.append(record(revision))
            log.freed.append(revision)
        count = min(rnd.randrange(60), len(plain) - first)
        assert log.drop(count) == plain[first : first + count]
        first += count
        assert (log.first, log.end, len(log)) == (first, len(plain), len(plain) - first)
        start = rnd.randint(first, len(plain))
        assert log.between(start, log.end, 3) == plain[start::3]
        assert log.freed_between(first, start) == sum(each[2] for each in plain[first:start])
        at = rnd.randint(0, revision)
        assert log.after(at) == max(first, sum(each[2] <= at for each in plain))
    assert len(log.records) < len(plain), "the placeholders of dropped records were never removed"
