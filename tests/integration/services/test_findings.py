"""The fixture and ``paxos-rsm cluster`` name suspect lines, and say when the members' states differ."""

import re
from contextlib import closing

import pytest

from paxos_rsm.testing import LocalCluster, PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.waiting import TIMEOUT_S, eventually

MACHINE = """
import os, random, sys, time
from paxos_rsm import SimpleTimedMachine

class Stamps(SimpleTimedMachine):
    state = ""
    def apply(self, command, at):
        print("printing and logging are harmless")
        if command == b"clock":
            self.state = str(time.time())
        elif command == b"pid":
            self.state = str(os.getpid())
        return b"%d" % (command == b"watched" and sys.getprofile() is not None)
    def next_deadline_ms(self):
        return 0 if "." in self.state else None
    def on_deadline(self, at):
        self.state = str(random.getrandbits(64))
    def query(self, request):
        return b"%f" % time.time()
    def dump(self):
        return f"{self.time_ms} {self.cluster_version} {self.state}".encode()
    def load(self, state):
        time_ms, version, self.state = state.decode().split(" ")
        self.time_ms, self.cluster_version = int(time_ms), int(version)
"""
TESTS = """
import pytest

def send(cluster, *commands):
    client = cluster.client(timeout_s=60)
    for command in commands:
        client.submit(command)
        client.query(b"")
    client.close()
    cluster.wait_until(lambda: len({each.applied_slot for each in cluster.statuses().values()}) == 1, "one slot", 60)

@pytest.mark.paxos_cluster(machine="stamps:Stamps", servers=1)
def test_lines(paxos_cluster):
    send(paxos_cluster, b"clock", b"")

@pytest.mark.paxos_cluster(machine="stamps:Stamps")
def test_states(paxos_cluster):
    send(paxos_cluster, b"pid")

@pytest.mark.paxos_cluster(machine="stamps:Stamps", servers=1, checked=False)
def test_unchecked(paxos_cluster):
    send(paxos_cluster, b"clock")
"""
LINES = [("10", "reads"), ("17", "draws")]


def lines_in(output):
    return sorted(set(re.findall(r"stamps\.py:(\d+): replicated code (\w+)", output)))


@pytest.fixture
def reader(tmp_path):
    (tmp_path / "stamps.py").write_text(MACHINE)
    (tmp_path / "test_stamps.py").write_text(TESTS)
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as each:
        yield each


def test_the_fixture_only_warns_unless_a_filter_names_the_warning(reader):
    output = reader.type("python -m pytest -p no:asyncio -W error::UserWarning test_stamps.py")
    assert "3 passed, 3 warnings" in output
    assert lines_in(output) == LINES
    assert re.search(r"::test_states\n.*states differ", output)

    code, output = reader.run(
        "python -m pytest -W error::paxos_rsm.testing.DeterminismWarning -k lines test_stamps.py"
    )
    assert code == 1
    assert "DeterminismWarning" in output


def test_the_cluster_prints_each_finding_once(reader):
    reader.start_cluster("paxos-rsm cluster --machine stamps:Stamps")
    reader.type("paxos-rsm submit clock --command-timeout 1m")
    output = reader.cluster_output.read_text
    eventually(lambda: lines_in(output()) == LINES and "states differ" in output(), "findings")
    reader.stop_cluster()
    assert output().count("warning: ") == 3


def test_the_cluster_asks_for_no_digest_that_its_members_avoid(reader):
    reader.start_cluster("paxos-rsm cluster --machine stamps:Stamps --compare-states-ms 0")
    reader.type("paxos-rsm submit pid --command-timeout 1m")
    assert "digests differ" in eventually(
        lambda: reader.type("paxos-rsm status --digest 2>&1 | grep differ; true"), "digests"
    )
    reader.type("paxos-rsm submit clock")
    eventually(lambda: lines_in(reader.cluster_output.read_text()) == LINES, "findings")
    reader.stop_cluster()
    assert "states differ" not in reader.cluster_output.read_text()


@pytest.mark.parametrize("checked", [False, True])
def test_a_server_watches_only_if_its_cluster_asks(checked, tmp_path, monkeypatch):
    (tmp_path / "stamps.py").write_text(MACHINE)
    monkeypatch.syspath_prepend(tmp_path)
    with LocalCluster(1, machine="stamps:Stamps", checked=checked) as cluster:
        assert cluster.client(timeout_s=TIMEOUT_S).submit(b"watched") == b"%d" % checked
        assert cluster.findings() == []
