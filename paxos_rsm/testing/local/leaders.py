"""Waits for the leader of running servers, in a coroutine."""

import asyncio
from collections.abc import Callable, Sequence

from paxos_rsm.client.cluster.members import ask_members
from paxos_rsm.testing.local.errors import LocalClusterError

POLL_INTERVAL_S = 0.02
STATUS_TIMEOUT_S = 2.0


async def wait_for_leader(
    endpoints: Sequence[str],
    followers: int,
    timeout_s: float,
    is_isolated: Callable[[str], bool] = lambda name: False,
) -> str:
    """Waits until a leader has at least ``followers`` followers, itself included. Returns its name."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout_s
    while True:
        rows = await ask_members(endpoints, STATUS_TIMEOUT_S)
        for row in rows:
            following = [each for each in rows if each.leader == row.name and each.ballot == row.ballot]
            if row.role == "leader" and len(following) >= followers and not is_isolated(row.name):
                return row.name
        if loop.time() >= deadline:
            states = "; ".join(
                f"{row.name or row.endpoint}: {row.error or f'{row.role}, follows {row.leader or 0}'}"
                for row in rows
            )
            raise LocalClusterError(f"no leader within {timeout_s:g} s: {states}")
        await asyncio.sleep(POLL_INTERVAL_S)
