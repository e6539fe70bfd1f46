"""Servers that are forked from a process which has imported everything."""

import json
import os
import select
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from paxos_rsm.testing.local import fork_server
from paxos_rsm.testing.local.fork_server import CAN_FORK, fork_process
from tests.integration.conftest import ROOT
from tests.integration.waiting import eventually

pytestmark = pytest.mark.skipif(not CAN_FORK, reason="servers are forked on Linux only")


@pytest.fixture
def output(tmp_path):
    """A file for the output of forked processes."""
    with (tmp_path / "output").open("w+b") as file:
        yield file


def run(output, *arguments, environment=None):
    """Forks a ``paxos-rsm`` process with these arguments, and returns it."""
    # With the same environment, it shares the fork server of the other tests.
    environment = {**os.environ, "PYTHONPATH": str(ROOT), **(environment or {})}
    return fork_process(arguments, environment, output.fileno())


def kill(server):
    """Kills a fork server."""
    server._process.kill()
    server._process.wait()
    server._control.close()


def written(output):
    """Returns the output so far."""
    output.seek(0)
    return output.read().decode()


def test_settings_come_from_the_environment_of_the_call(output):
    assert run(output, "version").wait(30) == 0
    servers = len(fork_server._servers)
    environment = {"PAXOS_RSM_TICK_MS": "many", "PYTEST_CURRENT_TEST": "another one"}
    assert run(output, "server", environment=environment).wait(30) == 128  # the setting is invalid
    assert "PAXOS_RSM_TICK_MS" in written(output)
    assert len(fork_server._servers) == servers, "a new fork server would import everything again"


@pytest.mark.parametrize("is_answered", [False, True])
def test_a_parent_that_ends_during_a_request_causes_no_traceback(capfd, output, is_answered):
    server = fork_server._ForkServer({**os.environ, "PYTHONPATH": str(ROOT)})
    request = json.dumps([["version"], {}, os.getcwd()]).encode()
    socket.send_fds(server._control, [request], [output.fileno()] * 3)
    if is_answered:
        select.select([server._control], [], [])
    server._control.close()
    assert server._process.wait() == 0
    assert "Traceback" not in capfd.readouterr().err


def test_a_dead_process_keeps_its_pid_until_it_is_waited_for(output):
    process = run(output, "watch", "key", "--endpoints", "127.0.0.1:1")
    os.kill(process.pid, signal.SIGKILL)
    state = Path(f"/proc/{process.pid}/stat")
    eventually(lambda: state.read_text().rpartition(")")[2].split()[0] == "Z", "zombie")
    assert process.wait(30) == -signal.SIGKILL
    assert process.stdin.closed
    eventually(lambda: not state.exists(), "end of the zombie")
    process.kill()  # the process has ended, so the signal must not reach another one


def test_wait_times_out_while_the_process_runs(output):
    process = run(output, "watch", "key", "--endpoints", "127.0.0.1:1")
    with pytest.raises(subprocess.TimeoutExpired):
        process.wait(0.01)
    process.kill()
    assert process.wait(30) == -signal.SIGKILL


def test_threads_may_wait_poll_and_kill_at_once(output):
    """The nemesis kills a server in one thread while another thread checks which servers run."""

    def kill_until_ended(process):
        while process.poll() is None:
            process.kill()
        return process.returncode

    with ThreadPoolExecutor(6) as threads:
        for _ in range(20):
            process = run(output, "watch", "key", "--endpoints", "127.0.0.1:1")
            results = [threads.submit(process.wait, 30) for _ in range(3)]
            results += [threads.submit(kill_until_ended, process) for _ in range(3)]
            assert {each.result() for each in results} == {-signal.SIGKILL}


def test_a_killed_fork_server_is_replaced(output, monkeypatch):
    """Nothing is forked here, so the fork servers can be killed before their long imports."""
    monkeypatch.setattr(fork_server, "_servers", {})
    monkeypatch.setattr(fork_server._ForkServer, "fork", lambda server, *_: server)
    first = run(output, "version")
    assert run(output, "version") is first
    kill(first)
    second = run(output, "version")
    assert second is not first
    kill(second)
