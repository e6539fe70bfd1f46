"""The pytest plugin: it is found by its entry point, costs nothing if unused, and has clear errors.

tests/integration/client/test_fixtures.py uses its fixtures.
"""

import subprocess
import sys
import tomllib
from importlib import import_module
from pathlib import Path

from paxos_rsm.testing import pytest_plugin

pytest_plugins = ["pytester"]

ROOT = Path(__file__).resolve().parents[3]
PLUGIN = "paxos_rsm.testing.pytest_plugin"
OPTIONS = ("-o", "asyncio_default_fixture_loop_scope=function")


def run(pytester, test, *arguments):
    """Runs a test file with only this plugin (and those that pytest finds)."""
    pytester.makepyfile(test_it=test)
    return pytester.runpytest(
        "-p", PLUGIN, "-p", "no:cacheprovider", "--strict-markers", *OPTIONS, *arguments
    )


def test_the_plugin_is_the_pytest_entry_point_of_the_package():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    (named,) = project["entry-points"]["pytest11"].items()
    # The name is the module's, so that `-p` or `pytest_plugins` do not register it a second time.
    assert named == (PLUGIN, PLUGIN)
    assert import_module(named[1]) is pytest_plugin


def test_importing_the_plugin_loads_almost_no_modules():
    program = (
        f"import pytest, sys; before = set(sys.modules); import {PLUGIN}; print(*set(sys.modules) - before)"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    loaded = {name for name in done.stdout.split() if name.startswith("paxos_rsm") or "." not in name}
    allowed = {"paxos_rsm", "paxos_rsm._version", "paxos_rsm.errors", "paxos_rsm.testing", PLUGIN}
    assert loaded <= allowed


def test_the_mark_and_the_fixtures_are_known(pytester):
    run(pytester, "", "--markers").stdout.fnmatch_lines(
        ["@pytest.mark.paxos_cluster(servers=3, machine=None*"]
    )
    listed = run(pytester, "", "--fixtures").stdout
    listed.fnmatch_lines(["paxos_cluster*", "*A running cluster of server processes*"])
    listed.fnmatch_lines(["paxos_cluster_inprocess*", "*A cluster in this process*"])


WRONG_MARKS = {
    "3": "takes only keyword arguments: servers=..., machine=...",
    "servers='x'": "has servers='x'; give a number of at least 1",
    "servers=0": "has servers=0; give a number of at least 1",
    "servers=True": "has servers=True; give a number of at least 1",
    "server=3": "has server, which {} does not know; it takes servers, machine, objects, directory, ",
    "size=3": "has size, which {} does not know",
}


OTHER_MISTAKES = """
import pytest
from paxos_rsm.testing.local.in_process import InProcessServer

class Outer:
    class Machine: ...

@pytest.mark.paxos_cluster(machine=Outer.Machine)
def test_no_process_can_import_it(paxos_cluster): ...

def test_left_running(monkeypatch, paxos_cluster_inprocess):
    monkeypatch.setattr(InProcessServer, "running", property(lambda server: server.name == "n2"))
"""


def test_mistakes_are_errors_that_say_what_is_wrong(pytester):
    tests = [
        (f"test_{number}_{fixture}", fixture, argument, says.format(fixture))
        for number, (argument, says) in enumerate(WRONG_MARKS.items())
        for fixture in ("paxos_cluster", "paxos_cluster_inprocess")
    ]
    marked = [f"@pytest.mark.paxos_cluster({given})\ndef {name}({of}): ..." for name, of, given, _ in tests]
    outcome = run(pytester, "\n\n".join([OTHER_MISTAKES, *marked]))
    # OTHER_MISTAKES adds two errors, one in a teardown.
    outcome.assert_outcomes(passed=1, errors=len(tests) + 2)
    outcome.stdout.fnmatch_lines(["*cannot import test_it:Outer.Machine*"])
    outcome.stdout.fnmatch_lines(["*n2 still running: start the cluster with*"])
    outcome.stdout.fnmatch_lines(
        [f"E *{name}: @pytest.mark.paxos_cluster {says}*" for name, _, _, says in tests]
    )
