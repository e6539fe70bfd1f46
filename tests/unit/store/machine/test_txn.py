"""The revision of a transaction, and its refusal. The model covers the rest (tests/campaigns/model)."""

import pytest

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.store import MultiVersionStore
from paxos_rsm.store.machine.txn import execute_txn
from paxos_rsm.store.machine.types import (
    COMPACTED,
    FUTURE_REVISION,
    KEY_NOT_FOUND,
    LEASE_NOT_FOUND,
    Compact,
    DeleteRange,
    Put,
    Range,
    Txn,
)
from paxos_rsm.store.machine.validation import check
from tests.unit.store.machine.invariants import require_invariants


@pytest.fixture
def store():
    """Returns a store with a = 1 (created and written at 2) and b = 2 (created at 3, written at 4)."""
    store = MultiVersionStore()
    for key, value in [(b"a", b"1"), (b"b", b"-"), (b"b", b"2")]:
        store.put(Put(key, value))
    return store


def txn(*success):
    """Returns a transaction that executes these operations unconditionally."""
    return Txn((), success)


def test_all_writes_of_a_planned_transaction_share_one_revision(store):
    result = execute_txn(store, txn(Put(b"a"), DeleteRange(b"b"), txn(Put(b"c")), Put(b"d")))
    assert result.revision == store.revision == 5
    assert [each.revision for each in result.responses] == [5] * 4
    require_invariants(store)


def test_a_transaction_that_is_refused_changes_nothing(store):
    store.compact(Compact(3))
    before = list(store.scan(b"\0", ALL_FROM))
    endless = DeleteRange(b"z", ALL_FROM), DeleteRange(b"a", ALL_FROM)
    for operation, error in (
        (Range(b"a", revision=5), FUTURE_REVISION),  # the revision that this transaction would create
        (Range(b"a", revision=2), COMPACTED),
        (Range(b"a", revision=-1), COMPACTED),  # inside a transaction a negative revision is not special
        # etcd checks all puts before all ranges, and the missing key of a put before its missing lease.
        (txn(Range(b"a", revision=2), Put(b"b", lease=9)), LEASE_NOT_FOUND),
        (Put(b"none", lease=9, ignore_value=True), KEY_NOT_FOUND),
        (Put(b"b", lease=9), LEASE_NOT_FOUND),
        (Put(b"none", ignore_value=True), KEY_NOT_FOUND),
        (Put(b"none", ignore_lease=True), KEY_NOT_FOUND),
        (txn(Put(b"none", ignore_value=True)), KEY_NOT_FOUND),
        (txn(DeleteRange(b"b", ALL_FROM), Put(b"b", ignore_value=True)), KEY_NOT_FOUND),
        (txn(*endless, Put(b"b", ignore_lease=True)), KEY_NOT_FOUND),
    ):
        command = txn(Put(b"a", b"changed"), operation)
        assert check(command) is None, operation
        assert execute_txn(store, command) == error, operation
        assert (list(store.scan(b"\0", ALL_FROM)), store.revision) == (before, 4), operation
        require_invariants(store)


def test_what_was_not_checked_is_a_bug(store):
    with pytest.raises(InvariantViolation):
        execute_txn(store, txn(None))
    with pytest.raises(InvariantViolation):
        execute_txn(store, txn(DeleteRange(b"a"), Put(b"a", ignore_value=True)))
