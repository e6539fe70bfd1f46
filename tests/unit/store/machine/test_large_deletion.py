"""A large deletion moves its versions later. Until then, every answer is as if it were complete."""

import random

import pytest

from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.store import MultiVersionStore
from paxos_rsm.store.machine.txn import execute_txn
from paxos_rsm.store.machine.types import Compact, DeleteRange, Put, Range, Txn
from tests.support.forms import short_or_long
from tests.unit.store.machine.invariants import require_invariants

KEYS = [b"%d" % number for number in range(12)]


class Late(MultiVersionStore):
    """A store that treats every deletion as large."""

    __slots__ = ()
    deleted_at_once_max = 0


def draw_range(rnd):
    return rnd.choice(KEYS), rnd.choice([b"", b"2", b"5", b"99", ALL_FROM])


def draw(rnd, revision):
    """Draws the name of a method and its argument."""
    kind = rnd.random()
    key, range_end = draw_range(rnd)
    put = Put(
        key, b"v" * rnd.randrange(9), rnd.choice([0, 0, 7, 8]), rnd.random() < 0.3, ignore_lease=kind < 0.05
    )
    if kind < 0.35:
        return "put", put
    if kind < 0.55:
        return "delete_range", DeleteRange(key, range_end, rnd.random() < 0.3)
    if kind < 0.65:
        deletion, read = DeleteRange(key, ALL_FROM), Range(b"0", ALL_FROM)
        return "txn", Txn((), tuple(rnd.sample([put, deletion, read], 3)))
    if kind < 0.7:
        return "revoke", rnd.choice([7, 8])
    if kind < 0.75:
        return "compact", Compact(revision - rnd.randrange(20))
    limit, at = rnd.choice([0, 2]), rnd.choice([0, revision - rnd.randrange(9)])
    return "range", Range(key, range_end, limit, at)


def answer(store, method, argument):
    """Executes a drawn command, and returns its result."""
    if method == "txn":
        return execute_txn(store, argument)
    if method == "revoke":
        keys = (lease := store.lease(argument)) and lease.keys
        return keys, store.revoke(argument), store.grant(argument, 60)
    return getattr(store, method)(argument)


def glance(store):
    """Returns facts that can be read without completing the deletion."""
    return store.revision, len(store), store.state_bytes, store.old_bytes(), store.change_count


def everything(store):
    """Returns the complete history of a store."""
    view = store.view()
    log = [record for batch in view.log() for record in batch]
    base = [record for batch in view.base() for record in batch]
    view.close()
    return log, base, list(map(store.previous, log)), store.changes(store.compacted_revision + 1, 10_000)


@pytest.mark.parametrize("seed", range(short_or_long(8, 60)))
def test_a_deferred_deletion_gives_the_same_answers_as_an_immediate_one(seed, monkeypatch):
    # Some records must remain for later.
    monkeypatch.setattr("paxos_rsm.store.machine.store.TIDY_RECORDS", 1)
    rnd, at_once, late = random.Random(seed), MultiVersionStore(), Late()
    pending = 0
    for store in (at_once, late):
        assert not isinstance(store.grant(7, 60), tuple)
        assert not isinstance(store.grant(8, 60), tuple)
    for step in range(400):
        method, argument = draw(rnd, at_once.revision)
        assert answer(late, method, argument) == answer(at_once, method, argument), (method, argument)
        assert glance(late) == glance(at_once)
        pending += late.is_untidy
        if rnd.random() < 0.1:
            late.tidy(rnd.randrange(5))
        if rnd.random() < 0.05:
            assert everything(late) == everything(at_once)
        if step % 8 == 0:
            require_invariants(late)
    assert pending > 50

    while late.tidy(3):
        pass
    require_invariants(late)
    assert everything(late) == everything(at_once)


def test_two_compactions_free_its_versions_once(monkeypatch):
    monkeypatch.setattr("paxos_rsm.store.machine.store.TIDY_RECORDS", 1)
    store = Late()
    for key in KEYS:
        store.put(Put(key, b"value"))
    store.delete_range(DeleteRange(b"0", ALL_FROM))
    store.put(Put(b"kept"))
    store.compact(Compact(store.revision - 1))
    kept_bytes = store.state_bytes
    store.compact(Compact(store.revision))
    assert store.is_untidy
    assert store.state_bytes == kept_bytes
