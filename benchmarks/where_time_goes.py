"""Shows which layers use the leader's processor time, for unary calls from ``h2load`` to three servers under cProfile.

cProfile slows down every function call, so only the shares are meaningful.
"""

import argparse
import cProfile
import os
import pstats
import re
import sys
import tempfile
from collections import Counter
from pathlib import Path

from benchmarks.peers.unary import PUT, RANGE, h2load
from paxos_rsm.lab.local.cluster import LocalCluster

CALLS_BEFORE = 2_000
FOLDER = "PROFILES"
REQUESTS = {"Put": PUT, "Range": RANGE}
OUR_LAYER = re.compile(r"paxos_rsm/((?:core/)?\w+)/")
IDLE = "poll"

Function = tuple[str, int, str]


def serve() -> None:
    """Runs ``paxos-rsm server`` and saves its profile in the directory that is set in the environment."""
    from paxos_rsm.cli import main

    profile = cProfile.Profile()
    try:
        profile.runcall(main)
    finally:
        profile.dump_stats(Path(os.environ[FOLDER]) / str(os.getpid()))


def layer(function: Function) -> str:
    file, _, name = function
    ours = OUR_LAYER.search(file)
    if ours is not None:
        return ours[1]
    if "socket" in name and ("send" in name or "recv" in name):
        return "system calls of sockets"
    if IDLE in name:
        return IDLE
    return "asyncio" if "asyncio" in file or "selectors" in file else "other"


def shares(profile: Path) -> dict[str, float]:
    """Returns the share of each layer in the processor time. Built-in functions count for the layer that calls them."""
    seconds: Counter[str] = Counter()
    functions = pstats.Stats(str(profile)).stats  # type: ignore[attr-defined]
    for function, (_, _, own_s, _, callers) in functions.items():
        if function[0] == "~" and layer(function) == "other":
            for caller, (_, _, called_s, _) in callers.items():
                seconds[layer(caller)] += called_s
        else:
            seconds[layer(function)] += own_s
    del seconds[IDLE]
    return {name: spent / seconds.total() for name, spent in seconds.most_common()}


def measure(method: str, calls: int, in_flight: int) -> dict[str, float]:
    """Returns the shares of the leader. They include its start, so ``calls`` should be large."""
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-m", "benchmarks.where_time_goes", "server"]
        with LocalCluster(3, command=command, environment={FOLDER: folder}) as cluster:
            leader = cluster[cluster.wait_for_leader()]
            h2load(leader.endpoint, "Put", PUT, f"-n{CALLS_BEFORE}", "-c1", "-m64")
            h2load(leader.endpoint, method, REQUESTS[method], f"-n{calls}", "-c1", f"-m{in_flight}")
            pid = leader.pid
            cluster.terminate()
        return shares(Path(folder) / str(pid))


def main() -> None:
    parser = argparse.ArgumentParser(description="Shows which layers use the leader's processor time.")
    parser.add_argument("--method", choices=sorted(REQUESTS), default="Put")
    parser.add_argument("--calls", type=int, default=100_000)
    parser.add_argument("--in-flight", type=int, default=64)
    arguments = parser.parse_args()
    for name, share in measure(arguments.method, arguments.calls, arguments.in_flight).items():
        print(f"{share:5.0%}  {name}")


if __name__ == "__main__":
    if sys.argv[1:2] == ["server"]:
        serve()
    else:
        main()
