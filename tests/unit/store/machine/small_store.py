"""A store with a small quota and a reserve."""

from paxos_rsm.machines.base import Caller, Position
from paxos_rsm.store.codec import KvCodec, encode_command
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import SetRules

SERVER = Caller("", 1, is_relayed=True)
RULES = SetRules(quota_bytes=100_000, reserve_bytes=20_000, txn_ops_max=128)


def apply(machine, command, caller=None):
    """Applies one command, and returns its result."""
    frame, at = [encode_command(command)], Position(1, 0)
    return (machine.apply_as(caller, frame, at) if caller else machine.apply_batch(frame, at))[0]


def store(**changes):
    """Returns an empty store with RULES and these changes."""
    machine = KeyValueMachine(KvCodec())
    apply(machine, RULES._replace(**changes), SERVER)
    return machine
