"""After ``sys.exit`` in a signal handler, ``asyncio.run`` cancels all tasks. The work must still get to clean up."""

import subprocess
import sys

from tests.integration.waiting import TIMEOUT_S

PROGRAM = """
import asyncio, signal, sys
from paxos_rsm import AsyncClient

async def main():
    async def work(*arguments):
        started.append(lock := arguments[-1])
        if len(started) == 26:
            asyncio.get_running_loop().call_soon(signal.raise_signal, signal.SIGTERM)
        try:
            await asyncio.Event().wait()
        finally:
            await kv.get("exit/any")
            await kv.put(f"exit/saved/{lock.fencing_token}", "")

    started = []
    async with AsyncClient(sys.argv[1:], timeout_s=60) as kv:
        await asyncio.gather(
            kv.run_as_leader("exit/a", work, grace_s=60),
            kv.run_every("exit/b", 3600, work, grace_s=60),
            kv.run_partitions("exit/c", range(12), work, grace_s=60),
            kv.run_partitions("exit/d", range(12), lambda _, lock: lock.guard(work(lock)), grace_s=60),
        )

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
asyncio.run(main())
"""


def test_all_work_cleans_up_under_its_lock(cluster):
    subprocess.run([sys.executable, "-c", PROGRAM, *cluster.endpoints], check=True, timeout=TIMEOUT_S)
    with cluster.client(timeout_s=TIMEOUT_S) as kv:
        assert len(kv.range(prefix="exit/saved/")) == 26
