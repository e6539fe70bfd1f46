"""Fills ``examples/on_disk.py`` on three real servers with default settings, and takes it through an operator's tasks.

    python -m benchmarks.state_on_disk [--megabytes 1000]

Kills servers during the writes. Then adds a member, stops and starts all, and saves and restores a backup. Prints the
duration of each step and the peak memory of any server so far. Fails unless every server has every value.
It needs Linux, and free space of about 20 times the size in the temporary directory, which should be on a disk.
"""

import argparse
import asyncio
import logging
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from benchmarks.replicated_sqlite import TIMEOUT_S, add_member, kill_all, kill_one, paxos_rsm
from examples.on_disk import Table
from paxos_rsm import AsyncClient
from paxos_rsm.testing import LocalCluster

VALUE_BYTES = 10_000
IN_FLIGHT = 32
SAMPLE_S = 0.1


class MemoryMeter:
    """Samples the kernel's high-water mark of each server's resident memory, which is lost when a process ends."""

    def __init__(self, *clusters: LocalCluster) -> None:
        self._clusters = clusters
        self._peak_kib = 0
        threading.Thread(target=self._sample, daemon=True).start()

    def _sample(self) -> None:
        while True:
            for pid in [cluster[name].pid for cluster in self._clusters for name in cluster.names]:
                with suppress(OSError, IndexError):  # the server is not running
                    kib = Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]
                    self._peak_kib = max(self._peak_kib, int(kib))
            time.sleep(SAMPLE_S)

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        began = time.monotonic()
        yield
        peak_mb = self._peak_kib * 1024 / 1e6
        print(f"{name:32} {time.monotonic() - began:6.1f} s   peak memory {peak_mb:5.0f} MB", flush=True)


async def write(client: AsyncClient, key: int) -> None:
    await client.submit(b"%d=%s" % (key, Random(key).randbytes(VALUE_BYTES)))


async def verify(client: AsyncClient, key: int) -> None:
    if await client.query(b"%d" % key) != Random(key).randbytes(VALUE_BYTES):
        raise RuntimeError(f"the value of key {key} is lost or changed")


async def for_keys(
    endpoints: list[str],
    keys: range,
    call: Callable[[AsyncClient, int], Awaitable[None]],
    fault: Callable[[], None] | None = None,
) -> None:
    """Runs ``call`` for all keys. Halfway, ``fault`` runs while the other calls continue."""
    remaining = iter(keys)

    async def work() -> None:
        for key in remaining:
            if fault and key == keys[len(keys) // 2]:
                await asyncio.to_thread(fault)
            await call(client, key)

    async with AsyncClient(endpoints, timeout_s=TIMEOUT_S) as client:
        await asyncio.gather(*(work() for _ in range(IN_FLIGHT)))


def run(cluster: LocalCluster, restored: LocalCluster, keys: range, cache: Path) -> None:
    step, backup = MemoryMeter(cluster, restored).step, restored.directory / "backup.db"
    faults = {
        "a follower": partial(kill_one, cluster, leads=False),
        "the leader": partial(kill_one, cluster, leads=True),
        "all": partial(kill_all, cluster),
    }
    with cluster:
        for number, (name, fault) in enumerate(faults.items()):
            with step(f"write a third, kill {name}"):
                asyncio.run(for_keys(cluster.endpoints, keys[number :: len(faults)], write, fault))
        if len(list(cache.glob("*/table.db"))) != len(cluster.names):
            raise SystemExit("the kills have left cache files behind")
        with step("add a member"):
            add_member(cluster)
        with step("stop all"):
            if any((codes := cluster.terminate(TIMEOUT_S)).values()):
                raise SystemExit(f"the servers did not stop cleanly: {codes}")
        with step("start all"):
            cluster.start(timeout_s=TIMEOUT_S)
        with step("save a backup"):
            paxos_rsm("snapshot", "save", backup, "--endpoints", cluster.endpoints[0])
        for server in cluster:
            with step(f"verify {server.name}"):
                asyncio.run(for_keys([server.endpoint], keys, verify))
    with step("restore the backup, and start"):
        server = restored["n1"]
        identity = "--name", "n1", "--data-dir", server.data_dir, "--initial-cluster", f"n1={server.peer_url}"
        paxos_rsm("snapshot", "restore", backup, *identity)
        restored.start(timeout_s=TIMEOUT_S)
    with step("verify the restored server"):
        asyncio.run(for_keys(restored.endpoints, keys, verify))


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs a large state on disk through faults and a backup.")
    parser.add_argument("--megabytes", type=float, default=1000, help="total size of the values")
    keys = range(int(parser.parse_args().megabytes * 1e6 / VALUE_BYTES))
    logging.disable(logging.WARNING)  # the client reports each killed server
    with TemporaryDirectory() as cache:
        make = partial(LocalCluster, machine=Table, environment={"ON_DISK_CACHE": cache})
        with closing(make(1)) as restored:
            run(make(3), restored, keys, Path(cache))


if __name__ == "__main__":
    main()
