"""Measures how long writes are interrupted when the leader is killed with SIGKILL, over many kills.

    python -m benchmarks.failover [--kills 30]
    python -m benchmarks.failover --beside ../earlier      # takes turns with the servers of another checkout

A client of this checkout writes at a constant rate through all three servers. The interruption is the longest time
between two acknowledged writes, of which the second came after the kill.
"""

import argparse
import statistics
import time
from contextlib import ExitStack
from functools import partial

from benchmarks.peers.checkouts import add_beside
from benchmarks.peers.stores import ROOT, cluster_of, take_turns
from benchmarks.peers.table import OURS
from paxos_rsm.cli.testing.demo import SteadyWriter
from paxos_rsm.testing.chaos.gaps import longest_gap
from paxos_rsm.testing.local.cluster import LocalCluster

RESUMED = 200
"""Acknowledged writes after which the service has resumed. More than can be in flight."""
SETTLE_S = 1.0
"""Seconds between the restart of a server and the next kill."""


def measure(cluster: LocalCluster) -> dict[str, float]:
    """Kills the leader once, and restarts it."""
    writer = SteadyWriter(cluster.endpoints)
    try:
        leader = cluster.wait_for_leader(everyone=True)
        writer.wait_for(RESUMED)
        killed_at_ms = time.monotonic() * 1e3
        cluster[leader].kill()
        writer.wait_for(RESUMED)
        gap_ms = longest_gap(writer.times_ms, killed_at_ms, writer.times_ms[-1])
        cluster.start()
        time.sleep(SETTLE_S)
    finally:
        writer.finish()
    return {"gap, ms": gap_ms}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--kills", type=int, default=30)
    add_beside(parser)
    given = parser.parse_args()
    checkouts = {OURS: ROOT} | {each.name: each for each in given.beside}
    with ExitStack() as stack:
        clusters = {name: stack.enter_context(cluster_of(each)) for name, each in checkouts.items()}
        samples = take_turns(given.kills, {name: partial(measure, each) for name, each in clusters.items()})
    for name, gaps_ms in samples["gap, ms"].items():
        gaps_ms.sort()
        median_ms, p90_ms = statistics.median(gaps_ms), gaps_ms[len(gaps_ms) * 9 // 10]
        print(
            f"{name}: from a kill to the next acknowledged write, {len(gaps_ms)} times: "
            f"median {median_ms:.0f} ms, 90 % within {p90_ms:.0f} ms, longest {gaps_ms[-1]:.0f} ms"
        )


if __name__ == "__main__":
    main()
