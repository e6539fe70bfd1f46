"""``paxos-rsm bench`` with fake load processes, which report 100 operations a second that took 1 to 100 ms."""

import json
import os
import signal
import sys
import threading
from pathlib import Path

import pytest

from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.cli.testing import bench
from paxos_rsm.cli.testing.bench import plan, summarize
from tests.integration.waiting import eventually
from tests.unit.cli.helpers import check_refused, run, shown

FAKE_LOAD = (sys.executable, str(Path(__file__).with_name("fake_load.py")))


@pytest.fixture(autouse=True)
def loads(monkeypatch):
    """Replaces the load processes by fakes that report fixed numbers."""
    monkeypatch.setattr(bench, "module_command", lambda _: FAKE_LOAD)


def jobs(kind="write"):
    """Plans three client processes with a total of 10 operations in flight, 30 a second, and 100 keys."""
    return plan(GlobalOptions(), kind, "p/", in_flight=10, clients=3, keys=100, value_bytes=200, rate=30.0)


def test_operations_in_flight_and_rate_are_shared_evenly():
    planned = jobs()
    assert [job.in_flight for job in planned] == [4, 3, 3]
    assert [job.rate for job in planned] == [10, 10, 10]
    assert [job.first_key for job in planned] == [0, 33, 66]


def test_readers_fill_every_key_once():
    """``fill`` is the first key and the step. Jobs that write fill nothing."""
    assert [job.fill for job in jobs()] == [(), (), ()]
    numbers = [n for job in jobs("read") for n in range(job.fill[0], job.keys, job.fill[1])]
    assert sorted(numbers) == list(range(100))


def test_options_for_tls_and_the_user_reach_the_client_processes():
    settings = GlobalOptions(("a:1",), insecure_transport=False, user="ann:geheim")
    settings.prepare_endpoints()
    job, *_ = plan(settings, "read", "p/", in_flight=1, clients=1, keys=1, value_bytes=1, rate=0)
    assert "geheim" not in repr(job)
    theirs = GlobalOptions(**json.loads(json.dumps(job.settings)))
    theirs.prepare_endpoints()
    assert theirs.endpoints == settings.endpoints == ("https://a:1",)
    assert (theirs.user, theirs.password) == ("ann", "geheim")


def test_result_as_json():
    line = ("bench", "write", "--clients", "2", "--duration", "2s")
    answer = shown(*line, env={"PAXOS_RSM_BENCH_IN_FLIGHT": "4"})
    expected = {
        "ops_per_s": 200.0,
        "p50_ms": 50.0,
        "max_ms": 100.0,
        "errors": 0,
        "kind": "write",
        "in_flight": 4,
        "clients": 2,
        "value_bytes": 200,
        "duration_s": 2.0,
        "warm_up_s": 1.0,
    }
    assert {name: answer[name] for name in expected} == expected


def test_result_as_text_and_as_table():
    lines = run("bench", "read", "--serializable").stdout.splitlines()
    assert lines[0].split() == ["ops_per_s", "100.0"]
    assert ["p50_ms", "50.000"] in [line.split() for line in lines]
    assert "p99_ms" in run("bench", "read", "-w", "table").stdout


def test_latencies_are_summarized():
    """The input maps a latency in microseconds to its count."""
    assert set(summarize({}).values()) == {None}
    assert summarize({7: 1}) == {
        **dict.fromkeys(("p50_ms", "p90_ms", "p99_ms", "max_ms"), 0.007),
        "stddev_ms": 0.0,
    }
    assert list(summarize({ms * 1000: 1 for ms in range(1, 101)}).values())[:4] == [50.0, 90.0, 99.0, 100.0]
    assert summarize({1000: 2, 3000: 2})["stddev_ms"] == 1.0


def test_invalid_usage():
    check_refused(
        {
            "bench write --clients 2": "--clients 2 needs at least as many --in-flight, not 1",
            "bench write --serializable": "--serializable is only for `bench read`",
        }
    )


def test_a_failed_load_process_sets_the_exit_code_and_message():
    """The endpoint tells fake_load.py how to fail."""
    for endpoint, code, words in (
        ("fails:1", 2, "no server could be reached"),
        ("dies:1", 1, "a client process ended without a result"),
        ("refuses:1", 1, "all operations failed; the first with Unavailable: no leader"),
    ):
        result = run("bench", "write", "--endpoints", endpoint)
        assert result.exit_code == code, endpoint
        assert words in result.stderr


def test_ctrl_c_leaves_no_load_process_behind(tmp_path, monkeypatch):
    """The load processes would run forever. They write down their process ids, so that the test can look for them."""
    pids, script = tmp_path / "pids", tmp_path / "load.py"
    noted = f"import os\nopen({str(pids)!r}, 'a').write(f'{{os.getpid()}}\\n')\n"
    script.write_text(noted + Path(FAKE_LOAD[1]).read_text())
    monkeypatch.setattr(bench, "module_command", lambda _: (sys.executable, str(script)))

    def interrupt():
        eventually(lambda: pids.exists() and len(pids.read_text().splitlines()) == 2, "processes")
        os.kill(os.getpid(), signal.SIGINT)

    interrupting = threading.Thread(target=interrupt)
    interrupting.start()
    result = run("bench", "write", "--in-flight", "2", "--clients", "2", "--endpoints", "hangs:1")
    interrupting.join()
    assert (result.exit_code, result.stderr.strip()) == (5, "Error: interrupted")
    for pid in map(int, pids.read_text().split()):
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)
