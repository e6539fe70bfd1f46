"""``paxos-rsm chaos``: the options, the progress bar and the printed results of `paxos_rsm.testing.chaos`."""

import contextlib
import secrets
from collections.abc import Callable, Iterator
from pathlib import Path

import click
from rich.console import Console
from rich.markup import escape
from rich.progress import BarColumn, Progress, SpinnerColumn, TaskProgressColumn, TextColumn
from rich.table import Table
from rich.text import Text

from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.options import option, subcommand
from paxos_rsm.cli.output import fitting_table, print_json, print_table
from paxos_rsm.cli.testing.cluster import EndedBySignal, raising_on_signals
from paxos_rsm.cli.value_types import FiniteRange, UserPath, WholeRange
from paxos_rsm.testing.chaos import ChaosPlan, ChaosSettings, RunResult, draw_plan, missing_needs, run_chaos
from paxos_rsm.testing.chaos import Progress as Step
from paxos_rsm.testing.chaos.gaps import percentile
from paxos_rsm.testing.chaos.kinds import KINDS, NEEDS
from paxos_rsm.testing.chaos.plan import SERVERS
from paxos_rsm.testing.chaos.workload import Rates
from paxos_rsm.testing.local.errors import LocalClusterError

EPILOG = f"""\
\b
Examples:
  paxos-rsm chaos                                 five servers, five minutes, every fault at least once
  paxos-rsm chaos --seed 7 --plan                 show the plan of a seed without running it
  paxos-rsm chaos --only leader-kill --times 50   measure how long a leader's death interrupts writes
  paxos-rsm chaos --minutes 60 --out night

Faults: {", ".join(KINDS)}.

Exit codes: 0 linearizable and nothing lost; 1 a violation; 4 no verdict, or a fault that this machine does not support
(see --allow-missing); 5 interrupted; 128 invalid usage. docs/internals/simulator.md explains the report.
"""

STYLES = {"ok": "bold green", "violation": "bold red", "unknown": "bold yellow", "incomplete": "bold yellow"}
MARKS = {"ok": "[green]✓[/]", "violation": "[red]✗[/]", "unknown": "[yellow]?[/]"}
SEED_BITS = 31
DISTRIBUTION_FROM = 10
"""A fault that occurred at least this many times is reported with more percentiles of its gaps."""
REPORT = "report.txt"
REPORT_WIDTH = 200
"""Maximum characters in a line of the report."""
MINUTES_MAX = 24 * 60
TIMES_MAX = 10_000
USUAL_RATE_S = 900.0
PROBES_SHARE_MIN = 0.4


def repeat_command(
    seed: int, minutes: float, servers: int, only: tuple[str, ...], times: int | None, rate: float | None
) -> str:
    """Returns the command line that repeats the run with the same plan."""
    words = ["paxos-rsm chaos", f"--seed {seed}", f"--servers {servers}"]
    words += [f"--only {kind}" for kind in only]
    words.append(f"--minutes {minutes:g}" if times is None else f"--times {times}")
    if rate is not None:
        words.append(f"--rate {rate:g}")
    return " ".join(words)


def rates_of(rate: float | None, seconds: float) -> Rates:
    """Returns the mix of operations for ``rate`` per second, without the probes. None: the default rate.

    Servers read their whole log when they start, and chaos restarts them often. So by default, a long run has no more
    operations than one of 15 minutes. The probes, which measure the gaps, are reduced less, and never increased.
    """
    usual = Rates()
    share = min(1.0, USUAL_RATE_S / seconds)
    factor = share if rate is None else rate / (usual.keys + usual.transactions + usual.counter + usual.once)
    return Rates(
        usual.keys * factor,
        usual.transactions * factor,
        usual.counter * factor,
        usual.once * factor,
        usual.probes * max(min(share, factor), PROBES_SHARE_MIN),
    )


@subcommand("chaos", connects=False, epilog=EPILOG)
@option("--seed N", "Seed for the fault schedule. [default: a random one]", WholeRange(0))
@option(
    "--minutes M",
    f"Length of the run in minutes, at most {MINUTES_MAX} (a day).",
    FiniteRange(0, MINUTES_MAX, min_open=True),
    default=5.0,
)
@option("--servers", "Number of servers.", click.Choice([str(size) for size in SERVERS]), default="5")
@option("--out", "Directory for report, history and logs. [default: chaos-SEED]", UserPath(file_okay=False))
@option("--only FAULT", "Inject only this fault; may be repeated.", str, multiple=True)
@option("--times N", "Inject each fault N times, however long that takes.", WholeRange(1, TIMES_MAX))
@option(
    "--rate N",
    "Operations per second, without probes and calls of objects. [default: 310, less in runs longer than 15 minutes]",
    FiniteRange(10, 20_000),
)
@option("--peer-transport", "gRPC library. [default: builtin]", click.Choice(["builtin", "grpcio", "mixed"]))
@option("--plan", "Print the schedule of faults and exit.", name="plan_only")
@option("--allow-missing", "Exit with 0 even if this machine lacks what some faults need (root, cc).")
@option("--json", "Print the result as JSON.", name="as_json")
@click.pass_context
def chaos(
    ctx: click.Context,
    seed: int | None,
    minutes: float,
    servers: str,
    out: Path | None,
    only: tuple[str, ...],
    times: int | None,
    rate: float | None,
    peer_transport: str | None,
    plan_only: bool,
    allow_missing: bool,
    as_json: bool,
) -> None:
    """Inject faults into real servers and check every answer.

    Kills and pauses local servers, cuts their links, fills their disks and makes syncs fail, while clients write and
    read through all of them. Then checks that the answers are linearizable, that no acknowledged write was lost, and
    that none was executed twice. Measures how long writes were interrupted, and writes the tables to report.txt.
    """
    if seed is None:
        seed = secrets.randbits(SEED_BITS)
    plan = draw_plan(seed, servers=int(servers), minutes=minutes, only=only, times=times)
    if plan_only:
        _print_plan(plan, as_json)
        return
    missing = missing_needs()
    settings = ChaosSettings(
        plan,
        out or Path(f"chaos-{seed}"),
        repeat_command(seed, minutes, plan.servers, only, times, rate)
        + (f" --peer-transport {peer_transport}" if peer_transport else ""),
        rates=rates_of(rate, plan.seconds),
        allow_missing=allow_missing,
        missing=missing,
        peer_transport=peer_transport or "builtin",
    )
    console = Console(stderr=True, highlight=False)
    _print_beginning(console, settings)
    try:
        with raising_on_signals(), _bar(console) as update:
            result = run_chaos(settings, update)
    except EndedBySignal:
        raise click.Abort from None
    except LocalClusterError as error:
        raise Failure(f"{error.headline}; the servers' logs are in {settings.out}") from error
    _write_report(settings.out / REPORT, result)
    if as_json:
        print_json(result.to_json())
    else:
        _print_result(Console(highlight=False), result)
    ctx.exit(result.exit_status)


def _print_plan(plan: ChaosPlan, as_json: bool) -> None:
    rows = [
        {
            "number": fault.number,
            "at_s": fault.start_s,
            "for_s": fault.duration_s,
            "fault": fault.kind.name,
            "role": fault.role,
            "with": fault.companion_of,
        }
        for fault in plan.faults
    ]
    if as_json:
        print_json({"seed": plan.seed, "servers": plan.servers, "seconds": plan.seconds, "faults": rows})
        return
    click.echo(f"seed {plan.seed}, {plan.servers} servers, {plan.seconds:.0f} s, {len(plan.faults)} faults")
    columns = ("", "at", "for", "fault", "to", "while", "what")
    table = [
        (
            str(fault.number),
            f"{fault.start_s:.1f} s",
            f"{fault.duration_s:.1f} s",
            fault.kind.name,
            fault.role,
            "" if fault.companion_of is None else f"{fault.companion_of} lasts",
            fault.kind.does,
        )
        for fault in plan.faults
    ]
    print_table(columns, table, right=("", "at", "for"))
    if plan.not_reached:
        click.echo(f"the run is too short for: {', '.join(plan.not_reached)}")


def _print_beginning(console: Console, settings: ChaosSettings) -> None:
    plan = settings.plan
    console.print(
        f"[bold]chaos[/] seed {plan.seed}: {plan.servers} servers, {len(plan.faults)} faults in "
        f"{plan.seconds / 60:.1f} minutes; report and history in {escape(str(settings.out))}"
    )
    for need in settings.missing:
        lost = ", ".join(kind.name for kind in KINDS.values() if need in kind.needs)
        console.print(f"[bold yellow]this machine lacks {NEEDS[need]}; not tested: {lost}[/]")


@contextlib.contextmanager
def _bar(console: Console) -> Iterator[Callable[[Step], None]]:
    """Shows a progress bar on a terminal. Yields the function that updates it."""
    columns = (SpinnerColumn(), TextColumn("{task.description}"), BarColumn(28), TaskProgressColumn())
    details = TextColumn("[dim]{task.fields[status]}[/]")
    with Progress(*columns, details, console=console, transient=True, disable=not console.is_terminal) as bar:
        task = bar.add_task("starting", total=None, status="")

        def update(step: Step) -> None:
            status = f"{step.acknowledged:,} ok · leader {step.leader or 'none'} · {escape(step.doing)[:70]}"
            if step.problems:
                status = f"[red]{step.problems} problems[/] · {status}"
            total, done = step.total_s or None, min(step.done_s, step.total_s)
            bar.update(task, description=step.phase, completed=done, total=total, status=status)

        yield update


def _print_result(console: Console, result: RunResult) -> None:
    if result.figures:
        console.print(_gaps(console, result))
        calm = "" if result.calm_gap_ms is None else f"; without any fault {result.calm_gap_ms:.0f} ms"
        console.print(f"[dim]longest time without an acknowledged write, in ms{calm}[/]")
    for row in result.figures:
        if len(row.gaps_ms) >= DISTRIBUTION_FROM:
            percentiles = ", ".join(f"p{p} {percentile(row.gaps_ms, p):,.0f}" for p in (10, 50, 90, 99))
            console.print(
                f"[bold]{row.kind}[/], {len(row.gaps_ms)} times: shortest {row.gaps_ms[0]:,.0f}, {percentiles}, "
                f"longest {row.max_ms:,.0f} ms"
            )
    for check in result.checks:
        console.print(f"{MARKS[check.outcome]} {escape(check.name)}: {escape(check.summary)}")
        for detail in check.details:
            console.print(f"    {escape(detail)}")
    statuses = result.statuses
    console.print(
        f"{statuses.get('ok', 0):,} operations acknowledged, {statuses.get('fail', 0):,} refused, "
        f"{statuses.get('unknown', 0):,} of unknown outcome; {len(result.occurrences)} faults, "
        f"{result.leader_changes} changes of leader"
    )
    for kind, why in result.not_shown.items():
        console.print(f"[bold yellow]not tested: {escape(kind)}: {escape(why)}[/]")
    if result.plan.not_reached:
        console.print(f"[dim]the run was too short for: {', '.join(result.plan.not_reached)}[/]")
    console.print(f"[{STYLES[result.word]}]{escape(result.headline())}[/]")
    directory = escape(result.directory)
    if result.word == "violation":
        command = f"paxos-rsm check history {directory}/history.jsonl --html run.html"
        console.print(f"to draw it: {command}", soft_wrap=True)
    console.print(f"{directory}/{REPORT}    repeat: {escape(result.repeat)}", soft_wrap=True)


def _write_report(path: Path, result: RunResult) -> None:
    """Writes a table of all faults, and then what the command prints, as plain text."""
    columns = ("at, s", "for, s", "gap, ms", "leader changes", "fault", "details")
    rows = [
        (
            f"{each.begin_ms / 1e3:.1f}",
            f"{(each.end_ms - each.begin_ms) / 1e3:.1f}",
            f"{each.gap_ms:,.0f}",
            str(each.leader_changes),
            each.kind + (" (combined)" if each.combined else ""),
            Text(each.what),
        )
        for each in result.occurrences
    ]
    with path.open("w", encoding="utf-8") as file:
        console = Console(file=file, width=REPORT_WIDTH, color_system=None, highlight=False)
        console.print(fitting_table(console, columns, rows, columns[:4]))
        _print_result(console, result)


def _gaps(console: Console, result: RunResult) -> Table:
    columns = ("fault", "times", "median", "p99", "longest", "own stall", "goal", "")
    rows: list[tuple[str | Text, ...]] = []
    for row in result.figures:
        met = Text("missed", "red") if row.missed else Text("" if row.goal is None else "met", "green")
        figures = (f"{value:,.0f}" for value in (row.median_ms, row.p99_ms, row.max_ms, row.stall_ms))
        rows.append((row.kind, str(len(row.gaps_ms)), *figures, str(row.goal or "–"), met))
    return fitting_table(console, columns, rows, columns[1:6], optional=("own stall",))
