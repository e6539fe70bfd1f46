"""Compares the built-in transport with grpcio, end to end: puts through the client library to three local servers.

    python -m benchmarks.transports             # takes about 90 seconds

The setups take turns, each time on a new cluster. Every figure is the median of the rounds, followed by the lowest and
the highest. CPU time includes the client and all servers, which share this machine.
"""

import argparse
import asyncio
import statistics
import time
from functools import partial

import grpc

from benchmarks.peers.stores import take_turns
from benchmarks.run import cpu_s, spread
from paxos_rsm import AsyncClient
from paxos_rsm.testing import LocalCluster

SETUPS = {
    "built-in": (False, False),
    "client on grpcio": (True, False),
    "peers on grpcio": (False, True),
    "both on grpcio": (True, True),
}
IN_FLIGHT = (1, 512)
VALUE = bytes(200)
WARM_UP_S = 0.2


async def put_for(client: AsyncClient, in_flight: int, seconds: float) -> int:
    """Returns the number of puts that ``in_flight`` tasks have made."""
    deadline = time.monotonic() + seconds

    async def put(key: bytes) -> int:
        count = 0
        while time.monotonic() < deadline:
            await client.put(key, VALUE)
            count += 1
        return count

    return sum(await asyncio.gather(*(put(b"key/%d" % each) for each in range(in_flight))))


async def load_leader(cluster: LocalCluster, on_grpcio: bool, seconds: float) -> dict[str, float]:
    leader, pids = cluster[cluster.wait_for_leader(everyone=True)], [server.pid for server in cluster]
    factory, figures = grpc.aio.insecure_channel if on_grpcio else None, {}
    async with AsyncClient(leader.endpoint, timeout_s=60, channel_factory=factory) as client:
        for in_flight in IN_FLIGHT:
            await put_for(client, in_flight, WARM_UP_S)
            began, used_s = time.monotonic(), cpu_s(*pids) + time.process_time()
            count = await put_for(client, in_flight, seconds)
            figures[f"puts/s, {in_flight} in flight"] = count / (time.monotonic() - began)
            used_s = cpu_s(*pids) + time.process_time() - used_s
            figures[f"CPU µs/put, {in_flight} in flight"] = 1e6 * used_s / count
    return figures


def measure(client_on_grpcio: bool, peers_on_grpcio: bool, seconds: float) -> dict[str, float]:
    with LocalCluster(3, options={"peer-transport": "grpcio" if peers_on_grpcio else "builtin"}) as cluster:
        if any(("served by grpcio" in log) != peers_on_grpcio for log in cluster.logs().values()):
            raise RuntimeError("a server uses the wrong transport")
        return asyncio.run(load_leader(cluster, client_on_grpcio, seconds))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--seconds", type=float, default=1.5)
    arguments = parser.parse_args()
    setups = {name: partial(measure, *setup, arguments.seconds) for name, setup in SETUPS.items()}
    print("| |", " | ".join(SETUPS), "|\n" + "|---" * (len(SETUPS) + 1) + "|")
    for title, samples in take_turns(arguments.rounds, setups).items():
        default = statistics.median(samples["built-in"])
        cells = (
            f"{spread(samples[name])}, ×{statistics.median(samples[name]) / default:.2f}" for name in SETUPS
        )
        print(f"| {title} |", " | ".join(cells), "|")


if __name__ == "__main__":
    main()
