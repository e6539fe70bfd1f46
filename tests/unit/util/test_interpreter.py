"""Which program runs our other processes where ``sys.executable`` is not Python."""

import runpy
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.util import interpreter
from paxos_rsm.util.interpreter import freeze_support, import_path, module_command, python
from paxos_rsm.util.pyinstaller import hook_folders

SERVER = "paxos_rsm.server.shared_process"


@pytest.fixture(autouse=True)
def fresh_process(monkeypatch, tmp_path):
    """Hides multiprocessing's executable and any earlier call of ``freeze_support``."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delitem(sys.modules, "multiprocessing.spawn", raising=False)
    monkeypatch.setattr(interpreter, "_has_freeze_support", False)


@pytest.fixture
def frozen(monkeypatch):
    """Makes this process look like a frozen application, as PyInstaller builds it."""
    monkeypatch.setattr(sys, "frozen", True, raising=False)
    monkeypatch.setattr(sys, "executable", "/opt/theatre")


@pytest.mark.parametrize("executable", ["/usr/bin/uwsgi", "", None])
def test_an_embedded_interpreter_uses_the_python_of_its_environment(executable, monkeypatch, tmp_path):
    monkeypatch.setattr(sys, "executable", executable)
    monkeypatch.setattr(sys, "exec_prefix", str(tmp_path))
    monkeypatch.setattr(sys, "base_exec_prefix", str(tmp_path))
    with pytest.raises(ConfigError, match=r"not Python.*set_executable"):
        python()
    found = tmp_path / "bin" / f"python3.{sys.version_info.minor}"
    found.parent.mkdir()
    found.touch(0o700)
    assert module_command(SERVER) == [str(found), "-P", "-m", SERVER]


def test_a_frozen_application_needs_freeze_support_to_run_a_module(frozen, monkeypatch):
    with pytest.raises(ConfigError, match="freeze_support"):
        module_command(SERVER)
    freeze_support()
    monkeypatch.setattr(sys, "argv", [*module_command(SERVER), "web1"])
    ran = []
    monkeypatch.setattr(runpy, "run_module", lambda module, run_name: ran.append((module, *sys.argv[1:])))
    with pytest.raises(SystemExit):
        runpy.run_path(str(Path(*hook_folders(), "rthooks", "run_paxos_rsm.py")))
    assert ran == [(SERVER, "web1")]


def test_a_frozen_application_runs_no_other_module(frozen, monkeypatch):
    monkeypatch.setattr(sys, "argv", module := ["/opt/theatre", interpreter.RUN_FLAG, "this"])
    freeze_support()
    assert module[1:] == [interpreter.RUN_FLAG, "this"]


def test_the_executable_set_for_multiprocessing_takes_precedence(frozen, monkeypatch):
    freeze_support()
    monkeypatch.setitem(
        sys.modules, "multiprocessing.spawn", SimpleNamespace(get_executable=lambda: b"/opt/py")
    )
    assert module_command(SERVER) == ["/opt/py", "-P", "-m", SERVER]


def test_the_working_directory_comes_first_only_if_it_has_this_package(monkeypatch, tmp_path):
    monkeypatch.setattr(sys, "path", ["", "/lib", str(tmp_path)])
    assert import_path() == f"/lib:{tmp_path}"
    monkeypatch.chdir(checkout := Path(interpreter.__file__).parents[2])
    assert import_path() == f"{checkout}:/lib:{tmp_path}"
    assert module_command(SERVER) == [sys.executable, "-m", SERVER]
