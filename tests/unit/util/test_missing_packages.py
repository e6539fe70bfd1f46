"""A Python without the dependencies, as ``python3`` in a clone whose environment is not active."""

import subprocess
import sys

import pytest

from paxos_rsm.util import missing_packages
from paxos_rsm.util.missing_packages import CLONE, remedy


@pytest.mark.slow
@pytest.mark.parametrize(
    "program",
    [
        "from paxos_rsm import Client",
        "from paxos_rsm import Server",
        "from paxos_rsm.client import AsyncClient",
        "from paxos_rsm.testing import simulate",
        "from paxos_rsm.recipes import Schedule",
    ],
)
def test_the_last_line_says_what_to_run(program):
    command = [sys.executable, "-S", "-c", f"import sys; sys.prefix = sys.base_prefix; {program}"]
    stderr = subprocess.run(command, cwd=CLONE, capture_output=True, text=True).stderr
    assert "the environment of this clone is not active. Run: " in stderr.splitlines()[-1]
    assert "No module named" not in stderr


def test_the_remedy_depends_on_the_folder(tmp_path, monkeypatch):
    monkeypatch.setattr(missing_packages, "CLONE", str(tmp_path))
    monkeypatch.setattr(sys, "prefix", sys.base_prefix)
    assert remedy("tls") == "pip install 'paxos-rsm[tls]'"

    # In a clone without an environment.
    for name in ("Makefile", "pyproject.toml"):
        (tmp_path / name).touch()
    activate = tmp_path / ".venv/bin/activate"
    assert remedy("tls").endswith(f"Run: make -C {tmp_path} setup && . {activate}")

    # In a clone whose environment is not active.
    activate.parent.mkdir(parents=True)
    activate.touch()
    assert remedy("tls").endswith(f"Run: . {activate}")

    # In the active environment.
    monkeypatch.setattr(sys, "prefix", str(tmp_path / ".venv"))
    assert remedy("tls") == "pip install 'paxos-rsm[tls]'"


@pytest.mark.slow
@pytest.mark.parametrize(
    "module", ["server.app", "testing.simulation", "testing.protocol_sim.simulation", "cli.admin.server"]
)
def test_only_objects_need_their_extra(module):
    program = f"import sys; sys.modules['msgspec'] = None; import paxos_rsm.{module}"
    subprocess.run([sys.executable, "-c", program], cwd=CLONE, check=True)
