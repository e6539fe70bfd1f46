"""Turns the samples of the comparison into the Markdown table of the manual."""

import math
import re
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

OURS, ETCD, ZOOKEEPER = SYSTEMS = "paxos-rsm", "etcd", "ZooKeeper"

BEGIN, END = "<!-- begin of the output of make bench-peers -->", "<!-- end of the output -->"

MANUAL_TITLES = (
    *(
        f"Go client, {kind}s, {headers}, calls/s"
        for kind in ("put", "get", "update")
        for headers in ("plain", "with a deadline", "traced")
    ),
    "Go client, puts, traced, with users, calls/s",
    "Go client, puts, traced, p50, ms",
    "Go client, puts, traced, p99, ms",
    "64 in flight, puts/s",
    "64 in flight, transactions/s",
    "64 in flight, 10 puts each, transactions/s",
    "64 in flight, reads/s",
    "sequential put, p50, ms",
    "sequential transaction, p50, ms",
    "sequential read, p50, ms",
    "`Client` at the leader: free lock, p50, ms",
    "`Client` at the follower: free lock, p50, ms",
    "`Client` at the leader: contended lock, cycles/s",
    "`Client` at the follower: contended lock, cycles/s",
)
"""The rows that the manual shows, in its order."""


@dataclass(frozen=True)
class Row:
    title: str
    samples: Mapping[str, Sequence[float]]
    """By system: one value for each round."""
    higher_is_better: bool = False


def significant(value: float) -> str:
    """Rounds a sample to three significant digits. A round in which a system has stalled gives 0."""
    rounded = float(f"{value:.3g}")
    return f"{rounded:,.{max(0, 2 - math.floor(math.log10(rounded or 1)))}f}"


def cell(values: Sequence[float]) -> str:
    """Returns the median, followed by the range."""
    median, lowest, highest = (significant(pick(values)) for pick in (statistics.median, min, max))
    return f"{median} ({lowest}–{highest})"


def line(row: Row, columns: Sequence[str] = SYSTEMS) -> str:
    """Returns a line of the table. The ratio is that of the printed medians, so that a reader can check it."""
    cells, medians = dict.fromkeys(columns, "–"), {}
    for system, values in row.samples.items():
        cells[system] = cell(values)
        medians[system] = float(significant(statistics.median(values)).replace(",", ""))
    peers = [medians[each] for each in (ETCD, ZOOKEEPER) if each in medians]
    ratio = medians[OURS] / (max if row.higher_is_better else min)(peers)
    is_worse = ratio < 1 if row.higher_is_better else ratio > 1
    return (
        f"| {row.title} | {' | '.join(cells[each] for each in columns)} | {ratio:.2f}{', worse' * is_worse} |"
    )


def markdown(conditions: str, rows: Sequence[Row], columns: Sequence[str] = SYSTEMS) -> str:
    head = f"| | {' | '.join(columns)} | ratio to the best peer |"
    rule = "|---" * (len(columns) + 2) + "|"
    return "\n".join([conditions, "", head, rule, *(line(row, columns) for row in rows)])


def manual_rows(rows: Sequence[Row]) -> list[Row]:
    """Selects the rows of the manual. Raises KeyError if one is missing."""
    by_title = {row.title: row for row in rows}
    return [by_title[title] for title in MANUAL_TITLES]


def with_table(page: str, table: str) -> str:
    """Returns the page with ``table`` between its markers. Raises ValueError if it lacks them."""
    changed, count = re.subn(f"{BEGIN}.*{END}", lambda _: f"{BEGIN}\n\n{table}\n\n{END}", page, flags=re.S)
    if not count:
        raise ValueError(f"the page lacks the lines {BEGIN} and {END}")
    return changed
