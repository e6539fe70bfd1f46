"""A sorted range gives the answers that sorting all keys would give, and reads few of them."""

import random
from itertools import pairwise

import pytest

from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine import sorted_ranges
from paxos_rsm.store.machine.large_range import LARGE_KEYS
from paxos_rsm.store.machine.selection import selected
from paxos_rsm.store.machine.store import MultiVersionStore
from paxos_rsm.store.machine.types import Compact, DeleteRange, Put, Range, SortOrder, SortTarget
from tests.support.forms import short_or_long
from tests.unit.store.machine.invariants import require_invariants

ASCEND, DESCEND = SortOrder.ASCEND, SortOrder.DESCEND


class CountingStore(MultiVersionStore):
    """Counts the records that ranges visit."""

    __slots__ = ("visited",)

    def __init__(self):
        super().__init__()
        self.visited = 0

    def scan(self, key, range_end, **more):
        for record in super().scan(key, range_end, **more):
            self.visited += 1
            yield record

    def get(self, key):
        self.visited += 1
        return super().get(key)


def oldest(prefix=b"q/", **more):
    """Returns the request for the first created key under a prefix."""
    return Range(prefix, prefix[:-1] + b"0", 1, sort_order=ASCEND, sort_target=SortTarget.CREATE, **more)


def newest(**more):
    """Returns the request for the last created key under a prefix."""
    return oldest(**more)._replace(sort_order=DESCEND)


def sorted_now(store, command):
    """Returns the answer that needs no sorted range."""
    return selected(command, store.revision, list(store.scan(command.key, command.range_end)))


# ---- the same answers --------------------------------------------------------------------------------------------


def drawn_range(rnd, revision):
    """Returns a random range request with a limit, a sort order and filters."""
    filters = [rnd.choice([0, 0, 0, revision - rnd.randrange(12), -1]) for _ in range(4)]
    if rnd.random() < 0.7:  # mostly only on one field, as in locks
        start = rnd.choice([0, 2])
        filters[start : start + 2] = 0, 0
    return Range(
        rnd.choice([b"a", b"b", b"\0"]),
        rnd.choice([b"c", b"d", ALL_FROM]),
        rnd.choice([1, 1, 1, 2, 3, 50]),
        sort_order=rnd.choice([ASCEND, DESCEND, DESCEND, SortOrder.NONE]),
        sort_target=rnd.choice(list(SortTarget)),
        keys_only=rnd.random() < 0.2,
        min_mod_revision=filters[0],
        max_mod_revision=filters[1],
        min_create_revision=filters[2],
        max_create_revision=filters[3],
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(short_or_long(5, 20)))
def test_every_answer_is_that_of_a_sort(monkeypatch, seed):
    monkeypatch.setattr(sorted_ranges, "KEYS_PER_RESULT", 0)
    monkeypatch.setattr(sorted_ranges, "KEYS_KEPT_MAX", 60)
    monkeypatch.setattr(MultiVersionStore, "deleted_at_once_max", 3)
    rnd, store, used = random.Random(seed), MultiVersionStore(), 0
    for _ in range(1_500):
        key = b"%c%d" % (rnd.choice(b"abc"), rnd.randrange(8))
        what = rnd.random()
        if what < 0.3:
            revision = store.revision + 1
            for written in {key, b"%c%d" % (rnd.choice(b"abc"), rnd.randrange(8))}:  # a transaction
                store.put(Put(written, rnd.choice([b"x", b"y", b""])), revision)
        elif what < 0.4:
            store.delete_range(DeleteRange(key, rnd.choice([b"", b"", b"", b"b", ALL_FROM])))
        elif what < 0.42 and store.revision > store.compacted_revision:
            store.compact(Compact(rnd.randint(max(1, store.compacted_revision + 1), store.revision)))
        elif what < 0.5:
            store.tidy(rnd.randrange(5))
        else:
            command = drawn_range(rnd, store.revision)
            used += sorted_ranges.is_sortable(command)
            assert store.range(command) == sorted_now(store, command), command
    assert used > 100
    while store.tidy(100):
        pass
    require_invariants(store)


# ---- the work ----------------------------------------------------------------------------------------------------


@pytest.fixture(params=[1_000, 4_000])
def queue(request):
    """Returns a store with a queue of keys among others, of which none is the first or the last by name."""
    store = CountingStore()
    for number in range(request.param):
        store.put(Put(b"q/%06d" % (number * 7919 % 1_000_003)))
        store.put(Put(b"other"))
    return store


def test_joining_a_lock_queue_visits_few_keys_however_long_it_is(queue):
    assert queue.range(oldest()).kvs[0].create_revision == 2
    queue.visited = 0
    for number in range(100):
        queue.put(Put(b"q/new%d" % number))
        queue.put(Put(b"q/new%d" % number, b"other value"))
        revision = queue.range(Range(b"q/new%d" % number)).kvs[0].create_revision
        assert queue.range(oldest()).kvs[0].create_revision == 2
        before = queue.range(newest(max_create_revision=revision - 1)).kvs[0]
        assert before.create_revision == (revision - 2)
    assert queue.visited <= 200


def test_a_woken_waiter_visits_few_keys(queue):
    keys = [kv.key for kv in sorted(queue.range(Range(b"q/", b"q0")).kvs, key=lambda kv: kv.create_revision)]
    queue.range(oldest())
    queue.visited = 0
    for key, following in pairwise(keys[:101]):
        queue.delete_range(DeleteRange(key))
        revision = queue.range(Range(following)).kvs[0].create_revision
        assert queue.range(newest(max_create_revision=revision - 1)).kvs == ()
        assert queue.range(oldest()).kvs[0].key == following
    assert queue.visited <= 200


def test_the_last_key_is_found_without_the_others(queue):
    queue.visited = 0
    last = queue.range(Range(b"q/", b"q0", 2, sort_order=DESCEND))
    assert [kv.key for kv in last.kvs] == [kv.key for kv in queue.range(Range(b"q/", b"q0")).kvs[:-3:-1]]
    assert last == sorted_now(queue, Range(b"q/", b"q0", 2, sort_order=DESCEND))


def test_a_query_needs_no_batches_unless_too_many_keys_are_new_to_it(monkeypatch):
    store = MultiVersionStore()
    for number in range(LARGE_KEYS + 10):
        store.put(Put(b"q/%d" % number))
    assert store.large_range(oldest()) is None
    monkeypatch.setattr(sorted_ranges, "KEYS_SORTED_MAX", LARGE_KEYS)
    assert store.large_range(oldest()) is None
    assert store.large_range(newest()) is None
    assert store.large_range(newest()._replace(sort_target=SortTarget.MOD)) is not None
    # Older revisions are not sorted.
    assert store.large_range(oldest(revision=store.revision - 1)) is not None


def test_the_least_recently_used_range_is_evicted(monkeypatch):
    monkeypatch.setattr(sorted_ranges, "KEYS_KEPT_MAX", 250)
    store = CountingStore()
    for number in range(100):
        for prefix in (b"a/", b"b/", b"c/"):
            store.put(Put(prefix + b"%d" % number))
    visited = []
    for prefix in (b"a/", b"b/", b"a/", b"c/", b"a/", b"b/"):
        store.visited = 0
        assert store.range(oldest(prefix)).kvs[0].key == prefix + b"0"
        visited.append(store.visited)
    assert visited == [100, 100, 0, 100, 0, 100]
