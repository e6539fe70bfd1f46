"""``paxos-rsm sim``: runs seeds of the deterministic simulator, and minimizes a failing one."""

import os
import time
from pathlib import Path
from typing import Any

import click
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from paxos_rsm._version import __version__
from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.options import Parsed, Settings, UserPath, WholeRange, option, subcommand
from paxos_rsm.cli.output import print_json, print_table
from paxos_rsm.sim.campaign import Campaign, play_campaign
from paxos_rsm.sim.coverage import REQUIRED
from paxos_rsm.sim.minimize import Pinned, minimize, pin
from paxos_rsm.sim.scenario import ELECTION_TICKS

COVERAGE_SEEDS_MIN = 2000
"""Minimum number of seeds with which a campaign fails by default if a fault or branch never occurred."""
TRACE_LINE_MAX = 240


def parse_change(text: str) -> tuple[str, Any]:
    """Parses ``name=value``, where the value is a number, ``true`` or ``false``."""
    name, _, value = text.partition("=")
    known = {"true": True, "false": False}
    try:
        return name.strip(), known[value] if value in known else float(value) if "." in value else int(value)
    except ValueError:
        raise ValueError(f"{text!r} is not NAME=VALUE, with a number, true or false as the value") from None


@subcommand("sim", logs_in=False)
@option("--seeds N", "Number of seeds to run.", WholeRange(1), default=200)
@option("--first N", "The first seed.", WholeRange(0), default=1)
@option(
    "--events N",
    "Minimum number of events per seed. In the last few hundred, no faults occur and the cluster recovers.",
    WholeRange(1),
    default=5000,
)
@option(
    "--jobs N",
    "Number of processes.",
    WholeRange(1),
    default=lambda: os.cpu_count() or 1,
    show_default="one per core",
)
@option(
    "--set NAME=VALUE",
    "Override what the seed determines: a field of the world, or the rate of a fault.",
    Parsed("name=value", parse_change),
    name="changes",
    multiple=True,
)
@option(
    "--coverage/--no-coverage",
    "Fail if a fault or branch never occurred, or do not count them. "
    f"[default: fail with {COVERAGE_SEEDS_MIN} seeds or more]",
    default=None,
)
@option("--seed N", "Run only this seed.", WholeRange(0))
@option("--trace", "With --seed: print everything that happened.")
@option("--minimize", "With --seed: find a smaller run with the same failure.", name="small")
@option("--pin", "With --seed: keep a failing run as a file for the tests.", name="keep")
@option(
    "--pin-dir DIR",
    "Directory for the files of --pin.",
    UserPath(file_okay=False),
    default=Path("tests/sim/pinned"),
)
def sim(
    settings: Settings,
    seeds: int,
    first: int,
    events: int,
    jobs: int,
    changes: tuple[tuple[str, Any], ...],
    coverage: bool | None,
    seed: int | None,
    trace: bool,
    small: bool,
    keep: bool,
    pin_dir: Path,
) -> None:
    """Run the real code in a deterministic simulator with random faults.

    Examples:
      paxos-rsm sim                                   200 seeds of 5,000 events, on all cores
      paxos-rsm sim --seeds 2000                      also fails if a fault or branch of the protocol never occurred
      paxos-rsm sim --seed 4711 --trace               print every message and event
      paxos-rsm sim --seed 4711 --minimize --pin      find the shortest run that still fails and keep it as a test
      paxos-rsm sim --seeds 500 --set servers=5 --set crash=0.05 --set loss=0.2

    A seed gives the same run on every machine. The printed hash covers everything that happened in it.
    """
    if seed is None and (trace or small or keep):
        raise click.UsageError("--trace, --minimize and --pin need --seed")
    if seed is not None:
        _play_one(seed, events, dict(changes), trace=trace, small=small, keep_in=pin_dir if keep else None)
        return
    began = time.monotonic()
    campaign = _play_many(first, seeds, events, jobs, dict(changes), coverage is not False)
    if coverage is None:
        coverage = seeds >= COVERAGE_SEEDS_MIN
    _print_campaign(settings.write_out, campaign, time.monotonic() - began, covered=coverage)
    if campaign.failures:
        worst = campaign.failures[0][0]
        raise Failure(
            f"{len(campaign.failures)} of {campaign.seeds} seeds failed; to examine one: "
            f"`paxos-rsm sim --events {events} --seed {worst} --minimize --trace`"
        )
    if coverage and campaign.unreached:
        raise Failure(
            f"{len(campaign.unreached)} faults or branches never occurred in {campaign.seeds} seeds: run more seeds "
            "or correct the simulator"
        )


def _play_many(
    first: int, seeds: int, events: int, jobs: int, changes: dict[str, Any], counts_branches: bool
) -> Campaign:
    columns = TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn()
    console = Console(stderr=True)
    with Progress(*columns, console=console, transient=True, disable=not console.is_terminal) as progress:
        task = progress.add_task("seeds", total=seeds)
        return play_campaign(
            first,
            seeds,
            events,
            jobs=jobs,
            changes=changes,
            counts_branches=counts_branches,
            progress=lambda campaign: progress.update(
                task,
                completed=campaign.seeds,
                description=f"seeds ({campaign.events:,} events, {len(campaign.failures)} failed)",
            ),
        )


def _print_campaign(write_out: str | None, campaign: Campaign, wall_s: float, *, covered: bool) -> None:
    if write_out == "json":
        print_json(
            {
                "version": __version__,
                "seeds": campaign.seeds,
                "events": campaign.events,
                "events_per_s_and_core": round(campaign.events_per_s),
                "wall_s": round(wall_s, 1),
                "healed_in_ticks": dict(sorted(campaign.healed_in_ticks.items())),
                "failures": [{"seed": seed, "failure": str(failure)} for seed, failure in campaign.failures],
                "unreached": campaign.unreached,
                "fired": dict(sorted(campaign.fired.items())),
                "branches": dict(campaign.branches),
            }
        )
        return
    rows = [
        (name, f"{count:,}") for name, count in sorted(campaign.fired.items()) if name in REQUIRED or count
    ]
    print_table(("what happened", "times"), rows, right=("times",))
    reached = sum(1 for hits in campaign.branches.values() if hits)
    click.echo(
        f"{campaign.seeds:,} seeds, {campaign.events:,} events in {wall_s:,.0f} s, "
        f"{campaign.events_per_s:,.0f} events per second and core; "
        f"{reached} of {len(campaign.branches)} branches of the protocol reached"
    )
    if campaign.healed_in_ticks:
        longest = max(campaign.healed_in_ticks)
        click.echo(
            f"recovered at most {longest} ticks ({longest / ELECTION_TICKS:.1f} election time-outs) after the faults"
        )
    if covered:
        for name in campaign.unreached:
            click.echo(f"never occurred: {name}")
    for seed, failure in campaign.failures:
        click.echo(f"seed {seed}: {failure}")
    if not campaign.failures:
        click.echo("all seeds passed")


def _play_one(
    seed: int, events: int, changes: dict[str, Any], *, trace: bool, small: bool, keep_in: Path | None
) -> None:
    pinned = Pinned(seed, events, changes)
    if small:
        found = minimize(pinned, progress=_tell_progress)
        if found is None:
            nothing = (
                "nothing to minimize" if keep_in is None else "nothing to minimize, and nothing was kept"
            )
            click.echo(f"seed {seed} passed with {events:,} events: there is {nothing}")
            return
        pinned = found
    result = pinned.run(traced=trace)
    for line in result.trace:
        click.echo(line if len(line) <= TRACE_LINE_MAX else f"{line[: TRACE_LINE_MAX - 1]}…")
    changed = "".join(f" --set {name}={value}" for name, value in pinned.changes.items())
    click.echo(f"paxos-rsm {__version__}, sim --seed {seed} --events {pinned.events}{changed}".lower())
    click.echo(f"{result.events:,} events, trace hash {result.trace_hash}")
    if result.failure is None:
        click.echo(
            "passed" if keep_in is None else "passed: nothing was kept, because --pin only keeps failing runs"
        )
        return
    if keep_in is not None:
        click.echo(f"kept as {pin(keep_in, pinned, result.failure)}")
    raise Failure(f"seed {seed}: {result.failure}")


def _tell_progress(runs: int, best: Pinned) -> None:
    without = len(best.changes)
    click.echo(f"run {runs}: still fails with {best.events} events, {without} things removed", err=True)
