"""Runs ``examples/sqlite.py`` on real servers under load, through kills, a new member and a backup.

    python -m benchmarks.replicated_sqlite [--megabytes 100] [--seconds 3]

Prints the longest pause between two acknowledged inserts for each step. Fails unless every member has each acknowledged
row exactly once, and a restored backup has the rows that were acknowledged before it.
"""

import argparse
import asyncio
import json
import logging
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from itertools import count, pairwise
from pathlib import Path
from random import Random
from typing import Any

from examples.sqlite import Database, sql
from paxos_rsm import AsyncClient, Client
from paxos_rsm.testing import LocalCluster

ROW_BYTES = 1000
FILL_ROWS = 250
"""Rows in each command that fills the database."""
WRITERS = 8
THINK_S = 0.01
"""Seconds between two inserts of a writer, so that the database stays near its initial size."""
TIMEOUT_S = 120.0


def text_of(number: int) -> str:
    return Random(number).randbytes(ROW_BYTES // 2).hex()


def rows_of(answer: bytes) -> list[Any]:
    decoded: dict[str, list[Any]] = json.loads(answer)
    if "error" in decoded:
        raise SystemExit(f"the database answered {decoded}")
    return decoded["rows"]


class RowWriter:
    """Inserts numbered rows, and records which were acknowledged and when."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._numbers = count()
        self.acknowledged: set[int] = set()
        self.times: list[float] = []

    async def insert(self, rows: int = 1) -> None:
        numbers = [next(self._numbers) for _ in range(rows)]
        inserts = [("insert into notes values (?, ?)", each, text_of(each)) for each in numbers]
        rows_of(await self._client.submit(sql(*inserts)))
        self.acknowledged.update(numbers)
        self.times.append(time.monotonic())

    async def longest_pause_s(self, step: Callable[[], object], seconds: float) -> float:
        """Inserts during ``step`` and for ``seconds`` after it. Returns the longest time without a result."""

        async def run_step() -> None:
            await asyncio.to_thread(step)
            await asyncio.sleep(seconds)

        async def write() -> None:
            while not stepping.done():
                await self.insert()
                await asyncio.sleep(THINK_S)

        self.times = [time.monotonic()]
        stepping = asyncio.create_task(run_step())
        await asyncio.gather(stepping, *(write() for _ in range(WRITERS)))
        return max(later - earlier for earlier, later in pairwise(self.times))


def paxos_rsm(*arguments: str | Path) -> None:
    subprocess.run([sys.executable, "-m", "paxos_rsm", *arguments], check=True, stdout=subprocess.DEVNULL)


def kill_one(cluster: LocalCluster, *, leads: bool) -> None:
    leader = cluster.wait_for_leader(TIMEOUT_S)
    next(each for each in cluster if (each.name == leader) == leads).kill()
    cluster.start(timeout_s=TIMEOUT_S)


def kill_all(cluster: LocalCluster) -> None:
    cluster.kill()
    cluster.start(timeout_s=TIMEOUT_S)


def add_member(cluster: LocalCluster) -> None:
    endpoints, new = ",".join(cluster.endpoints), cluster.add()
    paxos_rsm("member", "add", new.name, "--peer-urls", new.peer_url, "--endpoints", endpoints)
    cluster.start(timeout_s=TIMEOUT_S)
    with Client(new.endpoint, timeout_s=TIMEOUT_S) as client:
        client.query(b"select 1")  # waits until the member has caught up


async def check_rows(name: str, endpoint: str, acknowledged: set[int]) -> None:
    """Exits with an error if a row at this server is missing, duplicated or changed."""
    found: set[int] = set()
    page = "select number, text from notes where rowid > ? order by rowid limit 1000"
    async with AsyncClient(endpoint, timeout_s=TIMEOUT_S) as client:
        while rows := rows_of(await client.query(sql((page, len(found))))):
            for number, text in rows:
                if number in found or text != text_of(number):
                    raise SystemExit(f"{name}: row {number} is duplicated or changed")
                found.add(number)
    if lost := acknowledged - found:
        raise SystemExit(f"{name} has lost {len(lost):,} acknowledged rows")
    print(f"{name} has all {len(acknowledged):,} acknowledged rows")


async def run(cluster: LocalCluster, backup: Path, megabytes: float, seconds: float) -> set[int]:
    """Runs all steps and checks the members. Returns the rows that the backup must have."""
    steps: dict[str, Callable[[], object]] = {
        "no fault": lambda: None,
        "kill a follower": partial(kill_one, cluster, leads=False),
        "kill the leader": partial(kill_one, cluster, leads=True),
        "kill and restart all": partial(kill_all, cluster),
        "add a member": partial(add_member, cluster),
        "save a backup": partial(
            paxos_rsm, "snapshot", "save", backup, "--endpoints", ",".join(cluster.endpoints)
        ),
    }
    async with AsyncClient(cluster.endpoints, timeout_s=TIMEOUT_S) as client:
        rows_of(await client.submit(b"create table notes (number, text)"))
        writer = RowWriter(client)
        while len(writer.acknowledged) * ROW_BYTES < megabytes * 1e6:
            await writer.insert(FILL_ROWS)
        for name, step in steps.items():
            before_last_step = set(writer.acknowledged)
            print(f"{name:22} longest pause {await writer.longest_pause_s(step, seconds):5.2f} s", flush=True)
    for server in cluster:
        await check_rows(server.name, server.endpoint, writer.acknowledged)
    return before_last_step


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs a replicated SQLite through faults under load.")
    parser.add_argument("--megabytes", type=float, default=100, help="initial size of the rows")
    parser.add_argument("--seconds", type=float, default=3, help="duration of the load after each step")
    arguments = parser.parse_args()
    logging.disable(logging.WARNING)  # the client reports each killed server
    with closing(LocalCluster(1, machine=Database)) as restored:
        backup, server = restored.directory / "backup.db", restored["n1"]
        with LocalCluster(3, machine=Database) as cluster:
            saved = asyncio.run(run(cluster, backup, arguments.megabytes, arguments.seconds))
        identity = "--name", "n1", "--data-dir", server.data_dir, "--initial-cluster", f"n1={server.peer_url}"
        paxos_rsm("snapshot", "restore", backup, *identity)
        restored.start(timeout_s=TIMEOUT_S)
        asyncio.run(check_rows("the restored backup", server.endpoint, saved))


if __name__ == "__main__":
    main()
