"""Processes of an application share a server: any of them starts it, and it ends after the last one."""

import fcntl
import os
import re
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from paxos_rsm.testing.local.ports import PortHolder
from tests.integration.conftest import ROOT
from tests.integration.waiting import eventually

MODULE = """
from paxos_rsm import Replicated, command, query

class Counter(Replicated):
    total: int = 0

    @command
    def add(self, count: int) -> int:
        self.total += count
        return self.total
"""
NEW_COMMAND = """
    @command
    def reset(self) -> int:
        self.total = 0
        return self.total
"""
PROGRAM = """
import logging, multiprocessing, os, sys
from paxos_rsm import Client, SharedServer
from paxos_rsm.config import load_config
from paxos_rsm.errors import ConfigError
from counting import Counter

logging.basicConfig(filename=os.environ["LOG"], level="INFO", format="%(name)s: %(message)s")
server = SharedServer(load_config(), linger_s=float(os.environ["LINGER_S"]))
client = Client(server.endpoint, timeout_s=60)
counter = client.object(Counter)

def total():
    return counter.add(0)

def totals_of_children(method):
    with multiprocessing.get_context(method).Pool(2) as pool:
        return [pool.apply(total) for _ in range(4)]

def refusal():
    try:
        server.start()
    except ConfigError as error:
        return str(error)

if __name__ == "__main__":
    for line in sys.stdin:
        print(repr(eval(line)), flush=True)
"""


class Worker:
    """A process of the application. It evaluates expressions."""

    def __init__(self, application, number):
        self.log_path = application.folder / f"log{number}"
        self.process = subprocess.Popen(
            [sys.executable, "program.py"],
            cwd=application.folder,
            env={**application.environment, "LOG": str(self.log_path)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def ask(self, expression):
        """Evaluates an expression in the process, with the names of PROGRAM. Returns the value."""
        self.process.stdin.write(f"{expression}\n")
        self.process.stdin.flush()
        return eval(self.process.stdout.readline() or "None")

    def log(self):
        return self.log_path.read_text()

    def kill(self):
        self.process.kill()
        self.process.communicate()

    def leave(self):
        """Lets the process exit normally."""
        self.process.communicate()


class Application:
    """A folder with PROGRAM and its settings, from which workers start."""

    def __init__(self, folder, client_port, peer_port):
        self.folder = folder
        self.client_port = client_port
        self.data = folder / "data"
        self.environment = {
            "PYTHONPATH": str(ROOT),
            "LINGER_S": "0.2",
            "PAXOS_RSM_DATA_DIR": "data",
            "PAXOS_RSM_LISTEN_CLIENT_URLS": f"http://127.0.0.1:{client_port}",
            "PAXOS_RSM_LISTEN_PEER_URLS": f"http://127.0.0.1:{peer_port}",
            "PAXOS_RSM_MACHINE": "counting:Counter",
        }
        self.workers = []
        (folder / "program.py").write_text(PROGRAM)
        self.install(MODULE)

    def install(self, module):
        """Deploys a version of the state's module, as a file that replaces the earlier one."""
        (self.folder / "new").write_text(module)
        (self.folder / "new").rename(self.folder / "counting.py")

    def start(self):
        """Starts a worker and returns it."""
        self.workers.append(Worker(self, len(self.workers)))
        return self.workers[-1]

    def server(self):
        """Returns the process id of the server, or 0 if none has the data directory."""
        try:
            with (self.data / "LOCK").open() as lock:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except FileNotFoundError:
            return 0
        except BlockingIOError:
            return int((self.data / "LOCK").read_text() or 0)
        return 0

    def wait_for_end(self):
        """Waits until the server has ended, and checks that its port is free."""
        eventually(lambda: not self.server(), "end of the server")
        with socket.create_server(("127.0.0.1", self.client_port)):
            pass


@pytest.fixture
def application(tmp_path):
    """An application without workers yet."""
    with PortHolder() as ports:
        application = Application(tmp_path, *ports.take(2))
        yield application
        for worker in application.workers:
            worker.kill()
        application.wait_for_end()


def test_no_worker_is_special_and_the_server_ends_after_the_last_one(application):
    workers = [application.start() for _ in range(3)]
    with ThreadPoolExecutor(3) as threads:
        assert sorted(threads.map(lambda each: each.ask("counter.add(1)"), workers)) == [1, 2, 3]
    first, second, third = workers
    server = application.server()
    first.kill()
    assert second.ask("counter.add(1)") == 4
    second.leave()
    assert third.ask("counter.add(1)") == 5
    assert application.server() == server
    third.kill()
    application.wait_for_end()
    assert application.start().ask("total()") == 5


def test_workers_start_a_dead_server_again_and_repeat_no_call(application):
    """Three workers add 300 each, while the server is killed three times."""
    *workers, observer = [application.start() for _ in range(4)]
    with ThreadPoolExecutor(3) as threads:
        adding = [threads.submit(each.ask, "[counter.add(1) for _ in range(300)][-1]") for each in workers]
        for _ in range(3):
            killed = eventually(application.server, "server")
            os.kill(killed, signal.SIGKILL)
            eventually(lambda killed=killed: application.server() not in (0, killed), "new server")
            observer.ask("total()")  # once the new server accepts clients
        last = max(each.result() for each in adding)
    assert last == workers[0].ask("total()") == 900
    assert "the server of default has died, and is started again" in workers[0].log()


def test_workers_start_a_stopped_server_again(application):
    worker = application.start()
    assert worker.ask("counter.add(1)") == 1
    stopped = application.server()
    os.kill(stopped, signal.SIGTERM)
    eventually(lambda: application.server() not in (0, stopped), "new server")
    assert worker.ask("counter.add(1)") == 2


def test_workers_use_a_server_that_an_administrator_has_started(application):
    command = [sys.executable, "-m", "paxos_rsm.cli", "server"]
    with subprocess.Popen(command, cwd=application.folder, env=application.environment) as server:
        eventually(lambda: application.server() == server.pid, "server")
        worker = application.start()
        assert worker.ask("server.start() or counter.add(1)") == 1
        assert application.server() == server.pid
        server.terminate()
    assert worker.ask("counter.add(1)") == 2


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_children_use_the_server_of_their_parent(application, method):
    worker = application.start()
    assert worker.ask(f"totals_of_children({method!r})") == [0] * 4

    # The parent has made no call, so the server ends after the children. The next call starts it again.
    application.wait_for_end()
    assert worker.ask("total()") == 0


def test_new_code_begins_when_the_last_worker_with_the_old_one_has_ended(application):
    old = application.start()
    assert old.ask("counter.add(1)") == 1
    server = application.server()
    application.install(MODULE + NEW_COMMAND)
    new = application.start()
    assert new.ask("counter.add(1)") == 2
    warning = rf"runs with an earlier form of the code.* have ended: {old.process.pid}\n"
    eventually(lambda: re.search(warning, new.log()), "warning")
    assert application.server() == server
    old.kill()
    eventually(lambda: application.server() not in (0, server), "server with the new code")
    assert new.ask("counter.reset()") == 0


def test_a_server_that_cannot_start_says_why(application):
    with socket.create_server(("127.0.0.1", application.client_port)):
        worker = application.start()
        assert f"port {application.client_port} is in use" in worker.ask("refusal()")
    assert worker.ask("counter.add(1)") == 1


@pytest.mark.parametrize(
    ("executable", "reason"),
    [
        ("/bin/missing", "cannot run /bin/missing: No such file"),
        ("/bin/false", "ended with status 1"),
        ("/bin/true", "ended 3 times before it accepted clients"),
    ],
)
def test_a_server_process_that_ends_at_once_is_an_error(application, executable, reason):
    """The worker runs ``executable`` in place of Python to start the server."""
    worker = application.start()
    worker.ask(f"multiprocessing.set_executable({executable!r})")
    assert reason in worker.ask("refusal()")


def test_the_servers_log_reaches_the_application_and_its_files_are_private(application):
    worker = application.start()
    worker.ask("os.umask(0)")
    worker.ask("total()")
    assert "paxos_rsm.server.app: serving member=default" in worker.log()
    made = [application.data, *application.data.rglob("*")]
    assert [each for each in made if each.suffix != ".new" and each.stat().st_mode & 0o077] == []
    worker.leave()
    application.wait_for_end()
    assert '"msg": "stopped"' in (application.data / "stderr").read_text()


@pytest.fixture
def machines(tmp_path):
    """Three machines, each with a worker."""
    with PortHolder() as ports:
        taken = [ports.take(2) for _ in range(3)]
        members = ",".join(f"m{number}=http://127.0.0.1:{peer}" for number, (_, peer) in enumerate(taken))
        machines = []
        for number, each in enumerate(taken):
            (tmp_path / f"m{number}").mkdir()
            machine = Application(tmp_path / f"m{number}", *each)
            machine.environment |= {"PAXOS_RSM_NAME": f"m{number}", "PAXOS_RSM_INITIAL_CLUSTER": members}
            machines.append(machine)
            machine.start()
        yield machines
        for machine in machines:
            for worker in machine.workers:
                worker.kill()
        for machine in machines:
            machine.wait_for_end()


def test_workers_use_the_other_machines_while_their_own_server_is_away(machines):
    machine = machines[0]
    (worker,) = machine.workers
    with ThreadPoolExecutor(3) as threads:
        assert sorted(threads.map(lambda each: each.workers[0].ask("counter.add(1)"), machines)) == [1, 2, 3]
    others = machine.data / "others"
    eventually(lambda: others.exists() and len(others.read_text().split()) == 2, "addresses of the others")

    # A running worker fails over to the other machines.
    with (machine.data / "LOCK").open() as lock:
        os.kill(machine.server(), signal.SIGKILL)
        fcntl.flock(lock, fcntl.LOCK_EX)  # so that no server can start
        assert worker.ask("[counter.add(1) for _ in range(100)][-1]") == 103
    assert worker.ask("server.start() or counter.add(1)") == 104

    # So does a new worker, which finds their addresses in the file `others`.
    worker.leave()
    machine.wait_for_end()
    with socket.create_server(("127.0.0.1", machine.client_port)):  # so that it cannot start
        assert machine.start().ask("server.start() or counter.add(1)") == 105
