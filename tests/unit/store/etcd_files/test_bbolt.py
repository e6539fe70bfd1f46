"""Files of bbolt: what one writes, the other reads. tests/etcd/test_moving.py lets etcd's tools read them."""

from random import Random
from struct import pack_into

import pytest

from paxos_rsm.store.etcd_files.bbolt import (
    BUCKET,
    IS_LEAF,
    LEAF,
    PAGE,
    PAGE_BYTES,
    Database,
    Plan,
    Writer,
    is_database,
)
from tests.support.databases import opened
from tests.support.forms import short_or_long


def written(buckets, batch=lambda: 100):
    """Returns a bbolt file with these buckets. ``batch`` returns the number of items in the next batch."""
    plans = {name: Plan() for name in buckets}
    for name, items in buckets.items():
        plans[name].add((key, len(value)) for key, value in items)

    def batches(items):
        start = 0
        while start < len(items):
            end = start + batch()
            yield items[start:end]
            start = end

    writer = Writer(plans)
    data = b"".join(writer.pages({name: batches(items) for name, items in buckets.items()}))
    assert len(data) == writer.bytes
    return data


def read(data):
    """Returns the items of each bucket of a bbolt file."""
    database = opened(data)
    return {name: [item for items in database.items(name) for item in items] for name in database.buckets}


def random_buckets(random):
    """Returns up to five buckets with sorted random items of various sizes."""
    buckets = {}
    for number in range(random.randint(0, 5)):
        key_bytes, value_bytes = random.choice([(3, 10), (20, 100), (20, 0), (5_000, 9_000)])
        count = random.choice([0, 1, 5, 300, 3_000 if key_bytes < 100 else 50])
        keys = sorted({random.randbytes(random.randint(1, key_bytes)) for _ in range(count)})
        buckets[b"bucket%d" % number] = [
            (key, random.randbytes(random.randint(0, value_bytes))) for key in keys
        ]
    return buckets


@pytest.mark.slow
def test_random_buckets_survive_a_round_trip():
    for seed in range(short_or_long(60, 1_000)):
        random = Random(seed)
        buckets = random_buckets(random)
        data = written(buckets, lambda random=random: random.randint(0, 50))
        assert is_database(data)
        assert read(data) == buckets, f"seed {seed}"


def test_an_inline_bucket_is_read():
    """bbolt stores a small bucket inside its parent's page. Our writer does not, so the test builds that page."""
    items = [(b"key", b"value"), (b"other", b"")]
    inline = bytearray(written({b"b": items})[4 * PAGE_BYTES :][:100])
    pack_into("<Q", inline, 0, 0)  # such a page has no number
    data = bytearray(written({b"b": items}))
    root = 3 * PAGE_BYTES
    value = BUCKET.pack(0, 0) + inline
    page = PAGE.pack(3, IS_LEAF, 1, 0) + LEAF.pack(1, LEAF.size, 1, len(value)) + b"b" + value
    data[root : root + len(page)] = page
    assert read(bytes(data)) == {b"b": items}


def test_one_torn_meta_page_is_tolerated_and_two_are_refused():
    buckets = {b"b": [(b"key", b"value")]}
    data = written(buckets)
    for page in (0, 1):
        torn = bytearray(data)
        torn[page * PAGE_BYTES + 40] ^= 1
        assert read(bytes(torn)) == buckets
        torn[(1 - page) * PAGE_BYTES + 40] ^= 1
        with pytest.raises(ValueError, match="neither of its first two pages"):
            read(bytes(torn))


def test_a_file_that_was_cut_anywhere_is_refused():
    data = written({b"b": [(b"%05d" % number, b"v" * 50) for number in range(2_000)]})
    for end in (*range(0, len(data), PAGE_BYTES), len(data) - 1):
        with pytest.raises(ValueError):
            read(data[:end])


@pytest.mark.slow
def test_a_page_overwritten_by_its_neighbour_is_detected():
    """Without a checksum of the file, a change may stay unnoticed only in keys and values."""
    buckets = {b"a": [(b"%05d" % number, b"v" * 50) for number in range(2_000)], b"z": [(b"a", b"1")]}
    data = written(buckets)
    pages = len(data) // PAGE_BYTES
    for page in range(3, pages):
        for other in (page - 1, (page + 1) % pages):
            moved = bytearray(data)
            moved[page * PAGE_BYTES :][:PAGE_BYTES] = b""
            start, end = page * PAGE_BYTES, (page + 1) * PAGE_BYTES
            moved[start:end] = data[other * PAGE_BYTES : (other + 1) * PAGE_BYTES]
            with pytest.raises(ValueError):
                read(bytes(moved))


def test_a_cycle_of_pages_is_refused():
    data = bytearray(written({b"b": [(b"%05d" % number, b"v" * 50) for number in range(2_000)]}))
    root = len(data) - PAGE_BYTES
    # The first child of the bucket's root page becomes that page itself.
    data[root + PAGE.size + 8 : root + PAGE.size + 16] = (len(data) // PAGE_BYTES - 1).to_bytes(8, "little")
    with pytest.raises(ValueError, match="does not belong to its bucket"):
        read(bytes(data))


def test_items_other_than_the_planned_ones_are_refused():
    plan = Plan()
    plan.add([(b"key", 5_000)])
    for items in ([], [(b"key", b"short")]):
        with pytest.raises(ValueError, match="not those that were planned"):
            list(Writer({b"b": plan}).pages({b"b": [items]}))


def test_something_else_is_no_database():
    for data in (b"", b"SQLite format 3\0", bytes(10_000)):
        assert not is_database(data)
        with pytest.raises(ValueError):
            Database(lambda length, offset, data=data: data[offset : offset + length], len(data))
