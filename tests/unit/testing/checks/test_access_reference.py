"""The naive access control agrees with the real one, also where a range is covered by several permissions."""

from random import Random

from paxos_rsm.machines.base import Caller
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.access_commands import GrantPermission, Permission, Right
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import (
    AccessResult,
    CompareTarget,
    DeleteRange,
    KvCompare,
    KvError,
    LeaseGrant,
    LeaseKeepAlive,
    LeaseRevoke,
    Put,
    Range,
    Txn,
)
from paxos_rsm.testing.checks.access_reference import KEYS, SETUP_COMMANDS, AccessReference
from paxos_rsm.testing.checks.kv_reference import KvReference
from tests.support.forms import short_or_long


def test_the_machine_and_the_reference_agree_on_random_commands():
    for seed in range(short_or_long(10, 30)):
        answer_alike(seed)


def answer_alike(seed):
    """Runs 300 random commands of random callers on both, and compares each result."""
    rnd, machine, reference = Random(seed), KeyValueMachine(KvCodec()), AccessReference(KvReference())
    refused = allowed = 0
    for _ in range(300):
        first, last = sorted(rnd.sample(KEYS, 2))
        end = rnd.choice((b"", last, b"\0"))
        command = rnd.choice(
            (
                reference.draw(rnd),
                Range(first, end),
                DeleteRange(first, end, prev_kv=rnd.random() < 0.5),
                Put(first, b"x", rnd.randint(0, 1), prev_kv=rnd.random() < 0.5),
                Txn((KvCompare(first, CompareTarget.VERSION),), (Put(last, b"y"),), (Range(first, end),)),
                rnd.choice((LeaseGrant(60, 1), LeaseKeepAlive(1), LeaseRevoke(1))),
            )
        )
        caller = reference.caller(rnd)
        result = machine.execute(command, caller)
        assert result == reference.execute(caller, command), (seed, command, caller)
        refused += isinstance(result, KvError)
        allowed += not isinstance(result, KvError)
    assert refused
    assert allowed


def test_adjacent_permissions_cover_a_range_together():
    """After the setup, ann may read and write from k2 up to k6. Three more grants let her read the rest."""
    machine, reference = KeyValueMachine(KvCodec()), AccessReference(KvReference())
    root = Caller("root", 99, is_relayed=True)
    more = [
        GrantPermission("r", Permission(Right.READ, b"k6", b"k7")),
        GrantPermission("r", Permission(Right.READ, b"k7")),
        GrantPermission("r", Permission(Right.READ, b"k7\0", b"\0")),
    ]
    for command in (*SETUP_COMMANDS, *more):
        assert machine.execute(command, root) == reference.execute(root, command) == AccessResult(1)
    ann = root._replace(user="ann")
    for command, is_allowed in (
        (Range(b"k2", b"k7"), True),
        (Range(b"k3", b"\0"), True),
        (Range(b"k1", b"k3"), False),
        (DeleteRange(b"k2", b"k6"), True),
        (DeleteRange(b"k2", b"k7"), False),
    ):
        result = machine.execute(command, ann)
        assert result == reference.execute(ann, command)
        assert isinstance(result, KvError) is not is_allowed
