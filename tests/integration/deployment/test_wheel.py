"""Installs the package outside of this checkout, and uses it with only its required packages."""

import os
import re
import shlex
import subprocess
import sys
from contextlib import closing
from importlib.metadata import Distribution, distribution
from pathlib import Path

import pip
import pytest
from packaging.requirements import Requirement

from paxos_rsm._version import RELEASE, __version__
from paxos_rsm.testing import PortHolder
from paxos_rsm.testing.local.cluster import LocalCluster
from tests.integration.conftest import ROOT
from tests.integration.manual.reader import Reader
from tests.support.forms import long_only


def run(*command, cwd):
    """Runs a command to its end and returns its output."""
    # Without this checkout's path, so that the command imports what was installed.
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    done = subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, timeout=1800)
    assert done.returncode == 0, f"{command}:\n{done.stdout}\n{done.stderr}"
    return done.stdout


def required(by, extra=""):
    """Yields the distributions that one requires, directly or indirectly, from the environment of this test."""
    for requirement in map(Requirement, by.requires or ()):
        if requirement.marker is None or requirement.marker.evaluate({"extra": extra}):
            found = distribution(requirement.name)
            assert found.version in requirement.specifier, f"{requirement}, but {found.version} is installed"
            yield found
            for each in requirement.extras or {""}:
                yield from required(found, each)


def link_into(packages, names):
    for name in names:
        for file in distribution(name).files or ():
            if ".." not in file.parts:  # a command
                (packages / file).parent.mkdir(parents=True, exist_ok=True)
                (packages / file).symlink_to(file.locate())


def test_the_wheel_works_with_nothing_but_its_requirements(tmp_path):
    """The requirements are linked from the environment of this test. Installing them would take most of the time."""
    pytest.importorskip("versioningit", reason="the build needs it: make setup")

    # Builds the wheel, and installs it in an empty environment.
    run(sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path, cwd=ROOT)
    (wheel,) = tmp_path.glob("*.whl")
    run(sys.executable, "-m", "venv", "--without-pip", "venv", cwd=tmp_path)
    python, command = tmp_path / "venv/bin/python", tmp_path / "venv/bin/paxos-rsm"
    # `pip --python` does the same, but starts itself twice.
    install = (python, Path(pip.__file__).parent, "install", "-q", "--no-index", "--no-deps", "--no-compile")
    run(*install, "--disable-pip-version-check", wheel, cwd=tmp_path)
    (packages,) = tmp_path.glob("venv/lib/python*/site-packages")
    (installed,) = Distribution.discover(name="paxos-rsm", path=[str(packages)])
    without_extras = {each.name for each in required(installed)}
    link_into(packages, without_extras)
    documented = run(python, "-c", "from paxos_rsm import *; help('paxos_rsm')", cwd=tmp_path)
    assert "class AsyncClient" in documented

    # The installed package is complete, and runs a server.
    found = run(
        python, "-c", "import paxos_rsm; print(paxos_rsm.__file__, paxos_rsm.__version__)", cwd=tmp_path
    )
    assert found == f"{packages}/paxos_rsm/__init__.py {__version__}\n"
    for link in (ROOT / "paxos_rsm/cli/deploy").iterdir():
        assert (packages / link.relative_to(ROOT)).read_bytes() == link.read_bytes()
    server = [str(command), "server", "--until-stdin-closes"]
    with LocalCluster(1, directory=tmp_path / "data", command=server) as cluster:
        endpoint = cluster["n1"].endpoint
        assert run(command, "put", "greeting", "hello", "--endpoints", endpoint, cwd=tmp_path) == "OK\n"
        assert run(command, "get", "greeting", "--endpoints", endpoint, cwd=tmp_path) == "greeting\nhello\n"
        assert cluster.terminate() == {"n1": 0}

    # Without extras, it runs the README's example and the first service, which installs grpcio-tools.
    link_into(packages, {"grpcio-tools"})
    (tmp_path / "reader").mkdir()
    with PortHolder() as holder, closing(Reader(tmp_path / "reader", holder.take_row(6)[0])) as reader:
        reader.environment["PATH"] = f"{python.parent}:{reader.environment['PATH']}"
        assert reader.type("command -v python paxos-rsm") == f"{python}\n{command}\n"
        assert "ModuleNotFoundError" in reader.run("python -c 'import msgspec'")[1]
        reader.read("README.md")
        reader.read("docs/services/write.md", end="## Commands and queries")
        assert reader.printed.endswith('{"name": "ann", "cents": "500"}\n')

        # With the extra `objects`, it runs the first replicated object.
        link_into(packages, {each.name for each in required(installed, "objects")} - without_extras)
        reader.read("docs/machines/objects.md", end="## How it works")
        assert reader.type("python bolts.py") == "6\n"


@long_only
@pytest.mark.timeout(3600)
def test_the_ways_to_install_that_the_manual_names(tmp_path, monkeypatch):
    """From a clone, a git address and a wheel, each outside of this checkout. Requirements come from the index."""
    text = (ROOT / "docs/index.md").read_text(encoding="utf-8")
    clone = tmp_path / "clone"
    run("git", "clone", "-q", ROOT, clone, cwd=tmp_path)
    run("make", "setup", "build", cwd=clone)
    from_clone, from_git, from_wheel = re.findall(r"\| `(pip install [^`]+)`", text)
    monkeypatch.setenv("URL", f"file://localhost{clone}")  # pip 23.0 needs a host
    pip_of_clone = clone / ".venv/bin/pip"
    commands = [clone / ".venv/bin/paxos-rsm"]
    for name, typed in (("folder", from_clone), ("git", from_git), ("wheel", from_wheel)):
        run(sys.executable, "-m", "venv", "--without-pip", name, cwd=tmp_path)
        python = tmp_path / name / "bin/python"
        run(
            "bash",
            "-ec",
            typed.replace("pip", shlex.join(map(str, (pip_of_clone, "--python", python))), 1),
            cwd=clone,
        )
        commands.append(python.with_name("paxos-rsm"))
    commit = run("git", "rev-parse", "HEAD", cwd=clone)[:8]
    (version,) = {run(command, "--version", cwd=tmp_path) for command in commands}
    assert version.endswith((f"g{commit}\n", f" {RELEASE}\n"))
