"""Acquires a hold of each kind, and ends: ``python -m tests.integration.client.ending_program ENDPOINT ENDING``.

It prints whether the holder has learned of all losses, or of none. Its keys stay for ten minutes unless they are freed.
"""

import asyncio
import atexit
import gc
import logging
import multiprocessing
import os
import signal
import sys
import threading

from paxos_rsm import AsyncClient, Client
from paxos_rsm.recipes import Semaphore
from paxos_rsm.util.os.process import after_exit_handlers
from tests.integration.waiting import eventually

ENDPOINT, ENDING = sys.argv[1:]
TTL_S = 600
losses = []


def report():
    os.write(1, b" ".join({b"lost" if each.is_set() else b"kept" for each in losses}))


def acquire():
    """Keeps no reference to the client or its holds."""
    root = Client(ENDPOINT, timeout_s=30)
    kv = root.namespace(f"{ENDING}/")
    lock, election = kv.lock("lock", ttl_s=TTL_S), kv.election("election", ttl_s=TTL_S)
    lock.acquire()
    election.campaign("me")
    lease = kv.lease(TTL_S).grant()
    kv.put("lease/", lease=lease)
    place = root.object(Semaphore, "places").lease(Semaphore.queue, ENDING).__enter__()
    losses.extend(each.lost for each in (lock, election, lease, place))
    return root


async def acquire_in_loop():
    root = AsyncClient(ENDPOINT, timeout_s=30)
    kv = root.namespace(f"{ENDING}/")
    lock, election = kv.lock("lock", ttl_s=TTL_S), kv.election("election", ttl_s=TTL_S)
    await lock.acquire()
    await election.campaign("me")
    lease = await kv.lease(TTL_S).grant()
    await kv.put("lease/", lease=lease)
    place = await root.object(Semaphore, "places").lease(Semaphore.queue, ENDING).grant()
    losses.extend(each.lost for each in (lock, election, lease, place))
    return lambda: (lock.held, election.leads, lease.alive, place.alive)


def dropped():
    acquire()
    gc.collect()
    report()
    os._exit(0)


def dropped_in_loop():
    async def main():
        await acquire_in_loop()
        gc.collect()
        await asyncio.sleep(0)
        report()
        os._exit(0)

    asyncio.run(main())


def closed():
    acquire().close()
    report()
    os._exit(0)


def returns():
    after_exit_handlers(report)  # last in, first out
    acquire()


def raises():
    returns()
    sys.excepthook = lambda *_: None
    raise KeyError


def sigterm_with_handler():
    returns()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    signal.raise_signal(signal.SIGTERM)


def sigterm():
    acquire()
    atexit.register(report)
    signal.raise_signal(signal.SIGTERM)


def worker():
    def use_late(kv):
        threading.main_thread().join()
        kv.get("any")
        report()

    child = multiprocessing.get_context("fork").Process(
        target=lambda: threading.Thread(target=use_late, args=(acquire(),)).start()
    )
    child.start()
    child.join()


def end_of_run():
    asyncio.run(acquire_in_loop())
    report()


def stopped_loop():
    logging.disable()  # the loss is a warning

    async def main():
        lock = AsyncClient(ENDPOINT, timeout_s=30).lock("stopped", ttl_s=2)
        await lock.acquire()
        losses.append(lock.lost)
        return lock

    lock = asyncio.new_event_loop().run_until_complete(main())
    eventually(losses[0].is_set, "loss")
    report()
    assert not lock.held
    os._exit(0)


def closed_loop():
    loop = asyncio.new_event_loop()
    held = loop.run_until_complete(acquire_in_loop())
    loop.close()
    report()
    assert not any(held())
    os._exit(0)


globals()[ENDING]()
