"""Chooses the ``Hosting`` for a state machine. It imports a kind's package only if the machine needs it."""

from paxos_rsm.api.hosting import Hosting, StoreHosting
from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.effects import EffectStateMachine
from paxos_rsm.machines.kv.machine import KeyValueMachine
from paxos_rsm.servicer import is_service


def hosting_of(machine: StateMachine) -> Hosting:
    if isinstance(machine, EffectStateMachine):
        from paxos_rsm.objects.hosting.kinds import ObjectHosting, StoreWithObjectsHosting

        if isinstance(machine, KeyValueMachine):
            return StoreWithObjectsHosting(machine)
        return ObjectHosting(machine)
    if is_service(type(machine)):
        from paxos_rsm.servicer.port.hosting import ServiceHosting

        return ServiceHosting(machine)
    if isinstance(machine, KeyValueMachine):
        return StoreHosting(machine)
    return Hosting(machine)
