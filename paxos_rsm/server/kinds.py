"""Chooses what differs between the kinds of state machine: a server's ``Hosting``, and a replica's ``Policy``.

It imports ``services`` and ``objects`` only for a machine that may be of that kind.
"""

from paxos_rsm.calls.hosting import Hosting, StoreHosting
from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.effects import EffectStateMachine
from paxos_rsm.machines.pausing import PausingStateMachine
from paxos_rsm.slot_log.replica.policy import Policy, ReplicaParts, StorePolicy
from paxos_rsm.slot_log.replica.raw_policy import RawPolicy
from paxos_rsm.store.machine.machine import KeyValueMachine


def prepare_for_service() -> None:
    """Call this before the import of a user's class that may turn out to be a service."""
    from paxos_rsm.services.machine.sources import redirect_early

    redirect_early()


def hosting_of(machine: StateMachine) -> Hosting:
    if isinstance(machine, EffectStateMachine):
        from paxos_rsm.objects.hosting.kinds import ObjectHosting, StoreWithObjectsHosting

        if isinstance(machine, KeyValueMachine):
            return StoreWithObjectsHosting(machine)
        return ObjectHosting(machine)
    if isinstance(machine, PausingStateMachine):
        from paxos_rsm.services.port.hosting import ServiceHosting

        return ServiceHosting(machine)
    if isinstance(machine, KeyValueMachine):
        return StoreHosting(machine)
    return Hosting(machine)


def policy_of(parts: ReplicaParts) -> Policy:
    machine, notices = parts.machine, parts.notices
    if machine.terms is not None and notices is not None:
        from paxos_rsm.services.upgrade.policy import ServicePolicy

        return ServicePolicy(parts, notices, machine.terms)
    if parts.settings.is_raw:
        return RawPolicy(parts)
    if machine.with_effects is not None and notices is not None:
        from paxos_rsm.objects.hosting.policy import objects_policy

        return objects_policy(parts, notices, machine.with_effects)
    return StorePolicy(parts.node)
