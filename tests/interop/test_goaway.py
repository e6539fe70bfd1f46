"""Servers are replaced while clients call them. Each sends GOAWAY, and no call fails."""

import asyncio
import itertools
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from paxos_rsm.net.builtin.rpc_server import RpcServer
from paxos_rsm.testing.local.ports import PortHolder
from paxos_rsm.testing.local.proxy import Link
from tests.interop.cases import calls_while_servers_change
from tests.interop.conftest import CLIENTS, run_client
from tests.interop.our_server import calls_of
from tests.interop.service import TestService
from tests.interop.wire_client import WireClient

CALLS_A_SERVER = 500
GRACE_S = 20.0


async def start(service: TestService) -> tuple[RpcServer, int]:
    """Starts one of our servers. Returns it with its port."""
    server = RpcServer(calls_of(service))
    port = server.add_port("127.0.0.1:0")
    await server.start()
    return server, port


@asynccontextmanager
async def changing_servers(changes: list[int]) -> AsyncIterator[int]:
    """Yields a port whose server is replaced after every few hundred calls.

    At each replacement, the number of calls so far is added to ``changes``.
    """
    service = TestService()
    with PortHolder() as ports:
        (port,) = ports.take(1)
        server, target = await start(service)
        link = Link(port, target, random.Random(0))
        await link.listen()

        async def change() -> None:
            nonlocal server
            for calls in itertools.count(CALLS_A_SERVER, CALLS_A_SERVER):
                await service.until(lambda service, calls=calls: service.answered >= calls)
                old = server
                server, link.target = await start(service)
                changes.append(service.answered)
                await old.stop(GRACE_S)

        changing = asyncio.create_task(change())
        try:
            yield port
        finally:
            changing.cancel()
            await asyncio.wait([changing])
            link.refuse()
            await server.stop(None)


@pytest.mark.parametrize("client", CLIENTS)
async def test_no_call_of_another_grpc_client_is_lost(client: str) -> None:
    changes: list[int] = []
    async with changing_servers(changes) as port:
        ended = await run_client(client, f"127.0.0.1:{port}", "calls_while_servers_change")
    assert not ended.output
    assert ended.code == 0
    assert len(changes) >= 3


async def test_no_call_of_our_channel_is_lost() -> None:
    changes: list[int] = []
    async with changing_servers(changes) as port, WireClient(f"127.0.0.1:{port}") as client:
        await calls_while_servers_change(client)
    assert len(changes) >= 3
