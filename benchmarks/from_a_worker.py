"""What a read costs a worker of a web server: from a shared server, from a server in the same process, and from Redis.

    pip install redis; apt-get install redis-server
    python -m benchmarks.from_a_worker [--seconds 1] [--rounds 5]

One caller makes one call at a time. Three members run on this machine, and the caller uses one that follows another.
"""

import argparse
import asyncio
import importlib
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from typing import Any, NamedTuple

from benchmarks.objects import configurations
from examples.inventory import Inventory
from paxos_rsm import AsyncClient, Client, Server, SharedServer
from paxos_rsm.lab.local.ports import PortHolder

WARM_UP_S = 0.2


class Cost(NamedTuple):
    """Of a call, in microseconds."""

    median: float
    p99: float
    cpu: float
    """Processor time of the caller's process."""


def cost_of(times: list[float], cpu_s: float) -> Cost:
    times.sort()
    return Cost(statistics.median(times) * 1e6, times[len(times) * 99 // 100] * 1e6, cpu_s / len(times) * 1e6)


async def measure(call: Callable[[], Awaitable[object]], seconds: float) -> Cost:
    """Measures a call of an asynchronous program."""
    for length_s in (WARM_UP_S, seconds):
        times, used, now = [], time.process_time(), time.perf_counter()
        until = now + length_s
        while now < until:
            await call()
            before, now = now, time.perf_counter()
            times.append(now - before)
    return cost_of(times, time.process_time() - used)


def measure_blocking(call: Callable[[], object], seconds: float) -> Cost:
    """Measures a call of a program with threads."""

    async def wait() -> None:
        call()

    return asyncio.run(measure(wait, seconds))


@asynccontextmanager
async def members(is_embedded: bool) -> AsyncIterator[SharedServer | Server]:
    """Runs three members. Provides the first one, which follows the second."""
    async with AsyncExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        configs = configurations(folder, stack.enter_context(PortHolder()).take(6))
        first, *others = [SharedServer(each, linger_s=0) for each in configs]
        measured = Server(configs[0]) if is_embedded else first
        for each in (measured, *others):
            await stack.enter_async_context(each)
        async with AsyncClient(others[0].endpoint, timeout_s=30) as client:
            await client.object(Inventory).call(Inventory.add, "bolt", 3)
            await client.move_leader("n1")
        yield measured


async def from_asyncio(seconds: float, is_embedded: bool, serializable: bool) -> Cost:
    async with members(is_embedded) as server, AsyncExitStack() as stack:
        if isinstance(server, Server):
            shop = server.object(Inventory, serializable=serializable)
        else:
            client = await stack.enter_async_context(AsyncClient(server.endpoint))
            shop = client.object(Inventory, serializable=serializable)
        return await measure(lambda: shop.call(Inventory.count, "bolt"), seconds)


async def from_threads(seconds: float, serializable: bool) -> Cost:
    async with members(is_embedded=False) as server:
        with Client(server.config.listen_client_urls) as client:
            shop = client.object(Inventory, serializable=serializable)
            return await asyncio.to_thread(
                measure_blocking, lambda: shop.call(Inventory.count, "bolt"), seconds
            )


@contextmanager
def redis_server() -> Iterator[int]:
    """Runs Redis, which keeps its data in memory only. Provides its port."""
    with PortHolder() as ports, tempfile.TemporaryDirectory() as folder:
        (port,) = ports.take(1)
        options = ["--port", str(port), "--bind", "127.0.0.1", "--save", "", "--dir", folder]
        with subprocess.Popen(
            [shutil.which("redis-server") or "redis-server", *options], stdout=subprocess.DEVNULL
        ) as redis:
            try:
                yield port
            finally:
                redis.terminate()


async def redis_from_asyncio(seconds: float) -> Cost:
    with redis_server() as port:
        client: Any = importlib.import_module("redis.asyncio").Redis(port=port)
        await set_bolts(client)
        try:
            return await measure(lambda: client.get("bolt"), seconds)
        finally:
            await client.aclose()


async def redis_from_threads(seconds: float) -> Cost:
    with redis_server() as port:
        waiting: Any = importlib.import_module("redis.asyncio").Redis(port=port)
        await set_bolts(waiting)
        await waiting.aclose()
        client: Any = importlib.import_module("redis").Redis(port=port)
        return await asyncio.to_thread(measure_blocking, lambda: client.get("bolt"), seconds)


async def set_bolts(client: Any) -> None:
    """Writes the key that is read, as soon as Redis has started."""
    while True:
        try:
            await client.set("bolt", 3)
        except importlib.import_module("redis").ConnectionError:
            await asyncio.sleep(0.02)
        else:
            return


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures reads of a worker beside Redis.")
    parser.add_argument("--seconds", type=float, default=1.0)
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    seconds = arguments.seconds
    rows: dict[str, Callable[[], Coroutine[Any, Any, Cost]]] = {
        "asyncio, Server in the process, stale": lambda: from_asyncio(seconds, True, True),
        "asyncio, Server in the process, linearizable": lambda: from_asyncio(seconds, True, False),
        "asyncio, SharedServer, stale": lambda: from_asyncio(seconds, False, True),
        "asyncio, SharedServer, linearizable": lambda: from_asyncio(seconds, False, False),
        "asyncio, Redis": lambda: redis_from_asyncio(seconds),
        "threads, SharedServer, stale": lambda: from_threads(seconds, True),
        "threads, SharedServer, linearizable": lambda: from_threads(seconds, False),
        "threads, Redis": lambda: redis_from_threads(seconds),
    }
    found: dict[str, list[Cost]] = {name: [] for name in rows}
    for _ in range(arguments.rounds):
        for name, measured in found.items():
            measured.append(asyncio.run(rows[name]()))
    print("microseconds: median, 99 %, processor time of the caller; medians of the rounds")
    for name, costs in found.items():
        median, p99, cpu = (statistics.median(each) for each in zip(*costs, strict=True))
        print(f"{name:46} {median:7.0f} {p99:7.0f} {cpu:7.0f}")


if __name__ == "__main__":
    main()
