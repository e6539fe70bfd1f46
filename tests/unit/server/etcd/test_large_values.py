"""Snapshots, backups and hashes copy only a few large values at a time."""

import random
import tracemalloc
from contextlib import closing

import pytest

from paxos_rsm.server.etcd.kv_hash import hash_at, hash_of
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.etcd_files.etcd_database import DatabaseWriter
from paxos_rsm.store.machine import view
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import Compact, DeleteRange, Put
from tests.support.databases import database_of


async def take_snapshot(machine):
    await hash_of(machine.snapshot())


async def take_digest(machine):
    machine.digest()


async def hash_keys(machine):
    await hash_at(machine, 0)


async def write_etcd_backup(machine):
    with closing(machine.view()) as opened:
        writer = DatabaseWriter(machine, opened)
        list(writer.plan())
        await hash_of(writer.pages())


@pytest.mark.slow
@pytest.mark.parametrize("is_compacted", [False, True])
@pytest.mark.parametrize("read", [take_snapshot, take_digest, hash_keys, write_etcd_backup])
async def test_reading_the_whole_store_needs_a_fraction_of_its_memory(read, is_compacted):
    machine, value = KeyValueMachine(KvCodec()), bytes(100_000)
    for number in range(400):
        machine.execute(Put(b"%d" % number, value))
    if is_compacted:
        machine.execute(Compact(machine.revision))
    tracemalloc.start()
    try:
        await read(machine)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < machine.state_bytes / 4


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
async def test_the_size_of_batches_changes_no_snapshot_backup_or_hash(seed, monkeypatch):
    machine, rnd = KeyValueMachine(KvCodec()), random.Random(seed)
    for _ in range(200):
        key = b"%02d" % rnd.randrange(60)
        put = Put(key, rnd.randbytes(rnd.choice([0, 10, 300, 10_000])))
        machine.execute(put if rnd.random() < 0.9 else DeleteRange(key, key[:1] + b"9"))
    machine.execute(Compact(machine.revision // 2))

    async def results(batch_bytes):
        monkeypatch.setattr(view, "BATCH_BYTES", batch_bytes)
        hashes = [await hash_at(machine, machine.revision - back) for back in (0, 1, 50)]
        return list(machine.snapshot()), database_of(machine), machine.digest(), hashes

    assert await results(0) == await results(1_000) == await results(1 << 30)
