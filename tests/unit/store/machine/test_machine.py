"""The store as a state machine: bad commands and queries, and damaged snapshots.

tests/campaigns/model compares all answers and snapshots with a simple model.
"""

from zlib import crc32

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import BatchStateMachine, Position
from paxos_rsm.store.codec import KvCodec, encode_command, encode_result
from paxos_rsm.store.machine import types
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.records import PACKED, packed
from paxos_rsm.store.machine.store_snapshot import HEADER, MAGIC, MORE
from paxos_rsm.store.machine.types import (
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

AT = Position(7, 0)


def apply(machine, *commands):
    """Applies the commands as one batch, and returns their results."""
    return machine.apply_batch([encode_command(command) for command in commands], AT)


def test_a_batch_of_commands_gives_a_result_for_each(machine):
    compactions = []
    machine.on_compaction = compactions.append
    put_b_if_a_exists = Txn(compare=(KvCompare(b"a", operand=0),), failure=(Put(b"b", b"2"),))

    results = apply(machine, Put(b"a", b"1"), Range(b"a"), put_b_if_a_exists, DeleteRange(b"a"), Compact(4))

    assert isinstance(machine, BatchStateMachine)
    assert results == [
        KvPutResult(revision=2),
        KvRangeResult(revision=2, kvs=(KeyVersion(b"a", 2, 2, 1, b"1"),), more=False, count=1),
        KvTxnResult(revision=3, succeeded=False, responses=(KvPutResult(revision=3),)),
        DeleteRangeResult(revision=4, deleted=1),
        CompactResult(revision=4),
    ]
    assert (machine.revision, machine.compacted_revision, len(machine)) == (4, 4, 1)
    assert compactions == [4]


@pytest.mark.parametrize(
    ("data", "error"),
    [
        pytest.param(b"\xff\xff", types.BAD_COMMAND, id="not protobuf"),
        pytest.param(b"", types.BAD_COMMAND, id="empty"),
        pytest.param(encode_command(Put(b"k", b"v" * 200))[:-1], types.BAD_COMMAND, id="truncated"),
        pytest.param(b"\x7a\x00", types.BAD_COMMAND, id="a command of a later version"),
        (encode_command(Range(b"")), types.EMPTY_KEY),
        (encode_command(Put(b"a", b"v", ignore_value=True)), types.VALUE_PROVIDED),
        (encode_command(Put(b"a", lease=1, ignore_lease=True)), types.LEASE_PROVIDED),
        (encode_command(Range(b"a", revision=9)), types.FUTURE_REVISION),
    ],
)
def test_an_invalid_command_or_query_gets_an_error_and_changes_nothing(machine, data, error):
    apply(machine, Put(b"a", b"1"))
    digest_before = machine.digest()

    assert machine.apply_batch([data], AT) == [error]
    assert machine.apply(data, AT) == encode_result(error)
    assert machine.query(data) == encode_result(error)
    assert machine.begin_query(data) == encode_result(error)

    assert machine.digest() == digest_before


@pytest.mark.parametrize(
    "command",
    [
        Put(b"a"),
        DeleteRange(b"a"),
        Compact(1),
        pytest.param(Txn(failure=(Txn(success=(Put(b"a"),)),)), id="a put in the branch that is not taken"),
    ],
)
def test_a_command_that_may_write_is_refused_as_a_query(machine, command):
    apply(machine, Put(b"a", b"1"))
    digest_before = machine.digest()

    assert machine.execute_query(command) == NOT_A_QUERY
    assert machine.query(encode_command(command)) == encode_result(NOT_A_QUERY)

    assert machine.digest() == digest_before


# ---- snapshots -------------------------------------------------------------------------------------------------


def test_states_that_differ_only_in_their_history_have_different_digests():
    histories = [
        [Put(b"a", b"1"), Put(b"a", b"2")],
        [Put(b"a", b"1"), Put(b"a", b"2"), Compact(2)],
        [Put(b"a", b"1"), Put(b"a", b"2"), Compact(3)],
        [Put(b"a", b"0"), Put(b"a", b"2")],
        [Put(b"b", b"1"), Put(b"a", b"2")],
    ]

    digests = set()
    for commands in histories:
        machine = KeyValueMachine(KvCodec())
        apply(machine, *commands)
        digests.add(machine.digest())

    assert len(digests) == len(histories)


def test_a_damaged_snapshot_is_refused_and_the_state_stays(machine):
    apply(machine, Put(b"a", b"1"), Put(b"a", b"2"), Compact(2))
    snapshot, digest_before = b"".join(machine.snapshot()), machine.digest()

    for offset in range(len(snapshot)):
        truncated = snapshot[:offset]
        bit_flipped = truncated + bytes([snapshot[offset] ^ 1]) + snapshot[offset + 1 :]
        for damaged in (truncated, bit_flipped):
            with pytest.raises(MachineFailed, match="the snapshot of the key-value store cannot be restored"):
                machine.restore([damaged])

    assert machine.digest() == digest_before


def snapshot_of(revision, compacted, base, log):
    """Returns a snapshot with these records, valid or not, and the right checksum."""
    data = MAGIC + HEADER.pack(revision, compacted, 0, 0) + MORE.pack(0, 0, 0)
    for records in (base, log):
        data += packed(records) + bytes(PACKED.size)
    return [data + crc32(data).to_bytes(4, "big")]


A_AT_2 = (b"a", 2, 2, 1, b"", 0)
"""A record: key, create revision, mod revision, version, value, lease. A deletion has version 0."""


def test_a_snapshot_with_consistent_records_is_restored(machine):
    put_b, delete_b = (b"b", 3, 3, 1, b"", 0), (b"b", 0, 4, 0, b"", 0)

    machine.restore(snapshot_of(revision=4, compacted=2, base=[A_AT_2], log=[put_b, delete_b]))

    assert (machine.revision, machine.compacted_revision, len(machine)) == (4, 2, 1)


@pytest.mark.parametrize(
    ("revision", "compacted", "base", "log"),
    [
        pytest.param(3, -1, [], [], id="a revision without a change"),
        pytest.param(3, -1, [], [(b"a", 3, 3, 1, b"", 0)], id="revision 2 is missing"),
        pytest.param(3, 2, [], [A_AT_2, (b"a", 2, 3, 2, b"", 0)], id="the log starts before the compaction"),
        pytest.param(2, -1, [], [(b"a", 1, 2, 1, b"", 0)], id="created before it was written"),
        pytest.param(2, -1, [], [(b"", 2, 2, 1, b"", 0)], id="an empty key"),
        pytest.param(3, -1, [], [A_AT_2, (b"a", 0, 3, 0, b"left", 0)], id="a deletion with a value"),
        pytest.param(2, 2, [(b"a", 2, 2, -1, b"", 0)], [], id="a negative version"),
        pytest.param(2, 2, [(b"a", 3, 2, 1, b"", 0)], [], id="written before it was created"),
        pytest.param(1, -1, [(b"a", -5, -5, 1, b"", 0)], [], id="negative revisions"),
        pytest.param(1, -2, [], [], id="compacted below -1"),
        pytest.param(2**63 - 1, 2**63 - 1, [], [], id="no revision would be left"),
    ],
)
def test_a_snapshot_with_inconsistent_records_is_refused(machine, revision, compacted, base, log):
    """Its checksum is right, but its content would break the store's invariants."""
    snapshot = snapshot_of(revision, compacted, base, log)

    with pytest.raises(MachineFailed, match="cannot be restored"):
        machine.restore(snapshot)


def test_counts_of_operations_continue_after_a_restore_and_include_the_keys_of_a_revoked_lease(machine):
    machine.execute(types.LeaseGrant(ttl_s=60, id=7))
    machine.execute(Put(b"a", lease=7))
    machine.execute(Put(b"b", lease=7))

    machine.restore(list(machine.snapshot()))
    machine.execute(types.LeaseRevoke(id=7))

    assert (machine.counts.puts, machine.counts.deletes) == (2, 2)
