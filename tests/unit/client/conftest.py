"""Fake servers for each test, and checks that the client leaves no task, warning or unread exception behind."""

import asyncio
import os
from pathlib import Path

import pytest
import pytest_asyncio

from paxos_rsm import AsyncClient
from paxos_rsm.client import core
from paxos_rsm.client.patience import Patience
from paxos_rsm.client.session import SessionStream
from tests.unit.client.calls import LONG_S, Caller
from tests.unit.client.fake_server import FakeCluster, FakeServer

HERE = f"{Path(__file__).parent}{os.sep}"


def pytest_collection_modifyitems(items):
    """Turns every warning about an unclosed resource into a failure of its test."""
    for item in items:
        if str(item.path).startswith(HERE):
            item.add_marker(pytest.mark.filterwarnings("error"))


@pytest_asyncio.fixture
async def cluster(monkeypatch):
    """Creates a cluster. At the end it checks that its clients obeyed the protocol and left nothing behind."""
    monkeypatch.setattr(core, "CLOSE_S", LONG_S)  # a busy machine may need more than a second
    loop = asyncio.get_running_loop()
    unread = []
    loop.set_exception_handler(lambda _, context: unread.append(context))
    before = asyncio.all_tasks()
    cluster = FakeCluster()
    yield cluster
    left = asyncio.all_tasks() - before - {asyncio.current_task()}
    if left:
        # gRPC's own tasks are still ending. They wait for its threads, which may be slow on a busy machine.
        _, left = await asyncio.wait(left, timeout=LONG_S)
    assert cluster.offences == []
    assert not left, "the client left tasks behind"
    assert unread == []


@pytest_asyncio.fixture
async def start_server(cluster):
    """Starts servers of the cluster (or of another), and stops them at the end."""
    servers = []

    async def start(of=None, tls=None):
        number = len(servers) + 1
        server = FakeServer(of or cluster, f"n{number}", number)
        servers.append(server)
        await server.start(tls and tls.for_server())
        return server

    yield start
    for server in servers:
        await server.stop()


@pytest_asyncio.fixture
async def server(start_server):
    """A single server."""
    return await start_server()


@pytest_asyncio.fixture
async def kv(server):
    """A client of that server."""
    async with AsyncClient(server.endpoint, timeout_s=30) as kv:
        yield kv


@pytest_asyncio.fixture
async def connect(cluster):
    """Opens a session with the given servers, and closes it at the end."""
    opened = []

    def make(*servers, **settings):
        # A call without an answer must fail the test. The client's long time-outs would hide it.
        patient = {"patience": Patience(connect_s=LONG_S, silent_s=LONG_S, stuck_s=LONG_S)}
        session = SessionStream([server.endpoint for server in servers], **(patient | settings))
        session.ring._order = [server.endpoint for server in servers]
        opened.append(session)
        return Caller(session)

    yield make
    for session in opened:
        await session.close()


@pytest.fixture
def loop():
    """An event loop for creating futures. It never runs."""
    loop = asyncio.new_event_loop()
    yield loop
    loop.close()
