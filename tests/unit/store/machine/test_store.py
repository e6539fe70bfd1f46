"""Sorting, filters, reads of old revisions, and invalid records.

tests/campaigns/model covers the rest of etcd's rules.
"""

import random

import pytest

from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.leases import Leases
from paxos_rsm.store.machine.records import deletion
from paxos_rsm.store.machine.store import MultiVersionStore
from paxos_rsm.store.machine.types import (
    Compact,
    DeleteRange,
    KeyVersion,
    KvRangeResult,
    Put,
    Range,
    SortOrder,
    SortTarget,
)

ALL_KEYS = Range(b"\0", ALL_FROM)


def keys(result):
    """Returns the one-letter keys of a result as one string."""
    return b"".join(kv.key for kv in result.kvs).decode()


@pytest.fixture
def store():
    """A store at revision 9 with five keys.

    key  created  modified  version  value
    a    4        4         1        5
    b    3        9         3        4
    c    2        2         1        3
    d    7        8         2        2
    e    6        6         1        1
    """
    store = MultiVersionStore()
    for write in ("c=3", "b=-", "a=5", "b=-", "e=1", "d=-", "d=2", "b=4"):  # revisions 2 to 9
        key, value = write.encode().split(b"=")
        store.put(Put(key, value))
    return store


SORTED_KEYS = pytest.mark.parametrize(
    ("target", "ascending", "descending"),
    [
        (SortTarget.KEY, "abcde", "edcba"),
        (SortTarget.VERSION, "acedb", "bdace"),  # ties are sorted by key in both orders
        (SortTarget.CREATE, "cbaed", "deabc"),
        (SortTarget.MOD, "caedb", "bdeac"),
        (SortTarget.VALUE, "edcba", "abcde"),
    ],
)


@SORTED_KEYS
def test_a_range_is_sorted_by_its_target(store, target, ascending, descending):
    command = ALL_KEYS._replace(sort_target=target)

    assert keys(store.range(command._replace(sort_order=SortOrder.ASCEND))) == ascending
    assert keys(store.range(command._replace(sort_order=SortOrder.DESCEND))) == descending
    assert keys(store.range(command._replace(sort_order=SortOrder.NONE))) == ascending  # as in etcd


@SORTED_KEYS
def test_the_limit_applies_after_sorting(store, target, ascending, descending):
    command = ALL_KEYS._replace(sort_target=target, limit=2, keys_only=True)

    lowest = store.range(command._replace(sort_order=SortOrder.ASCEND))
    highest = store.range(command._replace(sort_order=SortOrder.DESCEND))

    assert (keys(lowest), lowest.count, lowest.more) == (ascending[:2], 5, True)
    assert (keys(highest), highest.count, highest.more) == (descending[:2], 5, True)


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        (SortTarget.KEY, "ab"),
        (SortTarget.VERSION, "ac"),
        (SortTarget.CREATE, "cb"),
        (SortTarget.MOD, "ca"),
        (SortTarget.VALUE, "cb"),
    ],
)
def test_a_limit_without_a_sort_order_sorts_only_the_first_keys(store, target, expected):
    """As in etcd, only the first ``limit + 1`` keys are sorted: a, b and c."""
    result = store.range(ALL_KEYS._replace(sort_target=target, limit=2, keys_only=True))

    assert (keys(result), result.count, result.more) == (expected, 5, True)


@pytest.mark.parametrize(
    ("filters", "expected"),
    [
        ({"min_mod_revision": 6}, "bde"),
        ({"max_mod_revision": 6}, "ace"),
        ({"min_mod_revision": 6, "max_mod_revision": 8}, "de"),
        ({"min_create_revision": 4}, "ade"),
        ({"max_create_revision": 4}, "abc"),
        ({"min_create_revision": 5, "max_mod_revision": 6}, "e"),
    ],
)
def test_filters_on_revisions_select_the_keys_but_do_not_change_the_count(store, filters, expected):
    unlimited = store.range(ALL_KEYS._replace(**filters))
    first_only = store.range(ALL_KEYS._replace(**filters, limit=1))

    assert (keys(unlimited), unlimited.more, unlimited.count) == (expected, False, 5)
    assert (keys(first_only), first_only.more, first_only.count) == (expected[0], len(expected) > 1, 5)


def test_a_single_key_that_a_filter_excludes_is_still_counted(store):
    result = store.range(Range(b"c", max_mod_revision=1))

    assert result == KvRangeResult(revision=9, kvs=(), more=False, count=1)


def test_a_limited_read_of_an_old_revision_is_the_beginning_of_the_unlimited_one():
    # A random history of puts and deletions, compacted at revision 60.
    store, rnd = MultiVersionStore(), random.Random(5)
    for _ in range(300):
        key = b"k%02d" % rnd.randrange(40)
        if rnd.random() < 0.3:
            store.delete_range(DeleteRange(key, range_end=rnd.choice([b"", key + b"5"])))
        else:
            store.put(Put(key, b"v"))
    store.compact(Compact(60))

    for _ in range(300):
        revision = rnd.randint(60, store.revision)
        key, range_end = rnd.choice([(b"k", b"l"), (b"k1", b"k3"), (b"k07", b""), (b"k2", ALL_FROM)])
        limit = rnd.randint(1, 20)

        whole = store.range(Range(key, range_end, revision=revision))
        page = store.range(Range(key, range_end, revision=revision, limit=limit))

        assert page == KvRangeResult(store.revision, whole.kvs[:limit], len(whole.kvs) > limit, whole.count)


def test_the_writes_of_the_compacted_revision_can_still_be_listed():
    store = MultiVersionStore()
    store.put(Put(b"a", b"1"))  # revision 2
    store.put(Put(b"b", b"2"))  # revision 3
    store.put(Put(b"a", b"3"))  # revision 4

    store.compact(Compact(3))

    assert store.written_at(3) == [KeyVersion(b"b", create_revision=3, mod_revision=3, version=1, value=b"2")]


def put(key, created, modified, version):
    return key, created, modified, version, b"", 0


A_AT_2, A_AT_3 = put(b"a", created=2, modified=2, version=1), put(b"a", created=2, modified=3, version=2)


@pytest.mark.parametrize(
    ("base", "log"),
    [
        pytest.param([deletion(b"a", 2)], [], id="a deletion in the base"),
        pytest.param([A_AT_3], [], id="a base record after the compaction"),
        pytest.param([A_AT_2, A_AT_2], [], id="a key twice in the base"),
        pytest.param([A_AT_2], [A_AT_2], id="a log record before the compaction"),
        pytest.param([A_AT_2], [put(b"a", 2, 3, version=3)], id="a missing version"),
        pytest.param([A_AT_2], [A_AT_3, put(b"a", 2, 5, version=3)], id="a record ahead of the store"),
        pytest.param([A_AT_2], [put(b"a", 2, 4, version=2), put(b"b", 3, 3, version=1)], id="out of order"),
        pytest.param([], [deletion(b"a", 3)], id="a deletion of a key that does not exist"),
    ],
)
def test_a_store_is_not_built_from_inconsistent_records(base, log):
    """``base`` has the versions as of the compaction, and ``log`` the changes after it."""
    with pytest.raises(ValueError, match="key"):
        MultiVersionStore.from_view(revision=4, compacted_revision=2, leases=Leases(), base=base, log=log)
