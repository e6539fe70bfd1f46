"""What a program on Windows does with the library: ``python -m tests.windows.program FUNCTION [ARGUMENT]``.

The servers are those of PAXOS_RSM_ENDPOINTS.
"""

# ruff: noqa: T201, SIM117

import asyncio
import os
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import paxos_rsm
from examples.inventory import Inventory, OutOfStock
from paxos_rsm import AsyncClient, Busy, Client, Compare, Op, Tls
from paxos_rsm.errors import ConfigError, InvalidArgument, PaxosRsmError

ENDPOINTS = os.environ["PAXOS_RSM_ENDPOINTS"]
LARGE = bytes(range(256)) * 4_000


@contextmanager
def raises(kind, words=""):
    try:
        yield
    except kind as error:
        found = error
    else:
        raise AssertionError(f"no {kind}")
    assert words in str(found), found


def keys():
    with Client(timeout_s=30) as kv, kv.watch(prefix="keys/") as watch:
        with kv.lease(2) as lease:
            kv.put("keys/ä", LARGE, lease=lease)
            assert not lease.lost.wait(3), "the lease is renewed"
            assert kv.txn([Compare.exists("keys/ä")], [Op.get("keys/ä")]).responses[0].value == LARGE
        assert [watch.next(30).kind for _ in range(2)] == ["put", "delete"]
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(lambda number: kv.put(f"many/{number}"), range(200)))
        assert len(list(kv.scan(prefix="many/"))) == 200
        assert [each.error for each in kv.status()] == ["", "", ""]
        assert len(kv.overview().servers) == len(kv.members()) == 3


def both_event_loops():
    async def work():
        async with AsyncClient(ENDPOINTS.replace("127.0.0.1", "localhost"), timeout_s=30) as kv:
            async with kv.lock("loops") as lock, kv.watch("loop") as watch:
                await lock.guard(asyncio.gather(*(kv.put("loop", LARGE) for _ in range(5))))
                assert (await watch.next(30)).value == LARGE

    for make in (asyncio.ProactorEventLoop, asyncio.SelectorEventLoop):
        with asyncio.Runner(loop_factory=make) as runner:
            runner.run(work())


def objects():
    from paxos_rsm.recipes import Schedule  # noqa: F401

    with Client(timeout_s=30) as kv:
        shop = kv.object(Inventory, "shop")
        assert shop.add("bolt", 3) == shop.wait_for(Inventory.count, "bolt") == 3
        with raises(OutOfStock):
            kv.txn([], [Op.call(shop, Inventory.take, "bolt", 4)])
        deep = []
        for _ in range(5_000):
            deep = [deep]
        with raises(InvalidArgument):  # is encoded on the large stack
            shop.add(deep, 1)


def locks():
    with Client(timeout_s=30) as kv, Client(timeout_s=30) as other:
        with kv.lock("printer", raise_if_lost=False) as lock:
            with raises(Busy, str(os.getpid())):
                other.lock("printer").acquire(timeout_s=0)
            other.delete(lock.key)
            assert lock.lost.wait(30)
        with kv.semaphore("exports", 2), other.semaphore("exports", 2):
            assert not kv.semaphore("exports", 2).try_acquire()
        with kv.read_write_lock("schema").read(), other.read_write_lock("schema").read():
            assert not kv.read_write_lock("schema").write().try_acquire()
        with kv.election("master") as election:
            election.campaign("me")
            assert other.election("master").leader().value == b"me"


def recipes():
    with Client(timeout_s=30) as kv, ThreadPoolExecutor(2) as threads:
        with kv.group("workers", "w1", value="here") as group:
            assert dict(group.members) == {"w1": b"here"}
        assert sorted(threads.map(lambda _: kv.barrier("epoch", 2).wait(timeout_s=30), "ab")) == [0, 1]
        kv.update("orders", lambda old: str(int(old or 0) + 1))
        assert kv.get("orders").value == b"1"
        flags = kv.view("flags/", type=bool)
        flags.put("beta", True)
        assert dict(flags) == {"beta": True}
        led, ran, owned = [], threading.Event(), threading.Semaphore(0)
        kv.run_as_leader("beat", lambda lock: led.append(lock.held))
        assert led == [True]
        threads.submit(kv.run_every, "report", 1, lambda *_: ran.set())
        threads.submit(
            kv.run_partitions, "billing", range(2), lambda _, lock: (owned.release(), lock.lost.wait())
        )
        try:
            assert ran.wait(30)
            assert all(owned.acquire(timeout=30) for _ in range(2))
        finally:
            kv.close()


def ctrl_c():
    with Client(timeout_s=30) as kv, kv.lock("ctrl-c"), Client(timeout_s=30) as other:
        threading.Timer(1, signal.raise_signal, [signal.SIGINT]).start()
        with raises(KeyboardInterrupt):
            other.lock("ctrl-c").acquire()


def failover():
    """The test kills the leader after the first line."""
    with Client(timeout_s=30) as kv, kv.lock("failover", ttl_s=30) as lock, kv.watch("killed") as watch:
        print("ready", flush=True)
        watch.next(60)
        kv.put("after", "the failure")
        assert lock.held


def tls(authority, revoked):
    with Client(tls=Tls(ca_file=authority, crl_file=revoked), timeout_s=30) as kv:
        kv.put("secret", LARGE)


def servers():
    from paxos_rsm.config import ServerConfig
    from paxos_rsm.testing import LocalCluster

    with raises(PaxosRsmError, "Linux or macOS"):
        LocalCluster(1)
    with raises(ConfigError, "Linux or macOS"):
        paxos_rsm.Server(ServerConfig())
    with Client("unix://missing", timeout_s=1) as kv, raises(ConnectionError, "no Unix sockets"):
        kv.get("k")


def every_help():
    import click

    from paxos_rsm.cli.app import cli

    def show(command, words):
        assert cli.run([*words, "--help"]) == cli.run(["help", *words]) == 0, words
        context = click.Context(command)
        for name in command.list_commands(context) if isinstance(command, click.Group) else ():
            show(command.get_command(context, name), [*words, name])

    show(cli, [])


def start_child():
    """A user's command whose child holds a lock of its own until it is killed."""
    import subprocess

    subprocess.run([sys.executable, "-m", __spec__.name, "hold"], check=True)


def hold():
    with Client(timeout_s=30) as kv, kv.lease(2) as lease:
        kv.put("child", lease=lease)
        print("ready", flush=True)
        time.sleep(600)


if __name__ == "__main__":
    assert sys.platform == "win32"
    globals()[sys.argv[1]](*sys.argv[2:])
