"""One load process: its measurements on a simulated clock, and its report to the parent."""

import asyncio
import contextlib
import json
import subprocess
import sys
from dataclasses import replace
from time import perf_counter

import pytest

from paxos_rsm.cli.testing import load
from paxos_rsm.cli.testing.load import LoadJob, Measured, generate, measure, serve
from paxos_rsm.errors import Unavailable
from tests.unit.cli.helpers import ROOT, own_environment

SETTINGS = {"endpoints": ("a:1", "b:2"), "command_timeout_s": 5, "dial_timeout_s": 0.1}
JOB = LoadJob(
    settings=SETTINGS,
    kind="write",
    in_flight=4,
    rate=0,
    prefix="p/",
    keys=3,
    first_key=1,
    fill=(),
    value_bytes=5,
    serializable=False,
)


async def measured(operate, **options):
    """Measures ``operate``, by default for 0.2 s with one call in flight and no rate limit."""
    found = Measured()
    settings = {"rate": 0.0, "warm_up_s": 0.0, "duration_s": 0.2, **options}
    in_flight = int(settings.pop("in_flight", 1))
    await measure(operate, found, in_flight=in_flight, **settings)
    return found


async def test_a_closed_loop_keeps_the_requested_number_of_operations_in_flight():
    now, most = 0, 0

    async def operate():
        nonlocal now, most
        now += 1
        most = max(most, now)
        await asyncio.sleep(0.002)
        now -= 1

    found = await measured(operate, in_flight=7)
    assert most == 7
    assert now == 0
    assert found.latencies_us.total() >= found.answered > 0


async def test_the_warm_up_is_not_counted():
    async def operate():
        await asyncio.sleep(0)

    found = await measured(operate, warm_up_s=0.1, duration_s=0.1)
    assert found.total > found.answered > 0


async def test_an_operation_that_ends_after_the_window_counts_for_latency_but_not_throughput():
    async def operate():
        await asyncio.sleep(0.4)

    found = await measured(operate, in_flight=3, duration_s=0.1)
    assert (found.latencies_us.total(), found.answered) == (3, 0)
    assert min(found.latencies_us) >= 390_000


async def test_client_errors_count_as_errors_not_as_operations():
    async def operate():
        raise Unavailable("no leader")

    found = await measured(operate, in_flight=2)
    assert (found.latencies_us.total(), found.answered) == (0, 0)
    assert found.errors >= 2
    assert found.first_error == "Unavailable: no leader"


async def test_a_bug_is_not_counted_but_raised():
    async def operate():
        raise KeyError("x")

    with pytest.raises(ExceptionGroup):
        await measured(operate)


async def test_with_a_rate_latency_counts_from_when_an_operation_was_due():
    """A stall of 200 ms delays all operations that are due meanwhile. Each of them counts its whole delay."""
    stalls = iter([0.2])

    async def operate():
        await asyncio.sleep(next(stalls, 0))

    found = await measured(operate, rate=100, duration_s=0.3)
    delays = sorted(found.latencies_us, reverse=True)
    assert len([us for us in delays if us > 50_000]) >= 10  # 20 operations were due in these 200 ms
    closed = await measured(operate, duration_s=0.3)
    assert max(closed.latencies_us) < delays[0]


async def test_operations_start_at_the_requested_rate():
    started = []

    async def operate():
        started.append(perf_counter())

    await measured(operate, rate=50, in_flight=5, duration_s=0.4)
    assert len(started) == 20  # 50 a second for 0.4 s


async def test_writes_cycle_through_the_keys_from_the_first_key(client):
    write = generate(JOB, client("h:1"))
    for _ in range(4):
        await write()
    puts = [command.put for command in client.commands()]
    assert [put.key for put in puts] == [b"p/00000001", b"p/00000002", b"p/00000000", b"p/00000001"]
    assert {len(put.value) for put in puts} == {5}
    await generate(replace(JOB, kind="read", serializable=True), client("h:1"))()
    assert client.calls[-1][1]["serializable"] is True


async def test_a_read_job_fills_its_keys_reports_to_the_parent_and_cleans_up(client, monkeypatch, capsys):
    lines = iter(['{"warm_up_s": 0, "duration_s": 0.3}', '{"clean": true}'])

    async def next_line():
        return next(lines)

    @contextlib.asynccontextmanager
    async def connected(settings):
        yield client(settings.endpoints)

    async def get(self, key, **options):
        await asyncio.sleep(0.001)

    monkeypatch.setattr(client, "get", get)
    monkeypatch.setattr(load, "connected", connected)
    monkeypatch.setattr(load, "PROGRESS_INTERVAL_S", 0.05)
    await serve(replace(JOB, kind="read", fill=(0, 2)), next_line)
    report = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert (report[0]["event"], report[1]["event"], report[-1]["event"]) == ("ready", "progress", "done")
    assert report[-1]["answered"] > 0
    assert report[-1]["errors"] == 0
    assert sum(report[-1]["latencies_us"].values()) >= report[-1]["answered"]
    *filled, deleted = client.commands()
    assert [command.put.key for command in filled] == [b"p/00000000", b"p/00000002"]
    assert (deleted.delete_range.key, deleted.delete_range.range_end) == (b"p/", b"p0")
    assert not client.stored()


def process(**settings):
    """Starts a load process whose job has these settings."""
    process = subprocess.Popen(
        [sys.executable, "-m", "paxos_rsm.cli.testing.load"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=ROOT,
        env=own_environment(),
    )
    job = vars(replace(JOB, settings=SETTINGS | settings))
    process.stdin.write(json.dumps(job).encode() + b"\n")
    process.stdin.flush()
    return process


def test_a_process_says_why_it_failed(nobody):
    """``nobody`` is an endpoint without a server."""
    done = process(endpoints=[nobody])
    out, error = done.communicate(timeout=60)
    report = json.loads(out)
    assert (report["event"], report["exit_code"], error) == ("failed", 2, b"")
    assert report["message"].startswith("no server could be reached")


def test_a_process_ends_when_its_parent_closes_standard_input(nobody):
    done = process(endpoints=[nobody], dial_timeout_s=600, command_timeout_s=0.1)
    done.stdin.close()
    assert done.wait(60) == 0
