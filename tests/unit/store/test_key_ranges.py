from random import Random

from paxos_rsm.store.key_ranges import ALL_FROM, covers, joined, prefix_end, prefix_of, span


def test_the_range_of_a_prefix_has_all_keys_that_begin_with_it_and_no_others():
    rnd = Random(1)
    for _ in range(500):
        prefix, key = (
            bytes(rnd.choices(b"\0ab\xfe\xff", k=rnd.randint(*sizes))) for sizes in ((1, 4), (0, 6))
        )
        end = prefix_end(prefix)
        assert key.startswith(prefix) == (key >= prefix and (end == ALL_FROM or key < end)), (prefix, key)
        assert prefix_of(prefix, end) == prefix


def test_prefix_of_returns_the_prefix_of_a_prefix_range_or_none():
    for key, range_end, prefix in (
        (b"a/", b"a0", b"a/"),
        (b"a\xff", b"b", b"a\xff"),
        (b"\xff\xff", b"\0", b"\xff\xff"),
        (b"\0", b"\0", b""),
        (b"\0", b"\1", b"\0"),
        (b"a", b"", None),
        (b"a", b"\0", None),
        (b"a", b"c", None),
        (b"ab", b"b", None),
        (b"a\xff", b"a\xff\0", None),
        (b"b", b"a", None),
    ):
        assert prefix_of(key, range_end) == prefix, (key, range_end)


def test_joined_spans_cover_what_each_of_them_covers():
    """Compares them with a model that looks at each key of a small space."""
    rnd = Random(5)
    keys = [bytes((each,)) for each in b"abcdefgh"]
    for _ in range(400):
        ranges = [(rnd.choice(keys), rnd.choice((*keys, b"", ALL_FROM))) for _ in range(rnd.randrange(6))]
        spans = [span(*each) for each in ranges]
        first, last = sorted(rnd.sample(keys, 2))
        # Between two of the keys there are only keys that the same ranges cover, except for ranges of one key.
        found = joined([each for each, (_, end) in zip(spans, ranges, strict=True) if end])
        covered = {key for key in keys for start, end in spans if start <= key and (end is None or key < end)}
        whole = {key for key in keys for start, end in found if start <= key and (end is None or key < end)}
        assert covers(found, (first, last)) == all(key in whole for key in keys if first <= key < last), (
            ranges
        )
        assert all(covers(joined(spans), span(key)) == (key in covered) for key in keys), ranges
