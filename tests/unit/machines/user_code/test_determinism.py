"""The watcher names the lines that may not be deterministic, and changes nothing."""

import asyncio
import cProfile
import io
import logging
import os
import pdb
import pstats
import random
import secrets
import socket
import subprocess
import sys
import threading
import time
import uuid
import warnings
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from http.client import HTTPConnection
from time import time as renamed

import grpc
import pytest
from google.protobuf.timestamp_pb2 import Timestamp
from prometheus_client import Histogram

from paxos_rsm.machines.user_code import determinism
from paxos_rsm.machines.user_code.determinism import (
    CLOCK,
    NETWORK,
    RANDOM,
    THREAD,
    WAIT,
    CommandWatcher,
    DeterminismWarning,
    warn,
)
from paxos_rsm.util.running import FINDINGS_VARIABLE, run_as


@dataclass
class Stamped:
    at: float = field(default_factory=time.time)


def findings_of(command, *arguments):
    found = []
    CommandWatcher(found.append).run(command, *arguments)
    return found


def check_blamed(command, cause, *arguments):
    """Checks that the only finding is the first line of ``command``."""
    [finding] = findings_of(command, *arguments)
    assert finding.startswith(f"{__file__}:{command.__code__.co_firstlineno}: ")
    assert cause in finding


@pytest.mark.parametrize(
    ("command", "cause"),
    [
        (lambda: time.time(), CLOCK),
        (lambda: renamed(), CLOCK),
        (lambda: time.time_ns(), CLOCK),
        (lambda: time.monotonic(), CLOCK),
        (lambda: datetime.now(UTC), CLOCK),
        (lambda: date.today(), CLOCK),
        (lambda: Timestamp().GetCurrentTime(), CLOCK),
        (lambda: Stamped(), CLOCK),
        (lambda: random.random(), RANDOM),
        (lambda: random.choice("abc"), RANDOM),
        (lambda: random.Random(), RANDOM),
        (lambda: uuid.uuid4(), RANDOM),
        (lambda: secrets.token_hex(), RANDOM),
        (lambda: os.urandom(1), RANDOM),
        (lambda: time.sleep(0), WAIT),
        (lambda: threading.Event().wait(0.001), WAIT),
        (lambda: threading.Timer(0, int).start(), THREAD),
        (lambda: subprocess.run([sys.executable, "-S", "-c", ""], check=True), NETWORK),
    ],
)
def test_a_suspect_line_is_named(command, cause):
    check_blamed(command, cause)


def test_work_for_a_running_thread_is_named():
    with ThreadPoolExecutor(1) as pool:
        pool.submit(int).result()
        check_blamed(lambda: pool.submit(int), THREAD)


async def test_a_task_is_named():
    tasks = []
    check_blamed(lambda: tasks.append(asyncio.create_task(asyncio.sleep(0))), THREAD)
    await tasks[0]


def test_the_network_counts_more_than_the_clock_that_its_client_reads():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        http = HTTPConnection(*listener.getsockname())
        check_blamed(lambda: (time.time(), http.request("GET", "/"), time.time()), NETWORK)
        http.close()
        with grpc.insecure_channel(f"127.0.0.1:{listener.getsockname()[1]}") as channel:
            check_blamed(lambda: channel.unary_unary("/a/b").future(b"").cancel(), NETWORK)


def accepted():
    return helper()  # paxos-rsm: ok


def helper():
    return time.time()


class Finalized:
    def __del__(self):
        time.time()


@pytest.mark.parametrize(
    "command",
    [
        lambda: logging.getLogger(__name__).warning("logged with its time"),
        lambda: time.perf_counter(),
        lambda: random.Random(7).choice("abc"),
        lambda: datetime.fromtimestamp(0, UTC),
        lambda: uuid.uuid5(uuid.NAMESPACE_URL, "a"),
        lambda: threading.Lock().acquire(),
        lambda: Finalized() and None,
        accepted,
    ],
)
def test_harmless_code_is_not_named(command):
    assert findings_of(command) == []


def test_an_import_is_not_named(tmp_path, monkeypatch):
    (tmp_path / "imported_late.py").write_text("import time\nSTARTED = time.time()\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert findings_of(lambda: __import__("imported_late")) == []
    del sys.modules["imported_late"]


def test_the_innermost_line_of_the_user_is_named_once():
    watcher = CommandWatcher((found := []).append)
    for _ in range(2):
        watcher.run(lambda: helper())
    [finding] = found
    assert f"{__file__}:{helper.__code__.co_firstlineno + 1}: " in finding


def installed(package, source, **names):
    names["__name__"] = f"{package}.code"
    exec(compile(source, f"/lib/site-packages/{package}/code.py", "exec"), names)
    return names["run"]


timed = Histogram("seconds", "", registry=None).time()


def test_a_decorator_for_metrics_excuses_only_itself():
    assert findings_of(timed(lambda: None)) == []
    [finding] = findings_of(lambda: timed(helper)())
    assert f"{__file__}:{helper.__code__.co_firstlineno + 1}: " in finding
    [finding] = findings_of(timed(installed("shop", "def run(): time()", time=time.time)))
    assert "/shop/code.py:1: " in finding


def test_a_log_formatter_is_not_named():
    logger = logging.Logger("formatted")
    logger.addHandler(handler := logging.StreamHandler(io.StringIO()))
    handler.format = lambda record: str(time.time())
    assert findings_of(timed(lambda: logger.warning("now"))) == []


def test_an_installed_service_is_named_instead_of_any_decorator():
    method = installed("shop", "def run(): time()", time=time.time)
    service = type("Shop", (), {"__module__": "shop.code"})()
    [finding] = findings_of(run_as, (service, None), installed("retry", "def run(): method()", method=method))
    assert "/shop/code.py:1: " in finding


def test_an_installed_service_is_named_instead_of_its_library():
    library = installed("library", "def run(): time()", time=time.time)
    [finding] = findings_of(installed("shop", "def stamp(): library()\ndef run(): stamp()", library=library))
    assert "/shop/code.py:1: " in finding


def test_results_and_exceptions_pass_through():
    watcher = CommandWatcher()
    assert watcher.run(divmod, 7, 2) == (3, 1)
    with pytest.raises(ZeroDivisionError):
        watcher.run(lambda: time.time() / 0)
    assert len(watcher.findings) == 1
    assert sys.getprofile() is None


def test_watching_stops_within_a_long_command_and_after_many(monkeypatch):
    monkeypatch.setattr(determinism, "RUN_EVENTS_MAX", 100)
    monkeypatch.setattr(determinism, "EVENTS_MAX", 150)
    watcher = CommandWatcher()

    def is_watched_after(calls):
        for _ in range(calls):
            len("")
        return sys.getprofile() is not None

    assert [watcher.run(is_watched_after, calls) for calls in (1, 100, 1, 100, 1)] == [
        True,
        False,
        True,
        False,
        False,
    ]


def test_cprofile_keeps_working():
    with cProfile.Profile() as profile:
        findings_of(helper)
        accepted()
    assert {"helper", "accepted"} <= {name for _, _, name in pstats.Stats(profile).stats}


def test_a_tracer_keeps_seeing_the_command():
    """coverage.py uses this function too."""
    traced, before = set(), sys.gettrace()
    sys.settrace(lambda frame, *_: traced.add(frame.f_code.co_name))
    try:
        found = findings_of(helper)
    finally:
        sys.settrace(before)
    assert "helper" in traced
    assert len(found) == 1


def test_pdb_works_in_a_command():
    output, before = io.StringIO(), sys.gettrace()

    def command():
        answer = 42
        pdb.Pdb(
            stdin=io.StringIO("p answer\ncontinue\n"), stdout=output, nosigint=True, readrc=False
        ).set_trace()
        return answer, helper()

    try:
        [finding] = findings_of(command)
    finally:
        sys.settrace(before)
    assert "42" in output.getvalue()
    assert f":{helper.__code__.co_firstlineno + 1}: " in finding


@pytest.mark.parametrize("category", [Warning, UserWarning])
def test_a_general_filter_only_shows_the_warning(category):
    with warnings.catch_warnings(record=True) as shown:
        warnings.simplefilter("error", category)
        warn("a finding")
    assert [each.category for each in shown] == [DeterminismWarning]


def test_a_filter_that_names_the_warning_makes_it_an_error():
    with (
        warnings.catch_warnings(action="error", category=DeterminismWarning),
        pytest.raises(DeterminismWarning),
    ):
        warn("a finding")


def test_a_skipped_breakpoint_reports_its_line_once(monkeypatch, tmp_path):
    monkeypatch.setenv(FINDINGS_VARIABLE, str(tmp_path / "findings"))
    monkeypatch.setenv("PYTHONBREAKPOINT", "paxos_rsm.machines.user_code.determinism.skip_breakpoint")
    monkeypatch.setattr(sys, "breakpointhook", sys.__breakpointhook__)
    exec(compile("for _ in range(3):\n    breakpoint()", "seats.py", "exec"))
    (line,) = (tmp_path / "findings").read_text().splitlines()
    assert line.startswith("seats.py:2: breakpoint() is skipped")
