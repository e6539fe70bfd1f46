"""A short run of ``paxos-rsm chaos``: three servers, some faults, all answers checked, and nothing left behind."""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from paxos_rsm.checker import read_history
from tests.integration.conftest import ROOT
from tests.integration.waiting import eventually

pytestmark = pytest.mark.integration

FAULTS = ("leader-deaf", "leader-kill")
RATE = ("--rate", "20")
"""Much less than the default rate. These tests need no load."""
TIMEOUT_S = 240


def command(*arguments):
    """Returns the command line of ``paxos-rsm chaos``."""
    return [sys.executable, "-m", "paxos_rsm.cli", "chaos", *arguments]


def environment(directory):
    """Returns an environment with its own temporary directory, so that leftover files can be found."""
    return {**os.environ, "TMPDIR": str(directory)}


def processes_of(directory):
    """Returns the command lines of all processes with this temporary directory: the run, its servers, its proxy."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            if f"TMPDIR={directory}\0".encode() in (process / "environ").read_bytes():
                line = (process / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
                found.append(line)
        except OSError:
            continue  # the process has ended
    return [line for line in found if line]


def left_behind(directory):
    """Returns the processes, mounts and files that a finished run has left."""
    mounts = [line for line in Path("/proc/mounts").read_text().splitlines() if str(directory) in line]
    return [*processes_of(directory), *mounts, *(str(path) for path in directory.iterdir())]


def test_a_short_run_passes_all_checks_and_writes_its_reports(tmp_path, tell):
    scratch, out = tmp_path / "scratch", tmp_path / "out"
    scratch.mkdir()
    only = [word for kind in FAULTS for word in ("--only", kind)]
    # The faults of this seed are short.
    done = subprocess.run(
        command("--seed", "83", "--servers", "3", *RATE, *only, "--times", "1", "--out", str(out), "--json"),
        capture_output=True,
        timeout=TIMEOUT_S,
        env=environment(scratch),
        check=False,
    )
    assert done.returncode == 0, done.stdout.decode()[-3_000:] + done.stderr.decode()[-3_000:]
    reported = json.loads(done.stdout)
    assert reported["verdict"] == "ok"
    assert {check["outcome"] for check in reported["checks"]} == {"ok"}
    assert sorted(fault["kind"] for fault in reported["faults"]) == sorted(FAULTS)
    assert all(fault["gap_ms"] > 0 for fault in reported["faults"])
    assert reported["leader_changes"] >= len(FAULTS)  # each fault replaces the leader
    tell(f"chaos, {reported['ran_s']:.0f} s: {reported['operations']['ok']:,} operations acknowledged")
    assert reported["operations"]["ok"] > 100  # enough for a check; the exact number depends on the machine

    # The files in the output directory.
    history = read_history(out / "history.jsonl")
    assert len(history) >= reported["operations"]["ok"]
    assert {op.op for op in history} == {"put", "get", "delete", "txn", "range"}
    events = [json.loads(line) for line in (out / "events.jsonl").read_text().splitlines()]
    assert [event["kind"] for event in events if event["event"] == "fault-begin"]
    assert any(event["event"] == "leader" for event in events)
    assert json.loads((out / "result.json").read_text()) == reported
    assert {f"n{number}.log" for number in (1, 2, 3)} <= {path.name for path in out.iterdir()}
    report = (out / "report.txt").read_text(encoding="utf-8")
    assert "linearizable: " in report
    assert not left_behind(scratch)


LIAR = """
from pathlib import Path

from paxos_rsm.store.machine.machine import KeyValueMachine

honest, first, asked = KeyValueMachine.begin_query, {}, [0]

def begin_query(self, request):
    asked[0] += 1
    answer = honest(self, request)
    stale = first.setdefault(request, answer)
    if asked[0] % 2 or stale == answer:
        return answer
    Path(__file__).with_name("lied").touch()
    return stale

KeyValueMachine.begin_query = begin_query
"""
"""A bug for every server: every second read returns the first answer to its request again."""


def test_stale_reads_are_detected_as_a_violation_of_linearizability(tmp_path):
    plant, out = tmp_path / "plant", tmp_path / "out"
    plant.mkdir()
    (plant / "sitecustomize.py").write_text(LIAR)
    done = subprocess.run(
        command(
            "--servers", "3", *RATE, "--only", "follower-pause", "--times", "1", "--out", str(out), "--json"
        ),
        capture_output=True,
        timeout=TIMEOUT_S,
        env={**os.environ, "PYTHONPATH": f"{plant}{os.pathsep}{ROOT}"},
        check=False,
    )
    # Python ignores errors in sitecustomize, so the bug itself says that it is there.
    assert (plant / "lied").exists(), f"no server has the planted bug: {done.stderr.decode()[-3_000:]}"
    assert done.returncode == 1, done.stdout.decode()[-3_000:] + done.stderr.decode()[-3_000:]
    outcomes = {check["name"]: check["outcome"] for check in json.loads(done.stdout)["checks"]}
    assert outcomes["linearizable, key by key"] == "violation"
    assert outcomes["linearizable, revision by revision"] == "violation"
    report = (out / "report.txt").read_text(encoding="utf-8")
    assert "VIOLATION: linearizable, key by key" in report
    assert "to draw it: paxos-rsm check history " in report


def test_ctrl_c_ends_everything_with_5(tmp_path):
    scratch, out = tmp_path / "scratch", tmp_path / "out"
    scratch.mkdir()
    process = subprocess.Popen(
        command("--seed", "5", "--servers", "3", *RATE, "--only", "leader-pause", "--out", str(out)),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=environment(scratch),
    )
    try:
        events = out / "events.jsonl"
        eventually(lambda: events.exists() and "fault-begin" in events.read_text(), "fault", TIMEOUT_S)
        # Itself, the proxy, three servers with their supervisors, and a worker for each recent leader.
        assert len(processes_of(scratch)) >= 8
        process.send_signal(signal.SIGINT)  # while the leader is paused
        _, errors = process.communicate(timeout=60)
    finally:
        process.kill()
        process.wait()
    assert process.returncode == 5, errors.decode()
    assert "interrupted" in errors.decode()
    deadline = time.monotonic() + 20
    while (left := left_behind(scratch)) and time.monotonic() < deadline:
        time.sleep(0.1)
    assert not left
    assert (out / "history.jsonl").stat().st_size > 0
