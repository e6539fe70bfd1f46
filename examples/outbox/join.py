"""Adds a fourth member to the running cluster, and runs it: ``python -m examples.outbox.join``.

Add a member only once. Its later starts need only the ``Server``.
"""

import asyncio
from dataclasses import replace

from examples.outbox.members import client_url, config, peer_url
from examples.outbox.outbox import Outbox, deliver
from paxos_rsm import AsyncClient, Server


async def main() -> None:
    async with AsyncClient(client_url(1), timeout_s=30) as client:
        await client.member_add(peer_url(4))
    outbox = Outbox()
    joining = replace(config(4, size=4), initial_cluster_state="existing")
    async with Server(joining, machine=outbox) as server:
        await deliver(server, outbox)


if __name__ == "__main__":
    asyncio.run(main())
