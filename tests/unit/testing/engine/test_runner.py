"""Simulating runs in separate processes."""

import gc
import os
import signal
import sys
from typing import NamedTuple

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.testing.engine.failure import SimFailure, SimResult
from paxos_rsm.testing.engine.runner import results


class Run(NamedTuple):
    seed: int


RUNS = [Run(seed) for seed in range(5)]


def report_pid(run):
    """A fake simulation that returns its process id in the field ``events``."""
    return SimResult(run.seed, events=os.getpid())


def never_end(_run):
    """A fake simulation that blocks."""
    signal.pause()


@pytest.mark.parametrize(("per_process", "processes"), [(1, 5), (2, 3), (5, 1), (6, 1)])
def test_every_run_is_simulated_once_in_another_process(per_process, processes):
    finished = list(results(report_pid, RUNS, jobs=2, per_process=per_process))
    assert [(run, result.seed) for run, result in finished] == [(run, run.seed) for run in RUNS]
    assert len({result.events for _, result in finished} - {os.getpid()}) == processes
    assert gc.isenabled()


def test_a_run_whose_process_dies_has_failed():
    def simulate(run):
        return os.kill(os.getpid(), signal.SIGKILL) if run.seed else SimResult(run.seed)

    failures = [result.failure for _, result in results(simulate, RUNS[:2], jobs=1, per_process=2)]
    assert failures == [None, SimFailure("exit -9", "failed: its process ended with exit code -9")]


def test_an_exception_is_reported_with_its_traceback():
    ((_, result),) = results(lambda run: sys.exit("no"), RUNS[:1], jobs=1)
    assert (result.failure.rule, result.failure.headline) == ("SystemExit", "failed: SystemExit('no')")
    assert "test_runner.py" in result.failure.message


def test_a_config_error_in_a_child_is_raised_in_the_parent():
    def simulate(_run):
        raise ConfigError("no such parameter")

    with pytest.raises(ConfigError, match="no such parameter"):
        list(results(simulate, RUNS, jobs=2))


def test_the_deadline_and_closing_the_iterator_stop_all_runs(monkeypatch):
    assert list(results(never_end, RUNS, jobs=2, deadline=0.0)) == []

    # The second run blocks. Closing the iterator must end and reap its process.
    pids, fork = [], os.fork
    monkeypatch.setattr(os, "fork", lambda: pids.append(fork()) or pids[-1])
    finished = results(lambda run: never_end(run) if run.seed else SimResult(0), RUNS, jobs=2)
    next(finished)
    finished.close()
    with pytest.raises(ChildProcessError):
        os.waitpid(pids[1], os.WNOHANG)


def test_without_fork_this_process_simulates(monkeypatch):
    monkeypatch.delattr(os, "fork")
    assert [result.events for _, result in results(report_pid, RUNS, jobs=2)] == [os.getpid()] * 5
