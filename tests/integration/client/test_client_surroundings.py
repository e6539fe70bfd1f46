"""A connected client in programs that fork or end, without standard streams, and under gevent, eventlet or uvloop."""

import os
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

import pytest

from paxos_rsm import Client
from tests.integration.waiting import TIMEOUT_S

pytestmark = pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")


@pytest.fixture(scope="module")
def cluster(new_shared_cluster):
    """One server with TLS, because greenlet libraries replace the module ssl, too."""
    cluster = new_shared_cluster(1, tls=True)
    cluster.start()
    return cluster


def square(number):
    return number * number


def test_forked_children_that_do_not_use_the_client_work_normally(cluster):
    """unit/client/test_client.py tests children that use the client, or create a new one."""
    with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
        kv.put("a", "1")
        for _ in range(2):
            with ProcessPoolExecutor(4, mp_context=get_context("fork")) as pool:
                assert sum(pool.map(square, range(20))) == 2470  # the sum of the squares
        for _ in range(5):
            assert subprocess.run(["true"], preexec_fn=os.setsid, check=False).returncode == 0
        assert kv.get("a").value == b"1"


OTHER_LOOP = """
import sys
import uvloop
from paxos_rsm import AsyncClient, Tls
from paxos_rsm.testing import InProcessCluster
async def main():
    async with AsyncClient(sys.argv[1], tls=Tls(ca_file=sys.argv[2]), timeout_s=30) as kv:
        await kv.put("loop", "1")
        print((await kv.get("loop")).value)
    async with InProcessCluster(3) as cluster, cluster.client() as kv:
        await kv.put("loop", "2")
        print((await kv.get("loop")).value)
uvloop.run(main())
"""
PATCHED = """
import sys
{patch}
from paxos_rsm import Client, Tls
with Client(sys.argv[1], timeout_s=30, tls=Tls(ca_file=sys.argv[2])) as kv:
    started = [spawn(kv.put, f"greenlet/{{number}}", "v") for number in range(20)]
    for each in started:
        wait(each)
    with kv.lock("job", ttl_s=10) as lock:
        print(len(kv.range(prefix="greenlet/")), lock.held)
"""
PATCHES = {
    "gevent": "from gevent import monkey, spawn; monkey.patch_all(); wait = lambda each: each.get()",
    "eventlet": "import eventlet; eventlet.monkey_patch(); spawn = eventlet.spawn; wait = lambda each: each.wait()",
}


@pytest.mark.parametrize("library", PATCHES)
def test_the_client_works_under_gevent_and_eventlet(cluster, library):
    pytest.importorskip(library, exc_type=ImportError)
    assert output_of(PATCHED.format(patch=PATCHES[library]), cluster) == "20 True\n"


def test_client_and_servers_work_under_uvloop(cluster):
    pytest.importorskip("uvloop", exc_type=ImportError)
    assert output_of(OTHER_LOOP, cluster) == "b'1'\nb'2'\n"


AT_EXIT = """
import atexit, os, sys, threading
from paxos_rsm import Client, Tls

def client():
    return Client(sys.argv[1], timeout_s=30, tls=Tls(ca_file=sys.argv[2]))

def refuse(_):
    raise RuntimeError("can't create new thread at interpreter shutdown")

@atexit.register
def last_words():
    early.put("exit/early", "1")
    threading.Thread.start = refuse  # as in Python 3.12
    locks.append(client().lock("exit-lock", ttl_s=600))
    locks[0].acquire()
    os.write(output, b"%d" % all(os.path.samestat(os.fstat(fd), os.stat(os.devnull)) for fd in range(3)))

output, locks = os.dup(1), []
os.closerange(0, 3)
early = client()
early.get("exit/early")
"""


def test_exit_handlers_can_use_clients_after_the_standard_streams_were_closed(cluster):
    """The program prints 1 if the descriptors 0 to 2 are the null device, and so no socket has taken them."""
    assert output_of(AT_EXIT, cluster) == "1"
    with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
        assert kv.get("exit/early").value == b"1"
        assert not kv.range(prefix="exit-lock"), "the new client was closed, too"


SERVERS_AT_EXIT = """
import asyncio, atexit, os, sys, threading
from paxos_rsm import Client, Server, ServerConfig
from paxos_rsm.testing import LocalCluster, PortHolder

@atexit.register
def last_words():
    for endpoints in (cluster.endpoints, urls[0]):
        Client(endpoints, timeout_s=30).put("exit", "1")
    asyncio.run_coroutine_threadsafe(server.stop(), loop).result(30)
    print(cluster.directory, end="")

cluster = LocalCluster(1)
cluster.start()
ports = PortHolder()
urls = [(f"http://127.0.0.1:{port}",) for port in ports.take(2)]
server = Server(ServerConfig(data_dir=sys.argv[1], listen_client_urls=urls[0], listen_peer_urls=urls[1]))
loop = asyncio.new_event_loop()
loop.run_until_complete(server.start())
threading.Thread(target=loop.run_forever, daemon=True).start()
"""


def test_an_exit_handler_uses_a_local_cluster_and_stops_an_embedded_server(tmp_path):
    command = [sys.executable, "-c", SERVERS_AT_EXIT, str(tmp_path / "data")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.stdout, done.stderr
    assert not os.path.exists(done.stdout), "the cluster was closed afterwards"


def output_of(program, cluster):
    """Runs a program with the endpoint and the CA file as arguments. Returns its output."""
    endpoints = [each.replace("127.0.0.1", "localhost") for each in cluster.endpoints]
    done = subprocess.run(
        [sys.executable, "-c", program, *endpoints, str(cluster.certificates / "ca.crt")],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert not done.returncode, done.stderr
    return done.stdout
