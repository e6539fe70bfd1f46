"""A worker with standbys: only one is active, and another one takes over when it stops or dies.

Start a cluster, and several workers in different terminals::

    paxos-rsm cluster
    python examples/worker.py alice
    python examples/worker.py bob

The leader takes the jobs under ``jobs/`` one by one and writes their results under ``done/``. Add a job with
``paxos-rsm put jobs/1 hello``.

Each result is written in a transaction with the leader's fencing token as a condition. So a leader that was paused, and
does not know yet that another one was elected, cannot change anything.
"""

import argparse
import asyncio
import contextlib

from paxos_rsm import AsyncClient, AsyncHold, Compacted, Compare, Op


async def work(name: str, endpoints: str | list[str] | None, ttl_s: int) -> None:
    async def lead(lock: AsyncHold) -> None:
        print(f"{name} leads, with fencing token {lock.fencing_token}", flush=True)
        while True:
            jobs = await kv.range(prefix="jobs/")
            for job in jobs:
                still_leads = Compare.create_revision(lock.key, "==", lock.fencing_token)
                unchanged = Compare.mod_revision(job.key, "==", job.mod_revision)
                result = Op.put(job.key.replace(b"jobs/", b"done/", 1), job.value.upper())
                done = await kv.txn([still_leads, unchanged], [result, Op.delete(job.key)])
                print(f"{job.key.decode()}: {'done' if done else 'another worker has done it'}", flush=True)
            with contextlib.suppress(Compacted):
                async with kv.watch(prefix="jobs/", start_revision=jobs.revision + 1) as changes:
                    await changes.next()

    async with AsyncClient(endpoints) as kv:
        await kv.run_as_leader("workers", lead, ttl_s=ttl_s, owner=name)


def main() -> None:
    parser = argparse.ArgumentParser(description="A worker with standbys.")
    parser.add_argument("name")
    parser.add_argument("--endpoints", help="default: PAXOS_RSM_ENDPOINTS")
    parser.add_argument("--ttl", type=int, default=5, help="seconds until a dead leader is replaced")
    given = parser.parse_args()
    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(work(given.name, given.endpoints, given.ttl))


if __name__ == "__main__":
    main()
