"""Prints the results as a Markdown table, and marks our results that are worse than etcd's best."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Self

__all__ = ["ETCD", "OURS", "TUNED_ETCD", "Link", "Result", "Results", "markdown"]

OURS, ETCD, TUNED_ETCD = "paxos_rsm", "etcd", "etcd, tuned"
WORSE = "**{} (worse)**"


@dataclass(frozen=True)
class Link:
    round_trip_ms: int
    loss_percent: float
    """Share of the packets that is lost, in each direction."""


@dataclass(frozen=True)
class Result:
    text: str
    cost: float = math.inf
    """Less is better. Infinite if the system failed."""

    @classmethod
    def of_seconds(cls, seconds: float) -> Self:
        rounded = round(seconds, 3 if seconds < 1 else 2)
        return cls(f"{rounded:g} s", rounded)


Results = Mapping[Link, Mapping[str, Mapping[str, Result]]]
"""Results by link, system and column."""


def markdown(results: Results) -> str:
    columns = [*{column: None for systems in results.values() for row in systems.values() for column in row}]
    rows = [["round trip", "loss", "system", *columns], ["---"] * (3 + len(columns))]
    for link, systems in results.items():
        for system, row in systems.items():
            cells = [f"{link.round_trip_ms} ms", f"{link.loss_percent:g} %", system]
            for column in columns:
                best = min(each[column].cost for each in systems.values())
                worse = system == OURS and row[column].cost > best
                cells.append(WORSE.format(row[column].text) if worse else row[column].text)
            rows.append(cells)
    return "\n".join(f"| {' | '.join(cells)} |" for cells in rows)
