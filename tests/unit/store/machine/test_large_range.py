"""A large range is read in steps. Writes between the steps do not change the result."""

import random

import pytest

from paxos_rsm.store.codec import KvCodec, encode_command
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.large_range import LARGE_KEYS, LargeRange, LargeTxn
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import (
    Compact,
    DeleteRange,
    KvRangeResult,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from paxos_rsm.v1 import kv_pb2 as pb

KEYS = 3 * LARGE_KEYS


@pytest.fixture(scope="module")
def machine():
    """Returns a machine in which some keys were overwritten, deleted or created again."""
    made, chance = KeyValueMachine(KvCodec()), random.Random(1)
    for number in range(KEYS):
        made.execute(Put(b"%06d" % number, b"v%d" % number))
    for _ in range(KEYS // 2):
        key = b"%06d" % chance.randrange(KEYS)
        made.execute(chance.choice([Put(key, b"again"), DeleteRange(key)]))
    return made


RANGES = {
    "all": Range(b"\0", ALL_FROM),
    "a part": Range(b"000100", b"005000"),
    "keys": Range(b"\0", ALL_FROM, keys_only=True),
    "a limit": Range(b"\0", ALL_FROM, limit=LARGE_KEYS + 700),
    "a limit beyond the end": Range(b"\0", ALL_FROM, limit=KEYS),
    "an older revision": Range(b"\0", ALL_FROM, revision=KEYS - 100),
    "an older revision and a limit": Range(b"\0", ALL_FROM, limit=LARGE_KEYS + 1, revision=KEYS + 100),
    "backwards": Range(b"\0", ALL_FROM, sort_order=SortOrder.DESCEND),
    "by version": Range(b"\0", ALL_FROM, sort_order=SortOrder.DESCEND, sort_target=SortTarget.VERSION),
    "the last written": Range(
        b"\0", ALL_FROM, limit=300, sort_order=SortOrder.DESCEND, sort_target=SortTarget.MOD, keys_only=True
    ),
    "the first keys, by value": Range(b"\0", ALL_FROM, limit=2_500, sort_target=SortTarget.VALUE),
    "some revisions": Range(b"\0", ALL_FROM, min_mod_revision=KEYS, max_create_revision=KEYS),
    "a limit on some revisions": Range(b"\0", ALL_FROM, limit=900, min_mod_revision=KEYS - 5),
}


@pytest.mark.parametrize("command", RANGES.values(), ids=RANGES)
def test_a_large_range_ignores_writes_between_its_batches(machine, command):
    at_once = machine.read(command)
    large = machine.begin_read(command)
    assert isinstance(at_once, KvRangeResult)
    assert isinstance(large, LargeRange)
    kvs, batches = [], 0
    for batch in large:
        kvs += batch
        batches += 1
        machine.execute(Put(b"%06d" % (batches * 400), b"written meanwhile"))
        machine.execute(DeleteRange(b"%06d" % (batches * 400 + 200)))
    assert KvRangeResult(large.revision, tuple(kvs), large.more, large.count) == at_once
    assert batches > 3


def test_a_large_range_outlives_a_compaction(machine):
    command = Range(b"\0", ALL_FROM)
    at_once, large = machine.read(command), machine.begin_read(command)
    assert isinstance(at_once, KvRangeResult)
    assert isinstance(large, LargeRange)

    batches = iter(large)
    kvs = list(next(batches))
    machine.execute(DeleteRange(b"\0", ALL_FROM))
    machine.execute(Compact(machine.revision))
    while machine.tidy(KEYS):
        pass
    for batch in batches:
        kvs += batch
    assert tuple(kvs) == at_once.kvs

    while machine.tidy(KEYS):
        pass
    assert machine.digest()

    for number in range(KEYS):
        machine.execute(Put(b"%06d" % number, b"back"))


def test_small_and_invalid_ranges_are_read_at_once(machine):
    for command in (
        Range(b"000001"),
        Range(b"\0", b"000010"),
        Range(b"\0", ALL_FROM, count_only=True),
        Range(b"\0", ALL_FROM, limit=5),
        Range(b"\0", ALL_FROM, revision=1 << 40),
        Txn((), (Range(b"000001"), Range(b"\0", b"000010"), Txn((), (Range(b"3"),)))),
        Txn((), (Range(b"\0", ALL_FROM), Range(b"1", revision=1 << 40))),
    ):
        assert machine.begin_read(command) == machine.read(command)
    for command in (Range(b"000001"), Txn((), (Range(b"000001"),)), Put(b"k"), Range(b"")):
        request = encode_command(command)
        assert machine.begin_query(request) == machine.query(request)


@pytest.mark.parametrize(
    "command",
    [
        Range(b"\0", ALL_FROM),
        Txn((), (Range(b"1"), Range(b"\0", ALL_FROM, limit=LARGE_KEYS + 1), Range(b"000009"))),
        Txn((), (Txn((), (Range(b"\0", ALL_FROM, sort_order=SortOrder.DESCEND), Txn())), Range(b"2"))),
        Txn((), (Range(b"\0", ALL_FROM, limit=LARGE_KEYS // 2),) * 3),
    ],
    ids=["a range", "a transaction", "a nested transaction", "many keys in small ranges"],
)
def test_as_a_query_it_has_the_same_bytes(machine, command):
    assert isinstance(machine.begin_read(command), LargeRange | LargeTxn)
    request = encode_command(command)
    parts = machine.begin_query(request)
    assert not isinstance(parts, bytes)
    joined = b"".join(parts)
    assert pb.KvResult.FromString(joined) == pb.KvResult.FromString(machine.query(request))
