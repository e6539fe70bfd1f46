"""Three servers with access control and objects, a long-lived client, and the measurement of both."""

import asyncio
import json
import os
import sys
import time
from collections import Counter
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from prometheus_client.parser import text_string_to_metric_families

from paxos_rsm import AsyncClient
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.services import method_of
from paxos_rsm.testing.local.cluster import SERVER_ARGUMENTS, LocalCluster
from tests import calls
from tests.campaigns.ageing.desk import Desk
from tests.campaigns.ageing.heap import heap_bytes
from tests.campaigns.ageing.server import HEAP_SIGNAL

SEGMENT_BYTES = 64 << 10
TOKEN_S = 3
OPTIONS = {
    "log-segment-bytes": SEGMENT_BYTES,
    "snapshot-log-bytes": SEGMENT_BYTES,
    "auth-token-ttl": TOKEN_S,
    "session-timeout-ms": 1_000 * TOKEN_S,
    "bcrypt-cost": 4,
    "election-timeout": 2_000,
}
TIMEOUT_S = 60


class Measurement(NamedTuple):
    figures: dict[str, float]
    heaps: dict[str, Counter]
    """For the figures of heaps: bytes by type."""


class Site:
    """n1 and n2 run throughout, and their figures are averaged. n3 restarts for each measurement."""

    def __init__(self, cluster, heaps):
        self.cluster = cluster
        self._heaps = heaps
        self._channels = [Channel(each) for each in cluster.endpoints]
        self.client = AsyncClient(cluster.endpoints, timeout_s=TIMEOUT_S, user="root", password="secret")

    def server(self, number):
        return self.cluster[f"n{number % 3 + 1}"]

    def new_client(self, number):
        return AsyncClient(self.server(number).endpoint, timeout_s=TIMEOUT_S, user="root", password="secret")

    @asynccontextmanager
    async def channel(self, number):
        channel = Channel(self.server(number).endpoint)
        try:
            yield channel
        finally:
            await channel.close()

    async def log_in(self, number, user="root"):
        line = f"Auth/Authenticate name: '{user}' password: 'secret'"
        return (await calls.call(self._channels[number % 2], line)).token

    async def administer(self, *lines, at=0):
        token = await self.log_in(at)
        for line in lines:
            await calls.call(self._channels[at], line, token=token)

    async def compact(self):
        await self.client.put("filler", "")
        await self.client.compact((await self.client.delete("filler")).revision)

    async def measure(self):
        await self._drop_the_past()
        lasting = self.cluster["n1"], self.cluster["n2"]
        pids = [each.pid for each in lasting]
        for each in lasting:
            each.send_signal(HEAP_SIGNAL)
        first, second = [await self._heap_of(pid) for pid in pids]
        heaps = {
            "server heap kB": Counter({k: v / 2 for k, v in (first + second).items()}),
            "client heap kB": heap_bytes(),
        }
        figures = {name: heap.total() / 1000 for name, heap in heaps.items()} | {
            "server RSS MB": sum(map(resident_bytes, pids)) / 2e6,
            "disk kB": sum(file_bytes(each.data_dir) for each in lasting) / 2000,
            "snapshot kB": max(lasting[0].data_dir.glob("snapshots/*")).stat().st_size / 1000,
            "server files": sum(map(descriptors, pids)) / 2,
            "client files": descriptors(os.getpid()),
            "series": sum([await self._series(each) for each in lasting]) / 2,
            "latency ms": await self._latency_ms(),
            "start CPU s": await self._start_s(),
        }
        return Measurement(figures, heaps)

    async def _drop_the_past(self):
        """Lets tokens, sessions and leases expire, and replaces the history and the log by a snapshot."""
        kv = self.client
        await kv.move_leader("n1")
        for _ in range(5):  # before the wait, because servers keep entries until all peers have reported them
            await kv.put("filler", bytes(SEGMENT_BYTES))
        await asyncio.sleep(TOKEN_S + 1)
        while await kv.leases():
            await asyncio.sleep(0.2)
        for _ in range(2):  # servers keep two snapshots, and an automatic one may contain the fillers
            await self.compact()
            for at in range(2):
                await self.administer("Admin/TakeSnapshot", at=at)
        await asyncio.sleep(2.5)  # servers tidy up once a second

    async def _heap_of(self, pid):
        path = self._heaps / f"{pid}.json"
        async with asyncio.timeout(TIMEOUT_S):
            while not path.exists():
                await asyncio.sleep(0.05)
        sizes = Counter(json.loads(path.read_text()))
        path.unlink()
        return sizes

    async def _series(self, server):
        reader, writer = await asyncio.open_connection("127.0.0.1", server.client_port)
        writer.write(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        text = await reader.read()
        writer.close()
        assert b"paxos_rsm_leases" in text, text[:200]
        return count_series(text.partition(b"\r\n\r\n")[2].decode())

    async def _latency_ms(self):
        """Returns the fastest round of calls, because other work on the machine slows most of them."""
        kv, times = self.client, []
        for _ in range(30):
            began = time.perf_counter()
            async with kv.lock("probe"):
                await kv.range(prefix="")
                await kv.object(Desk, "desk").call(Desk.ring)
            times.append(time.perf_counter() - began)
        return 1000 * min(times)

    async def _start_s(self):
        server = self.cluster["n3"]
        server.kill()
        await asyncio.to_thread(self.cluster.start, timeout_s=TIMEOUT_S)
        async with self.new_client(2) as kv:
            await kv.get("probe")
        fields = Path(f"/proc/{server.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def count_series(metrics):
    """Counts the series that differ in more than the gRPC method. Fails on a method that the protos do not define.

    A server adds about 17 series at its first call of a method, which depends on when a client moves to that server.
    """
    series = set()
    for family in text_string_to_metric_families(metrics):
        for name, labels, *_ in family.samples:
            if "grpc_method" in labels:
                method_of(f"{labels.pop('grpc_service')}/{labels.pop('grpc_method')}")
                del labels["grpc_type"]
            series.add((name, frozenset(labels.items())))
    return len(series)


def resident_bytes(pid):
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def descriptors(pid):
    return len(os.listdir(f"/proc/{pid}/fd"))


def file_bytes(folder):
    return sum(each.stat().st_size for each in folder.rglob("*") if each.is_file())


@asynccontextmanager
async def running_site():
    with TemporaryDirectory() as heaps:
        command = sys.executable, "-m", "tests.campaigns.ageing.server", heaps, *SERVER_ARGUMENTS
        with LocalCluster(
            3, objects={"desk": Desk, "desks/": Desk}, options=OPTIONS, command=command
        ) as cluster:
            site = Site(cluster, Path(heaps))
            for line in (
                "UserAdd name: 'root' password: 'secret'",
                "UserGrantRole user: 'root' role: 'root'",
            ):
                await calls.call(site._channels[0], f"Auth/{line}")
            await calls.call(site._channels[0], "Auth/AuthEnable")
            try:
                async with site.client:
                    yield site
            except Exception as error:
                error.add_note("\n".join(f"{name}: {log[-1500:]}" for name, log in cluster.logs().items()))
                raise
            finally:
                for channel in site._channels:
                    await channel.close()
