"""Measures how long other clients wait while thousands of clients want one lock, with our servers and with etcd's.

    python -m benchmarks.long_queues [--clients 2000] [--hand-overs 200]

Each client calls etcd's Lock service on its own connection. All of them ask for the lock at once. Then the lock is
passed on some hundred times, and at last all clients leave at once. Meanwhile another process puts a key every 10 ms.
"""

import argparse
import asyncio
import statistics
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ProcessPoolExecutor
from dataclasses import dataclass
from multiprocessing import get_context
from typing import Any

from benchmarks.peers.stores import Store, all_stores
from benchmarks.run import cpu_s
from paxos_rsm._proto import kv_pb2, lock_pb2
from paxos_rsm.wire.channel import Channel

NAME = b"long/queue"
PREFIX, PREFIX_END = NAME + b"/", NAME + b"0"
PUT_EVERY_S = 0.01
POLL_S = 0.05
QUIET_S = 0.5
"""Seconds without load before each phase."""
CONNECTING = 100
"""Number of connections that are opened at the same time."""


class Contender:
    """A client that wants the lock."""

    def __init__(self, endpoint: str) -> None:
        self.channel = Channel(endpoint)
        self.key = b""

    async def connect(self) -> None:
        await self.call("/etcdserverpb.KV/Range", kv_pb2.RangeRequest(key=NAME), kv_pb2.RangeResponse)

    async def call(self, method: str, request: Any, response: Any) -> Any:
        return response.FromString(await self.channel.unary(method, request.SerializeToString()))

    async def acquire(self) -> None:
        response = await self.call(
            "/v3lockpb.Lock/Lock", lock_pb2.LockRequest(name=NAME), lock_pb2.LockResponse
        )
        self.key = response.key

    async def release(self) -> None:
        """Releases the lock if the client has it."""
        if self.key:
            request, self.key = lock_pb2.UnlockRequest(key=self.key), b""
            await self.call("/v3lockpb.Lock/Unlock", request, lock_pb2.UnlockResponse)


@dataclass(frozen=True)
class Phase:
    name: str
    began: float
    """Time of the monotonic clock, which all processes share."""
    ended: float


async def contend(endpoint: str, clients: int, hand_overs: int) -> list[Phase]:
    """Plays the clients."""
    contenders = [Contender(endpoint) for _ in range(clients)]
    for start in range(0, clients, CONNECTING):
        await asyncio.gather(*(each.connect() for each in contenders[start : start + CONNECTING]))
    observer = Channel(endpoint)
    count = kv_pb2.RangeRequest(key=PREFIX, range_end=PREFIX_END, count_only=True).SerializeToString()
    is_queued, is_handed_over = asyncio.Event(), asyncio.Event()
    holders = 0

    async def play(contender: Contender) -> None:
        nonlocal holders
        await contender.acquire()
        await is_queued.wait()
        holders += 1
        if holders <= hand_overs:
            await contender.release()
        else:
            is_handed_over.set()

    async def until_queued(wanted: int) -> None:
        while True:
            response = kv_pb2.RangeResponse.FromString(await observer.unary("/etcdserverpb.KV/Range", count))
            if response.count == wanted:
                return
            await asyncio.sleep(POLL_S)

    async def phase(work: Callable[[], Awaitable[None]]) -> Phase:
        await asyncio.sleep(QUIET_S)
        began = time.monotonic()
        await work()
        return Phase(work.__name__, began, time.monotonic())

    async def leave() -> None:
        for call in calls:
            call.cancel()
        await asyncio.gather(*calls, return_exceptions=True)
        await asyncio.gather(*(each.release() for each in contenders))
        await until_queued(0)

    async def join() -> None:
        calls.extend(asyncio.create_task(play(each)) for each in contenders)
        await until_queued(clients)

    async def hand_over() -> None:
        is_queued.set()
        await is_handed_over.wait()

    calls: list[asyncio.Task[None]] = []
    phases = [await phase(work) for work in (join, hand_over, leave)]
    await asyncio.gather(*(each.channel.close() for each in contenders), observer.close())
    return phases


def contend_alone(endpoint: str, clients: int, hand_overs: int) -> list[Phase]:
    return asyncio.run(contend(endpoint, clients, hand_overs))


async def put_until(done: "Future[list[Phase]]", endpoint: str) -> list[tuple[float, float]]:
    """Puts a key at a fixed pace. Returns when each put was due, and the seconds until its answer."""
    channel, waits, puts = Channel(endpoint), [], set()
    request = kv_pb2.PutRequest(key=b"long/other", value=b"v" * 100).SerializeToString()

    async def put(due: float) -> None:
        await channel.unary("/etcdserverpb.KV/Put", request)
        waits.append((due, time.monotonic() - due))

    due = time.monotonic()
    while not done.done():
        puts.add(asyncio.create_task(put(due)))
        due += PUT_EVERY_S
        await asyncio.sleep(max(0.0, due - time.monotonic()))
    await asyncio.gather(*puts)
    await channel.close()
    return waits


def measure(store: Store, given: argparse.Namespace) -> dict[str, dict[str, float]]:
    """Returns the figures of each phase."""
    leader = store.leader()
    cpu_before_s = cpu_s(*store.pids.values())
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as executor:
        playing = executor.submit(contend_alone, leader, given.clients, given.hand_overs)
        waits = asyncio.run(put_until(playing, leader))
        phases = playing.result()
    found = {}
    for phase in phases:
        beside = [wait for due, wait in waits if phase.began <= due + wait and due <= phase.ended]
        found[phase.name] = {
            "seconds": round(phase.ended - phase.began, 2),
            "longest_wait_ms": round(max(beside) * 1000, 1),
            "median_wait_ms": round(statistics.median(beside) * 1000, 1),
        }
    found["all"] = {"servers_cpu_s": round(cpu_s(*store.pids.values()) - cpu_before_s, 2)}
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the effect of a long queue on other clients.")
    parser.add_argument("--clients", type=int, default=2_000)
    parser.add_argument("--hand-overs", type=int, default=200, help="how often the lock is passed on")
    given = parser.parse_args()
    with all_stores() as stores:
        for store in stores:
            for phase, figures in measure(store, given).items():
                told = ", ".join(f"{key} {value:g}" for key, value in figures.items())
                print(f"{store.name}, {phase}: {told}")


if __name__ == "__main__":
    main()
