"""``paxos-rsm bench``: measures writes and reads, with load from separate processes (`paxos_rsm.cli.testing.load`).

Each run uses keys under its own prefix and deletes them at the end.
"""

import asyncio
import contextlib
import itertools
import json
import math
import secrets
from asyncio.subprocess import PIPE, Process
from bisect import bisect_left
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Any

import click
from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn, TimeRemainingColumn

from paxos_rsm.cli.answers import print_values
from paxos_rsm.cli.failures import EXIT_BAD_CONNECTION, BadConnection, Failure
from paxos_rsm.cli.options import GlobalOptions, option, subcommand
from paxos_rsm.cli.output import print_table
from paxos_rsm.cli.testing.load import LoadJob
from paxos_rsm.cli.value_types import DURATION, WholeRange
from paxos_rsm.util.interpreter import module_command

LINE_BYTES_MAX = 64 * 1024 * 1024
"""Maximum length of a line from a load process. The last one has all its latencies."""
GRACE_S = 10.0


def plan(
    settings: GlobalOptions,
    kind: str,
    prefix: str,
    *,
    in_flight: int,
    clients: int,
    keys: int,
    value_bytes: int,
    rate: float,
    serializable: bool = False,
) -> list[LoadJob]:
    """Splits operations in flight and rate evenly among the client processes. All of them use the same keys."""
    return [
        LoadJob(
            settings=vars(settings) | {"endpoints": settings.urls},
            kind=kind,
            in_flight=in_flight // clients + (index < in_flight % clients),
            rate=rate / clients,
            prefix=prefix,
            keys=keys,
            first_key=index * keys // clients,
            fill=(index, clients) if kind == "read" else (),
            value_bytes=value_bytes,
            serializable=serializable,
        )
        for index in range(clients)
    ]


def summarize(latencies_us: Mapping[int, int]) -> dict[str, float | None]:
    """Returns nearest-rank percentiles, maximum and deviation in milliseconds. All are None without operations."""
    names = ("p50_ms", "p90_ms", "p99_ms", "max_ms", "stddev_ms")
    if not latencies_us:
        return dict.fromkeys(names)
    counts = sorted(latencies_us.items())
    ranks = list(itertools.accumulate(count for _, count in counts))
    total = ranks[-1]
    wanted_ranks = (math.ceil(total * percent / 100) for percent in (50, 90, 99, 100))
    ranked = [counts[bisect_left(ranks, rank)][0] for rank in wanted_ranks]
    mean = sum(us * count for us, count in counts) / total
    variance = sum((us - mean) ** 2 * count for us, count in counts) / total
    return {name: us / 1e3 for name, us in zip(names, (*ranked, math.sqrt(variance)), strict=True)}


class _Load:
    """A load process, which exchanges JSON lines with this one."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self.total = 0

    @classmethod
    async def start(cls, job: LoadJob) -> "_Load":
        process = await asyncio.create_subprocess_exec(
            *module_command("paxos_rsm.cli.testing.load"),
            stdin=PIPE,
            stdout=PIPE,
            limit=LINE_BYTES_MAX,
            start_new_session=True,  # Ctrl-C only reaches this process, which ends the others
        )
        load = cls(process)
        load.send(vars(job))
        return load

    def send(self, message: dict[str, Any]) -> None:
        if self._process.stdin is not None:
            self._process.stdin.write(json.dumps(message).encode() + b"\n")

    async def wait_for(self, event: str, progress: Callable[[], None] = lambda: None) -> dict[str, Any]:
        """Reads messages until ``event``. Raises Failure if the process reports an error or ends."""
        while True:
            line = b"" if self._process.stdout is None else await self._process.stdout.readline()
            if not line:
                raise Failure("a client process ended without a result; its error is above")
            message: dict[str, Any] = json.loads(line)
            if message["event"] == "failed":
                kind = BadConnection if message["exit_code"] == EXIT_BAD_CONNECTION else Failure
                raise kind(message["message"])
            if message["event"] == "progress":
                self.total = message["total"]
                progress()
            if message["event"] == event:
                return message

    async def end(self) -> None:
        if self._process.stdin is not None:
            self._process.stdin.close()
        try:
            await asyncio.wait_for(self._process.wait(), GRACE_S)
        except TimeoutError:
            await self.kill()

    async def kill(self) -> None:
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()
        await self._process.communicate()  # also closes the pipes


@contextlib.asynccontextmanager
async def _loads(jobs: Sequence[LoadJob]) -> AsyncIterator[list[_Load]]:
    started: list[_Load] = []
    try:
        for job in jobs:
            started.append(await _Load.start(job))  # noqa: PERF401  # the block below ends those that did start
        yield started
        await asyncio.gather(*(load.end() for load in started))
    finally:
        for load in started:
            await load.kill()


async def run_bench(jobs: Sequence[LoadJob], *, warm_up_s: float, duration_s: float) -> dict[str, Any]:
    async with _loads(jobs) as loads:
        await asyncio.gather(*(load.wait_for("ready") for load in loads))
        for load in loads:
            load.send({"warm_up_s": warm_up_s, "duration_s": duration_s})
        async with _progress_bar(loads, warm_up_s + duration_s) as advance:
            results = await asyncio.gather(*(load.wait_for("done", advance) for load in loads))
        loads[0].send({"clean": True})
    latencies_us: Counter[int] = Counter()
    for result in results:
        latencies_us.update({int(us): count for us, count in result["latencies_us"].items()})
    return {
        "ops_per_s": round(sum(result["answered"] for result in results) / duration_s, 1),
        **summarize(latencies_us),
        "errors": sum(result["errors"] for result in results),
        "first_error": next((result["first_error"] for result in results if result["first_error"]), None),
    }


@contextlib.asynccontextmanager
async def _progress_bar(loads: Sequence[_Load], seconds: float) -> AsyncIterator[Callable[[], None]]:
    """Shows a progress bar if stderr is a terminal. Yields the function that updates it."""
    console = Console(stderr=True)
    if not console.is_terminal:
        yield lambda: None
        return
    columns = (TextColumn("{task.description}"), BarColumn(), TimeRemainingColumn())
    # The bar is redrawn only on request, because a refresh thread would take CPU time from the measurement.
    with Progress(*columns, console=console, transient=True, auto_refresh=False) as progress:
        task = progress.add_task("warming up", total=seconds)
        loop = asyncio.get_running_loop()
        started = loop.time()

        def advance() -> None:
            done = sum(load.total for load in loads)
            passed = min(loop.time() - started, seconds)
            progress.update(task, completed=passed, description=f"{done:,} operations")
            progress.refresh()

        yield advance


@subcommand("bench")
@click.argument("kind", type=click.Choice(["write", "read"]))
@option(
    "--in-flight N",
    "Total number of concurrent operations across all clients.",
    WholeRange(1, 1_000_000),
    default=1,
)
@option("--clients N", "Number of client processes.", WholeRange(1, 256), default=1)
@option("--value-bytes N", "Size of each value.", WholeRange(0, unit="bytes"), default=200)
@option("--keys N", "Number of keys.", WholeRange(1), default=10_000)
@option("--duration", "Duration of the measurement.", DURATION, name="duration_s", default="10s")
@option("--warm-up", "Duration of the warm-up.", DURATION, name="warm_up_s", default="1s")
@option(
    "--rate N",
    "Total operations per second across all clients. [default: as fast as they are answered]",
    click.FloatRange(0),
    default=0.0,
)
@option("--serializable", "Use serializable reads, which are answered locally and may be stale.")
def bench(settings: GlobalOptions, /, kind: str, duration_s: float, warm_up_s: float, **load: Any) -> None:
    """Measure the throughput and latency of writes or reads.

    Examples:
      paxos-rsm bench write                           one write at a time: the latency of a single write
      paxos-rsm bench write --in-flight 512 --value-bytes 200 --duration 10s
      paxos-rsm bench read --in-flight 512 -w json
      paxos-rsm bench read --serializable --clients 2 --in-flight 512
      paxos-rsm bench write --in-flight 512 --rate 5000

    Without --rate, each operation in flight starts when the one before it has been answered (a closed loop). With
    --rate, each operation is due at a fixed time and its latency is measured from that time, so a stall shows up in
    every operation that it delays. The warm-up is not measured. Failed operations are counted as errors only.
    """
    if load["clients"] > load["in_flight"]:
        raise click.UsageError(
            f"--clients {load['clients']} needs at least as many --in-flight, not {load['in_flight']}"
        )
    if load["serializable"] and kind == "write":
        raise click.UsageError("--serializable is only for `bench read`: writes always go through the log")
    jobs = plan(settings, kind, f"paxos-rsm-bench/{secrets.token_hex(4)}/", **load)
    result = asyncio.run(run_bench(jobs, warm_up_s=warm_up_s, duration_s=duration_s))
    names = ("in_flight", "clients", "keys", "value_bytes", "rate", "serializable")
    chosen = {"kind": kind, **{name: load[name] for name in names}, "duration_s": duration_s}
    chosen |= {"warm_up_s": warm_up_s, "endpoints": list(settings.endpoints)}
    _print_result(settings, result | chosen)
    if not result["ops_per_s"] and result["errors"]:
        raise Failure(f"all operations failed; the first with {result['first_error']}")


def _print_result(settings: GlobalOptions, result: dict[str, Any]) -> None:
    if print_values(settings, result):
        return
    shown = [(name, _cell(name, value)) for name, value in result.items()]
    if settings.write_out == "table":
        print_table(("figure", "value"), shown, right=("value",))
        return
    for name, value in shown:
        click.echo(f"{name:14} {value}")


def _cell(name: str, value: Any) -> str:
    if value is None:
        return "-"
    if name.endswith("_ms"):
        return f"{value:.3f}"
    if name == "ops_per_s":
        return f"{value:,.1f}"
    return ",".join(value) if isinstance(value, list) else str(value)
