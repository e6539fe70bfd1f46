"""``paxos-rsm check perf``: its criteria and output."""

import sys

import pytest

from paxos_rsm.cli.testing import bench
from paxos_rsm.cli.testing.bench import run_bench
from paxos_rsm.cli.testing.perf import LOADS, judge
from tests.unit.cli.helpers import ROOT, run, shown

GOOD = {"ops_per_s": 150.0, "max_ms": 87.5, "stddev_ms": 11.0, "errors": 0, "first_error": None}


def test_each_criterion_can_fail():
    assert judge(GOOD, LOADS["s"]) == [
        (True, "Throughput is 150 writes/s"),
        (True, "Slowest request took 0.087500s"),
        (True, "Stddev is 0.011000s"),
    ]
    for changed, words in (
        ({"ops_per_s": 134.0}, "Throughput too low: 134 writes/s of 150"),
        ({"max_ms": 501.0}, "Slowest request took too long: 0.501000s"),
        ({"stddev_ms": 101.0}, "Stddev too high: 0.101000s"),
        ({"errors": 2, "first_error": "Unavailable: x"}, "2 requests failed; the first with Unavailable: x"),
        ({"max_ms": None}, "Slowest request took too long"),
        ({"stddev_ms": None}, "Stddev too high"),
    ):
        (failed,) = [text for met, text in judge(GOOD | changed, LOADS["s"]) if not met]
        assert failed.startswith(words)


@pytest.fixture(autouse=True)
def _fake_load(monkeypatch):
    """Replaces the load processes by fakes that report 100 operations a second, which took 1 to 100 ms."""
    fake = ROOT / "tests" / "unit" / "cli" / "testing" / "fake_load.py"
    monkeypatch.setattr(bench, "module_command", lambda _: (sys.executable, str(fake)))


def test_too_low_a_throughput_exits_1():
    result = run("check", "perf", "--duration", "1s")
    assert result.exit_code == 1
    assert result.stdout == (
        "FAIL: Throughput too low: 100 writes/s of 150\nPASS: Slowest request took 0.100000s\n"
        "PASS: Stddev is 0.028866s\np50 50.0 ms, p90 90.0 ms, p99 99.0 ms\nFAIL\n"
    )


def test_load_m_sets_the_jobs_and_the_result_is_printed_as_json(monkeypatch):
    seen = []

    async def noted(jobs, **window):
        seen.extend(jobs)
        return await run_bench(jobs, **window)

    monkeypatch.setattr(bench, "run_bench", noted)
    answer = shown("check", "perf", "--load", "m", "--duration", "10s", code=1)
    assert (answer["load"], answer["ops_per_s"], answer["pass"]) == ("m", 100.0, False)
    assert [check["pass"] for check in answer["checks"]] == [False, True, True]
    assert (seen[0].rate, seen[0].in_flight, seen[0].value_bytes) == (1000, 200, 1024)
    assert len(seen[0].key(7)) == 256
    assert seen[0].key(7).startswith(b"/paxos-rsm-check-perf/")
