"""The fixtures for users, in a separate pytest without settings. test_reader.py runs those of the manual."""

import os
import subprocess
import sys
from pathlib import Path

from tests.integration.conftest import ROOT

USER_TESTS = '''
import os
import subprocess
import sys

import pytest

from paxos_rsm import Client, InvalidArgument, Unavailable
from paxos_rsm.machines.base import SimpleMachine
from paxos_rsm.objects import Folder, Replicated, command


class Total(Replicated):
    total: int = 0

    @command
    def add(self, number: int) -> int:
        self.total += number
        return self.total


class Last(SimpleMachine):
    """Remembers the last command."""

    last = b""

    def apply(self, command, at):
        self.last, before = command, self.last
        return before

    def query(self, request):
        return self.last

    def dump(self):
        return self.last

    def load(self, state):
        self.last = state


@pytest.mark.paxos_cluster(servers=1, machine=Last)
def test_machine(paxos_cluster):
    client = paxos_cluster.client(timeout_s=60)
    client.submit(b"one")
    assert client.query(b"") == b"one"


@pytest.mark.paxos_cluster(servers=1, objects={"total": Total, "totals/": Total})
def test_object(paxos_cluster):
    client = paxos_cluster.client(timeout_s=60)
    client.put("greeting", "hello")
    assert client.object(Total, "total").add(3) == 3
    assert [client.object(Total, f"totals/{name}").add(4) for name in "aba"] == [4, 4, 8]
    assert client.object(Folder, "totals/").names() == ["a", "b"]


@pytest.fixture
def too_early():
    with pytest.raises(InvalidArgument, match="fixture"):
        Client()


@pytest.mark.paxos_cluster(servers=1, tls=True)
def test_default_client(too_early, paxos_cluster, monkeypatch):
    monkeypatch.undo()
    assert "PAXOS_RSM_USER" not in os.environ
    subprocess.run([sys.executable, "-m", "paxos_rsm", "put", "k", "v", "--command-timeout=60s"], check=True)
    with Client(timeout_s=60) as kv:
        assert kv.get("k").value == paxos_cluster.client(timeout_s=60).get("k").value == b"v"


@pytest.mark.paxos_cluster(servers=1)
def test_default_client_in_process(paxos_cluster_inprocess):
    with Client() as kv:
        assert list(kv.endpoints) == paxos_cluster_inprocess.endpoints


AT_IMPORT = Client(timeout_s=0.1)


@pytest.fixture(scope="module")
def of_the_module():
    with Client() as kv:
        yield kv


@pytest.mark.paxos_cluster(servers=1)
def test_earlier_clients(of_the_module, paxos_cluster_inprocess):
    for kv in AT_IMPORT, AT_IMPORT.namespace("a/"), of_the_module:
        with pytest.raises(InvalidArgument, match="before the test"):
            kv.delete(all=True)
        with pytest.raises(InvalidArgument, match="before the test"):
            kv.get("k")
    for call in AT_IMPORT.members, AT_IMPORT.lock("a").acquire, lambda: AT_IMPORT.increment("k"):
        with pytest.raises(InvalidArgument, match="before the test"):
            call()


def test_without_a_cluster():
    with pytest.raises(Unavailable):
        AT_IMPORT.members()
    assert os.environ["PAXOS_RSM_USER"] == "ann:secret"


@pytest.mark.paxos_cluster(servers=1)
def test_that_fails(paxos_cluster):
    print(*(server.pid for server in paxos_cluster), file=open("pids", "w"))
    assert not paxos_cluster.endpoints
'''


def test_the_fixtures_work_and_a_failed_test_shows_the_logs_and_stops_its_server(tmp_path):
    (tmp_path / "test_users.py").write_text(USER_TESTS)
    (tmp_path / "pytest.ini").write_text("[pytest]\n")
    command = [sys.executable, "-m", "pytest", "-p", "paxos_rsm.testing.pytest_plugin", "--strict-markers"]
    command += [f"--basetemp={tmp_path}/temp"]  # otherwise it deletes the large folders of earlier runs
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    environment |= {"PAXOS_RSM_ENDPOINTS": f"unix://{tmp_path}/real", "PAXOS_RSM_USER": "ann:secret"}
    done = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=200, check=False
    )
    assert "1 failed, 6 passed" in done.stdout, done.stdout + done.stderr
    assert "---- end of the log of n1, which" in done.stdout
    pids = (tmp_path / "pids").read_text().split()
    assert len(pids) == 1
    assert not Path(f"/proc/{pids[0]}").exists()
