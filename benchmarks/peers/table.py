"""Data types for the rows of the comparison, and functions that judge and print their figures."""

import math
import operator
import statistics
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Literal

from rich.table import Table

from paxos_rsm.lab.chaos.gaps import percentile

__all__ = [
    "PERCENTS",
    "Figure",
    "Found",
    "Goal",
    "Row",
    "Samples",
    "Settings",
    "as_json",
    "as_table",
    "percentiles",
    "remarks",
]

PERCENTS = (50, 99, 99.9)

REACHED = {True: "[green]yes[/green]", False: "[red]no[/red]", None: ""}


@dataclass(frozen=True)
class Settings:
    rounds: int
    seconds: float
    """Duration of each load."""


@dataclass(frozen=True)
class Samples:
    """Measured values, one per round."""

    ours: Sequence[float]
    theirs: Sequence[float] = ()
    """Empty if there is nothing to compare with."""
    note: str = ""
    """How the figure was measured, if the run decided that."""

    def ratios(self) -> list[float]:
        """Returns a ratio for each round, because its two samples were measured under similar load."""
        if not self.theirs:
            return []
        return [a / b if b else math.inf for a, b in zip(self.ours, self.theirs, strict=True)]


@dataclass(frozen=True)
class Goal:
    """The goal for the median of our samples or of the ratios."""

    of: Literal["ours", "ratio"]
    comparison: Literal["≥", "≤"]
    limit: float

    def __str__(self) -> str:
        return f"{self.of} {self.comparison} {self.limit:g}"

    def judged(self, samples: Samples) -> Sequence[float]:
        return samples.ours if self.of == "ours" else samples.ratios()

    def is_met(self, samples: Samples) -> bool | None:
        """Whether the median reaches the limit. None if there is nothing to compare with."""
        judged = self.judged(samples)
        if not judged:
            return None
        compare = operator.ge if self.comparison == "≥" else operator.le
        return bool(compare(statistics.median(judged), self.limit))


@dataclass(frozen=True)
class Figure:
    name: str
    title: str
    goal: Goal | None = None


def percentiles(name: str, values: Sequence[float]) -> dict[str, float]:
    """Returns the percentiles of one sample, as figures ``NAME-p50`` and so on."""
    ascending = sorted(values)
    return {f"{name}-p{percent}": percentile(ascending, percent) for percent in PERCENTS}


@dataclass(frozen=True)
class Row:
    """Figures that are measured together, on the same servers."""

    name: str
    figures: Sequence[Figure]
    measure: Callable[[Settings], Mapping[str, Samples]]
    """Returns samples by the name of the figure. Raises RuntimeError with the reason if it cannot measure."""


Found = Sequence[tuple[Row, Mapping[str, Samples] | str]]
"""Rows with their samples, or with the reason why there are none."""


def significant(value: float) -> str:
    if not math.isfinite(value):
        return "∞"
    decimals = 0 if value == 0 else max(0, 2 - math.floor(math.log10(abs(value))))
    return f"{value:,.{decimals}f}"


def median(values: Sequence[float]) -> str:
    return significant(statistics.median(values)) if values else "–"


def spread(values: Sequence[float]) -> str:
    return f"{significant(min(values))}–{significant(max(values))}" if len(values) > 1 else ""


def as_table(title: str, found: Found) -> Table:
    table = Table("row", "figure", "wanted", "ours", "spread", "peer", "spread", "ratio", "spread", "reached")
    table.title = title
    for row, samples in found:
        for figure in row.figures:
            wanted = "" if figure.goal is None else str(figure.goal)
            if isinstance(samples, str):
                table.add_row(row.name, figure.title, wanted, *["–"] * 6, "not measured")
                continue
            each = samples[figure.name]
            columns = (each.ours, each.theirs, each.ratios())
            reached = None if figure.goal is None else figure.goal.is_met(each)
            cells = [cell for values in columns for cell in (median(values), spread(values))]
            table.add_row(row.name, figure.title, wanted, *cells, REACHED[reached])
        table.add_section()
    return table


def remarks(found: Found) -> Iterator[str]:
    """Yields why rows were not measured, and notes about the others."""
    for row, samples in found:
        if isinstance(samples, str):
            yield f"{row.name} WAS NOT MEASURED: {samples}"
        else:
            yield from (f"{row.name} {name}: {each.note}" for name, each in samples.items() if each.note)


def as_json(found: Found) -> dict[str, Any]:
    rows: dict[str, Any] = {}
    for row, samples in found:
        if isinstance(samples, str):
            rows[row.name] = {"not_measured": samples}
            continue
        rows[row.name] = {}
        for figure in row.figures:
            each = samples[figure.name]
            rows[row.name][figure.name] = asdict(each) | {"ratios": each.ratios(), "title": figure.title}
            if figure.goal is not None:
                judged = {"wanted": str(figure.goal), "reached": figure.goal.is_met(each)}
                rows[row.name][figure.name] |= judged
    return rows
