"""The client in web servers and Celery: a client from before the fork, and a browser that leaves."""

import asyncio

import pytest
import pytest_asyncio

from paxos_rsm.testing import InProcessCluster
from paxos_rsm.testing.local.ports import PortHolder
from tests.interop.processes import run, running, wait_for_port
from tests.interop.programs import web_python


@pytest_asyncio.fixture
async def cluster():
    """One server in this process."""
    async with InProcessCluster(1) as cluster:
        yield cluster


@pytest.fixture
def port():
    """A free port for the web server."""
    ports = PortHolder()
    yield ports.take(1)[0]
    ports.close()


async def browse(port, until):
    """Requests the page, reads until it has ``until``, and leaves."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
    await reader.readuntil(until)
    writer.close()


@pytest.mark.parametrize("workers", ["sync", "gthread", "gevent"])
async def test_gunicorn_forks_a_program_that_has_a_client(cluster, port, workers):
    gunicorn = (web_python(), "-m", "gunicorn", "--preload", "--workers", "2", "--worker-class", workers)
    program = (*gunicorn, "--bind", f"127.0.0.1:{port}", "tests.interop.flask_program:app")
    async with running(*program, environment={"STORE": cluster.endpoints[0]}) as process:
        await wait_for_port(process, port)
        await asyncio.gather(*(browse(port, b"written at ") for _ in range(10)))


async def test_the_processes_of_celery_share_a_client_of_their_module(cluster, tmp_path):
    environment = {"STORE": cluster.endpoints[0], "BROKER": str(tmp_path)}
    program = (web_python(), "-m", "tests.interop.celery_program")
    assert await run(*program, environment=environment) == (0, "")
    worker = (web_python(), "-m", "celery", "-A", "tests.interop.celery_program", "worker")
    async with (
        cluster.client(timeout_s=30) as kv,
        kv.watch(prefix="here/") as here,
        running(*worker, "--pool", "prefork", "--concurrency", "2", environment=environment),
    ):
        assert (await here.next()).key != (await here.next()).key


async def test_a_lock_is_free_when_the_browser_leaves(cluster, port):
    """The page holds the lock while it streams. The test gets the lock only if the disconnect releases it."""
    program = (web_python(), "-m", "uvicorn", "--port", str(port), "tests.interop.fastapi_program:app")
    async with running(*program, environment={"STORE": cluster.endpoints[0]}) as process:
        await wait_for_port(process, port)
        await browse(port, b"held")
        async with cluster.client(timeout_s=30) as kv, kv.lock("page"):
            pass
