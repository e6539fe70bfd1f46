"""Keeps commands that members could decode differently out of the store's log."""

from collections.abc import Callable

from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.store.machine.machine import KeyValueMachine


def portable_for(replica: ReplicaHandle) -> Callable[[bytes], bytes] | None:
    """Returns the function that rewrites a command for the log, or None if the machine is not a store."""
    machine = replica.state.interfaces.original
    return machine.portable if isinstance(machine, KeyValueMachine) else None
