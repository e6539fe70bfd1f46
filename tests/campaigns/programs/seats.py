"""The workers of ``examples/web.py`` sell seats. Each uses only one server, like the workers of a machine.

They run on machines of their own, because a machine of a simulated world has one process.
"""

import asyncio
import itertools
from collections import defaultdict

from examples.web import Seats, Taken
from paxos_rsm import AsyncClient, ClientError, InvalidArgument
from tests.campaigns.programs.store import CLIENT_TIMEOUT_S

WORKERS = 3
PAUSE_S = 0.03


class Theatre(Seats):
    """The seats of the example, but more of them."""

    guests: dict[int, str] = dict.fromkeys(range(10_000), "")


async def seats(world, work_s):
    """Two guests want each seat. One of them gets it, and keeps it."""
    cluster = await world.cluster(3, Theatre)
    guests = defaultdict(set)
    wishes = itertools.count()

    async def work(endpoint):
        async with AsyncClient(endpoint, timeout_s=CLIENT_TIMEOUT_S) as client:
            while world.now < work_s or not guests:
                wish = next(wishes)
                seat, guest = wish // 2, f"guest {wish}"
                try:
                    await client.object(Theatre).call(Theatre.book, seat, guest)
                except Taken:
                    pass
                except InvalidArgument:
                    raise
                except ClientError:
                    pass  # the visitor sees an error, and may have the seat
                else:
                    guests[seat].add(guest)
                await world.sleep(PAUSE_S)

    workers = [world.process(work, endpoint) for endpoint in cluster.endpoints for _ in range(WORKERS)]
    await world.sleep(work_s)
    await world.heal()
    await asyncio.gather(*workers)
    assert guests
    async with cluster.client() as client:
        plan = await client.object(Theatre).call(Theatre.plan)
    for seat, told in guests.items():
        assert {plan[seat]} == told, (seat, told, plan[seat])
