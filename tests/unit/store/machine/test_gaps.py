"""The jump after a restore or a rescue, and the gap that it leaves."""

from random import Random

import pytest

from paxos_rsm.calls.callers.identity import SERVER
from paxos_rsm.machines.base import Position, Timeout
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.server.etcd.kv_hash import revision_error
from paxos_rsm.slot_log.codec.frames import decode_frame, register_frame
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.etcd_files.etcd_database import read_store
from paxos_rsm.store.machine import types as t
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.revision_jumps import JUMP_MIN, may_be_lost, revision_after_jump
from tests.support.databases import database_of, opened
from tests.unit.store.machine.invariants import require_invariants

NOW_MS = 1_800_000_000_000
NOW = NOW_MS * 1000
"""The revision after a jump at that time."""


def copy_of(machine):
    copy = KeyValueMachine(KvCodec())
    copy.restore(machine.snapshot())
    return copy


def restored(machine, bump=None):
    copy = copy_of(machine)
    copy.bump_revision(bump)
    return copy_of(copy)


def everything(machine, revision):
    found = machine.execute_query(t.Range(b"\0", b"\0", revision=revision))
    return found if isinstance(found, t.KvError) else [(each.key, each.value) for each in found.kvs]


@pytest.mark.parametrize(
    ("revision", "time_ms", "resumed"),
    [
        (7, NOW_MS, NOW),
        (NOW + 7, NOW_MS + 500, NOW + 500_000),  # a second restore stays with the clock
        (NOW + 7, NOW_MS - 1, NOW + 7 + JUMP_MIN),  # the clock went back
        (7, 1, 7 + JUMP_MIN),  # the clock is not set
        (7, -5, 7 + JUMP_MIN),
        (7, 2**63 - 1, 2**53),
    ],
)
def test_where_a_store_continues(revision, time_ms, resumed):
    assert revision_after_jump(revision, time_ms) == resumed


def test_only_the_first_registration_with_a_time_makes_a_restored_store_jump(machine):
    frames = [register_frame(1, 0), *(register_frame(1, 9, time_ms=NOW_MS + late) for late in (0, 5))]
    for store, revision in ((machine, 1), (restored(machine), NOW), (restored(machine, 0), 1)):
        sessions = SessionMachine(store, decode_frame)
        sessions.apply_slot(1, frames)
        assert (store.revision, sessions.must_jump) == (revision, False)


def test_a_backup_from_before_the_jump_still_jumps_unless_it_gets_an_exact_bump(machine):
    waiting = restored(machine)
    assert [restored(waiting, bump).must_jump for bump in (None, 0, 5)] == [True, True, False]


def test_a_lease_expires_only_after_the_jump(machine):
    machine.execute(t.LeaseGrant(1, 7))
    machine.execute(t.Put(b"k", b"", 7))
    machine = restored(machine)
    timeouts = [Timeout(7, machine.lease(7).armed)]
    machine.time_out(timeouts, Position(1, 0))
    assert (machine.revision, len(machine)) == (2, 1)
    machine.jump(NOW_MS)
    machine.time_out(timeouts, Position(2, 0))
    assert (machine.revision, len(machine)) == (NOW + 1, 0)


def test_an_expired_revision_that_a_later_restore_has_skipped_still_frees_a_full_store(machine):
    for _ in range(5):
        machine.execute(t.Put(b"k", bytes(1000)))
    for time_ms in (NOW_MS, NOW_MS + 500):
        machine = restored(machine)
        machine.jump(time_ms)
    machine.execute(t.SetRules(3000, 0, 128, expired_revision=NOW), SERVER)
    assert (machine.compacted_revision, machine.is_over_quota) == (6, False)


@pytest.mark.parametrize("kept", [t.HALVE, t.HALVE_ON_WRITE, 1, 7])
@pytest.mark.parametrize("seed", range(5))
def test_a_full_store_keeps_the_same_versions_as_one_without_gaps(seed, kept):
    rnd = Random(seed)
    plain, jumping = KeyValueMachine(KvCodec()), KeyValueMachine(KvCodec())
    for each in (plain, jumping):
        each.execute(t.SetRules(4000, 0, 128, kept), SERVER)
    for step in range(150):
        if rnd.random() < 0.15:
            jumping = restored(jumping)
            jumping.jump(NOW_MS + 500 * step)
        put = t.Put(rnd.choice([b"a", b"b"]), rnd.randbytes(rnd.randrange(200)))
        assert type(plain.execute(put)) is type(jumping.execute(put))
        assert jumping.state_bytes == plain.state_bytes
    assert jumping.compacted_revision > NOW


class Lineage:
    """A store, and the keys at each revision that exists in it."""

    def __init__(self, machine, states, lost):
        self.machine, self.states, self.lost = machine, dict(states), set(lost)

    def put(self, key, value):
        keys = dict(self.states[self.machine.revision]) | {key: value}
        self.states[self.machine.execute(t.Put(key, value)).revision] = sorted(keys.items())

    def check(self):
        machine = self.machine
        require_invariants(machine._store)
        for revision, keys in self.states.items():
            assert everything(machine, revision) == (
                keys if revision >= machine.compacted_revision else t.COMPACTED
            )
        for revision in self.lost:
            assert everything(machine, revision) == revision_error(machine, revision) == t.COMPACTED
            assert machine.execute(t.Compact(revision)) == t.COMPACTED
            assert may_be_lost(revision, min(each for each in [*self.states, 1 << 62] if each > revision))


@pytest.mark.parametrize("seed", range(60))
def test_no_revision_repeats_in_any_tree_of_restores(seed):
    """Any earlier backup is restored, soon or late. A member that loads a snapshot must give the same answers."""
    rnd, time_ms = Random(seed), NOW_MS
    now = Lineage(KeyValueMachine(KvCodec()), {1: []}, ())
    backups, used = [(copy_of(now.machine), dict(now.states))], {1}
    for _ in range(40):
        match rnd.choice(["put", "put", "put", "back up", "restore", "compact", "load"]):
            case "put":
                now.put(rnd.choice([b"a", b"b"]), rnd.randbytes(4))
                assert now.machine.revision > max(used)
            case "back up":
                backups.append((copy_of(now.machine), dict(now.states)))
            case "restore":
                machine, states = rnd.choice(backups)
                time_ms += rnd.choice([200, 60_000, 10**8])
                now = Lineage(restored(machine), states, ())
                keys = now.states[machine.revision]
                if machine.revision > max(machine.compacted_revision, 1) and machine.gap_around(
                    machine.revision - 1
                ):
                    del now.states[machine.revision]  # nothing was written there, so the two gaps become one
                now.machine.jump(time_ms)
                assert now.machine.revision > max(used)
                now.states[now.machine.revision] = keys
                now.lost = used - now.states.keys()
            case "compact":
                now.machine.execute(t.Compact(rnd.choice(list(now.states))))
            case "load":
                loaded = copy_of(now.machine)
                assert (loaded.digest(), loaded.running_digest()) == (
                    now.machine.digest(),
                    now.machine.running_digest(),
                )
                now.machine = loaded
        used.add(now.machine.revision)
        now.check()


def test_a_backup_in_the_format_of_etcd_keeps_the_gaps(machine):
    revisions = [machine.execute(t.Put(b"k", b"")).revision]
    for time_ms in (NOW_MS, NOW_MS + 500):
        machine = restored(machine)
        machine.jump(time_ms)
        revisions.append(machine.execute(t.Put(b"k", b"")).revision)
    store = read_store(opened(database_of(machine))).store
    assert [store.revision_error(each) for each in revisions] == [None] * 3
    assert [store.revision_error(each + 1) for each in revisions] == [
        t.COMPACTED,
        t.COMPACTED,
        t.FUTURE_REVISION,
    ]
