"""Sends the same commands to a real etcd, to our cluster and to the model."""

from collections.abc import Iterator
from typing import Any

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.store.codec import encode_command, result_to_pb
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.types import Command, DeleteRange, KvError, LeaseRevoke, Put, Range, Txn
from paxos_rsm.testing.checks.kv_reference import KvReference
from paxos_rsm.v1 import kv_pb2 as kv
from paxos_rsm.v1 import lease_pb2 as lease
from tests.campaigns.model.commands import GRANTS
from tests.etcd.real_etcd import etcd_version
from tests.etcd.stores import Answer, Store

# No lease may expire between two calls.
LONG_GRANTS = GRANTS.map(lambda grant: grant._replace(ttl_s=600) if grant.ttl_s < 60 else grant)


def survivable(command: Any) -> Any:
    """Returns the command, or a similar one that does not crash a real etcd.

    A transaction can delete all keys from one on, and then put one of them with ignore_value or ignore_lease. It
    passes etcd's checks, and then etcd crashes because the old value is missing.
    """
    if isinstance(command, Txn) and any(
        isinstance(each, DeleteRange) and each.range_end == ALL_FROM for each in operations(command)
    ):
        return _keeping_nothing(command)
    return command


def with_values(command: Any) -> Any:
    """Returns the command without ``keys_only``, with which etcd 3.7 leaves out the leases of keys, too."""
    if isinstance(command, Txn):
        success, failure = (tuple(map(with_values, branch)) for branch in command[1:])
        return Txn(command.compare, success, failure)
    return command._replace(keys_only=False) if isinstance(command, Range) else command


def operations(txn: Txn) -> Iterator[Any]:
    """Yields the operations of both branches and of nested transactions."""
    for each in txn.success + txn.failure:
        if isinstance(each, Txn):
            yield from operations(each)
        else:
            yield each


def _keeping_nothing(operation: Any) -> Any:
    if isinstance(operation, Txn):
        success, failure = (tuple(map(_keeping_nothing, branch)) for branch in operation[1:])
        return Txn(operation.compare, success, failure)
    if isinstance(operation, Put):
        return operation._replace(ignore_value=False, ignore_lease=False)
    return operation


def request_of(command: Command) -> Any:
    """Returns the request that a client sends for a command."""
    message = kv.KvCommand.FromString(encode_command(command))
    return getattr(message, str(message.WhichOneof("request")))


def expected_of(model: KvReference, command: Command) -> Answer:
    """Returns the model's answer as a protobuf message."""
    result = result_to_pb(model.execute(command))
    if isinstance(result, KvError):
        return Answer(None, StatusCode(result.code).name, result.message)
    return Answer(result)


class LockStep:
    """A real etcd, a cluster of ours and a model, which get the same commands."""

    def __init__(self, theirs: Store, ours: Store) -> None:
        self.theirs, self.ours, self.model = theirs, ours, KvReference()
        self.calls = 0
        self._omits_leases = etcd_version() >= (3, 7, 0)

    def execute(self, command: Command) -> None:
        """Executes a command on all three. Fails if the answers differ."""
        command = survivable(with_values(command) if self._omits_leases else command)
        request = request_of(command)
        theirs, ours = self.theirs.call(request), self.ours.call(request)
        expected = expected_of(self.model, command)
        self.calls += 1
        told = f"{command}\netcd:  {theirs}\nours:  {ours}\nmodel: {expected}"
        assert ours == theirs, f"our answer differs from etcd's:\n{told}"
        assert expected == theirs, f"the model's answer differs from etcd's:\n{told}"

    def begin(self) -> None:
        """Deletes all keys and leases. The revision continues."""
        self.execute(DeleteRange(b"\0", b"\0"))
        for each in list(self.model.leases):
            self.execute(LeaseRevoke(each))

    def compare_leases(self) -> None:
        """Compares the list of leases, and the remaining time and keys of each."""
        theirs, ours = (store.call(lease.LeaseLeasesRequest()).message for store in (self.theirs, self.ours))
        assert theirs.header == ours.header
        # etcd sorts them by their remaining time
        assert sorted(each.ID for each in theirs.leases) == sorted(each.ID for each in ours.leases)
        assert sorted(each.ID for each in ours.leases) == sorted(self.model.leases)
        for each in [*self.model.leases, 12345]:
            request = lease.LeaseTimeToLiveRequest(ID=each, keys=True)
            theirs = self.theirs.call(request).message
            ours = self.ours.call(request).message
            # The two answers are from different moments.
            assert abs(theirs.TTL - ours.TTL) <= 10
            # etcd returns the keys in random order
            for message in (theirs, ours):
                message.header.Clear()
                message.TTL = min(message.TTL, 0)
                message.keys[:] = sorted(message.keys)
            assert theirs == ours
