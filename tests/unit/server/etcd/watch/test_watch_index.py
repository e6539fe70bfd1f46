"""Finds the watches of a key. Compares every kind of range with the definition."""

from random import Random

import pytest

from paxos_rsm.server.etcd.watch.watch_index import WatchIndex


def holds(key, start, end):
    """Whether a range contains a key, by etcd's definition."""
    if not end:
        return key == start
    return start <= key and (end == b"\0" or key < end)


def found(index, key):
    """Returns the sorted watches that the index finds for a key."""
    return sorted(watch for group in index.groups(key) for watch in group)


def test_a_key_finds_the_watches_whose_range_holds_it():
    rng = Random(1)

    def key():
        return bytes(rng.choices(b"\x00a\xfe\xff", k=rng.randint(1, 3)))

    for _ in range(500):
        ranges = [(key(), rng.choice((b"", b"\0", key()))) for _ in range(rng.randint(0, 8))]
        keys = [key() for _ in range(rng.randint(1, 8))]
        index = WatchIndex()
        for number, (start, end) in enumerate(ranges):
            index.add(number, start, end)
        assert len(index) == len(ranges)
        assert sorted(index) == list(range(len(ranges)))
        # Removing a watch keeps the others. At the end the index is empty.
        for first in range(len(ranges) + 1):
            for each in keys:
                left = [n for n, (start, end) in enumerate(ranges) if n >= first and holds(each, start, end)]
                assert found(index, each) == left
            if first < len(ranges):
                index.discard(first, *ranges[first])
        assert (len(index), index._exact, index._prefixes, index._ranges) == (0, {}, {}, {})


def test_equal_ranges_are_one_group():
    index = WatchIndex()
    for number in range(100):
        index.add(number, b"k", b"")
        index.add(100 + number, b"k", b"l")
        index.add(200 + number, b"a", b"z")
    assert [len(group) for group in index.groups(b"k")] == [100, 100, 100]
    assert index.groups(b"zz") == []


def test_discarding_an_unknown_watch_raises_key_error():
    index = WatchIndex()
    for range_end in (b"", b"b", b"c"):
        with pytest.raises(KeyError):
            index.discard(1, b"a", range_end)


@pytest.mark.parametrize("end", [b"k%04d-z", b"m%04d", b"\0"], ids=["disjoint", "overlapping", "open"])
def test_a_key_is_compared_with_few_of_many_ranges(end):
    class Key(bytes):
        comparisons = 0

        def __lt__(self, other):
            Key.comparisons += 1
            return bytes(self) < other

    index = WatchIndex()
    ranges = {number: (b"k%04d" % number, end.replace(b"%04d", b"%04d" % number)) for number in range(2_000)}
    for number, bounds in ranges.items():
        index.add(number, *bounds)
    for number in Random(1).sample(range(2_000), 500):
        index.discard(number, *ranges.pop(number))
    for key in (b"a", b"k0003", b"k1000-a", b"k1999", b"m1995", b"z"):
        Key.comparisons = 0
        expected = [number for number, bounds in ranges.items() if holds(key, *bounds)]
        assert found(index, Key(key)) == expected
        assert 0 < Key.comparisons < 300 + 4 * len(expected)
