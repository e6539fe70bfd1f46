"""The store as a state machine: bad commands and queries, and damaged snapshots.

tests/model compares all answers and snapshots with a simple model.
"""

from zlib import crc32

import pytest

from paxos_rsm.core.codec.kv import KvCodec, encode_command, encode_result
from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import BatchStateMachine, Position
from paxos_rsm.machines.kv import types
from paxos_rsm.machines.kv.machine import KeyValueMachine
from paxos_rsm.machines.kv.records import PACKED, packed
from paxos_rsm.machines.kv.store_snapshot import HEADER, MAGIC, MORE
from paxos_rsm.machines.kv.types import (
    NOT_A_QUERY,
    Compact,
    CompactResult,
    DeleteRange,
    DeleteRangeResult,
    KeyVersion,
    KvCompare,
    KvPutResult,
    KvRangeResult,
    KvTxnResult,
    Put,
    Range,
    Txn,
)
from tests.raised import raised

AT = Position(7, 0)


def apply(machine, *commands):
    return machine.apply_batch([encode_command(command) for command in commands], AT)


def test_a_batch_of_commands_gives_a_result_for_each(machine):
    assert isinstance(machine, BatchStateMachine)
    compacted = []
    machine.on_compaction = compacted.append
    branches = Txn((KvCompare(b"a"),), (), (Put(b"b", b"2"),))
    assert apply(machine, Put(b"a", b"1"), Range(b"a"), branches, DeleteRange(b"a"), Compact(4)) == [
        KvPutResult(2),
        KvRangeResult(2, (KeyVersion(b"a", 2, 2, 1, b"1"),), False, 1),
        KvTxnResult(3, False, (KvPutResult(3),)),
        DeleteRangeResult(4, 1),
        CompactResult(4),
    ]
    assert (machine.revision, machine.compacted_revision, len(machine), compacted) == (4, 4, 1, [4])


def test_bad_commands_and_queries_are_answered_and_change_nothing(machine):
    apply(machine, Put(b"a", b"1"))
    before = machine.digest()
    for data, error in (
        (b"\xff\xff", types.BAD_COMMAND),
        (b"", types.BAD_COMMAND),
        (encode_command(Put(b"k", b"v" * 200))[:-1], types.BAD_COMMAND),
        (b"\x7a\x00", types.BAD_COMMAND),  # a command of a later version
        (encode_command(Range(b"")), types.EMPTY_KEY),
        (encode_command(Put(b"a", b"v", ignore_value=True)), types.VALUE_PROVIDED),
        (encode_command(Put(b"a", lease=1, ignore_lease=True)), types.LEASE_PROVIDED),
        (encode_command(Range(b"a", revision=9)), types.FUTURE_REVISION),
    ):
        assert machine.apply_batch([data], AT) == [error], data
        answers = {machine.apply(data, AT), machine.query(data), machine.begin_query(data)}
        assert answers == {encode_result(error)}, data
    # The last one would only read, because its condition holds.
    for command in (Put(b"a"), DeleteRange(b"a"), Compact(1), Txn((), (), (Txn((), (Put(b"a"),)),))):
        assert machine.execute_query(command) == NOT_A_QUERY, command
        assert machine.query(encode_command(command)) == encode_result(NOT_A_QUERY), command
    assert machine.digest() == before


# ---- snapshots -------------------------------------------------------------------------------------------------


def test_states_that_differ_only_in_their_history_have_different_digests():
    digests = set()
    for commands in (
        [Put(b"a", b"1"), Put(b"a", b"2")],
        [Put(b"a", b"1"), Put(b"a", b"2"), Compact(2)],
        [Put(b"a", b"1"), Put(b"a", b"2"), Compact(3)],
        [Put(b"a", b"0"), Put(b"a", b"2")],
        [Put(b"b", b"1"), Put(b"a", b"2")],
    ):
        apply(machine := KeyValueMachine(KvCodec()), *commands)
        digests.add(machine.digest())
    assert len(digests) == 5


def test_a_damaged_snapshot_is_refused_and_the_state_stays(machine):
    apply(machine, Put(b"a", b"1"), Put(b"a", b"2"), Compact(2))
    stream, before = b"".join(machine.snapshot()), machine.digest()
    for at in range(len(stream)):
        for broken in (stream[:at], stream[:at] + bytes([stream[at] ^ 1]) + stream[at + 1 :]):
            with pytest.raises(MachineFailed, match="the snapshot of the key-value store cannot be restored"):
                machine.restore([broken])
    assert machine.digest() == before


def snapshot_of(revision, compacted, base, log):
    """Returns a snapshot with these records, valid or not, and the right checksum."""
    data = MAGIC + HEADER.pack(revision, compacted, 0, 0) + MORE.pack(0, 0, 0)
    for records in (base, log):
        data += packed(records) + bytes(PACKED.size)
    return [data + crc32(data).to_bytes(4, "big")]


def test_a_snapshot_of_what_cannot_be_is_refused(machine):
    """Such a snapshot with the right checksum was once accepted and broke the store's invariants (fuzzing)."""
    a = (b"a", 2, 2, 1, b"", 0)
    for why, *content in (
        ("a revision without a change", 3, -1, [], []),
        ("revision 2 is missing", 3, -1, [], [(b"a", 3, 3, 1, b"", 0)]),
        ("the log starts before the compaction", 3, 2, [], [a, (b"a", 2, 3, 2, b"", 0)]),
        ("created before it was written", 2, -1, [], [(b"a", 1, 2, 1, b"", 0)]),
        ("an empty key", 2, -1, [], [(b"", 2, 2, 1, b"", 0)]),
        ("a deletion with a value", 3, -1, [], [a, (b"a", 0, 3, 0, b"left", 0)]),
        ("a negative version", 2, 2, [(b"a", 2, 2, -1, b"", 0)], []),
        ("written before it was created", 2, 2, [(b"a", 3, 2, 1, b"", 0)], []),
        ("negative revisions", 1, -1, [(b"a", -5, -5, 1, b"", 0)], []),
        ("compacted below -1", 1, -2, [], []),
        ("no revision would be left", 2**63 - 1, 2**63 - 1, [], []),
    ):
        assert "cannot be restored" in raised(MachineFailed, machine.restore, snapshot_of(*content)), why
    machine.restore(snapshot_of(4, 2, [a], [(b"b", 3, 3, 1, b"", 0), (b"b", 0, 4, 0, b"", 0)]))
    assert (machine.revision, machine.compacted_revision, len(machine)) == (4, 2, 1)


def test_counts_of_operations_continue_after_a_restore_and_include_the_keys_of_a_revoked_lease():
    machine = KeyValueMachine(KvCodec())
    for command in (types.LeaseGrant(60, 7), Put(b"a", b"", 7), Put(b"b", b"", 7)):
        machine.execute(command)
    machine.restore(list(machine.snapshot()))
    machine.execute(types.LeaseRevoke(7))
    assert (machine.counts.puts, machine.counts.deletes) == (2, 2)
