"""Forks with a connected client: ``python -m tests.integration.client.forking_program SCENARIO [SURROUNDINGS]``.

The environment names the server. A scenario that works prints nothing, in any of its processes.
"""

import os
import sys

if sys.argv[2:] == ["gevent"]:
    from gevent import monkey

    monkey.patch_all()

import asyncio
import concurrent.futures.thread  # noqa: F401
import gc
import multiprocessing
import random  # noqa: F401  # needs os.register_at_fork
import signal
import stat
import threading
from contextlib import contextmanager, suppress

if sys.argv[2:] == ["no hooks"]:
    del os.register_at_fork

from paxos_rsm import AsyncClient, Client
from paxos_rsm.recipes import Semaphore

NAME = "-".join(sys.argv[1:])
kv = Client(timeout_s=30)
app = kv.namespace(f"{NAME}/")


def sockets():
    """Returns the identities of the sockets that this process has open."""
    found = set()
    for descriptor in range(3, 256):
        with suppress(OSError):
            if stat.S_ISSOCK((status := os.fstat(descriptor)).st_mode):
                found.add(status.st_ino)
    return found


def succeeds(child):
    assert os.waitpid(child, 0)[1] == 0


def in_child(work, *, is_in_task=False):
    """The child leaves all blocks of its parent, and runs its exit handlers."""
    if child := os.fork():
        succeeds(child)
    else:
        work()
        gc.collect()
        if is_in_task and sys.version_info >= (3, 14):  # the inherited loop would swallow SystemExit
            os._exit(0)
        sys.exit()


@contextmanager
def undisturbed(client):
    """The parent keeps its connections, and they work."""
    core = getattr(client, "_async", client)._core
    streams = core.session, core.keep_alives, core.watches
    calls = [each._call for each in streams]
    yield
    # A stream may open meanwhile, as for the first renewal of a lease.
    assert all(each._call is call for each, call in zip(streams, calls, strict=True) if call is not None)


def everything_from_before():
    @app.lock("free")
    def write(generation):
        app.put("key", str(generation))

    scan = app.scan(prefix="key")
    with app.lock("held", raise_if_lost=True) as lock, app.lease(60) as lease, app.watch("key") as watch:
        leased = app.lock("leased", lease=lease)
        leased.acquire()
        election = app.election("election")
        election.campaign("parent")
        app.put("lease", "", lease=lease)
        parents = sockets()

        def work(generation):
            assert not any((lock.held, leased.held, lease.alive, election.leads))
            assert all(each.lost.is_set() for each in (lock, leased, lease, election))
            assert not sockets() & parents
            assert not app.lock("held").try_acquire()
            write(generation)
            assert watch.next(30).value == b"%d" % generation
            assert kv.members()
            if generation == 1:
                assert [each.key for each in scan] == [b"key"]
                with app.lock("own") as own:
                    parents.update(sockets())
                    in_child(lambda: work(2))
                    assert app.get(own.key)
                app.lock("forgotten", ttl_s=600).acquire()
            for give_up in (leased.release, election.resign, lease.revoke):
                give_up()

        with undisturbed(kv):
            in_child(lambda: work(1))
            assert [watch.next(30).value for _ in "12"] == [b"1", b"2"]
            assert all((lock.held, leased.held, election.leads))
            assert all(app.get(key) for key in (lock.key, leased.key, election.key, "lease"))
        assert not app.range(prefix="forgotten/")


def child_only_exits():
    with kv, app.lock("held") as lock:
        in_child(lambda: None)
        assert app.get(lock.key)


def objects_and_recipes():
    places = kv.object(Semaphore, "places")
    unused = places.lease(Semaphore.queue, "child")
    with (
        places.lease(Semaphore.queue, "parent") as place,
        app.group("group", "parent") as group,
        app.view("flags/") as flags,
    ):

        def work():
            assert not place.alive
            assert place.lost.is_set()
            with unused:
                assert places.wait_for(Semaphore.has_place, "parent")
            flags.put("flag", b"child")
            assert list(group.members) == ["parent"]

        registration = app.range(prefix="group/").kvs
        in_child(work)
        assert places.call(Semaphore.held_by) == ["parent"]
        assert app.range(prefix="group/").kvs == registration
        assert app.get("flags/flag")


def during_calls():
    parent, is_over, written = os.getpid(), threading.Event(), []

    busy = app.semaphore("busy", 20)

    def write():
        while os.getpid() == parent and not is_over.is_set():
            with busy:
                written.append(app.put("count", "x" * 5_000))

    threads = [threading.Thread(target=write, daemon=True) for _ in range(3)]
    for thread in threads:
        thread.start()
    for number in range(8):
        if not (child := os.fork()):
            signal.alarm(50)  # a child that hangs must not outlive the test
            with busy:
                app.put(f"children/{number}")
            os._exit(0)
        succeeds(child)
    is_over.set()
    for thread in threads:
        thread.join()
    assert app.range("count").kvs[0].version == len(written)
    assert len(app.range(prefix="children/")) == 8


def put(number):
    return app.put(f"pool/{number}").revision


def pool():
    with app.lock("held") as lock:
        with multiprocessing.get_context("fork").Pool(2) as workers:
            assert len(set(workers.map(put, range(10)))) == 10
        assert app.get(lock.key)


def asynchronous():
    async def child(app, lock, watch):
        assert not lock.held
        async with app.lock("own"):
            await app.put("key", "child")
        assert (await watch.next(30)).value == b"child"

    async def wait_in_line(app):
        async with app.lock("held"):
            pass

    async def main():
        async with AsyncClient(timeout_s=30) as root:
            app = root.namespace(f"{NAME}/")
            async with app.lock("held") as lock, app.watch("key") as watch:
                waiter = asyncio.create_task(wait_in_line(app))
                while len(await app.range(prefix="held/")) < 2:
                    pass
                with undisturbed(root):
                    in_child(lambda: asyncio.run(child(app, lock, watch)), is_in_task=True)
                    assert (await watch.next(30)).value == b"child"
                    assert len(await app.range(prefix="held/")) == 2
            await waiter

    asyncio.run(main())


globals()[sys.argv[1]]()
