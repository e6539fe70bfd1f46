"""A real server and its taps for each test. Checks that clients leave no task, warning or unread exception."""

import asyncio
import os
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import pytest_asyncio

from paxos_rsm import AsyncClient
from paxos_rsm.client import core
from paxos_rsm.client.transport.failure_detector import ServerTimeouts
from paxos_rsm.client.transport.session import SessionStream
from paxos_rsm.config import Tuning
from paxos_rsm.testing import InProcessCluster
from tests.stage import TUNING, staged, until
from tests.unit.client.calls import LONG_S, Caller
from tests.unit.client.runs import Fleet
from tests.unit.client.taps import Tap

HERE = f"{Path(__file__).parent}{os.sep}"


def pytest_collection_modifyitems(items):
    """Turns every warning about an unclosed resource into a failure of its test."""
    for item in items:
        if str(item.path).startswith(HERE):
            item.add_marker(pytest.mark.filterwarnings("error"))


def is_late_event_of_grpcio(context):
    """Whether grpcio has tried to wake the closed event loop of an earlier test (docs/reference/client.md#grpcio)."""
    return "PollerCompletionQueue" in context["message"] and isinstance(
        context.get("exception"), RuntimeError
    )


@pytest.fixture
def make_machine():
    """Makes the state machine of a cluster. None is the key-value store."""
    return lambda: None


@pytest_asyncio.fixture
async def start_cluster(request, make_machine, monkeypatch):
    """Starts clusters of one server, and returns that Server. Checks at the end that clients left nothing behind.

    In a test that is ``simulated``, it runs on the stage. Otherwise it has real sockets, for threads and TLS.
    """
    monkeypatch.setattr(core, "CLOSE_S", LONG_S)  # a busy machine may need more than a second
    loop, is_simulated = asyncio.get_running_loop(), "simulated_loop" in request.fixturenames
    if is_simulated:
        for module in (
            "client.coordination.follower",
            "client.leases",
            "client.watches.watch_stream",
            "store.locking.kept_alive",
        ):
            monkeypatch.setattr(f"paxos_rsm.{module}.steady_s", loop.time)
    unread = []
    loop.set_exception_handler(lambda _, context: unread.append(context))
    before = asyncio.all_tasks()

    async def start(**tuning):
        if is_simulated:
            return (await stack.enter_async_context(staged(make_machine(), **tuning))).server
        cluster = InProcessCluster(1, tuning=Tuning(**TUNING))
        stack.push_async_callback(cluster.close)
        await cluster.start(wait=False)
        replica = cluster["n1"]._server._replica_loop.replica
        await until(lambda: replica.node.may_lead)
        replica.node.start_election()  # instead of waiting for its time-out
        await until(lambda: replica.reads.has_caught_up)
        return cluster["n1"]._server

    async with AsyncExitStack() as stack:
        yield start
    left = asyncio.all_tasks() - before - {asyncio.current_task()}
    if left:
        _, left = await asyncio.wait(left, timeout=LONG_S)
    assert not left, "the client left tasks behind"
    assert [each for each in unread if not is_late_event_of_grpcio(each)] == []


@pytest_asyncio.fixture
async def cluster(start_cluster):
    return await start_cluster()


@pytest.fixture
def machine(cluster):
    return cluster._machine


@pytest_asyncio.fixture
async def start_server(cluster):
    """Starts taps of the cluster (or of another), and stops them at the end."""
    taps = []

    async def start(of=None, tls=None):
        taps.append(Tap(of or cluster))
        await taps[-1].start(tls and tls.for_server())
        return taps[-1]

    yield start
    for tap in taps:
        await tap.stop()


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
async def fleet(server):
    """Processes that share work. None of their calls may fail."""
    async with AsyncExitStack() as stack:
        fleet = Fleet(server.endpoint, stack)
        yield fleet
    await asyncio.gather(*(call for call in fleet.calls.values() if not call.cancelled()))


@pytest_asyncio.fixture
async def connect(cluster):
    """Opens a session with the given servers, and closes it at the end."""
    opened = []

    def make(*servers, **settings):
        # A call without an answer must fail the test. The client's long time-outs would hide it.
        patient = {"timeouts": ServerTimeouts(connect_s=LONG_S, silent_s=LONG_S, stuck_s=LONG_S)}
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
