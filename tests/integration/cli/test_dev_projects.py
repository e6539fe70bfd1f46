"""``paxos-rsm dev`` with a command for stubs, on other addresses, and with code that starts processes."""

import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from paxos_rsm import Client
from tests.integration.cli.dev_session import dev_session
from tests.integration.waiting import TIMEOUT_S, eventually

PROTO = """
syntax = "proto3";
service Echo { rpc Say(Word) returns (Word); }
message Word { string text = 1; }
"""
SERVICE = """
from paxos_rsm.grpcio import ServiceMachine
from echo_pb2_grpc import EchoServicer

class Echo(ServiceMachine, EchoServicer):
    def Say(self, request, context):
        if request.text == "pause":
            breakpoint()
        return request
    def dump(self): return b""
    def load(self, state): pass
"""
MACHINE = """
import os, signal, subprocess, time
from paxos_rsm import SimpleMachine

class Runner(SimpleMachine):
    def apply(self, command, at): return b""
    def query(self, request): return b"%d" % eval(request)
    def dump(self): return b""
    def load(self, state): pass

def start(script="echo; exec sleep 600", **options):
    process = subprocess.Popen(script, shell=True, stdout=subprocess.PIPE, **options)
    process.stdout.readline()
    return process.pid

def fork():
    pid = os.fork()
    if pid == 0:
        time.sleep(600)
        os._exit(0)
    return pid
"""
needs_all_of_loopback = pytest.mark.skipif(sys.platform != "linux", reason="needs 127.0.0.2")


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "runner.py").write_text(MACHINE)
    return tmp_path


def is_running(pid):
    if sys.platform == "linux":
        with suppress(OSError), open(f"/proc/{pid}/stat") as file:
            return file.read().rpartition(")")[2].split()[0] != "Z"
        return False
    state = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True, check=False).stdout
    return state.strip()[:1] not in (b"", b"Z")


def accepts(host, port):
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


def evaluate(dev, expression):
    with Client(dev.endpoint, timeout_s=TIMEOUT_S) as client:
        return int(client.query(expression.encode()))


def test_the_advised_command_serves_a_project_and_follows_its_proto(folder):
    (folder / "proto").mkdir()
    (folder / "proto/echo.proto").write_text(PROTO)
    (folder / "echo.py").write_text(SERVICE)
    with dev_session(folder, "echo:Echo") as dev:
        dev.until("echo_pb2 comes from proto/echo.proto. Try --generate '")
        command = dev.until("'").removesuffix("'")
    with dev_session(folder, "echo:Echo", PAXOS_RSM_DEV_GENERATE=command) as dev:
        dev.until("serving")
        dev.edit("proto/echo.proto", "= 1;", "= 1; oops")
        assert "failed" in dev.until("serving")
        assert dev.call("/Echo/Say", text="old") == {"text": "old"}
        dev.edit("proto/echo.proto", "oops", "int32 size = 2;")
        dev.until("serving")
        assert dev.call("/Echo/Say", size=2) == {"size": 2}
        dev.edit("echo.py", "pause", "stop")
        assert "running" not in dev.until("serving")
        assert dev.output().count("reloading") == 3


def test_ctrl_c_ends_what_a_hanging_command_has_started_even_if_the_shell_ends_first(folder):
    command = "echo $$ > shell; sleep 600 & echo $! > child; wait"
    with dev_session(folder, "runner:Runner", "--generate", command) as dev:
        dev.until("calls wait")
        shell, child = (int((folder / name).read_text()) for name in ("shell", "child"))
        for pid in (dev.process.pid, shell):
            os.kill(pid, signal.SIGINT)
        assert dev.process.wait() == 0
        eventually(lambda: not is_running(child), "end of the command's child")
        assert "Traceback" not in dev.output()


def test_a_reload_and_a_stop_end_the_processes_of_the_code_but_spare_a_daemon(folder):
    with dev_session(folder, "runner:Runner") as dev:
        dev.until("serving")
        stubborn = evaluate(dev, """start("trap '' TERM; echo; exec sleep 600")""")
        polite = evaluate(dev, """start("trap 'touch asked; exit' TERM; echo; sleep 600 & wait")""")
        daemon = evaluate(dev, "start(start_new_session=True)")
        try:
            dev.edit("runner.py", "import os", "import  os")
            dev.until("serving")
            eventually(lambda: not is_running(stubborn) and not is_running(polite), "end of the children")
            assert (folder / "asked").exists()
            assert is_running(daemon)
        finally:
            os.kill(daemon, signal.SIGKILL)
        forked = evaluate(dev, "fork()")
    eventually(lambda: not is_running(forked), "end of the fork")


def test_a_worker_that_ends_itself_ends_its_processes(folder):
    (folder / "runner.py").write_text(f"{MACHINE}\nprint('child', start(), 'runs')\n1 / 0\n")
    with dev_session(folder, "runner:Runner") as dev:
        child = int(dev.until(" runs").split()[-2])
        dev.until("waiting for your next save")
        eventually(lambda: not is_running(child), "end of the child")


def test_a_fork_that_survives_a_crash_does_not_hold_the_port(folder):
    with dev_session(folder, "runner:Runner") as dev:
        dev.until("serving")
        forked = evaluate(dev, "fork()")
        try:
            os.kill(evaluate(dev, "os.getpid()"), signal.SIGKILL)
            dev.until("waiting for your next save")
            eventually(lambda: not accepts("127.0.0.1", dev.port), "a closed port")
        finally:
            os.kill(forked, signal.SIGKILL)


def test_quitting_the_debugger_fails_only_its_call(folder):
    (folder / "echo.proto").write_text(PROTO)
    (folder / "echo.py").write_text(SERVICE)
    with dev_session(folder, "echo:Echo") as dev, ThreadPoolExecutor(1) as pool:
        dev.until("serving")
        paused = pool.submit(dev.call, "/Echo/Say", text="pause")
        dev.until("(Pdb)")
        dev.type("q")
        assert paused.result()["code"] == "unknown"
        assert dev.call("/Echo/Say", text="next") == {"text": "next"}


@needs_all_of_loopback
def test_the_host_stays_the_same_after_broken_code(folder):
    (folder / "runner.py").write_text(f"{MACHINE}\nbroken\n")
    with dev_session(folder, "runner:Runner", "--host=127.0.0.2") as dev:
        dev.until("waiting for your next save")
        dev.edit("runner.py", "broken", "")
        dev.until("serving runner:Runner at 127.0.0.2")
        assert (accepts("127.0.0.2", dev.port), accepts("127.0.0.1", dev.port)) == (True, False)
        assert "administrator" not in dev.output()


@needs_all_of_loopback
def test_serving_on_all_addresses_warns_and_advertises_loopback(folder):
    (folder / "echo.proto").write_text(PROTO)
    (folder / "echo.py").write_text(SERVICE)  # its methods are harmless, unlike those of the runner
    with dev_session(folder, "echo:Echo", "--host=0.0.0.0") as dev:
        assert "administrator" in dev.until("serving")
        assert accepts("127.0.0.2", dev.port)
        with Client(dev.endpoint, timeout_s=TIMEOUT_S) as client:
            [member] = client.members()
        assert list(member.client_urls) == [f"http://{dev.endpoint}"]
        assert all("//127.0.0.1:" in url for url in member.peer_urls)


def test_code_in_a_linked_folder_is_watched(folder):
    (folder / "project").mkdir()
    (folder / "shared").mkdir()
    (folder / "runner.py").rename(folder / "shared/runner.py")
    (folder / "project/linked").symlink_to("../shared")
    with dev_session(folder / "project", "linked.runner:Runner") as dev:
        assert "warning" not in dev.until("serving")
        dev.edit("linked/runner.py", "import os", "import  os")
        dev.until("reloading after a change of linked/runner.py")


def test_dev_stops_if_its_folder_is_deleted(folder):
    with dev_session(folder, "runner:Runner") as dev:
        dev.until("serving")
        (folder / ".paxos-rsm-dev").rename(folder / ".deleted")
        assert dev.process.wait() == 1
        assert "Start again" in dev.output()
