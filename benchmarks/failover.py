"""Measures how long writes are interrupted when the leader is killed with SIGKILL, over many kills.

    python benchmarks/failover.py [--kills 30]

A client writes at a constant rate through all three servers. The interruption is the longest time between two
acknowledged writes, of which the second came after the kill.
"""

import argparse
import statistics
import time

from paxos_rsm.cli.lab.demo import SteadyWriter
from paxos_rsm.lab.chaos.gaps import longest_gap
from paxos_rsm.lab.local.cluster import LocalCluster

RESUMED = 200
"""Acknowledged writes after which the service has resumed. More than can be in flight."""
SETTLE_S = 1.0
"""Seconds between the restart of a server and the next kill."""


def measure(cluster: LocalCluster, kills: int) -> list[float]:
    """Returns the interruption after each kill, in ms."""
    writer = SteadyWriter(cluster.endpoints)
    gaps_ms = []
    try:
        for _ in range(kills):
            leader = cluster.wait_for_leader(everyone=True)
            writer.wait_for(RESUMED)
            killed_at_ms = time.monotonic() * 1e3
            cluster[leader].kill()
            writer.wait_for(RESUMED)
            gaps_ms.append(longest_gap(writer.times_ms, killed_at_ms, writer.times_ms[-1]))
            cluster.start()
            time.sleep(SETTLE_S)
    finally:
        writer.finish()
    return gaps_ms


def main() -> None:
    parser = argparse.ArgumentParser(
        description="Measures how long writes are interrupted when the leader is killed."
    )
    parser.add_argument("--kills", type=int, default=30)
    given = parser.parse_args()
    with LocalCluster(3) as cluster:
        gaps_ms = sorted(measure(cluster, given.kills))
    median_ms, p90_ms = statistics.median(gaps_ms), gaps_ms[len(gaps_ms) * 9 // 10]
    print(
        f"from a kill to the next acknowledged write, {len(gaps_ms)} times: median {median_ms:.0f} ms, "
        f"90 % within {p90_ms:.0f} ms, longest {gaps_ms[-1]:.0f} ms"
    )


if __name__ == "__main__":
    main()
