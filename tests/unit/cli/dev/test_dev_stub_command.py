"""When ``paxos-rsm dev --generate`` runs its command."""

import sysconfig
from pathlib import Path

import pytest

from paxos_rsm.cli.dev import stub_command
from paxos_rsm.cli.dev.sources import find_sources

PROTO = Path("s.proto")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    PROTO.write_text("first\n")


def counted(script):
    """Returns a function that reports saved files to the command, and returns how often it has run for them."""
    command = stub_command.StubCommand(f"echo >> runs; {script}")

    def runs_after(*saved):
        Path("runs").write_text("")
        assert command.renew(find_sources(), set(map(Path, saved))) == find_sources()
        return len(Path("runs").read_text())

    return runs_after


def test_it_runs_at_the_start_for_a_changed_proto_and_for_a_deleted_stub():
    runs_after = counted("touch s.proto s_pb2.py s_pb2_grpc.py")
    assert runs_after() == 1
    assert runs_after("code.py") == runs_after(PROTO) == runs_after("s_pb2.py") == 0
    PROTO.write_text("second")
    assert runs_after(PROTO) == 1
    for stub in ("s_pb2.py", "s_pb2_grpc.py"):
        Path(stub).unlink()
        assert runs_after(stub) == 1


def test_after_a_failure_any_save_tries_again(capfd):
    runs_after = counted("cat needed")
    assert runs_after() == 1
    output = capfd.readouterr()
    assert "failed" in output.out
    assert "needed" in output.err
    Path("needed").touch()
    assert [runs_after("code.py"), runs_after("code.py")] == [1, 0]


def test_after_a_stub_has_vanished_during_a_run_any_save_tries_again():
    for name in ("s_pb2.py", "cleaning"):
        Path(name).touch()
    runs_after = counted("touch s_pb2.py; if test -e cleaning; then rm cleaning s_pb2.py; fi")
    assert [runs_after(), runs_after("code.py"), runs_after("code.py")] == [1, 1, 0]
    assert Path("s_pb2.py").exists()


@pytest.mark.parametrize("status", [0, 1])
def test_a_proto_that_changes_during_a_run_causes_another(status):
    runs_after = counted(f"if grep -q first s.proto; then echo second > s.proto; exit {status}; fi")
    assert [runs_after(), runs_after("code.py")] == [2, 0]


def test_a_command_that_always_changes_a_proto_is_given_up(capsys):
    assert counted("echo more >> s.proto")() == stub_command.RUNS_MAX
    assert "may be old" in capsys.readouterr().out


def test_it_has_no_input_and_finds_the_scripts_of_our_python_first():
    counted('cat > input; echo "$PATH" > path')()
    assert Path("input").read_text() == ""
    assert Path("path").read_text().split(":")[0] == sysconfig.get_path("scripts")


def test_a_slow_command_is_reported_once(monkeypatch):
    printed = []

    def release(line):
        printed.append(line)
        if "wait" in line:
            Path("go").touch()

    monkeypatch.setattr(stub_command, "SLOW_S", 0)
    monkeypatch.setattr(stub_command, "print", release, raising=False)
    counted("until [ -e go ]; do sleep 0.01; done")()
    assert sum("calls wait" in line for line in printed) == 1
