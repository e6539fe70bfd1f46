"""Compares paxos_rsm with etcd and ZooKeeper on this machine, and prints a Markdown table.

    make bench-peers ETCD=path                          # about 13 minutes; updates benchmarks/README.md
    python -m benchmarks.peers --only locks --rounds 1
    python -m benchmarks.peers --beside ../earlier      # adds a column for another checkout

Each system has three servers that sync their logs to the same disk. All run at the same time and take turns.
"""

import argparse
import os
import platform
import re
import sys
import textwrap
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path
from shutil import which

import paxos_rsm
from benchmarks.peers.checkouts import add_beside
from benchmarks.peers.go_client import CLIENT, go_rows
from benchmarks.peers.locks import lock_rows
from benchmarks.peers.table import SYSTEMS, Row, manual_rows, markdown, with_table
from benchmarks.peers.unary import call_rows
from benchmarks.peers.zookeeper import CLASSPATH, zookeeper_version
from tests.etcd.real_etcd import etcd_path, etcd_version

PARTS = {"locks": lock_rows, "calls": call_rows, "go": go_rows}


def missing(parts: list[str]) -> list[str]:
    """Returns the commands that install what the parts need and this machine lacks."""
    present = {"apt-get install etcd-server": bool(etcd_path())}
    if "calls" in parts:
        present["apt-get install nghttp2-client"] = bool(which("h2load"))
    if "go" in parts:
        present["apt-get install golang-go golang-etcd-server-dev"] = bool(which("go")) and CLIENT.exists()
    if "locks" in parts:
        present["apt-get install zookeeper"] = bool(which("java")) and (
            "ZOOKEEPER_CLASSPATH" in os.environ or os.path.exists(CLASSPATH)
        )
        present["pip install kazoo aetcd"] = all(map(find_spec, ("kazoo", "aetcd")))
    return [command for command, is_present in present.items() if not is_present]


def conditions(parts: list[str], rounds: int, seconds: float) -> str:
    """Describes the versions, the hardware and the method."""
    versions = [
        f"paxos-rsm {paxos_rsm.__version__} on Python {platform.python_version()}",
        f"etcd {'.'.join(map(str, etcd_version()))}",
    ]
    if "locks" in parts:
        versions[-1] += f" with aetcd {version('aetcd')}"
        versions.append(f"ZooKeeper {zookeeper_version()} with kazoo {version('kazoo')}")
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(encoding="utf-8"), re.M)
    return textwrap.fill(
        f"Versions: {', '.join(versions)}. "
        f"Hardware: {os.cpu_count()} cores ({model[1] if model else platform.machine()}), "
        f"with a load average of {os.getloadavg()[0]:.1f} before the run. "
        f"Each cell shows the median of {rounds} rounds of {seconds:g} s each, followed by the range.",
        width=120,
        break_on_hyphens=False,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5, help="samples per figure and system (default: 5)")
    parser.add_argument("--seconds", type=float, default=2.0, help="duration of each load (default: 2)")
    add_beside(parser)
    either = parser.add_mutually_exclusive_group()
    either.add_argument("--only", choices=PARTS, help="measure one part of the table")
    either.add_argument("--page", type=Path, metavar="FILE", help="also write the main rows into this page")
    given = parser.parse_args()
    if given.rounds < 1 or given.seconds < 0.1:
        parser.error("--rounds must be at least 1, and --seconds at least 0.1")
    parts = [given.only] if given.only else list(PARTS)
    if commands := missing(parts):
        sys.exit(f"the comparison needs more programs; on Debian, run: {' && '.join(commands)}")

    described = conditions(parts, given.rounds, given.seconds)
    rows: list[Row] = []
    for part in parts:
        print(f"measuring {part}", file=sys.stderr)
        rows += PARTS[part](given.rounds, given.seconds, given.beside)
    print(markdown(described, rows, [*(each.name for each in given.beside), *SYSTEMS]))
    if given.page is not None:
        table = markdown(described, manual_rows(rows))
        given.page.write_text(with_table(given.page.read_text(encoding="utf-8"), table), encoding="utf-8")


if __name__ == "__main__":
    main()
