"""``paxos-rsm sim``: simulates seeds of the protocol or of a whole program, and minimizes a failing one."""

import time
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Any, TypeVar

import click
from click.core import ParameterSource
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from paxos_rsm._version import __version__
from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.options import GlobalOptions, option, subcommand
from paxos_rsm.cli.output import print_json, print_table, warn
from paxos_rsm.cli.value_types import Parsed, UserPath, WholeRange
from paxos_rsm.errors import ConfigError
from paxos_rsm.server.bootstrap.machine_loading import import_named
from paxos_rsm.testing.engine.campaign import Campaign, run_campaign
from paxos_rsm.testing.engine.coverage import MODULES
from paxos_rsm.testing.engine.faults import FAULTS, FAULTS_MISSED
from paxos_rsm.testing.engine.minimize import minimize
from paxos_rsm.testing.engine.runner import Simulate, cores, results
from paxos_rsm.testing.protocol_sim.member_run import SEEDS_PER_PROCESS, MemberRun, pin
from paxos_rsm.testing.protocol_sim.scenario import ELECTION_TICKS
from paxos_rsm.testing.world.program_run import ProgramRun

Run = TypeVar("Run", bound=MemberRun | ProgramRun)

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
@option(
    "--program MODULE:FUNCTION",
    "Run `await FUNCTION(world)` with complete servers and clients, as simulate_program does.",
    str,
)
@option("--seeds N", "Number of seeds to run.", WholeRange(1), default=200)
@option("--first N", "The first seed.", WholeRange(0), default=1)
@option(
    "--events N",
    "Minimum number of events per seed. In the last few hundred, no faults occur and the cluster recovers.",
    WholeRange(1),
    default=5000,
)
@option("--jobs N", "Number of processes.", WholeRange(1), default=cores, show_default="one per core")
@option(
    "--set NAME=VALUE",
    "Override a scenario field or fault rate that the seed would choose. With --program, the choices are FAULT=0, "
    "faults_end_s or timeout_s.",
    Parsed("name=value", parse_change),
    name="changes",
    multiple=True,
)
@option(
    "--coverage/--no-coverage",
    "Fail if a fault or branch never occurred; --no-coverage skips counting. "
    f"[default: fail with {COVERAGE_SEEDS_MIN} seeds or more]",
    default=None,
)
@option("--seed N", "Run only this seed.", WholeRange(0))
@option("--trace", "With --seed: print everything that happened.")
@option("--minimize", "With --seed: find a smaller run with the same failure.", name="small")
@option("--pin", "With --seed: save a failing run as a regression test.", name="keep")
@option(
    "--pin-dir DIR",
    "Directory where --pin saves runs.",
    UserPath(file_okay=False),
    default=Path("tests/sim/pinned"),
)
@option("--faults", "List the faults and exit.", name="list_faults")
def sim(
    settings: GlobalOptions,
    program: str | None,
    seeds: int,
    first: int,
    events: int,
    jobs: int,
    changes: tuple[tuple[str, Any], ...],
    coverage: bool | None,
    seed: int | None,
    trace: bool,
    small: bool,  # the name of its environment variable
    keep: bool,
    pin_dir: Path,
    list_faults: bool,
) -> None:
    """Run the real code in a deterministic simulator with random faults.

    Examples:
      paxos-rsm sim                                   200 seeds of 5,000 events, on all cores
      paxos-rsm sim --seeds 2000                      also fails if a fault or branch of the protocol never occurred
      paxos-rsm sim --seed 4711 --trace               print every message and event
      paxos-rsm sim --seed 4711 --minimize --pin      find the shortest run that still fails and keep it as a test
      paxos-rsm sim --seeds 500 --set servers=5 --set crash=0.05 --set loss=0.2
      paxos-rsm sim --program test_shop:program --seeds 50 --set drift=0

    A seed gives the same run on every machine. The printed hash covers everything that happened in it.
    """
    if list_faults:
        _print_faults(settings.write_out)
        return
    if seed is None and (trace or small or keep):
        raise click.UsageError("--trace, --minimize and --pin need --seed")
    seed_range = range(first, first + seeds)
    if program is None:
        member_run = MemberRun(seed or 0, events, dict(changes))
        if seed is not None:
            simulate = partial(MemberRun.simulate, traced=trace)
            _run_one(simulate, member_run, jobs, minimizes=small, keep_in=pin_dir if keep else None)
        else:
            counted = () if coverage is False else MODULES
            covered = seeds >= COVERAGE_SEEDS_MIN if coverage is None else coverage
            _run_many(
                settings, MemberRun.simulate, member_run, seed_range, jobs, counted=counted, covered=covered
            )
        return
    has_events = click.get_current_context().get_parameter_source("events") is ParameterSource.COMMANDLINE
    if has_events or coverage or keep:
        raise click.UsageError("--events, --coverage and --pin do not work with --program")
    program_run = ProgramRun(seed or 0, program=program).but(dict(changes))
    if seed is not None:
        _run_one(_load_program(program, traced=trace), program_run, jobs, minimizes=small)
    else:
        _run_many(settings, _load_program(program), program_run, seed_range, jobs)


def _load_program(name: str, *, traced: bool = False) -> Simulate[ProgramRun]:
    """Imports the program ``module:function``, and returns a function that simulates its runs. Raises ConfigError."""
    from paxos_rsm.testing.world.program import program_simulator  # slow: imports the whole server

    module_name, _, function = name.partition(":")
    if not module_name or not function:
        raise ConfigError(f"--program {name}: write package.module:function")
    module = import_named(f"--program {name}", module_name)
    try:
        program = attrgetter(function)(module)
    except AttributeError:
        raise ConfigError(f"--program {name}: the module {module_name} has no {function!r}") from None
    if not callable(program):
        raise ConfigError(f"--program {name}: {function} is a {type(program).__name__}, not a function")
    return program_simulator({name: program}, traced=traced)


def _print_faults(write_out: str | None) -> None:
    columns = ("fault", "hits", "what happens", "played in")
    rows = [
        (
            f"{fault.name}, {fault.alias}" if fault.alias else fault.name,
            fault.hits,
            fault.does,
            "both" if fault.rates and fault.in_programs else "members" if fault.rates else "programs",
        )
        for fault in sorted(FAULTS, key=attrgetter("hits"))
    ]
    if write_out == "json":
        print_json({"faults": [fault._asdict() for fault in FAULTS]})
    else:
        print_table(columns, rows)


def _run_many(
    settings: GlobalOptions,
    simulate: Simulate[Run],
    template: Run,
    seeds: range,
    jobs: int,
    *,
    counted: Iterable[str] = (),
    covered: bool = False,
) -> None:
    """Simulates ``template`` with each seed, and prints the totals. Raises Failure if a seed fails.

    ``counted`` names the modules whose branches are counted. With ``covered``, an unreached fault or branch fails, too.
    """
    began = time.monotonic()
    columns = TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn()
    console = Console(stderr=True)
    console.quiet = not console.is_terminal  # before rich 14.3, a disabled bar prints an empty line
    # Without auto_refresh there is no thread, which could hold a lock at the moment of a fork.
    with Progress(
        *columns, console=console, auto_refresh=False, transient=True, disable=not console.is_terminal
    ) as bar:
        task = bar.add_task("seeds", total=len(seeds))

        def update(so_far: Campaign[Run]) -> None:
            description = f"seeds ({len(so_far.failures)} failed)"
            bar.update(task, completed=so_far.seeds, description=description, refresh=True)

        runs = (replace(template, seed=seed) for seed in seeds)
        batch = SEEDS_PER_PROCESS if isinstance(template, MemberRun) else 1
        campaign = run_campaign(
            simulate, runs, jobs=jobs, per_process=batch, counted=counted, progress=update
        )
    show = _print_campaign_json if settings.write_out == "json" else partial(_print_campaign, covered=covered)
    show(campaign, time.monotonic() - began)
    if campaign.failures:
        raise Failure(
            f"{len(campaign.failures)} of {campaign.seeds} seeds failed; to examine one: "
            f"`paxos-rsm sim {campaign.failures[0][0].options} --minimize --trace`"
        )
    if campaign.missed_seeds == campaign.seeds:
        warn(FAULTS_MISSED)
    if covered and campaign.unreached:
        raise Failure(
            f"{len(campaign.unreached)} faults or branches never occurred in {campaign.seeds} seeds: run more seeds "
            "or correct the simulator"
        )


def _print_campaign_json(campaign: Campaign[Any], wall_s: float) -> None:
    shown = {
        "version": __version__,
        "seeds": campaign.seeds,
        "wall_s": round(wall_s, 1),
        "failures": [{"seed": run.seed, "failure": str(failure)} for run, failure in campaign.failures],
        "fired": dict(sorted(campaign.fired.items())),
    }
    of_members = {
        "events": campaign.events,
        "events_per_s_and_core": round(campaign.per_cpu_s(campaign.events)),
        "healed_in_ticks": dict(sorted(campaign.healed_in_ticks.items())),
        "unreached": campaign.unreached,
        "branches": dict(campaign.branches),
    }
    of_programs = {"simulated_s": round(campaign.simulated_s, 1)}
    print_json(shown | (of_programs if campaign.simulated_s else of_members))


def _print_campaign(campaign: Campaign[Any], wall_s: float, *, covered: bool) -> None:
    rows = [(name, f"{count:,}") for name, count in sorted(campaign.fired.items())]
    print_table(("what happened", "times"), rows, right=("times",))
    reached = sum(1 for hits in campaign.branches.values() if hits)
    branches = f"; {reached} of {len(campaign.branches)} branches of the protocol reached"
    click.echo(campaign.summary(wall_s) + (branches if campaign.branches else ""))
    if campaign.healed_in_ticks:
        longest = max(campaign.healed_in_ticks)
        click.echo(
            f"recovered at most {longest} ticks ({longest / ELECTION_TICKS:.1f} election timeouts) after the faults"
        )
    if covered:
        for name in campaign.unreached:
            click.echo(f"never occurred: {name}")
    for run, failure in campaign.failures:
        click.echo(f"seed {run.seed}: {failure.headline}")
    if not campaign.failures:
        click.echo("all seeds passed")


def _run_one(
    simulate: Simulate[Run], run: Run, jobs: int, *, minimizes: bool, keep_in: Path | None = None
) -> None:
    """Simulates one run and prints its result. If it fails, minimizes and pins it as requested, and raises Failure."""
    ((_, result),) = results(simulate, [run], jobs=1)
    if minimizes and result.failure is None:
        length = f" with {run.events:,} events" if isinstance(run, MemberRun) else ""
        kept = "" if keep_in is None else ", and nothing was kept"
        click.echo(f"seed {run.seed} passed{length}: there is nothing to minimize{kept}")
        return
    if minimizes:
        run, result = minimize(simulate, run, result, jobs=jobs, progress=_print_progress)
    for line in result.trace:
        click.echo(line if len(line) <= TRACE_LINE_MAX else f"{line[: TRACE_LINE_MAX - 1]}…")
    click.echo(f"paxos-rsm {__version__}, sim {run.options}")
    if isinstance(run, MemberRun):
        click.echo(f"{result.events:,} events, trace hash {result.trace_hash}")
    if result.failure is None:
        note = "" if keep_in is None else ": nothing was kept, because --pin only keeps failing runs"
        click.echo(f"passed{note}")
        if result.faults_missed:
            warn(FAULTS_MISSED)
        return
    if keep_in is not None and isinstance(run, MemberRun):
        click.echo(f"kept as {pin(keep_in, run, result.failure)}")
    if result.failure.headline != str(result.failure):
        click.echo(str(result.failure))
    raise Failure(f"seed {run.seed}: {result.failure.headline}")


def _print_progress(runs: int, best: MemberRun | ProgramRun) -> None:
    click.echo(f"run {runs}: still fails with {best.size}", err=True)
