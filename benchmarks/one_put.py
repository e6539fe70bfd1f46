"""Follows lone puts through three servers, and shows where their time goes.

    python -m benchmarks.one_put [--count]

A client puts every 10 ms. Wrappers around some functions record when they are called, which makes a put slightly
slower. A put is followed from the leader to the follower that votes first, and back.

``--count`` counts the steps of each server instead, for a client at the leader and for one at a follower. The figures
are medians over the puts, with ticks so far apart that few puts meet one. So they hardly depend on other load.
"""

import asyncio
import json
import os
import sys
import tempfile
import threading
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from statistics import median
from time import monotonic_ns
from types import FrameType
from typing import Any, TypeAlias

from benchmarks.peers.unary import PUT
from paxos_rsm.core.wal.segments import SegmentLog
from paxos_rsm.core.wal.writer import StorageThread
from paxos_rsm.lab.local.cluster import LocalCluster
from paxos_rsm.wire.channel import Channel
from paxos_rsm.wire.socket_end import SocketEnd

FOLDER = "TIMES"
COUNTS = "COUNTS"
PUTS = 500
COUNTED_PUTS = 60
WARM_UP_PUTS = 50
PAUSE_S = 0.01

Times: TypeAlias = dict[str, list[int]]
"""For each function, when it was called: in nanoseconds of the clock that all processes share."""

LEADER, FOLLOWER = 0, 1
WAKES, WORKS, SYNCS = "waiting for a thread to run", "Python", "the disk"
PATH = (
    (LEADER, "read", WAKES, "the request arrives at the leader"),
    (LEADER, "to peer", WORKS, "the leader proposes an entry"),
    (FOLLOWER, "read", WAKES, "the entry arrives at a follower"),
    (FOLLOWER, "submit", WORKS, "the follower accepts it"),
    (FOLLOWER, "append", WAKES, "its storage thread starts"),
    (FOLLOWER, "sync", WORKS, "the storage thread writes"),
    (FOLLOWER, "synced", SYNCS, "the disk syncs"),
    (FOLLOWER, "to peer", WAKES, "the event loop of the follower votes"),
    (LEADER, "read", WAKES, "the vote arrives at the leader"),
    (LEADER, "to client", WORKS, "the leader executes the put and answers"),
)
"""The steps of a put: the server, the call that ends the step, what takes its time, and what happens."""
VOTE = 7
"""Index of the follower's vote."""

RARE_TICKS = {"tick-ms": 250, "heartbeat-interval": 250, "election-timeout": 1500}
OUTSIDE, CORE, OTHERS = "calls outside the core", "in the core", "in Python's library"
"""Calls of Python functions. The core is ``paxos`` and ``machines``, without the constructors of their records."""
BUILT_INS = {"poll": "iterations", "send": "writes", "monotonic": "clock", "clock_gettime": "clock"}
"""The steps that a call of a built-in function stands for."""


def serve() -> None:
    """Runs ``paxos-rsm server`` and saves the times in the directory that is set in the environment."""
    from paxos_rsm.cli import main
    from paxos_rsm.server import app  # noqa: F401 (imports are slow while calls are counted)

    times: dict[str, list[int]] = defaultdict(list)

    def record(owner: type, method: str, name: Callable[[Any], str], after: str = "") -> None:
        original = getattr(owner, method)

        def recorded(self: Any, *arguments: Any) -> Any:
            times[name(self)].append(monotonic_ns())
            result = original(self, *arguments)
            times[after].append(monotonic_ns())
            return result

        setattr(owner, method, recorded)

    def receiver(end: Any) -> str:
        if not end._out:
            return "nobody"
        return "to peer" if end.core.is_client else "to client"

    def count(frame: FrameType, event: str, built_in: Any) -> None:
        if event == "call":
            package, _, room = frame.f_globals.get("__name__", "").partition(".")
            is_core = room.startswith(("core.paxos.", "machines."))
            times[OTHERS if package != "paxos_rsm" else CORE if is_core else OUTSIDE].append(monotonic_ns())
        elif event == "c_call" and built_in.__name__ in BUILT_INS:
            times[BUILT_INS[built_in.__name__]].append(monotonic_ns())

    if os.environ[COUNTS]:
        threading.setprofile(count)
        sys.setprofile(count)
    else:
        record(SocketEnd, "buffer_updated", lambda _: "read")
        record(SocketEnd, "_flush", receiver)
        record(StorageThread, "submit", lambda _: "submit")
        record(SegmentLog, "append", lambda _: "append")
        record(SegmentLog, "sync", lambda _: "sync", "synced")
    try:
        main()
    finally:
        sys.setprofile(None)
        Path(os.environ[FOLDER], str(os.getpid())).write_text(json.dumps(times), encoding="ascii")


async def put(endpoint: str, count: int) -> list[tuple[int, int]]:
    """Returns the begin and the end of each put."""
    channel, puts = Channel(endpoint), []
    for _ in range(WARM_UP_PUTS + count):
        await asyncio.sleep(PAUSE_S)
        began = monotonic_ns()
        await channel.unary("/etcdserverpb.KV/Put", PUT)
        puts.append((began, monotonic_ns()))
    await channel.close()
    return puts[WARM_UP_PUTS:]


def follow(began: int, *servers: Times) -> list[int]:
    """Returns when each step of a put ended, or fewer times if it took another path."""
    ends = [began]
    for server, call, _, _ in PATH:
        calls = servers[server][call]
        at = bisect_left(calls, ends[-1])
        if at == len(calls):
            break
        ends.append(calls[at])
    return ends


def measure(at: int, *, counts: bool) -> tuple[list[tuple[int, int]], list[Times]]:
    """Returns the puts at the server ``at``, and the times of all servers. Server 0 is the leader."""
    with tempfile.TemporaryDirectory() as folder:
        with LocalCluster(
            3,
            command=[sys.executable, "-m", "benchmarks.one_put", "server"],
            environment={FOLDER: folder, COUNTS: "yes" if counts else ""},
            options=RARE_TICKS if counts else None,
        ) as cluster:
            name = cluster.wait_for_leader(everyone=True)
            servers = sorted(cluster, key=lambda each: each.name != name)
            pids = [each.pid for each in servers]
            puts = asyncio.run(put(servers[at].endpoint, COUNTED_PUTS if counts else PUTS))
            cluster.terminate()
        return puts, [json.loads(Path(folder, str(pid)).read_text(encoding="ascii")) for pid in pids]


def count_steps() -> None:
    for at, place in ((LEADER, "the leader"), (FOLLOWER, "the first follower")):
        puts, servers = measure(at, counts=True)
        print(f"a put at {place}")
        for role, times in zip(("leader", "follower", "follower"), servers, strict=True):
            steps = []
            for step in (OUTSIDE, CORE, OTHERS, *dict.fromkeys(BUILT_INS.values())):
                ordered = sorted(times[step])
                before = [bisect_left(ordered, began) for began, _ in puts]
                steps.append(f"{step}: {median(b - a for a, b in pairwise(before)):.0f}")
            print(f"  {role:9}", ", ".join(steps))


def show_times() -> None:
    puts, (leader, *followers) = measure(LEADER, counts=False)
    took_us: list[list[float]] = []
    for began, ended in puts:
        ways = [way for each in followers if len(way := follow(began, leader, each)) > len(PATH)]
        ends = [*min(ways, key=lambda way: way[VOTE + 1]), ended] if ways else [ended, began]
        if ends == sorted(ends):  # else the leader did not need the first vote
            took_us.append([(end - begin) / 1000 for begin, end in pairwise(ends)])
    sums_us: dict[str, float] = defaultdict(float)
    steps = [(kind, what) for _, _, kind, what in PATH] + [(WAKES, "the answer arrives at the client")]
    for (kind, what), samples in zip(steps, zip(*took_us, strict=True), strict=True):
        sums_us[kind] += median(samples)
        print(f"{median(samples):6.0f} µs  {what}")
    print(f"{median(map(sum, took_us)):6.0f} µs  in all, of which", end=" ")
    print(", ".join(f"{kind}: {total:.0f}" for kind, total in sums_us.items()))


if __name__ == "__main__":
    if sys.argv[1:2] == ["server"]:
        serve()
    else:
        count_steps() if "--count" in sys.argv else show_times()
