"""Snapshots and hashes while the store changes: what a view contains, and how long it keeps old versions."""

import gc
import random

import pytest

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.machines.base import Position
from paxos_rsm.machines.slices import SLICE_BYTES
from paxos_rsm.store.codec import KvCodec, encode_command
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.store import TIDY_RECORDS, MultiVersionStore
from paxos_rsm.store.machine.types import Compact, DeleteRange, Put
from paxos_rsm.store.machine.view import BATCH_RECORDS
from tests.unit.store.machine.invariants import require_invariants

AT = Position(1, 0)


def flat(batches):
    """Returns the records of all batches as one list."""
    return [record for batch in batches for record in batch]


def restored(slices):
    """Returns a machine that is restored from these slices, and checks its invariants."""
    copy = KeyValueMachine(KvCodec())
    copy.restore(slices)
    require_invariants(copy._store)
    return copy


def shaken(machine, rnd, commands):
    """Executes random commands on some hundred keys. Half of the compactions are at the newest revision."""
    for _ in range(commands):
        key = b"%03d" % rnd.randrange(300)
        kind = rnd.random()
        if kind < 0.7:
            machine.execute(Put(key, b"%d" % rnd.randrange(1000)))
        elif kind < 0.9:
            machine.execute(DeleteRange(key, rnd.choice([b"", key + b"\xff"])))
        else:
            back = rnd.choice([0, rnd.randrange(1, 200)])
            machine.execute(Compact(max(1, machine.revision - back)))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_views_taken_at_any_time_and_read_at_any_pace_show_their_moment(machine, seed):
    rnd = random.Random(seed)
    open_views = []
    read = 0
    for _ in range(60):
        shaken(machine, rnd, 25)
        if len(open_views) < 4:
            view = machine.snapshot()
            open_views.append((view, [], b"".join(machine.snapshot()), machine.digest()))
        slices, so_far, whole, digest = one = rnd.choice(open_views)
        for _ in range(rnd.randrange(4)):
            data = next(slices, None)
            if data is None:
                assert b"".join(so_far) == whole
                assert restored(iter(so_far)).digest() == digest
                open_views.remove(one)
                read += 1
                break
            so_far.append(data)
        require_invariants(machine._store)
    assert read > 5


def test_the_walk_over_keys_misses_none_that_come_and_go_around_it(machine):
    """There are several batches of keys with and without a value, and keys change right where the view is reading."""
    keys = [b"%05d" % number for number in range(4 * BATCH_RECORDS)]
    machine.apply_batch([encode_command(Put(key, b"v")) for key in keys], AT)
    machine.execute(Compact(machine.revision))
    with_dead = machine.view()
    machine.execute(DeleteRange(keys[10], keys[3 * BATCH_RECORDS]))
    expected = flat(machine.view().base())
    assert [record[0] for record in expected] == keys

    view = machine.view()
    found = []
    for batch in view.base():
        found += batch
        last = batch[-1][0]
        machine.execute(DeleteRange(last + b"\0", last + b"5"))
        machine.execute(Put(last + b"\0" * 3, b"new"))
        machine.execute(Put(last, b"again"))
        machine.execute(Compact(machine.revision))
    assert found == expected == flat(with_dead.base())


def test_what_a_view_shows_is_kept_until_it_is_closed_or_let_go(machine):
    store = machine._store

    def versions():
        return len(store._newest) + sum(map(len, store._older.values()))

    for round_ in range(4):
        for number in range(10):
            machine.execute(Put(b"%d" % number, b"%d" % round_))
        view = machine.snapshot()
        machine.execute(DeleteRange(b"5", ALL_FROM))
        machine.execute(Compact(machine.revision))
        assert not machine.tidy(1000)
        assert versions() > 5
        if round_ % 2:
            view.close()
            assert list(view) == []
        else:
            next(view)
            del view
            gc.collect()
        assert store.is_untidy, "the records of the closed view are not dropped yet"
        assert machine.tidy(1000)
        assert not machine.tidy(1000)
        assert versions() == len(machine) == 5


def test_a_closed_view_cannot_be_read(machine):
    machine.execute(Put(b"a"))
    view = machine.view()
    view.close()
    view.close()
    with pytest.raises(InvariantViolation, match="after it was closed"):
        next(view.log())


def test_a_view_outlives_the_store_that_is_replaced(machine):
    machine.execute(Put(b"a", b"1"))
    view, digest = machine.snapshot(), machine.digest()
    machine.restore(KeyValueMachine(KvCodec()).snapshot())
    machine.execute(Put(b"b", b"2"))
    assert restored(view).digest() == digest


@pytest.mark.slow
def test_where_the_next_slice_takes_long_there_are_empty_ones(machine):
    """A view that skips many newer keys yields empty slices meanwhile."""
    machine.execute(Put(b"a"))
    machine.execute(Compact(2))
    commands = [encode_command(Put(b"k%06d" % number)) for number in range(20 * BATCH_RECORDS)]
    machine.apply_batch(commands, AT)
    slices = list(machine.snapshot())
    assert slices.count(b"") >= 20
    assert max(map(len, slices)) <= SLICE_BYTES
    assert restored(iter(slices)).digest() == machine.digest()


# ---- what compactions leave behind -----------------------------------------------------------------------------


@pytest.mark.slow
def test_a_large_compaction_is_visible_at_once_and_frees_memory_in_steps():
    store = MultiVersionStore()
    count = 3 * TIDY_RECORDS
    for number in range(count):
        store.put(Put(b"hot" if number % 2 else b"%06d" % number, b"v"))
    before = store.state_bytes
    store.compact(Compact(store.revision))
    assert store.is_untidy
    assert store.state_bytes == before - (count // 2 - 1) * (3 + 1 + 300)
    with pytest.raises(ValueError, match="compacted"):
        store.changes(store.revision, 1)
    assert len(store._older[b"hot"]) > 1

    steps = 0
    while store.tidy(1000):
        if steps % 8 == 0:
            require_invariants(store)
        steps += 1
    assert steps == -(-2 * TIDY_RECORDS // 1000)
    assert (len(store.log), store._older) == (0, {})


@pytest.mark.slow
def test_applying_commands_frees_compacted_records_faster_than_it_adds_new_ones(machine):
    commands = [encode_command(Put(b"%d" % (number % 7))) for number in range(2 * TIDY_RECORDS)]
    machine.apply_batch(commands, AT)
    machine.execute(Compact(machine.revision))
    frames = 0
    while machine._store.is_untidy:
        machine.apply_batch(commands[:100], AT)
        frames += 1
    assert frames == -(-TIDY_RECORDS // 1100)
