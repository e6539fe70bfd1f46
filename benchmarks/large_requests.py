"""Measures how long small writes wait beside large requests, with our servers and with etcd's.

    ETCD=path python -m benchmarks.large_requests           # all rows
    python -m benchmarks.large_requests --only ranges
    python -m benchmarks.large_requests --keys 1000000      # one request for many keys; only our servers

Each row has new clusters of three servers. Fifty clients send large requests to the leader, each on its own connection.
Meanwhile another client puts a small key at a fixed rate, even if its last put was not answered.
"""

import argparse
import asyncio
import base64
import json
import os
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from itertools import count
from multiprocessing import get_context
from pathlib import Path
from typing import Any, NamedTuple

import grpc

from benchmarks.peers.stores import Store, both_stores
from paxos_rsm import AsyncClient
from paxos_rsm._proto import kv_pb2 as pb
from paxos_rsm.lab.chaos.gaps import percentile
from paxos_rsm.testing import LocalCluster
from paxos_rsm.wire.channel import Channel
from paxos_rsm.wire.codes import RpcError

IN_FLIGHT = 512
VALUE = b"v" * 100

MB = 1_000_000
RANGE_BYTES = 40 * MB
PUTS_EACH = 4
"""Number of large values that each client puts."""
SMALL_PUTS_PER_S = 100
ROW_S = 40.0
"""Seconds after which the clients of a row give up."""
PUT, RANGE = "/etcdserverpb.KV/Put", "/etcdserverpb.KV/Range"


# ---- clients with large requests: each raises if a request fails ---------------------------------------------------


async def put_values(endpoint: str, value: bytes, compression: grpc.Compression | None = None) -> None:
    async with grpc.aio.insecure_channel(endpoint, [("grpc.use_local_subchannel_pool", 1)]) as channel:
        put: Any = channel.unary_unary(PUT)
        for _ in range(PUTS_EACH):
            await put(pb.PutRequest(key=b"value", value=value).SerializeToString(), compression=compression)


async def read_range(endpoint: str) -> None:
    """Drops the response as it arrives, so that the clients need little memory."""
    channel, size_bytes = Channel(endpoint), 0
    try:
        call = await channel.unframed(
            RANGE, pb.RangeRequest(key=b"keys/", range_end=b"keys0").SerializeToString()
        )
        while (data := await call.read()) is not None:
            size_bytes += len(data)
    finally:
        channel.abandon()
    if size_bytes < RANGE_BYTES:
        raise RuntimeError(f"a range had only {size_bytes} bytes")


async def post(endpoint: str, path: str, body: bytes, times: int, least_bytes: int) -> None:
    host, _, port = endpoint.rpartition(":")
    head = f"POST /v3/{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
    for _ in range(times):
        reader, writer = await asyncio.open_connection(host, int(port), limit=MB)
        try:
            writer.write(head.encode() + body)
            status, size_bytes = await reader.readline(), 0
            while data := await reader.read(MB):
                size_bytes += len(data)
        finally:
            writer.close()
        if b" 200 " not in status or size_bytes < least_bytes:
            raise RuntimeError(f"{status!r} with {size_bytes} bytes")


def poster(path: str, times: int, least_bytes: int, **fields: bytes) -> Callable[[str], Awaitable[None]]:
    body = json.dumps({name: base64.b64encode(value).decode() for name, value in fields.items()}).encode()
    return partial(post, path=path, body=body, times=times, least_bytes=least_bytes)


class Row(NamedTuple):
    client: Callable[[str], Awaitable[None]]
    value_bytes: int = 0
    """Size of the values that the store has before, RANGE_BYTES together. 0: none."""


ROWS = {
    "values": Row(partial(put_values, value=os.urandom(MB))),
    "compressed": Row(partial(put_values, value=bytes(MB), compression=grpc.Compression.Gzip)),
    "json-values": Row(poster("kv/put", PUTS_EACH, 0, key=b"value", value=os.urandom(MB))),
    "ranges": Row(read_range, MB),
    "ranges-of-4kB": Row(read_range, 4_000),
    "json-ranges": Row(poster("kv/range", 1, RANGE_BYTES * 4 // 3, key=b"keys/", range_end=b"keys0"), MB),
}


def run_clients(name: str, endpoint: str, clients: int) -> int:
    """Returns the number of clients that failed. Runs in a separate process."""

    async def run() -> int:
        all_clients = [asyncio.wait_for(ROWS[name].client(endpoint), ROW_S) for _ in range(clients)]
        return sum(each is not None for each in await asyncio.gather(*all_clients, return_exceptions=True))

    return asyncio.run(run())


# ---- the rows ------------------------------------------------------------------------------------------------------


async def small_puts_ms(channel: Channel, work: "asyncio.Future[int]") -> tuple[list[float], int]:
    """Returns the sorted waits of the puts during ``work``, from when each was due, and the number that failed."""
    request, waits_ms, failures = pb.PutRequest(key=b"small", value=b"x").SerializeToString(), [], []

    async def put(due: float) -> None:
        try:
            await channel.unary(PUT, request, timeout_s=ROW_S)
        except RpcError as error:
            failures.append(error)
        waits_ms.append((time.perf_counter() - due) * 1000)

    async with asyncio.TaskGroup() as puts:
        for due in count(time.perf_counter(), 1 / SMALL_PUTS_PER_S):
            await asyncio.sleep(due - time.perf_counter())
            puts.create_task(put(due))
            if work.done():
                break
    return sorted(waits_ms), len(failures)


def peak_mb(pid: int) -> int:
    lines = Path(f"/proc/{pid}/status").read_text(encoding="ascii").splitlines()
    return next(int(line.split()[1]) * 1024 // MB for line in lines if line.startswith("VmHWM"))


async def measure_row(name: str, store: Store, leader: str, clients: int, worker: ProcessPoolExecutor) -> str:
    channel, value_bytes = Channel(leader), ROWS[name].value_bytes
    for first in range(0, RANGE_BYTES, MB) if value_bytes else ():
        requests = [
            pb.PutRequest(key=b"keys/%09d" % at, value=os.urandom(value_bytes)).SerializeToString()
            for at in range(first, first + MB, value_bytes)
        ]
        await asyncio.gather(*(channel.unary(PUT, each) for each in requests))
    began = time.perf_counter()
    work = asyncio.get_running_loop().run_in_executor(worker, run_clients, name, leader, clients)
    waits_ms, failed_puts = await small_puts_ms(channel, work)
    took_s = time.perf_counter() - began
    await channel.close()
    figures = (percentile(waits_ms, 50), percentile(waits_ms, 99), waits_ms[-1])
    return LINE.format(
        name,
        store.name,
        *map(round, figures),
        peak_mb(store.pids[leader]),
        f"{took_s:.1f}",
        await work,
        failed_puts,
    )


LINE = "{:14} {:10} {:>7} {:>7} {:>11} {:>15} {:>7} {:>15} {:>12}"
COLUMNS = (
    "row",
    "servers",
    "p50 ms",
    "p99 ms",
    "longest ms",
    "leader peak MB",
    "took s",
    "failed clients",
    "failed puts",
)


def measure_rows(names: list[str], clients: int) -> None:
    print(LINE.format(*COLUMNS))
    with ProcessPoolExecutor(1, get_context("spawn")) as worker:
        worker.submit(run_clients, names[0], "", 0).result()  # the process starts before the measurements
        for name in names:
            with both_stores() as stores:
                for store in stores:
                    print(asyncio.run(measure_row(name, store, store.leader(), clients, worker)), flush=True)


# ---- one request for many keys -------------------------------------------------------------------------------------


async def fill(client: AsyncClient, keys: int) -> None:
    numbers = iter(range(keys))

    async def put_some() -> None:
        for number in numbers:
            await client.put(b"keys/%07d" % number, VALUE, timeout_s=60)

    await asyncio.gather(*(put_some() for _ in range(IN_FLIGHT)))


async def longest_wait_s(client: AsyncClient, work: Awaitable[object]) -> tuple[float, float]:
    """Returns the longest wait for a put during ``work``, and the duration of ``work``."""
    waits: list[float] = []
    is_done = False

    async def put_on() -> None:
        while not is_done:
            began = time.perf_counter()
            await client.put("small", "x", timeout_s=60)
            waits.append(time.perf_counter() - began)

    putting = asyncio.create_task(put_on())
    began = time.perf_counter()
    await work
    took_s = time.perf_counter() - began
    is_done = True
    await putting
    return max(waits), took_s


async def range_by_grpc(endpoint: str) -> None:
    options = [("grpc.max_receive_message_length", -1)]
    async with grpc.aio.insecure_channel(endpoint, options=options) as channel:
        ask: Any = channel.unary_unary("/etcdserverpb.KV/Range")
        await ask(pb.RangeRequest(key=b"keys/", range_end=b"keys0").SerializeToString())


async def range_by_client(endpoint: str) -> None:
    async with AsyncClient(endpoint) as client:
        await client.range(prefix="keys/", timeout_s=120)


async def delete(endpoint: str) -> None:
    async with AsyncClient(endpoint) as client:
        await client.delete(prefix="keys/", timeout_s=120)


WORKS = {"range, by gRPC": range_by_grpc, "range, by the client library": range_by_client, "delete": delete}


def work(name: str, endpoint: str) -> None:
    """Runs one of ``WORKS``, in a separate process so that its processor time does not delay the puts."""
    asyncio.run(WORKS[name](endpoint))


async def measure(cluster: LocalCluster, keys: int) -> None:
    loop = asyncio.get_running_loop()
    with ProcessPoolExecutor(1, get_context("spawn")) as worker:
        async with AsyncClient(cluster.endpoints) as client:
            await fill(client, keys)
            leader = cluster[cluster.wait_for_leader()]
            for name in WORKS:
                before = max(status.ballot.round for status in await client.status())
                working = loop.run_in_executor(worker, work, name, leader.endpoint)
                waited_s, took_s = await longest_wait_s(client, working)
                after = max(status.ballot.round for status in await client.status())
                print(
                    f"{name} of {keys:,} keys: {took_s:.2f} s, a put waited {waited_s:.2f} s at most, "
                    f"{after - before} changes of leader",
                    flush=True,
                )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--keys", type=int, help="measure one request for this number of keys instead of the rows"
    )
    parser.add_argument("--only", choices=list(ROWS), action="append", help="measure this row")
    parser.add_argument("--clients", type=int, default=50)
    given = parser.parse_args()
    if given.keys is None:
        measure_rows(given.only or list(ROWS), given.clients)
        return
    with LocalCluster(3) as cluster:
        asyncio.run(measure(cluster, given.keys))


if __name__ == "__main__":
    main()
