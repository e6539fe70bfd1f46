"""A program whose signal handler raises an exception at random moments: ENDPOINT SEED MOMENTS.

It prints how many blocks were interrupted, and how many were not.
"""

import random
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress

from paxos_rsm import Client, InvalidArgument
from tests.unit.client.interrupted import TTL_S, Desks

SHARE_MAX = 1.5
"""Latest moment of a signal, as a share of the time that the program took the last time."""


class Interrupted(BaseException):
    """Raised by the signal handler, like KeyboardInterrupt."""


def interrupt(_: int, frame) -> None:
    """Spares the functions with which an exit begins, because no code can catch a signal before their ``try``."""
    if frame.f_code.co_name not in ("__exit__", "_call", "_leave"):
        raise Interrupted


def lock(kv: Client) -> None:
    with kv.lock("lock", ttl_s=TTL_S) as lock:
        assert lock.held


def acquired(kv: Client) -> None:
    """Without a ``with`` statement, the program itself frees what a signal leaves between two of its lines."""
    lock = kv.lock("lock", ttl_s=TTL_S)
    try:
        lock.acquire()
        kv.put("work", "done")
        lock.release()
    except Interrupted:  # no second signal comes
        with suppress(InvalidArgument):  # it is free
            lock.release()
        raise


def lease(kv: Client) -> None:
    with kv.lease(TTL_S) as lease, kv.lock("shared", lease=lease):
        kv.put("work", "done", lease=lease)


def election(kv: Client) -> None:
    with kv.election("election", ttl_s=TTL_S) as election:
        election.campaign("me")


def desk(kv: Client) -> None:
    with kv.object(Desks, "desks").lease(Desks.sit_down, "anna"):
        pass


def watch(kv: Client) -> None:
    with kv.watch("work"):
        kv.put("work", "done")


PROGRAMS = (lock, acquired, lease, election, desk, watch)


def measured(program: Callable[[Client], None], kv: Client) -> float:
    began = time.perf_counter()
    program(kv)
    return time.perf_counter() - began


def report(unraisable: "sys.UnraisableHookArgs") -> None:
    """Python ignores what a signal handler raises while an object is deleted."""
    if not isinstance(unraisable.exc_value, Interrupted):
        sys.__unraisablehook__(unraisable)


def main(endpoint: str, seed: str, moments: str) -> None:
    chance = random.Random(seed)
    signal.signal(signal.SIGALRM, interrupt)
    sys.unraisablehook = report
    ended = Counter[str]()
    with Client(endpoint, timeout_s=30) as kv:
        took_s = {
            program: measured(program, kv) for program in PROGRAMS * 2
        }  # the first time, it imports modules
        for _ in range(int(moments)):
            program = chance.choice(PROGRAMS)
            try:
                signal.setitimer(signal.ITIMER_REAL, chance.uniform(1e-5, SHARE_MAX * took_s[program]))
                took_s[program] = measured(program, kv)
                signal.setitimer(signal.ITIMER_REAL, 0)
                ended["whole"] += 1
            except Interrupted:
                ended["interrupted"] += 1
    sys.stdout.write(f"{ended['interrupted']} {ended['whole']}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
