"""``.ci/run`` and the GitHub workflow run the same steps."""

import os
import re
import subprocess

import pytest
import yaml

from tests.manual import ROOT

JOB = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text("utf-8"))["jobs"]["ci"]
MATRIX = JOB["strategy"]["matrix"]


@pytest.fixture
def run_ci(tmp_path):
    """Runs the script with stand-ins for its programs. Returns its exit status and the targets that it made."""
    for name in ("make", "etcd", "etcdctl", "redis-server"):
        (tmp_path / name).write_text('#!/bin/sh\necho "made $1"\ntest "$1" != "$FAILING"\n')
        (tmp_path / name).chmod(0o755)

    def run(*steps, failing=""):
        environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "FAILING": failing}
        done = subprocess.run([ROOT / ".ci/run", *steps], env=environment, capture_output=True, text=True)
        return done.returncode, re.findall(r"^made (.*)", done.stdout, re.MULTILINE)

    return run


def test_the_workflow_has_a_job_for_each_step(run_ci):
    assert run_ci() == (0, MATRIX["step"])
    assert JOB["steps"][-1] == {"run": ".ci/run ${{ matrix.step }}"}


@pytest.mark.parametrize("step", MATRIX["step"])
def test_a_step_runs_alone_and_its_failure_ends_the_run(run_ci, step):
    assert run_ci(step) == (0, [step])
    assert run_ci(step, "docs", failing=step) == (1, [step])


def test_all_steps_run_on_the_oldest_python_and_the_fast_tests_on_the_newest():
    oldest, *_, newest = re.findall(r"Python :: (3\.\d+)", (ROOT / "pyproject.toml").read_text("utf-8"))
    assert MATRIX["python"] == [oldest]
    assert MATRIX["include"] == [{"step": "test", "python": newest}]
