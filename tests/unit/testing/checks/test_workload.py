"""The commands of the default workload, and detection of wrong results."""

from random import Random

import pytest

from paxos_rsm.machines.base import Timeout
from paxos_rsm.store.codec import decode_command, encode_command, encode_result
from paxos_rsm.store.machine.types import (
    Compact,
    DeleteRange,
    KeyVersion,
    KvPutResult,
    KvRangeResult,
    LeaseGrant,
    LeaseGrantResult,
    LeaseKeepAlive,
    LeaseKeepAliveResult,
    LeaseRevoke,
    LeaseRevokeResult,
    Put,
    Range,
    Txn,
)
from paxos_rsm.testing.checks.kv_reference import EndedLease
from paxos_rsm.testing.checks.workload import KvWorkload
from tests.unit.testing.protocol_sim.helpers import broken


def values(command):
    """Returns every value that a command may write."""
    if isinstance(command, Put):
        return [command.value]
    if isinstance(command, Txn):
        return [value for each in (*command.success, *command.failure) for value in values(each)]
    return []


def test_every_kind_is_drawn_and_each_value_is_written_by_one_command():
    workload, rnd = KvWorkload(), Random(1)
    drawn = {
        (client, number): decode_command(workload.command(rnd, client, number))
        for client in range(3)
        for number in range(400)
    }
    assert {type(command) for command in drawn.values()} == {
        Put,
        DeleteRange,
        Txn,
        Range,
        Compact,
        LeaseGrant,
        LeaseKeepAlive,
        LeaseRevoke,
    }
    for (client, number), command in drawn.items():
        assert set(values(command)) <= {b"%d/%d" % (client, number)}
    keys = {command.key for command in drawn.values() if isinstance(command, Put)}
    assert keys == {b"k%d" % n for n in range(8)}


def with_a_lease(ttl_s):
    """Returns a workload and a function that sets its clock, which has 100 units a second.

    Lease 1 was granted at time 1000 and holds the key k. ``Timeout(1, n)`` expires its n-th arming.
    """
    workload, now = KvWorkload(), [1000]
    workload.clock, workload.units_per_s = lambda: now[0], 100.0
    grant, put = LeaseGrant(ttl_s, 1), Put(b"k", b"v", 1)
    workload.executed(encode_command(grant), LeaseGrantResult(1, 1, ttl_s))
    workload.executed(encode_command(put), KvPutResult(2))

    def set_clock(at):
        now[0] = at

    return workload, set_clock


def test_a_lease_that_ends_early_is_reported():
    workload, set_clock = with_a_lease(3)
    set_clock(1299)
    with broken("lease", "lease 1 of 3 s, arming 1 at 1000, expired at 1299: that is 2.99 s"):
        workload.timed_out([Timeout(1, 1)])


def test_a_lease_that_ends_in_time_takes_its_keys_with_it():
    workload, set_clock = with_a_lease(3)
    workload.timed_out([Timeout(1, 7)])  # another arming, so it is ignored
    assert workload.leases == 1
    set_clock(1300)
    workload.timed_out([Timeout(1, 1)])
    assert workload.leases == 0
    assert workload.ended == [(EndedLease(1, 3, [b"k"]), 1300)]
    workload.executed(encode_command(Range(b"k")), KvRangeResult(3, (), False, 0))


def test_a_keep_alive_restarts_the_ttl():
    workload, set_clock = with_a_lease(3)
    set_clock(1250)
    workload.executed(encode_command(LeaseKeepAlive(1)), LeaseKeepAliveResult(2, 1, 3))
    set_clock(1400)
    with broken("lease", "arming 2 at 1250"):
        workload.timed_out([Timeout(1, 2)])


def test_a_renewal_restarts_the_ttl_from_when_it_was_sent():
    workload, set_clock = with_a_lease(3)
    workload.renewed(1, 1, 1200)  # lease 1, arming 1, sent at 1200
    set_clock(1499)
    with broken("lease", "arming 1 at 1200, expired at 1499: that is 2.99 s"):
        workload.timed_out([Timeout(1, 1)])


def test_a_renewal_acknowledged_after_the_expiry_must_be_a_full_ttl_older():
    workload, set_clock = with_a_lease(3)
    set_clock(1400)
    workload.timed_out([Timeout(1, 1)])
    workload.renewed(1, 1, 1100)
    for sent_at in (1101, 1500):
        with broken("lease", f"sent at {sent_at}, was acknowledged at 1400, but the lease has ended at 1400"):
            workload.renewed(1, 1, sent_at)


def test_an_acknowledged_renewal_must_not_be_sent_after_the_revocation():
    workload, set_clock = with_a_lease(3)
    set_clock(1010)
    workload.executed(encode_command(LeaseRevoke(1)), LeaseRevokeResult(3))
    workload.renewed(1, 1, 1010)
    with broken("lease", "sent at 1011"):
        workload.renewed(1, 1, 1011)


@pytest.mark.parametrize(
    "wrong",
    [
        KvPutResult(3),
        KvPutResult(1),
        KvPutResult(2, KeyVersion(b"k", 1, 1, 1, b"")),
        KvRangeResult(2, (), False, 0),
    ],
)
def test_a_wrong_result_is_reported(wrong):
    put = encode_command(Put(b"k", b"v"))
    KvWorkload().executed(put, KvPutResult(2))
    with broken("11", "it should be KvPutResult(revision=2, prev_kv=None)"):
        KvWorkload().executed(put, wrong)


def test_a_wrong_answer_to_a_query_is_reported():
    workload = KvWorkload()
    get = encode_command(Range(b"k"))
    workload.queried(get, encode_result(KvRangeResult(1, (), False, 0)))
    workload.executed(encode_command(Put(b"k", b"v")), KvPutResult(2, None))
    with broken("11", "was answered"):
        workload.queried(get, encode_result(KvRangeResult(1, (), False, 0)))
