"""Sorts, filters, pages of the past, and invalid records. The model shows the rest of etcd's rules (tests/model)."""

import random

import pytest

from paxos_rsm.machines.kv.leases import Leases
from paxos_rsm.machines.kv.store import MultiVersionStore
from paxos_rsm.machines.kv.types import (
    Compact,
    DeleteRange,
    KvRangeResult,
    Put,
    Range,
    SortOrder,
    SortTarget,
)
from paxos_rsm.util.key_ranges import ALL_FROM
from tests.raised import raised

ALL = Range(b"\0", ALL_FROM)


@pytest.fixture
def store():
    return MultiVersionStore()


def keys(result):
    return b"".join(kv.key for kv in result.kvs)


def fill(store, *pairs):
    for key, value in pairs:
        store.put(Put(key, value))


@pytest.fixture
def five(store):
    """Returns a store with the keys a to e. Their versions are 1, 3, 1, 2, 1, and their values sort in reverse."""
    fill(store, (b"c", b"3"), (b"b", b"-"), (b"a", b"5"), (b"b", b"-"), (b"e", b"1"), (b"d", b"-"))
    fill(store, (b"d", b"2"), (b"b", b"4"))
    return store


@pytest.mark.parametrize(
    ("target", "ascending", "descending"),
    [
        (SortTarget.KEY, b"abcde", b"edcba"),
        (SortTarget.VERSION, b"acedb", b"bdace"),  # ties are sorted by key in both orders
        (SortTarget.CREATE, b"cbaed", b"deabc"),
        (SortTarget.MOD, b"caedb", b"bdeac"),
        (SortTarget.VALUE, b"edcba", b"abcde"),
    ],
)
def test_sorts(five, target, ascending, descending):
    command = ALL._replace(sort_target=target)
    for order, expected in [
        (SortOrder.ASCEND, ascending),
        (SortOrder.DESCEND, descending),
        (SortOrder.NONE, ascending),  # as in etcd: ascending if a target is given
    ]:
        assert keys(five.range(command._replace(sort_order=order))) == expected
        # The store sorts, then applies the limit. Without an order, etcd sorts only the first limit + 1 keys that it
        # finds.
        cut = five.range(command._replace(sort_order=order, limit=2, keys_only=True))
        sorted_ = expected if order else bytes(each for each in expected if each in b"abc")
        assert (keys(cut), cut.count, cut.more) == (sorted_[:2], 5, True)


def test_filters_on_revisions(five):
    for filters, expected in (
        ({"min_mod_revision": 6}, b"bde"),
        ({"max_mod_revision": 6}, b"ace"),
        ({"min_mod_revision": 6, "max_mod_revision": 8}, b"de"),
        ({"min_create_revision": 4}, b"ade"),
        ({"max_create_revision": 4}, b"abc"),
        ({"min_create_revision": 5, "max_mod_revision": 6}, b"e"),
    ):
        for limit, found in ((0, expected), (1, expected[:1])):
            result = five.range(ALL._replace(**filters, limit=limit))
            # The count ignores the filters.
            assert (keys(result), result.more, result.count) == (found, found != expected, 5), filters
    assert five.range(Range(b"c", max_mod_revision=1)) == KvRangeResult(9, (), False, 1)


def test_pages_of_the_past_are_what_was_there_and_count_all_of_it(store):
    rnd = random.Random(5)
    for _ in range(300):
        key = b"k%02d" % rnd.randrange(40)
        if rnd.random() < 0.3:
            store.delete_range(DeleteRange(key, rnd.choice([b"", key + b"5"])))
        else:
            fill(store, (key, b"v"))
    store.compact(Compact(60))
    for _ in range(300):
        at = rnd.randint(60, store.revision)
        bounds = rnd.choice([(b"k", b"l"), (b"k1", b"k3"), (b"k07", b""), (b"k2", ALL_FROM)])
        whole = store.range(Range(*bounds, revision=at))
        limit = rnd.randint(1, 20)
        page = store.range(Range(*bounds, limit=limit, revision=at))
        assert page == KvRangeResult(store.revision, whole.kvs[:limit], len(whole.kvs) > limit, whole.count)


def test_what_the_compacted_revision_has_written_can_still_be_listed(store):
    fill(store, (b"a", b"1"), (b"b", b"2"), (b"a", b"3"))
    store.compact(Compact(3))
    assert store.written_at(3) == [(b"b", 3, 3, 1, b"2", 0)]


def test_records_that_cannot_be_a_store_are_refused():
    a1, a2 = (b"a", 2, 2, 1, b"", 0), (b"a", 2, 3, 2, b"", 0)
    for why, base, log in (
        ("a deletion below the compaction", [(b"a", 0, 2, 0, b"", 0)], []),
        ("a base above it", [a2], []),
        ("twice the same", [a1, a1], []),
        ("a log below it", [a1], [a1]),
        ("a version is missing", [a1], [(b"a", 2, 3, 3, b"", 0)]),
        ("ahead of the store", [a1], [a2, (b"a", 2, 5, 3, b"", 0)]),
        ("out of order", [a1], [(b"a", 2, 4, 2, b"", 0), (b"b", 3, 3, 1, b"", 0)]),
        ("deleted but did not exist", [], [(b"a", 0, 3, 0, b"", 0)]),
    ):
        assert raised(ValueError, MultiVersionStore.from_view, 4, 2, Leases(), base, log), why
