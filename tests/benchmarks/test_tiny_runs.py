"""Each benchmark runs to its end. The figures of such small runs mean nothing."""

import re
import subprocess
import sys
from importlib.util import find_spec
from shutil import which

import pytest

from tests.benchmarks.tiny_runs import TINY_RUNS
from tests.etcd.real_etcd import etcd_path
from tests.manual import ROOT

pytestmark = [pytest.mark.skipif(sys.platform != "linux", reason="needs Linux"), pytest.mark.timeout(600)]

INSTALLED = {
    "etcd": etcd_path(),
    "h2load": which("h2load"),
    "redis": which("redis-server"),
    "pysyncobj": find_spec("pysyncobj"),
}


@pytest.mark.parametrize("name", TINY_RUNS)
def test_a_benchmark_prints_its_figures(name):
    run = TINY_RUNS[name]
    if run.needs and not INSTALLED[run.needs]:
        pytest.skip(f"needs {run.needs}")
    command = [sys.executable, "-m", f"benchmarks.{name}", *run.arguments.split()]
    printed = subprocess.check_output(command, cwd=ROOT, encoding="utf-8")
    assert re.search(run.last_figure, printed), printed
