"""Overloads narrow links once, and checks that the cluster recovers while steady writes continue."""

import asyncio
import os
from contextlib import AsyncExitStack
from itertools import cycle, islice, permutations

from paxos_rsm.client import Compare, Op
from paxos_rsm.testing.chaos.outcome import Check
from tests.campaigns.trial.checks import UNRECORDED
from tests.campaigns.trial.clients import TRANSIENT, patient_client
from tests.campaigns.trial.users import endpoints_of

LINK_BYTES_PER_S = 2_500_000
WRITE_BYTES = 50_000
STEADY_WRITES_PER_S = 15
BURST_WRITES = 400
PROMPT_S = 2
"""Maximum latency of a write without overload, in seconds."""
PROMPT_WRITES = 100
"""Consecutive prompt writes that show that there is no backlog."""
RECOVERY_S = 90
"""Maximum seconds until recovery. The burst alone occupies a link for 8 s."""
ABSENT = UNRECORDED + "absent"


async def check_recovery(cluster):
    """Throttles all links between the servers, and leaves them so. Writes through each server in turn."""
    name = "recovery from a burst on narrow links"
    for pair in permutations(cluster.names, 2):
        cluster.links.throttle(*pair, LINK_BYTES_PER_S)
    async with AsyncExitStack() as stack:
        endpoints = endpoints_of(cluster, "worker").values()
        clients = cycle([await stack.enter_async_context(patient_client([each])) for each in endpoints])
        tasks = await stack.enter_async_context(asyncio.TaskGroup())
        if await _seconds_until_prompt(tasks, clients) is None:
            return Check(name, "unknown", "writes were slow even before the burst")
        burst = [tasks.create_task(_write(kv)) for kv in islice(clients, BURST_WRITES)]
        recovery_s = await _seconds_until_prompt(tasks, clients)
    if recovery_s is None:
        return Check(name, "violation", f"writes were still slow {RECOVERY_S} s after the burst")
    if all(write.result() for write in burst):
        return Check(name, "unknown", "the burst did not overload the links")
    return Check(name, "ok", f"writes took less than {PROMPT_S} s again after {recovery_s:.0f} s")


async def _seconds_until_prompt(tasks, clients):
    """Writes at a fixed rate. Returns when the first series of prompt writes began, or None if there was none.

    Writers that waited for their responses would reduce the load, and hide an overload that sustains itself.
    """
    clock = asyncio.get_running_loop().time
    began, writes = clock(), []
    for number in range(RECOVERY_S * STEADY_WRITES_PER_S):
        await asyncio.sleep(began + number / STEADY_WRITES_PER_S - clock())
        writes.append(tasks.create_task(_write(next(clients))))
        due = writes[: -PROMPT_S * STEADY_WRITES_PER_S]
        if sum(write.done() and write.result() for write in due[-PROMPT_WRITES:]) == PROMPT_WRITES:
            return (len(due) - PROMPT_WRITES) / STEADY_WRITES_PER_S
    return None


async def _write(kv):
    """Returns whether a write was prompt. Its data is in a condition, which fills the log but not the small store."""
    clock = asyncio.get_running_loop().time
    began = clock()
    try:
        await kv.txn([Compare.value(ABSENT, "==", os.urandom(WRITE_BYTES))], [Op.delete(ABSENT)])
    except TRANSIENT:
        return False
    return clock() - began < PROMPT_S
