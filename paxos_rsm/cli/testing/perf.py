"""``paxos-rsm check perf``: checks whether a cluster sustains a given number of writes per second.

Loads, sizes and criteria are those of etcdctl. The load processes of ``bench`` measure in an open loop, so a stall
counts for every write that it delayed.
"""

import asyncio
import secrets
from dataclasses import dataclass
from typing import Any

import click

from paxos_rsm.cli.answers import print_fields
from paxos_rsm.cli.failures import EXIT_ERROR
from paxos_rsm.cli.options import GlobalOptions, option, subcommand
from paxos_rsm.cli.output import print_json, print_table
from paxos_rsm.cli.value_types import DURATION

KEY_BYTES = 256
VALUE_BYTES = 1024
NUMBER_BYTES = 8  # the end of a key; see LoadJob.key
SLOWEST_MS_MAX = 500.0
STDDEV_MS_MAX = 100.0
SHARE_MIN = 0.9
WARM_UP_S = 0.5


@dataclass(frozen=True)
class Load:
    rate: int
    """Writes per second."""
    clients: int
    """Concurrent writes."""
    processes: int


LOADS = {
    "s": Load(150, 50, 1),
    "m": Load(1_000, 200, 1),
    "l": Load(8_000, 500, 2),
    "xl": Load(15_000, 1_000, 4),
}


def judge(result: dict[str, Any], load: Load) -> list[tuple[bool, str]]:
    """Returns for each criterion whether it is met, and a message."""
    rate, slowest, stddev = result["ops_per_s"], result["max_ms"], result["stddev_ms"]
    slowest_s, stddev_s = (f"{(ms or 0) / 1e3:f}s" for ms in (slowest, stddev))
    is_fast = rate >= load.rate * SHARE_MIN
    is_prompt = slowest is not None and slowest <= SLOWEST_MS_MAX
    is_steady = stddev is not None and stddev <= STDDEV_MS_MAX
    throughput = f"is {rate:.0f} writes/s" if is_fast else f"too low: {rate:.0f} writes/s of {load.rate}"
    verdicts = [
        (is_fast, f"Throughput {throughput}"),
        (is_prompt, f"Slowest request took {'' if is_prompt else 'too long: '}{slowest_s}"),
        (is_steady, f"Stddev {'is' if is_steady else 'too high:'} {stddev_s}"),
    ]
    if errors := result["errors"]:
        verdicts.append((False, f"{errors} requests failed; the first with {result['first_error']}"))
    return verdicts


@subcommand("perf")
@option(
    "--load",
    "Writes per second: 150, 1000, 8000 or 15000.",
    click.Choice(list(LOADS)),
    name="name",
    default="s",
)
@option("--duration", "Duration of the test.", DURATION, name="duration_s", default="60s")
@option(
    "--prefix", "Prefix of the keys, which are deleted at the end.", str, default="/paxos-rsm-check-perf/"
)
@click.pass_context
def perf(ctx: click.Context, settings: GlobalOptions, name: str, duration_s: float, prefix: str) -> None:
    """Write at a steady rate and check whether the cluster sustains it.

    Examples:
      paxos-rsm check perf                            150 writes per second for a minute
      paxos-rsm check perf --load l --duration 10s
      paxos-rsm check perf --load m -w json

    The test writes keys in a new folder under --prefix, and deletes only that folder. Exit codes: 0 PASS; 1 FAIL.
    """
    from paxos_rsm.cli.testing.bench import plan, run_bench

    load = LOADS[name]
    # Each run has its own prefix, so that concurrent runs do not delete each other's keys.
    own = f"{prefix}{secrets.token_hex(4)}/".ljust(KEY_BYTES - NUMBER_BYTES, "0")
    jobs = plan(
        settings,
        "write",
        own,
        in_flight=load.clients,
        clients=load.processes,
        keys=10_000,
        value_bytes=VALUE_BYTES,
        rate=load.rate,
    )
    result = asyncio.run(run_bench(jobs, warm_up_s=WARM_UP_S, duration_s=duration_s))
    verdicts = judge(result, load)
    passed = all(met for met, _ in verdicts)
    _print(settings, {"load": name, "duration_s": duration_s, **result}, verdicts, passed)
    ctx.exit(0 if passed else EXIT_ERROR)


def _print(
    settings: GlobalOptions, result: dict[str, Any], verdicts: list[tuple[bool, str]], passed: bool
) -> None:
    if settings.write_out == "json":
        checks = [{"pass": met, "text": text} for met, text in verdicts]
        print_json({**result, "checks": checks, "pass": passed})
    elif settings.write_out == "fields":
        print_fields({**result, "pass": passed})
    elif settings.write_out == "table":
        print_table(("check", "result"), [(text, _word(met)) for met, text in verdicts])
    else:
        for met, text in verdicts:
            click.echo(f"{_word(met)}: {text}")
        if result["p50_ms"] is not None:
            click.echo(", ".join(f"{name} {result[f'{name}_ms']:.1f} ms" for name in ("p50", "p90", "p99")))
        click.echo(_word(passed))


def _word(met: bool) -> str:
    return "PASS" if met else "FAIL"
