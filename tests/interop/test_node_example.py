"""Runs examples/node/deposit.mjs as its comment says."""

import os
import re
import shutil
import subprocess

import pytest

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.integration.manual.bank_folder import write_bank
from tests.interop.programs import ROOT, Unavailable, command

pytestmark = pytest.mark.manual

PROGRAM = ROOT / "examples/node/deposit.mjs"


def test_a_deposit_passes_a_dead_member(tmp_path):
    command("npm")
    if not os.environ.get("INTEROP_INSTALL"):
        raise Unavailable("installs packages from npm: make test-interop does that")
    write_bank(tmp_path, "write")
    shutil.copy(PROGRAM, tmp_path)
    (tmp_path / "package.json").write_text("{}")
    [installation] = re.findall("npm install .*", PROGRAM.read_text())
    subprocess.run(installation.split(), cwd=tmp_path, check=True)
    with LocalCluster(3, machine="bank:Bank", environment={"PYTHONPATH": str(tmp_path)}) as members:
        members["n1"].kill()
        line = [command("node"), PROGRAM.name, *(each.endpoint for each in members)]
        assert subprocess.check_output(line, cwd=tmp_path, text=True) == "1\n"
