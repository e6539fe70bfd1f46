"""The work of a paged read follows the size of its range. The model's tests check the answers."""

from collections import Counter

import pytest

from paxos_rsm.store.machine import view
from paxos_rsm.store.machine.change_log import ChangeLog
from paxos_rsm.store.machine.large_range import LargeRange
from paxos_rsm.store.machine.past_counts import CHANGES_PER_LOOKUP
from paxos_rsm.store.machine.store import MultiVersionStore
from paxos_rsm.store.machine.types import DeleteRange, Put, Range, SortOrder

KEYS, LIMIT = 1_500, 10


@pytest.fixture
def work(monkeypatch):
    """Counts the lookups of old versions, and the changes that are read from the log at their relative cost."""
    counts, version_at, between = Counter(), MultiVersionStore._version_at, ChangeLog.between

    def look_up(*arguments):
        counts["lookups"] += 1
        return version_at(*arguments)

    def read_log(log, start, end):
        counts["changes"] += (end - start) / CHANGES_PER_LOOKUP
        return between(log, start, end)

    monkeypatch.setattr(MultiVersionStore, "_version_at", look_up)
    monkeypatch.setattr(ChangeLog, "between", read_log)
    monkeypatch.setattr(view, "BATCH_RECORDS", LIMIT)
    return counts


@pytest.fixture
def emptied():
    """Returns a store whose last revision has deleted all keys."""
    store = MultiVersionStore()
    for number in range(KEYS):
        store.put(Put(b"k%04d" % number))
    store.delete_range(DeleteRange(b"k", b"l"))
    return store


@pytest.mark.parametrize("order", [SortOrder.NONE, SortOrder.DESCEND])
@pytest.mark.parametrize(("keys_max", "min_mod"), [(LIMIT, 0), (LIMIT - 1, 0), (LIMIT, 1)])
@pytest.mark.parametrize("servers", [1, 3])
def test_a_scan_before_a_deletion_is_linear(emptied, work, order, keys_max, min_mod, servers):
    """Pages are small, large or filtered. With several servers, this one sees only some of them."""
    for done in range(0, KEYS, servers * LIMIT):
        bounds = (b"k", b"k%04d" % (KEYS - done)) if order else (b"k%04d" % done, b"l")
        page = Range(*bounds, LIMIT, emptied.revision - 1, order, min_mod_revision=min_mod)
        result = emptied.large_range(page, keys_max) or emptied.range(page)
        batches = result if isinstance(result, LargeRange) else [result.kvs]
        assert (sum(map(len, batches)), result.count) == (LIMIT, KEYS - done)
    assert work.total() < 4 * KEYS


def test_a_small_range_ignores_a_long_history(emptied, work):
    assert emptied.range(Range(b"k", b"k0020", LIMIT, 100)).count == 20
    assert work.total() <= 20 + LIMIT


def test_a_deleted_range_is_read_in_batches(emptied):
    assert emptied.large_range(Range(b"k", b"l", revision=emptied.revision - 1), KEYS - 1).count == KEYS
