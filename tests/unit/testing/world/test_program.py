"""A whole program with real servers: examples/cashier.py."""

import asyncio
import gc
import hashlib
import os
import subprocess
import sys
from functools import partial
from pathlib import Path

from examples.cashier import cashier
from paxos_rsm.testing import simulate_program
from tests.unit.testing.world.worlds import failure_of

ROOT = Path(__file__).resolve().parents[4]


PAYMENTS = range(1, 11)


async def program(world, servers, frozen_s, fenced=True):
    """Two cashiers book payments. One after the other is frozen."""
    cluster = await world.cluster(servers)
    async with cluster.client() as kv:
        for number in PAYMENTS:
            await kv.put(f"payments/{number}", str(number))
        cashiers = [world.process(cashier, cluster.endpoints, fenced) for _ in range(2)]
        for each in cashiers:
            await world.sleep(0.25)
            each.freeze()
            await world.sleep(frozen_s)
            each.thaw()
        await world.heal()
        await asyncio.gather(*cashiers)
        total = int((await kv.get("total")).value or b"0")
    assert total == sum(PAYMENTS)


def test_a_forked_run_does_not_finalize_garbage_of_its_parent(monkeypatch):
    """Finalizers of grpcio would wait forever for a thread that the child does not have."""
    fork = os.fork

    def fork_and_collect():
        child = not (pid := fork())
        if child and gc.isenabled():  # as it happens by chance after some allocations
            gc.collect()
        return pid

    class Garbage:
        def __init__(self):
            self.itself = self

        def __del__(self):
            if os.getpid() != parent:
                os._exit(9)

    async def sleep(world):
        await world.sleep(10)

    parent = os.getpid()
    gc.collect()
    Garbage()
    monkeypatch.setattr(os, "fork", fork_and_collect)
    simulate_program(sleep, seeds=[1], faults=())
    assert gc.isenabled()


def test_a_worker_without_the_fencing_token_is_caught():
    # Frozen for longer than the lock's lease and the others' work.
    message = failure_of(partial(program, servers=1, frozen_s=5, fenced=False), seeds=8, minimize_s=0)
    assert "AssertionError" in message.splitlines()[0]
    assert "repeat it: simulate_program(program, seeds=[" in message
    assert "frozen" in message


async def trace(world, file):
    """Writes a hash of everything that was sent."""
    sent = hashlib.sha256()
    world.network.on_sent = lambda *what: sent.update(repr(what).encode())
    await program(world, servers=3, frozen_s=2)
    file.write_text(f"{sent.hexdigest()} {world.loop.rounds}")


def simulate_trace(file):
    """Simulates seed 3, and writes the hash of its traffic to ``file``."""
    simulate_program(partial(trace, file=Path(file)), seeds=[3])


def test_a_seed_does_the_same_in_a_process_with_another_hash_seed(tmp_path):
    here, there = tmp_path / "here", tmp_path / "there"
    simulate_trace(here)
    subprocess.run(
        [sys.executable, "-c", f"from {__name__} import simulate_trace; simulate_trace({str(there)!r})"],
        env={"PYTHONHASHSEED": "1", "PYTHONPATH": str(ROOT)},
        check=True,
    )
    assert here.read_text() == there.read_text()
