"""Compares ways to return free memory to the system: ``python -m benchmarks.heap``. Needs glibc.

Each round fills a new process with 1 GB of values and frees a random 90 % of them, as a compaction might.
Pauses are measured in CPU time, so that other processes do not distort them.
"""

import argparse
import asyncio
import ctypes
import random
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import ProcessPoolExecutor
from statistics import median

from paxos_rsm.util.os.heap import return_free_memory
from paxos_rsm.util.os.resources import memory_bytes

Method = Callable[[], Coroutine[None, None, None]]


async def do_nothing() -> None:
    pass


async def malloc_trim() -> None:
    ctypes.CDLL(None).malloc_trim(0)


async def longest_pause_ms(method: Method) -> float:
    task, longest_s = asyncio.create_task(method()), 0.0
    while not task.done():
        began = time.thread_time()
        await asyncio.sleep(0)
        longest_s = max(longest_s, time.thread_time() - began)
    await task
    return longest_s * 1000


def measure(method: Method, count: int) -> tuple[float, float]:
    """Returns the resident megabytes after ``method``, and the longest pause of the event loop in milliseconds."""
    rng = random.Random(0)
    values = [b"x" * rng.randint(2000, 8000) for _ in range(count)]
    for index in rng.sample(range(count), count * 9 // 10):
        values[index] = b""
        # A server allocates between two steps of a compaction, which makes glibc sort its free blocks.
        bytes(4096)
    pause_ms = asyncio.run(longest_pause_ms(method))
    return memory_bytes() / 1e6, pause_ms


def main() -> None:
    parser = argparse.ArgumentParser(description="Compares ways to return free memory to the system.")
    parser.add_argument("--values", type=int, default=200_000, help="number of values of 2 to 8 kB")
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    with ProcessPoolExecutor(1, max_tasks_per_child=1) as pool:
        for method in (do_nothing, malloc_trim, return_free_memory):
            rounds = [pool.submit(measure, method, given.values).result() for _ in range(given.rounds)]
            sizes, pauses = zip(*rounds, strict=True)
            print(f"{method.__name__}: {median(sizes):.0f} MB, longest pause {median(pauses):.1f} ms")


if __name__ == "__main__":
    main()
