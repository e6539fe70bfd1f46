"""The reserve above the quota, and the rules that begin with it: the retention, and the limit of transactions."""

from itertools import count

import pytest

from paxos_rsm.machines.base import Caller, Position, Timeout
from paxos_rsm.store.codec import KvCodec, encode_command, encode_result
from paxos_rsm.store.machine import access_commands as access
from paxos_rsm.store.machine.access import PERMISSION_DENIED
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.reserve import COMPACTOR_KEY
from paxos_rsm.store.machine.types import (
    BAD_COMMAND,
    COMPACTED,
    HALVE,
    HALVE_LATER,
    HALVE_ON_WRITE,
    NO_SPACE,
    TOO_MANY_OPS,
    Alarm,
    Compact,
    DeleteRange,
    KvCompare,
    KvError,
    LeaseGrant,
    LeaseKeepAlive,
    Put,
    Range,
    SetAlarm,
    SetQuota,
    Txn,
)
from tests.unit.store.machine.small_store import RULES, SERVER, apply, store


def restored(machine):
    """Returns a copy of the machine, restored from its snapshot."""
    copy = KeyValueMachine(KvCodec())
    copy.restore(machine.snapshot())
    return copy


def fill(machine, value_bytes=500):
    """Overwrites a key until the store is full."""
    while not machine.is_over_quota:
        apply(machine, Put(b"node", bytes(value_bytes)))


def overwrite(machine, value_bytes):
    """Overwrites a key until the store refuses it. Returns the number of accepted puts."""
    return next(puts for puts in count() if apply(machine, Put(b"node", bytes(value_bytes))) == NO_SPACE)


def compactor(version):
    """Returns the transaction with which Kubernetes' compactor updates its key, if it has this version."""
    return Txn(
        (KvCompare(COMPACTOR_KEY, operand=version),), (Put(COMPACTOR_KEY, b"12345"),), (Range(COMPACTOR_KEY),)
    )


def test_a_full_store_overwrites_keys_for_a_while_and_small_values_longest():
    machine = store()
    fill(machine, 60_000)  # The last put goes far beyond the quota. That does not use up the reserve.
    full_bytes = machine.state_bytes

    # New keys and leases are refused.
    assert apply(machine, Put(b"new")) == apply(machine, LeaseGrant(60, 7)) == NO_SPACE
    assert apply(machine, Txn(success=(Put(b"node"), Put(b"new")))) == NO_SPACE

    # Overwrites use the reserve: none of 5,000 bytes, 9 of 500 bytes, and then 26 empty ones.
    assert [overwrite(machine, size) for size in (5_000, 500, 0)] == [0, 9, 26]
    assert machine.state_bytes < full_bytes + RULES.reserve_bytes
    assert machine.compacted_revision == -1, "no history is dropped without a retention"


def test_kubernetes_compacts_although_other_writers_never_pause():
    machine = store()
    fill(machine)
    overwrite(machine, 0)
    assert apply(machine, compactor(0)).succeeded, (
        "the first round creates the key and only notes the revision"
    )

    noted = machine.revision
    overwrite(machine, 0)
    assert not apply(machine, compactor(0)).succeeded, "another API server reads the key"
    assert apply(machine, compactor(1)).succeeded

    apply(machine, Compact(noted))
    assert not machine.is_over_quota


def test_the_compactor_goes_on_while_live_data_fills_the_store():
    machine = store()
    for number in range(200):
        apply(machine, Put(b"node" if number == 0 else b"%d" % number, bytes(500)))
    limit = machine.state_bytes + RULES.reserve_bytes
    for version in range(100):
        noted = machine.revision
        overwrite(machine, 500)
        assert apply(machine, compactor(version)).succeeded
        apply(machine, Compact(noted))
        assert machine.state_bytes <= limit


def test_the_compactors_key_is_bounded_too_and_new_rules_do_not_refill_the_reserve():
    machine = store()
    fill(machine)
    assert apply(machine, Put(COMPACTOR_KEY, bytes(19_500))) != NO_SPACE
    apply(machine, RULES._replace(txn_ops_max=5), SERVER)
    assert apply(machine, Put(COMPACTOR_KEY)) == apply(restored(machine), Put(COMPACTOR_KEY)) == NO_SPACE


def test_a_log_without_rules_has_no_reserve_and_the_earlier_snapshot():
    machine = KeyValueMachine(KvCodec())
    apply(machine, SetQuota(5_000))
    fill(machine)
    assert apply(machine, RULES) == apply(machine, RULES, Caller("ann", 1, is_relayed=True)) == BAD_COMMAND
    assert apply(machine, Put(b"node")) == apply(machine, compactor(0)) == NO_SPACE
    assert b"".join(machine.snapshot()).startswith(b"paxos_rsm key-value 3\n")


def test_the_reserve_is_closed_to_users_without_permission_and_during_an_alarm():
    machine, ann = store(), Caller("ann", 99, is_relayed=True)
    fill(machine)
    apply(machine, SetAlarm(1, Alarm.NO_SPACE, True), SERVER)
    assert apply(machine, Put(b"node")) == apply(restored(machine), compactor(0)) == NO_SPACE
    for command in (
        *(access.AddUser(name, None) for name in ("root", "ann")),
        access.GrantRole("root", "root"),
        access.SwitchAccessControl(True),
    ):
        apply(machine, command, SERVER)
    copy = restored(machine)
    assert apply(copy, Put(b"node"), ann) == apply(copy, Put(b"new"), ann) == PERMISSION_DENIED
    assert apply(copy, RULES, ann) == BAD_COMMAND


def test_revisions_beyond_the_retention_go_only_when_the_store_is_full():
    """The store is full after 125 puts."""
    machine, compactions = store(kept_revisions=10), []
    machine.on_compaction = lambda revision: compactions.append(machine.revision - revision)
    for number in range(300):
        assert not isinstance(apply(machine, Put(b"node", bytes(500))), KvError)
        assert not machine.is_over_quota
        assert bool(compactions) == (number >= 124)
    assert compactions == [10, 10], "watches hear of each compaction"


def test_a_full_store_is_compacted_at_the_expired_revision_and_not_beyond():
    machine = store(expired_revision=50)
    fill(machine)
    assert machine.compacted_revision == 50
    apply(machine, RULES._replace(expired_revision=90), SERVER)
    assert (machine.compacted_revision, machine.is_over_quota) == (90, False)


def test_only_a_write_that_takes_space_discards_a_deletion_that_has_filled_the_store():
    machine, compactions = store(quota_bytes=1_000_000, kept_revisions=HALVE_ON_WRITE), []
    machine.on_compaction = compactions.append
    for command in (LeaseGrant(60, 7), Put(b"held", lease=7), *(Put(b"a%d" % n) for n in range(2_100))):
        apply(machine, command)
    failing = LeaseGrant(60, 7), Put(b"k", lease=8), Txn(success=(Put(b"k", lease=8),))
    for command in (DeleteRange(b"a", b"b"), LeaseKeepAlive(7), Txn(failure=(Put(b"k"),)), *failing):
        assert apply(machine, command) != NO_SPACE
    machine.time_out([Timeout(7, 2)], Position(2, 0))
    assert machine.discardable_bytes() == machine.state_bytes > machine.quota_bytes
    assert (compactions, machine.is_over_quota) == ([], False)
    assert apply(machine, Put(b"k")).revision == 2_105
    assert compactions == [2_103], "all halvings are one compaction"


@pytest.mark.parametrize("rule", [HALVE, HALVE_ON_WRITE])
def test_a_full_store_discards_the_older_half_of_its_history(rule):
    machine, compactions = store(kept_revisions=rule), []
    machine.on_compaction = compactions.append
    for _ in range(200):
        assert not isinstance(apply(machine, Put(b"node", bytes(500))), KvError)
    assert compactions == [64, 126], "125 versions fill the store"
    apply(machine, Put(b"large", bytes(95_000)))
    assert not machine.is_over_quota, "it halves the history as often as necessary"


@pytest.mark.parametrize("rule", [HALVE, HALVE_ON_WRITE])
def test_history_stays_if_it_frees_nothing_or_until_the_halving_begins(rule):
    machine = store(kept_revisions=rule)
    for number in range(130):
        apply(machine, Put(b"%d" % number, bytes(500)))
    assert (machine.is_over_quota, machine.compacted_revision) == (True, -1)
    machine = store(kept_revisions=HALVE_LATER)
    fill(machine)
    assert machine.compacted_revision == -1


def test_the_compactor_of_kubernetes_succeeds_after_a_full_store_has_overtaken_it():
    machine = store(kept_revisions=HALVE)
    while machine.compacted_revision < 10:
        apply(machine, Put(b"node", bytes(500)))
    assert apply(machine, Compact(5)) == COMPACTED
    apply(machine, Put(COMPACTOR_KEY, b"5"))
    assert not isinstance(apply(machine, Compact(5)), KvError)
    assert apply(machine, Compact(6)) == COMPACTED


def test_a_lease_expiry_that_fills_the_store_triggers_a_compaction():
    machine = store(quota_bytes=2_000, kept_revisions=1)
    for command in (LeaseGrant(60, 7), *(Put(b"%d" % number, lease=7) for number in range(4))):
        apply(machine, command)
    assert machine.compacted_revision == -1
    machine.time_out([Timeout(7, 1)], Position(2, 0))
    assert machine.compacted_revision == machine.revision - 1


@pytest.mark.parametrize(("limit", "allowed"), [(1, 3), (10, 10), (300, 300)])
def test_the_limit_of_transactions_holds_for_commands_and_queries_also_after_a_snapshot(limit, allowed):
    for machine in (store(txn_ops_max=limit), restored(store(txn_ops_max=limit))):
        puts = tuple(Put(b"%d" % number) for number in range(allowed + 1))
        assert apply(machine, Txn(success=puts)) == TOO_MANY_OPS
        assert len(apply(machine, Txn(success=puts[1:])).responses) == len(machine) == allowed
        (nested,) = apply(machine, Txn(success=(Txn(success=puts[2:]),))).responses
        assert len(nested.responses) == allowed - 1
        reads = Txn(success=(Range(b"1"),) * allowed)
        assert machine.begin_query(encode_command(reads)) == encode_result(apply(machine, reads))
        too_many = reads._replace(success=(*reads.success, Range(b"1")))
        assert machine.begin_query(encode_command(too_many)) == encode_result(TOO_MANY_OPS)


def test_servers_notice_different_rules():
    machines = store(), store(txn_ops_max=5), store(reserve_bytes=1), store(kept_revisions=3)
    assert len({each.running_digest() for each in machines}) == len({each.digest() for each in machines}) == 4
