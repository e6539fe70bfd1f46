"""Free memory returns to the system in steps."""

import platform
import subprocess
import sys

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")]

PROGRAM = """
import asyncio, random, threading
from paxos_rsm.util.os import heap, resources

async def main():
    returning, turns = asyncio.create_task(heap.return_free_memory()), 0
    while not returning.done():
        await asyncio.sleep(0)
        turns += 1
        values.append(bytes([len(values) % 256]) * 5000 if turns < 100 else None)
    await returning
    return turns

def fill():
    values.extend(bytes([number % 256]) * rnd.randint(2000, 8000) for number in range(20_000))

heap.use_one_heap()
heap.STEP_S = 0
rnd, values, empty = random.Random(0), [], resources.memory_bytes()
thread = threading.Thread(target=fill)
thread.start()
thread.join()
for number in rnd.sample(range(len(values)), 18_000):
    values[number] = None
before, turns = resources.memory_bytes() - empty, asyncio.run(main())
assert all(value == bytes([number % 256]) * len(value) for number, value in enumerate(values) if value)
print(before, resources.memory_bytes() - empty, turns)
"""


def test_holes_are_returned_and_values_stay_while_other_tasks_allocate():
    """The program frees 90 % of about 100 MB. It prints its memory before and after, and the loop's turns."""
    done = subprocess.run([sys.executable, "-c", PROGRAM], stdout=subprocess.PIPE, check=True)
    before, after, turns = map(int, done.stdout.split())
    assert before > 90e6
    assert after < before / 3
    assert turns > 1_000
