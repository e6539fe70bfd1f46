"""Chooses the leases that a new leader renews in the log (``slot_log/replica/timing/rearming.py``)."""

from heapq import nsmallest
from operator import attrgetter

from paxos_rsm.machines.base import Caller
from paxos_rsm.slot_log.replica.timing.lease_ages import AgeRules
from paxos_rsm.store.codec import encode_command
from paxos_rsm.store.machine.access import ROOT
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import LeaseKeepAlive
from paxos_rsm.util.structs import record

REARMED_MAX = 1_024
"""Maximum number of leases that a new leader renews. Each one delays the failover."""
AGE_RULES = AgeRules()


@record
class StoreLeases:
    """Implements ``RenewableLeases`` for the store."""

    store: KeyValueMachine

    @property
    def age_rules(self) -> AgeRules:
        return AGE_RULES

    def renewals(self) -> list[bytes]:
        # A lease with a negative ID is always renewed through the log. A long one would lose its age.
        long_ms = AGE_RULES.long_ms
        leases = [lease for lease in self.store.leases() if lease.id > 0 and lease.ttl_s * 1000 < long_ms]
        shortest = nsmallest(REARMED_MAX, leases, key=attrgetter("ttl_s"))
        return [encode_command(LeaseKeepAlive(lease.id)) for lease in shortest]

    def required_caller(self) -> Caller | None:
        # Released servers refuse these commands from SERVER, so granting it that right would make the states diverge.
        access = self.store.access
        return Caller(ROOT, access.revision, is_relayed=True) if access.is_enabled else None
