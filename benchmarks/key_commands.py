"""Measures ``import``, ``export`` and ``ls`` against three servers, including the start of each command.

    python -m benchmarks.key_commands [--keys 100000] [--rounds 3]

Each round exports the keys of one cluster, imports them into an empty one, and compares every key and value.
Values have 100 bytes, and every tenth is binary. All processes share this machine.
"""

import argparse
import statistics
import subprocess
import sys
from collections import defaultdict
from random import Random
from time import monotonic

from paxos_rsm import Op
from paxos_rsm.testing.local.cluster import LocalCluster

VALUE_BYTES = 100
SMALL_FOLDER_KEYS = 1_000
TXN_KEYS = 100
LISTINGS_PER_ROUND = 3


def fill(cluster: LocalCluster, folder: bytes, count: int) -> dict[bytes, bytes]:
    """Writes ``count`` keys into a folder, and returns them with their values."""
    random, values = Random(0), {}
    for number in range(count):
        data = random.randbytes(VALUE_BYTES)
        values[b"%s%09d" % (folder, number)] = data.hex()[:VALUE_BYTES].encode() if number % 10 else data
    puts = [Op.put(key, value) for key, value in values.items()]
    client = cluster.client(timeout_s=30)
    for first in range(0, count, TXN_KEYS):
        client.txn([], puts[first : first + TXN_KEYS])
    return values


def timed(cluster: LocalCluster, *arguments: str, stdin: bytes = b"") -> tuple[float, bytes]:
    """Runs a command. Returns its duration in seconds, and its output."""
    line = [sys.executable, "-m", "paxos_rsm.cli", "--endpoints", ",".join(cluster.endpoints), *arguments]
    begun = monotonic()
    done = subprocess.run(line, input=stdin, capture_output=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{arguments[0]} failed: {done.stderr.decode()}")
    return monotonic() - begun, done.stdout


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures `import`, `export` and `ls`.")
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    samples: defaultdict[str, list[float]] = defaultdict(list)
    with LocalCluster(3) as source:
        values = fill(source, b"large/folder/", args.keys)
        fill(source, b"small/folder/", SMALL_FOLDER_KEYS)
        for _ in range(args.rounds):
            took_s, exported = timed(source, "export", "large/")
            samples["export, keys/s"].append(args.keys / took_s)
            with LocalCluster(3) as target:
                target.wait_for_leader()
                for title in ("import, keys/s", "import without changes, keys/s"):
                    samples[title].append(args.keys / timed(target, "import", "-", stdin=exported)[0])
                if {kv.key: kv.value for kv in target.client(timeout_s=30).scan()} != values:
                    raise RuntimeError("the imported keys differ from the original ones")
        listings = LISTINGS_PER_ROUND * args.rounds
        for prefix, count in (("small/", SMALL_FOLDER_KEYS), ("large/", args.keys)) * listings:
            samples[f"ls with {count:,} keys in a subfolder, ms"].append(
                timed(source, "ls", prefix)[0] * 1_000
            )
    print(f"all {args.keys:,} keys survived exactly; medians, with minimum and maximum:")
    for title, figures in samples.items():
        print(f"{title}: {statistics.median(figures):,.0f} ({min(figures):,.0f} to {max(figures):,.0f})")


if __name__ == "__main__":
    main()
