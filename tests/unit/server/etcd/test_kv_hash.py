"""Hashes of the state: what they depend on, and that they are computed in slices."""

import asyncio
from itertools import count

import pytest

from paxos_rsm.calls import pace
from paxos_rsm.server.etcd.kv_hash import hash_at, hash_of, revision_error, snapshot_of
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import COMPACTED, FUTURE_REVISION, Compact, DeleteRange, Put


def machine_of(*commands):
    """Returns a store that has executed these commands."""
    machine = KeyValueMachine(KvCodec())
    for command in commands:
        machine.execute(command)
    return machine


HISTORY = (Put(b"a", b"1"), Put(b"b", b"2"), Put(b"a", b"3"), DeleteRange(b"b"), Put(b"c", b"4"))


async def test_servers_that_have_gone_further_agree_on_an_older_revision():
    behind, ahead = machine_of(*HISTORY[:3]), machine_of(*HISTORY)
    assert behind.revision == 4
    assert ahead.revision == 6
    for revision in (2, 3, 4):
        assert await hash_at(behind, revision) == await hash_at(ahead, revision)
    # revision 0 means the newest
    assert await hash_at(behind, 0) == await hash_at(ahead, 4) != await hash_at(ahead, 0)


async def test_the_hash_differs_between_revisions_and_between_values():
    machine = machine_of(*HISTORY)
    hashes = [await hash_at(machine, revision) for revision in range(1, 7)]
    assert len(set(hashes)) == 6
    good, bad = machine_of(Put(b"a", b"1"), Put(b"b", b"2")), machine_of(Put(b"a", b"1"), Put(b"b", b"3"))
    assert await hash_at(good, 2) == await hash_at(bad, 2)
    assert await hash_at(good, 3) != await hash_at(bad, 3)


async def test_a_compaction_changes_the_hash_alike_everywhere():
    early = machine_of(*HISTORY[:3], Compact(3), *HISTORY[3:])
    late = machine_of(*HISTORY, Compact(3))
    restored = KeyValueMachine(KvCodec())
    restored.restore(late.snapshot())
    for revision in (3, 4, 5, 6, 0):
        hashes = {await hash_at(machine, revision) for machine in (early, late, restored)}
        assert len(hashes) == 1
    assert await hash_at(late, 6) != await hash_at(machine_of(*HISTORY), 6)


def test_which_revisions_can_be_hashed_follows_etcd():
    machine = machine_of(*HISTORY, Compact(3))
    answers = {revision: revision_error(machine, revision) for revision in (-1, 0, 1, 3, 4, 6, 7)}
    assert answers == {-1: None, 0: None, 1: COMPACTED, 3: None, 4: None, 6: None, 7: FUTURE_REVISION}


@pytest.mark.slow
async def test_hashing_yields_to_other_tasks_and_ignores_their_writes(monkeypatch):
    monkeypatch.setattr(pace, "thread_time", count().__next__)
    puts = [Put(b"%05d" % number, b"v") for number in range(5_000)]
    machine, same = machine_of(*puts), machine_of(*puts)
    expected = await hash_at(same, 0)
    turns = 0

    async def write():
        nonlocal turns
        while True:
            await asyncio.sleep(0)  # first, or an eager task would write before the hashing begins
            machine.execute(Put(b"00000", b"%d" % turns))
            turns += 1

    writer = asyncio.create_task(write())
    assert await hash_at(machine, 0) == expected
    writer.cancel()
    assert turns >= 5
    assert machine.revision == 5_001 + turns


async def test_hashing_pauses_by_cpu_time_and_not_after_each_large_value(monkeypatch):
    monkeypatch.setattr(pace, "thread_time", count(step=pace.STEP_S / 20).__next__)
    value = bytes(300_000)
    hashing = asyncio.create_task(hash_at(machine_of(*[Put(b"a", value)] * 100), 0))
    turns = 0
    while not hashing.done():
        turns += 1
        await asyncio.sleep(0)
    await hashing
    assert 4 <= turns <= 7


async def test_a_snapshot_generator_is_read_at_once_and_the_hash_ignores_chunk_boundaries():
    class Lazy(KeyValueMachine):
        def snapshot(self):  # as a user may write it
            yield b"%d" % self.revision

    machine = Lazy(KvCodec())
    view = snapshot_of(machine)
    machine.execute(Put(b"a"))
    assert list(view) == [b"1"]
    assert await hash_of([b"ab", b"c"]) == await hash_of([b"a", b"bc"]) != await hash_of([b"ab"])
