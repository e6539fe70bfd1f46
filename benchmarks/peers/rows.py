"""All rows of the comparison, with their figures, goals and functions."""

from functools import partial

from benchmarks.peers.client import burst, latency, throughput
from benchmarks.peers.commands import get_commands
from benchmarks.peers.fixed_rates import calls_at_rate
from benchmarks.peers.imports import client_import
from benchmarks.peers.servers import idle, system_calls
from benchmarks.peers.table import PERCENTS, Figure, Goal, Row
from benchmarks.peers.unary import follower_puts, unary_calls
from benchmarks.peers.visibility import events, stale_reads

__all__ = ["ROWS"]


def at_least(limit: float) -> Goal:
    """Returns the goal that our figure is at least ``limit`` times that of the peer."""
    return Goal("ratio", "≥", limit)


def at_most(limit: float) -> Goal:
    """Returns the goal that our figure is at most ``limit`` times that of the peer."""
    return Goal("ratio", "≤", limit)


def latency_figures(name: str, title: str, *limits: float) -> list[Figure]:
    """Returns a figure for each percentile. The first ones have limits."""
    goals = [*map(at_most, limits), *[None] * len(PERCENTS)]
    return [
        Figure(f"{name}-p{percent}", f"{title}: p{percent}, ms", goal)
        for percent, goal in zip(PERCENTS, goals, strict=False)
    ]


def rate_row(calls_per_s: int, *, tls: bool = False) -> Row:
    how = f"{calls_per_s:,}/s{', TLS' if tls else ''}"
    figures = latency_figures("put", f"put, {how}", 1.2, 1.2) + latency_figures(
        "range", f"read, {how}", 1.2, 1.2
    )
    measure = partial(calls_at_rate, calls_per_s, 4, tls)
    return Row(f"{'tls-' if tls else ''}rate-{calls_per_s}", figures, measure)


def pause_row(*, tls: bool = False) -> Row:
    """One program that calls every 40 ms, so that all caches are cold. Its slowest calls are too few for a goal."""
    how = f"after 40 ms{', TLS' if tls else ''}"
    figures = latency_figures("put", f"put {how}", 1.2) + latency_figures("range", f"read {how}", 1.3)
    return Row("tls-pause" if tls else "pause", figures, partial(calls_at_rate, 25, 1, tls))


def events_row(*, tls: bool = False) -> Row:
    how = "event, TLS" if tls else "event"
    figures = [
        *latency_figures("leader", f"{how}, leader", 1.2, 1.2),
        *latency_figures("follower", f"{how}, follower", 1.2, 1.2),
        Figure("cpu", "client's CPU per put with both events, µs"),
    ]
    return Row("tls-events" if tls else "events", figures, partial(events, tls))


def unary_row(
    in_flight: int, put: float, read: float, *, cpu_us: float | None = None, tls: bool = False
) -> Row:
    how = f"{in_flight} in flight{', TLS' if tls else ''}"
    figures = (
        Figure("put", f"puts/s, {how}", at_least(put)),
        Figure("range", f"reads/s, {how}", at_least(read)),
        Figure("put-cpu", "leader's CPU per put, µs", None if cpu_us is None else Goal("ours", "≤", cpu_us)),
        Figure("range-cpu", "leader's CPU per read, µs"),
    )
    name = f"{'tls' if tls else 'unary'}-{in_flight}"
    return Row(name, figures, partial(unary_calls, in_flight, tls))


RATES = (100, 1000, 2000)
"""Calls per second."""

ROWS = {
    row.name: row
    for row in (
        *map(rate_row, RATES),
        pause_row(),
        events_row(),
        Row(
            "stale",
            [Figure("stale", "stale serializable reads at a follower right after a put, %", at_most(1.2))],
            stale_reads,
        ),
        Row(
            "command",
            [
                Figure("took", "paxos-rsm get beside etcdctl get, ms", Goal("ours", "≤", 130)),
                Figure("cpu", "the command's CPU, ms"),
            ],
            get_commands,
        ),
        *(rate_row(rate, tls=True) for rate in RATES),
        pause_row(tls=True),
        events_row(tls=True),
        unary_row(64, 1.6, 1.4, cpu_us=70),
        unary_row(256, 1.6, 1.4),
        unary_row(1, 0.9, 0.9),
        Row("follower-1", [Figure("put", "puts/s at a follower, 1 in flight", at_least(0.9))], follower_puts),
        unary_row(64, 1.6, 1.4, tls=True),
        unary_row(256, 1.6, 1.4, tls=True),
        Row(
            "syscalls",
            [Figure("put", "leader's system calls for a lone put", Goal("ours", "≤", 25))],
            system_calls,
        ),
        Row(
            "client-512",
            [
                Figure("put", "client library: puts/s, 512 in flight", at_least(8)),
                Figure("get", "client library: gets/s, 512 in flight", at_least(8)),
                Figure("put-cpu", "client's CPU per put, µs"),
                Figure("get-cpu", "client's CPU per get, µs"),
            ],
            partial(throughput, 512),
        ),
        Row(
            "client-1",
            [
                Figure("put", "client library: median of a lone put, ms", Goal("ratio", "≤", 1)),
                Figure("get", "client library: median of a lone get, ms", Goal("ratio", "≤", 1)),
            ],
            latency,
        ),
        Row(
            "import",
            [Figure("cpu", "client import beside its dependencies: CPU, ms", Goal("ratio", "≤", 1.3))],
            client_import,
        ),
        Row(
            "idle",
            [Figure("cpu", "three idle servers: CPU in a minute, s", Goal("ours", "≤", 2))],
            idle,
        ),
        Row(
            "burst",
            [Figure("seconds", "2,000 clients connect at once: s", Goal("ours", "≤", 3))],
            partial(burst, 2000),
        ),
    )
}
