"""Uses what this release added to the client, as its documentation says. Stays as it is."""

import asyncio

import pytest

from paxos_rsm import AsyncClient, Client


async def main(endpoints: list[str]) -> None:
    async with AsyncClient(endpoints, timeout_s=30) as kv:
        await text(kv)
        await expiring_key(kv)
        await updates_take_turns(kv)
    await asyncio.to_thread(blocking, endpoints)


async def text(kv: AsyncClient) -> None:
    await kv.put("city", "Zürich")
    assert (await kv.get("city")).text == "Zürich"
    assert [each.text for each in await kv.range(prefix="city")] == ["Zürich"]
    with pytest.raises(KeyError):
        _ = (await kv.get("village")).text


async def expiring_key(kv: AsyncClient) -> None:
    written = await kv.put("code", "4711", ttl_s=2)
    async with kv.watch("code", start_revision=written.revision) as watch:
        assert [(await anext(watch)).kind for _ in range(2)] == ["put", "delete"]


async def updates_take_turns(kv: AsyncClient) -> None:
    await asyncio.gather(*(kv.update("visits", lambda old: str(int(old or 0) + 1)) for _ in range(50)))
    assert (await kv.get("visits")).text == "50"


def blocking(endpoints: list[str]) -> None:
    with Client(endpoints, timeout_s=30) as kv:
        kv.put("session", "anna", ttl_s=600)
        (session,) = kv.range(prefix="session")
        assert session.lease
        assert session.text == kv.get("session").text == "anna"
