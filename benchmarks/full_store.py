"""Fills a store until it refuses writes, kills and restarts its server, and compacts it. Prints the cost of each step.

    python -m benchmarks.full_store --limit-mib 2048               # the default quota under a memory limit
    python -m benchmarks.full_store --quota-mib 2048 --servers 3   # one member is away, and installs a snapshot

Values have 2 to 8 kB, like those of Kubernetes. Two thirds of the full store are old versions. The memory limit is not
the kernel's, so that this needs no privileges: the servers read it from a fake cgroup directory, and a thread kills a
server whose anonymous memory exceeds it. Needs Linux.
"""

import argparse
import asyncio
import os
import re
import signal
import sys
import tempfile
import threading
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from random import Random
from typing import NamedTuple

from paxos_rsm.client import AsyncClient
from paxos_rsm.errors import ResourceExhausted
from paxos_rsm.testing.local.cluster import SERVER_ARGUMENTS, LocalCluster, LocalServer, server_command

MIB = 1 << 20
IN_FLIGHT = 32
VALUE_BYTES = (2_000, 8_000)
SAMPLE_S = 0.01
TIMEOUT_S = 300.0
SERVER = """
import pathlib, runpy, sys
from paxos_rsm.util.os import memory_limit
memory_limit.ROOT = pathlib.Path(sys.argv.pop(1))
runpy.run_module("paxos_rsm.cli", run_name="__main__")
"""


class Step(NamedTuple):
    """The cost of a step. Memory and CPU time are those of the server that needed most."""

    store_mib: int
    peak_mib: int
    end_mib: int
    cpu_s: float


def limited_command(root: Path, limit_bytes: int) -> list[str]:
    """Returns the command of a server that finds this limit in its cgroup."""
    for name, text in (("proc/self/cgroup", "0::/"), ("sys/fs/cgroup/memory.max", limit_bytes)):
        (root / name).parent.mkdir(parents=True)
        (root / name).write_text(f"{text}\n", encoding="ascii")
    return [sys.executable, "-c", SERVER, str(root), *SERVER_ARGUMENTS]


def anonymous_bytes(server: LocalServer) -> int:
    with suppress(OSError):
        if found := re.search(rb"RssAnon:\s*(\d+) kB", Path(f"/proc/{server.pid}/status").read_bytes()):
            return int(found[1]) * 1024
    return 0


def cpu_s(server: LocalServer) -> float:
    fields = Path(f"/proc/{server.pid}/stat").read_bytes().rpartition(b")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class FullStore:
    def __init__(self, cluster: LocalCluster, limit_bytes: int) -> None:
        self.cluster = cluster
        self.limit_bytes = limit_bytes
        self.steps: dict[str, Step] = {}
        self.peak_bytes = self.written_bytes = self.revision = 0
        self.last = "", 0
        """The key and revision of the latest acknowledged write."""
        self.random = Random(0)
        self.noise = self.random.randbytes(MIB)
        self.is_done = threading.Event()

    def enforce_limit(self) -> None:
        while not self.is_done.wait(SAMPLE_S):
            for server in self.cluster.running:
                used = anonymous_bytes(server)
                self.peak_bytes = max(self.peak_bytes, used)
                if 0 < self.limit_bytes < used:
                    print(
                        f"{server.name} exceeds the limit with {used // MIB} MiB, and is killed", flush=True
                    )
                    server.send_signal(signal.SIGKILL)

    async def sizes(self) -> tuple[int, int]:
        """Returns the size of the store and its quota."""
        servers = (await self.client.overview()).servers
        return max((each.state_bytes, each.quota_bytes) for each in servers)

    @asynccontextmanager
    async def step(self, name: str) -> AsyncIterator[None]:
        before = {each.pid: cpu_s(each) for each in self.cluster.running}
        yield
        running = self.cluster.running
        if 0 < self.limit_bytes < self.peak_bytes:
            raise RuntimeError(f"a server has exceeded its memory limit in the step {name!r}")
        end_bytes = max(map(anonymous_bytes, running))
        spent_s = max(cpu_s(each) - before.get(each.pid, 0) for each in running)
        store_bytes, peak_bytes = (await self.sizes())[0], max(self.peak_bytes, end_bytes)
        step = self.steps[name] = Step(
            store_bytes // MIB, peak_bytes // MIB, end_bytes // MIB, round(spent_s, 1)
        )
        self.peak_bytes = 0
        print(f"| {name} | {' | '.join(map(str, step))} |", flush=True)

    async def fill(self, keys: int, until_bytes: float = float("inf")) -> None:
        """Overwrites the keys until that many bytes are written, or the store is full."""

        async def write() -> None:
            while self.written_bytes < until_bytes:
                size, at = self.random.randint(*VALUE_BYTES), self.random.randrange(MIB // 2)
                key = f"/registry/pods/default/pod-{self.random.randrange(keys)}"
                try:
                    result = await self.client.put(key, self.noise[at : at + size])
                except ResourceExhausted as error:
                    if "space exceeded" in str(error):
                        return
                    raise
                self.written_bytes += size
                self.last, self.revision = (key, result.revision), max(self.revision, result.revision)

        await asyncio.gather(*(write() for _ in range(IN_FLIGHT)))

    async def slowest_read_ms(self, seconds: float) -> float:
        """Reads until no server has written a snapshot or returned memory for that many seconds."""
        slowest_s, end, used_mib = 0.0, time.monotonic() + seconds, 0
        while (began := time.monotonic()) < end:
            before_mib, used_mib = used_mib, sum(map(anonymous_bytes, self.cluster)) // MIB
            if used_mib < before_mib or any(
                any(each.data_dir.glob("snapshots/*.new")) for each in self.cluster
            ):
                end = began + seconds
            await self.client.get("missing", serializable=True)
            slowest_s = max(slowest_s, time.monotonic() - began)
            await asyncio.sleep(SAMPLE_S)
        return 1000 * slowest_s

    async def until_all_serve(self) -> None:
        def have_caught_up() -> bool:
            statuses = self.cluster.statuses().values()
            return sum(each.revision >= self.revision for each in statuses) == len(self.cluster)

        await asyncio.to_thread(self.cluster.wait_until, have_caught_up, "all writes", TIMEOUT_S)
        key, revision = self.last
        found = await self.client.get(key)
        if found.mod_revision < revision:
            raise RuntimeError(f"the last write of {key} is lost")

    async def run(self, settle_s: float) -> None:
        print(
            "| step | store, MiB | peak memory, MiB | memory at the end, MiB | CPU s |\n|---|---|---|---|---|"
        )
        async with AsyncClient(self.cluster.endpoints, timeout_s=TIMEOUT_S) as self.client:
            while not (quota_bytes := (await self.sizes())[1]):  # noqa: ASYNC110
                await asyncio.sleep(SAMPLE_S)
            keys = quota_bytes // 3 // (sum(VALUE_BYTES) // 2)
            leader = self.cluster[await asyncio.to_thread(self.cluster.wait_for_leader)]
            away = [each for each in self.cluster if each is not leader][:1]
            async with self.step("fill"):
                for server in away:
                    await self.fill(keys, quota_bytes / 2)
                    server.kill()
                await self.fill(keys)
            for server in away:
                async with self.step("send and install a snapshot"):
                    server.start()
                    await self.until_all_serve()
            async with self.step("restart after `kill -9`"):
                self.cluster.kill()
                self.cluster.start(wait=False)
                await self.until_all_serve()
            async with self.step("compact"):
                await self.client.compact(self.revision)
                slowest_ms = await self.slowest_read_ms(settle_s)
            async with self.step("fill again"):
                await self.fill(keys)
                await self.until_all_serve()
        snapshot_bytes = sum(map(int, re.findall(r"took a snapshot.* bytes=(\d+)", leader.log())))
        print(f"slowest read after the compaction: {slowest_ms:.0f} ms")
        print(f"{self.written_bytes // MIB} MiB of values caused {snapshot_bytes // MIB} MiB of snapshots")


def measure(arguments: Sequence[str] | None = None) -> dict[str, Step]:
    parser = argparse.ArgumentParser(description="Measures the memory of a server with a full store.")
    parser.add_argument("--limit-mib", type=int, default=0, help="memory limit of each server; 0: none")
    parser.add_argument("--quota-mib", type=int, default=0, help="0: the default quota")
    parser.add_argument("--log-mib", type=int, default=64, help="snapshot threshold and segment size")
    parser.add_argument("--servers", type=int, choices=(1, 3), default=1)
    parser.add_argument("--settle-s", type=float, default=20, help="quiet seconds after the compaction")
    given = parser.parse_args(arguments)
    options = dict.fromkeys(("snapshot-log-bytes", "log-segment-bytes"), given.log_mib * MIB)
    options["quota-backend-bytes"] = given.quota_mib * MIB
    options["auto-compaction-retention"] = 0
    with tempfile.TemporaryDirectory() as root:
        command = limited_command(Path(root), given.limit_mib * MIB) if given.limit_mib else server_command()
        with LocalCluster(given.servers, options=options, command=command) as cluster:
            store = FullStore(cluster, given.limit_mib * MIB)
            watcher = threading.Thread(target=store.enforce_limit)
            watcher.start()
            try:
                asyncio.run(store.run(given.settle_s))
            finally:
                store.is_done.set()
                watcher.join()
    return store.steps


if __name__ == "__main__":
    measure()
