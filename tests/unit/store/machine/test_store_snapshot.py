"""The snapshot formats of this version and the previous one, and a revision that is raised during a restore."""

from zlib import crc32

import pytest

from paxos_rsm.errors import ConfigError, MachineFailed
from paxos_rsm.machines.slices import SliceReader
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.access_commands import AddUser
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.records import PACKED, packed
from paxos_rsm.store.machine.store_snapshot import HEADER, LEASE, MAGIC, MAGIC_2, MORE, slices_of
from paxos_rsm.store.machine.store_snapshot import read as read_store
from paxos_rsm.store.machine.types import (
    BAD_COMMAND,
    COMPACTED,
    AccessResult,
    Alarm,
    Compact,
    DeleteRange,
    KeyVersion,
    LeaseGrant,
    Put,
    Range,
    SetAlarm,
    SetQuota,
)
from tests.support.databases import SERVER
from tests.unit.store.machine.invariants import require_invariants

BASE = [(b"b", 2, 3, 1, b"1", 0), (b"a", 2, 4, 2, b"2", 7)]
LOG = [(b"b", 2, 5, 2, b"3", 0), (b"c", 6, 6, 1, b"4", 7)]
END = bytes(PACKED.size)


def sealed(data):
    """Appends the checksum, and returns the data as a snapshot."""
    return [data + crc32(data).to_bytes(4, "big")]


def of_version_2():
    """Returns a snapshot in format 2. It lists keys that were overwritten after the compaction last."""
    head = MAGIC_2 + HEADER.pack(6, 4, 5, 1) + LEASE.pack(7, 60, 5)
    return head + packed(BASE[1:] + BASE[:1]) + END + packed(LOG) + END


def test_the_version_before_is_read_and_written_again_as_this_one(machine):
    machine.restore(sealed(of_version_2()))
    require_invariants(machine._store)
    assert [kv.key for kv in machine.execute_query(Range(b"\0", ALL_FROM)).kvs] == [b"a", b"b", b"c"]
    assert machine.lease(7).keys == [b"a", b"c"]
    assert (machine.quota_bytes, machine.revision, machine.compacted_revision) == (0, 6, 4)

    stream = b"".join(machine.snapshot())
    assert stream.startswith(MAGIC)
    again = KeyValueMachine(KvCodec())
    again.restore([stream])
    assert again.digest() == machine.digest()


def test_equal_states_give_equal_bytes_whatever_is_left_to_tidy_up():
    machines = [KeyValueMachine(KvCodec()) for _ in range(2)]
    held = machines[0].snapshot()
    for machine in machines:
        for number in range(50):
            machine.execute(Put(b"%d" % (number % 9), b"%d" % number))
        machine.execute(LeaseGrant(60, 9))
        machine.execute(LeaseGrant(60, 3))
        machine.execute(Compact(40))
    first, second = (b"".join(machine.snapshot()) for machine in machines)
    assert first == second
    assert machines[0]._store.is_untidy is not machines[1]._store.is_untidy
    held.close()


def test_a_snapshot_has_the_alarms():
    for access in (), (AddUser("app", b"#"),):
        machine, copy = KeyValueMachine(KvCodec()), KeyValueMachine(KvCodec())
        for command in (*access, SetAlarm(7, Alarm.NO_SPACE, True), SetAlarm(0, Alarm.CORRUPT, True)):
            assert machine.execute(command, SERVER) == AccessResult(1)
        copy.restore(machine.snapshot())
        assert copy.alarms == {(7, 1), (0, 2)}
        assert (copy.digest(), copy.running_digest()) == (machine.digest(), machine.running_digest())
        assert copy.execute(SetAlarm(0, Alarm.CORRUPT, False)) == BAD_COMMAND, (
            "a client could send it to old servers"
        )
        copy.execute(SetAlarm(0, Alarm.CORRUPT, False), SERVER)
        assert copy.running_digest() != machine.running_digest()


def test_a_snapshot_has_the_quota_and_the_running_hash():
    machine, copy = KeyValueMachine(KvCodec()), KeyValueMachine(KvCodec())
    machine.execute(SetQuota(5000))
    for number in range(40):
        machine.execute(Put(b"%d" % number))
        machine.running_digest() if number == 20 else None
        if number == 30:
            machine.execute(Compact(machine.revision))
    copy.restore(machine.snapshot())
    assert (copy.quota_bytes, copy.state_bytes) == (5000, machine.state_bytes)
    assert copy.is_over_quota == machine.is_over_quota is True
    for each in (machine, copy):
        each.execute(SetQuota(0))
        each.execute(Put(b"next"))
    assert copy.running_digest() == machine.running_digest()


def test_unknown_versions_and_inconsistent_counts_are_refused(machine):
    uncounted = MAGIC + HEADER.pack(1, -1, 0, 0) + MORE.pack(0, 1, 0) + END + END
    for data, reason in (
        (uncounted, "it has 0 changes, but 1 are marked as uncounted"),
        (b"paxos_rsm key-value 1\n" + bytes(200), "not one of this version"),
        (b"paxos_rsm key-value 7\n" + bytes(200), "not one of this version"),
        (bytes(len(MAGIC) + 200), "not one of this version"),
    ):
        with pytest.raises(MachineFailed, match=reason):
            machine.restore(sealed(data))


def written_store():
    """Returns a store at revision 6: ``a`` was written twice, ``b`` was deleted, and ``c`` has a lease."""
    machine = KeyValueMachine(KvCodec())
    for command in (
        *(Put(b"a", b"1"), Put(b"b", b"2"), Put(b"a", b"3"), DeleteRange(b"b")),
        *(LeaseGrant(60, 7), Put(b"c", b"4", lease=7), SetQuota(1 << 20)),
    ):
        machine.execute(command)
    assert machine.revision == 6
    return machine


def content(machine):
    """Returns the parsed content of the machine's snapshot."""
    return read_store(SliceReader(machine.snapshot(), "the key-value store"))


def restored(by, machine=None):
    """Returns a copy of the machine, by default ``written_store()``, with its revision raised by ``by``."""
    again = KeyValueMachine(KvCodec())
    again.restore(slices_of(content(machine or written_store()).bumped(by)))
    require_invariants(again._store)
    return again


def read(machine, key, revision=0):
    """Returns the versions that a read of this key finds."""
    return list(machine.execute_query(Range(key, revision=revision)).kvs)


def test_after_a_revision_bump_old_revisions_are_compacted_and_new_writes_are_above_it():
    machine = restored(1_000)
    assert (machine.revision, machine.compacted_revision) == (1_006, 1_006)
    assert read(machine, b"a") == read(machine, b"a", 1_006) == [KeyVersion(b"a", 2, 4, 2, b"3")]
    assert read(machine, b"b") == []
    assert machine.execute_query(Range(b"a", revision=1_005)) == COMPACTED
    assert machine.changes(1_007, 100) == []

    machine.execute(Put(b"a", b"5"))
    machine.execute(Put(b"b", b"6"))
    assert read(machine, b"a") == [KeyVersion(b"a", 2, 1_007, 3, b"5")]
    assert read(machine, b"b") == [KeyVersion(b"b", 1_008, 1_008, 1, b"6")]


def test_leases_and_the_quota_of_a_raised_store_come_along():
    machine = restored(10)
    assert machine.quota_bytes == 1 << 20
    assert (machine.lease(7).ttl_s, machine.lease(7).keys) == (60, [b"c"])
    assert [timer.timer for timer in machine.take_timers()] == [7]


def test_every_member_that_restores_a_raised_store_gets_the_same_bytes():
    one, other = [b"".join(slices_of(content(written_store()).bumped(9))) for _ in range(2)]
    assert one == other
    first, second = restored(9), restored(9)
    for machine in (first, second):
        machine.execute(Put(b"z", b"1"))
    assert first.running_digest() == second.running_digest()


def test_a_store_that_was_compacted_before_is_raised_too():
    machine = written_store()
    machine.execute(Compact(6))
    assert restored(1, machine).compacted_revision == 7


def test_an_invalid_revision_bump_is_refused():
    for by in (-1, 1 << 62):
        with pytest.raises(ConfigError, match=f"the revision 6 cannot be raised by {by}"):
            content(written_store()).bumped(by)


def test_a_restore_shares_the_records_that_the_replaced_store_has_too():
    behind, ahead = KeyValueMachine(KvCodec()), KeyValueMachine(KvCodec())
    for machine in (behind, ahead):
        for command in (Put(b"a", b"1"), Put(b"a", b"2"), Put(b"b", b"3"), DeleteRange(b"b")):
            machine.execute(command)
    behind.execute(Put(b"c", b"wrong"))
    ahead.execute(Put(b"c", b"right"))
    ahead.execute(Put(b"a", b"4"))
    before = behind.changes(1, 100)
    behind.restore(ahead.snapshot())
    assert behind.digest() == ahead.digest()

    is_shared = [old is new for old, new in zip(before, behind.changes(1, 100), strict=False)]
    assert is_shared == [True, True, True, True, False]
