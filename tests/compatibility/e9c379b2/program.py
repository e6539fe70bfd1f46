"""Uses what this release added to the client, as its documentation says. Stays as it is."""

import asyncio

import paxos_rsm
from paxos_rsm import AsyncClient, Client


async def main(endpoints: list[str]) -> None:
    paxos_rsm.freeze_support()  # does nothing in a program that is not frozen
    async with AsyncClient(endpoints, timeout_s=30) as kv:
        await progress(kv)
        await overview(kv)
    await asyncio.to_thread(blocking, endpoints)


async def progress(kv: AsyncClient) -> None:
    async with kv.watch("quiet", progress=True) as watch:
        revision = (await kv.put("busy", "1")).revision
        await watch.request_progress()
        event = await anext(watch)
    assert (event.kind, event.revision) == ("progress", revision)


async def overview(kv: AsyncClient) -> None:
    (server,) = (await kv.overview()).servers
    assert server.status.incarnation > 0
    assert server.election_timeout_ms > 0
    assert not server.round_trips_us
    assert (server.file_lost_at_ms, server.lost_file, server.repair_error) == (0, "", "")


def blocking(endpoints: list[str]) -> None:
    with Client(endpoints, timeout_s=30) as kv, kv.watch("quiet", progress=True) as watch:
        revision = kv.put("busy", "2").revision
        watch.request_progress()
        event = next(watch)
    assert (event.kind, event.revision) == ("progress", revision)
