"""What leases may be granted, and their place in digests and snapshots.

The model shows their use (tests/campaigns/model).
"""

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import TimedStateMachine
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.leases import LEASE_TTL_MAX_S, LEASE_TTL_MIN_S, Leases
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import (
    LEASE_EXISTS,
    LEASE_TTL_TOO_LARGE,
    LEASE_WITHOUT_ID,
    LeaseGrant,
    LeaseGrantResult,
    LeaseKeepAlive,
    LeaseRevoke,
    Put,
)
from tests.support.raised import raised


def test_a_lease_is_granted_once_and_with_a_time_of_at_least_two_seconds(machine):
    """``LeaseGrantResult`` has the revision, the lease id and the granted TTL."""
    assert isinstance(machine, TimedStateMachine)
    for ttl_s, lease, result in (
        (60, 7, LeaseGrantResult(1, 7, 60)),
        (60, 7, LEASE_EXISTS),
        (0, 8, LeaseGrantResult(1, 8, LEASE_TTL_MIN_S)),
        (-5, -9, LeaseGrantResult(1, -9, LEASE_TTL_MIN_S)),
        (LEASE_TTL_MAX_S, 10, LeaseGrantResult(1, 10, LEASE_TTL_MAX_S)),
        (LEASE_TTL_MAX_S + 1, 11, LEASE_TTL_TOO_LARGE),
        (60, 0, LEASE_WITHOUT_ID),
    ):
        assert machine.execute(LeaseGrant(ttl_s, lease)) == result
    assert machine.lease_ids() == [-9, 7, 8, 10]
    assert machine.revision == 1


def test_what_a_lease_does_shows_in_the_digest(machine):
    seen = {machine.digest()}
    for command in (LeaseGrant(60, 7), LeaseKeepAlive(7), LeaseGrant(61, 8), LeaseRevoke(7)):
        machine.execute(command)
        seen.add(machine.digest())
    assert len(seen) == 5


def test_snapshots_with_invalid_leases_are_refused(machine):
    machine.execute(LeaseGrant(60, 7))
    machine.execute(Put(b"k", b"v", lease=7))
    machine._store.leases = Leases()
    with pytest.raises(MachineFailed, match="held by lease 7, which does not exist"):
        KeyValueMachine(KvCodec()).restore(machine.snapshot())

    # Each row is a lease id, its TTL, and the number of its last arming.
    for rows in (
        [(0, 60, 1)],
        [(8, 60, 1), (7, 60, 1)],
        [(7, 60, 1), (7, 60, 1)],
        [(7, 1, 1)],
        [(7, LEASE_TTL_MAX_S + 1, 1)],
        [(7, 60, 0)],
        [(7, 60, 4)],
    ):
        assert "lease" in raised(ValueError, Leases.from_view, 3, rows), rows
