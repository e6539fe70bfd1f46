"""What the Makefile's targets install, and which tests they run."""

import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
import tomllib

import pytest
from packaging.requirements import Requirement

from tests.campaigns.mutants.catalogue import MUTANTS
from tests.conftest import FAST_PATHS
from tests.manual import ROOT

EXTRAS = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["optional-dependencies"]


@pytest.fixture
def clone(tmp_path):
    """A folder with the build files and the settings of the tests, but without any test."""
    (tmp_path / "tests").mkdir()
    for name in ("Makefile", "pyproject.toml", "constraints.txt", "tests/fast_paths.txt"):
        shutil.copy(ROOT / name, tmp_path / name)
    return tmp_path


def make(clone, *words):
    environment = {"PATH": os.environ["PATH"]}  # without the variables of an outer make
    return subprocess.check_output(["make", *words], cwd=clone, env=environment, text=True)


def installs(clone, target):
    return re.findall(r"pip install .*-c constraints.txt (.*)", make(clone, "-n", target))


def run_pytest(clone, *words, **variables):
    """Uses a copy of conftest.py, which imports its helpers from this checkout."""
    shutil.copy(ROOT / "tests/conftest.py", clone / "tests")
    program = "import pytest, sys, tests.stage; sys.exit(pytest.main())"
    environment = {"PYTHONPATH": str(ROOT), **variables}
    return subprocess.check_output(
        [sys.executable, "-c", program, *words], cwd=clone, env=environment, text=True
    )


def test_demo_and_test_install_only_their_part(clone):
    package, tools = installs(clone, "test")
    assert installs(clone, "demo") == [package]
    extras = {name for name, needs in EXTRAS.items() if needs} - {"dev", "otel"}
    assert package == f"-e '.[{','.join(sorted(extras))}]'"
    assert set(tools.split()) < {Requirement(each).name for each in EXTRAS["dev"]}


def test_build_installs_only_the_build_backend(clone):
    needed = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["build-system"]["requires"]
    assert installs(clone, "build") == [" ".join(Requirement(each).name for each in needed)]


def test_the_reason_of_a_waiver_reaches_the_release_tool_as_typed(clone):
    python, reason = clone / ".venv/bin/python", 'etcd: it\'s "$5" too much; $(PWD)'
    python.parent.mkdir(parents=True)
    python.write_text('#!/bin/sh\nprintf "%s\\n" "$WAIVE"\n')
    python.chmod(0o755)
    (clone / ".venv/.paxos-rsm-stamp").touch()
    assert make(clone, "release", f"WAIVE={reason}").splitlines()[0] == reason


def test_setup_adds_pip_and_leaves_nothing_for_other_targets_to_install(clone):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", clone / ".venv"], check=True)
    make(clone, "setup", "PIP_ARGS=--help")
    assert installs(clone, "demo") == installs(clone, "test") == installs(clone, "build") == []


def collected(clone, target):
    command = make(clone, "-n", target, "PYTEST_WORKERS=1").splitlines()[-1]
    words = shlex.split(command.partition("/pytest ")[2])
    return re.findall(r"\S+::\w+", run_pytest(clone, "--collect-only", *words))


def test_a_new_file_belongs_to_exactly_one_tier(clone):
    paths = [each.rstrip("/") for each in FAST_PATHS]
    fast = [each if each.endswith(".py") else f"{each}/test_new.py" for each in paths]
    slow = ["tests/new/test_new.py", "tests/unit/core_new/test_new.py", "tests/integration/cli/test_new.py"]
    for name in fast + slow:
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        (clone / name).write_text("import pytest\ndef test_a(): ...\n@pytest.mark.fast\ndef test_b(): ...\n")

    everything = sorted(f"{name}::test_{letter}" for name in fast + slow for letter in "ab")
    assert sorted(collected(clone, "test") + collected(clone, "test-slow")) == everything
    assert sorted(collected(clone, "test-lowest")) == sorted(collected(clone, "test-portable")) == everything


def test_ci_runs_a_slow_test_with_a_long_form_only_in_that_form(clone):
    name = "tests/new/test_forms.py"
    (clone / name).parent.mkdir(parents=True, exist_ok=True)
    (clone / name).write_text("from tests.support.forms import short_or_long\ndef test_a(): ...\n")
    (clone / "tests/new/test_plain.py").write_text("def test_b(): ...\n")
    assert collected(clone, "test-slow") == ["tests/new/test_plain.py::test_b"]
    assert collected(clone, "test-cases") == [f"{name}::test_a"]


def test_make_test_neither_misses_nor_skips_a_fast_test(clone):
    always_there = {"test", "typing_extensions"}  # from CPython, and required by grpcio
    tools = {*installs(clone, "test")[-1].split(), *always_there}
    for_mutants = {test.partition("::")[0] for each in MUTANTS if each.fast for test in each.tests}
    for file in ROOT.glob("tests/**/test_*.py"):
        name, source = file.relative_to(ROOT).as_posix(), file.read_text("utf-8")
        if f"{name}/".startswith(FAST_PATHS):
            assert set(re.findall(r'importorskip\("(\w+)', source)) <= tools, name
        elif name in for_mutants or "mark.fast" in source:
            assert file.samefile(__file__), f"add {name} to tests/fast_paths.txt"


BEHIND_A_PROXY = """
import grpc, urllib.request
from paxos_rsm.testing import LocalCluster

def test_both_protocols():
    with LocalCluster(1) as cluster, grpc.insecure_channel(str(cluster.endpoints[0])) as channel:
        channel.unary_unary("/paxos_rsm.v1.Admin/Status")(b"")
        urllib.request.urlopen(f"http://{cluster.endpoints[0]}/livez").close()
"""


def test_tests_reach_their_servers_behind_a_proxy(clone):
    (clone / "tests/test_proxy.py").write_text(BEHIND_A_PROXY)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        proxy = f"http://127.0.0.1:{closed.getsockname()[1]}"
        assert "1 passed" in run_pytest(clone, http_proxy=proxy, https_proxy=proxy, NO_PROXY="other.example")
