"""Compares three of our servers with three of etcd over distances from one rack to a satellite link.

    python -m benchmarks.distances [--round-trips-ms 80 225] [--loss-percent 1] [--parts load kills]

It needs Linux, root, ``ip``, ``setpriv`` and etcd (``ETCD=path``). The table goes to standard output, progress to
standard error. The data is in ``TMPDIR``. Busy processors distort the results.
"""

import argparse
import signal
import sys
import time
from collections import defaultdict
from pathlib import Path

from benchmarks.distances.parts import Kills, Part, SteadyLoad, Transfer
from benchmarks.distances.table import ETCD, OURS, TUNED_ETCD, Link, Result, markdown
from benchmarks.distances.trials import Trial, run_side_by_side
from tests.etcd.real_etcd import HOW_TO_INSTALL, etcd_path, etcd_version

ETCD_HEARTBEAT_MS = 100
"""The default of etcd. Its election time-out is ten heartbeats."""
PARTS = ("load", "kills", "transfer")


def programs(link: Link, etcd: str) -> dict[str, list[str]]:
    """Returns the command of each system. etcd is tuned as its manual says where its defaults are too short."""
    found = {OURS: [sys.executable, "-m", "paxos_rsm", "server"], ETCD: [etcd]}
    if (round_trip_ms := link.round_trip_ms) > ETCD_HEARTBEAT_MS:
        found[TUNED_ETCD] = [
            etcd,
            f"--heartbeat-interval={round_trip_ms}",
            f"--election-timeout={10 * round_trip_ms}",
        ]
    return found


def processor_ticks() -> tuple[int, int]:
    """Returns the idle time and the whole time of all processors of the machine."""
    ticks = [int(each) for each in Path("/proc/stat").read_text(encoding="ascii").split()[1:9]]
    _, _, _, idle, waiting_for_disks, *_ = ticks
    return idle + waiting_for_disks, sum(ticks)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description="Compares our servers with etcd over distances.",
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    add = parser.add_argument
    add("--round-trips-ms", type=int, nargs="+", default=[1, 20, 80, 225, 640], help="between members")
    add("--loss-percent", type=float, nargs="+", default=[0, 1], help="of packets, in each direction")
    add("--parts", nargs="+", choices=PARTS, default=PARTS, help="what is measured")
    add("--side-by-side", type=int, default=1, help="clusters that are measured at the same time")
    add("--rate", type=float, default=20, help="writes a second of the load")
    add("--seconds", type=float, default=300, help="duration of the load")
    add("--kills", type=int, default=5, help="kills of the leader")
    add("--megabytes", type=int, default=200, help="size of the transfer")
    add("--transfer-seconds", type=float, default=60, help="time limit of the transfer")
    given = parser.parse_args()
    for name in ("side_by_side", "rate", "seconds", "kills", "megabytes", "transfer_seconds"):
        if getattr(given, name) <= 0:
            parser.error(f"--{name.replace('_', '-')} must be greater than 0")
    return given


def main() -> None:
    given = parse_arguments()
    if (etcd := etcd_path()) is None:
        sys.exit(f"etcd is not installed; {HOW_TO_INSTALL}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # deletes the data, too
    parts: dict[str, Part] = {
        "load": SteadyLoad(given.rate, given.seconds),
        "kills": Kills(given.kills),
        "transfer": Transfer(given.megabytes, given.transfer_seconds),
    }
    links = [Link(round_trip, loss) for round_trip in given.round_trips_ms for loss in given.loss_percent]
    results: dict[Link, dict[str, dict[str, Result]]] = {link: defaultdict(dict) for link in links}
    usage = []
    for name in given.parts:
        every = [Trial(parts[name], link, *each) for link in links for each in programs(link, etcd).items()]
        for first in range(0, len(every), given.side_by_side):
            trials = every[first : first + given.side_by_side]
            begun_s, (idle_before, all_before) = time.monotonic(), processor_ticks()
            for trial, found in zip(trials, run_side_by_side(trials), strict=True):
                results[trial.link][trial.system].update(zip(trial.part.columns, found, strict=True))
                print(name, trial.link, trial.system, [each.text for each in found], file=sys.stderr)
            idle_after, all_after = processor_ticks()
            busy = 1 - (idle_after - idle_before) / (all_after - all_before)
            batch = dict.fromkeys(trial.link for trial in trials)
            where = ", ".join(f"{link.round_trip_ms} ms with {link.loss_percent:g} %" for link in batch)
            usage.append(
                f"- {name} ({where}): {time.monotonic() - begun_s:.0f} s, processors {busy:.0%} busy"
            )
    congestion = Path("/proc/sys/net/ipv4/tcp_congestion_control").read_text(encoding="ascii").strip()
    print(markdown(results), end="\n\n")
    print(f"etcd {'.'.join(map(str, etcd_version()))}, TCP with {congestion}.", end="\n\n")
    print(*usage, sep="\n")


if __name__ == "__main__":
    try:
        main()
    except EOFError:
        sys.exit("a trial has failed; see the error above")
    except KeyboardInterrupt:
        sys.exit("interrupted")
