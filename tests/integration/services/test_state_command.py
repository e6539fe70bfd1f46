"""``paxos-rsm state`` and ``backup --machine`` with real servers, as the runbook uses them."""

import json
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from paxos_rsm.testing.local.cluster import server_command
from tests.integration.command_line import ask, command, of
from tests.integration.services.bank import CLASS, OWN_DUMP, VERSION_2, balance, deposit, release
from tests.integration.waiting import TIMEOUT_S, eventually, same_state

REPAIR = {
    CLASS: f"""\
def merge_accounts(state):
    state["cents"]["ann"] += state["cents"].pop("Ann", 0)
    return state


{CLASS}    code_version = oldest_compatible_version = 2
    migrations = {{2: merge_accounts}}
"""
}
FORGETFUL_LOAD = OWN_DUMP | VERSION_2 | {"Counter(cents),": "Counter(),"}


@pytest.fixture
def new_bank(new_cluster, tmp_path):
    def start(edits=None, **options):
        cluster = new_cluster(3, machine="bank:Bank", environment=release(tmp_path / "old", edits), **options)
        cluster.start(timeout_s=TIMEOUT_S)
        return cluster

    return start


def with_code(code, cluster, line):
    """Runs a command in a new process, in which ``bank`` is that release."""
    return subprocess.run(command(*line.split()), env=of(cluster) | code, capture_output=True, text=True)


def install(code, server):
    assert server.terminate(TIMEOUT_S) == 0
    server.environment.update(code)
    server.start()


@pytest.mark.upgrade
def test_wrong_data_is_found_repaired_and_backed_up(new_bank, tmp_path):
    cluster = new_bank()
    deposit(cluster["n1"], 5, name="ann")
    deposit(cluster["n1"], 2, name="Ann")
    repair = release(tmp_path / "new", REPAIR)
    before = tmp_path / "before.db"
    assert ask(cluster, "snapshot", "save", str(before)).returncode == 0

    tried = with_code(repair, cluster, f"state {before} --diff --machine bank:Bank")
    assert tried.returncode == 6, tried.stderr
    assert [line.split()[0] for line in tried.stdout.splitlines()] == ["lost", "changed"]

    for server in cluster:
        install(repair, server)
        eventually(lambda server=server: balance(server) == 7, "migrated state")
    eventually(lambda: b"Ann" not in ask(cluster, "state").stdout and same_state(cluster), "repaired dump")
    backup = with_code(repair, cluster, f"backup --to {tmp_path / 'backups'} --machine bank:Bank -w json")
    assert json.loads(backup.stdout)["load_tested"] is True


@pytest.mark.upgrade
def test_a_member_whose_load_drops_data_starts_and_warns(new_bank, tmp_path):
    cluster = new_bank(OWN_DUMP)
    server = cluster["n1"]
    deposit(server, 4711008, name="token_5ecret")
    install({}, server)  # the same code is not checked
    eventually(lambda: balance(server, "token_5ecret") == 4711008, "restarted member")
    install(release(tmp_path / "new", FORGETFUL_LOAD), server)
    eventually(lambda: b"n1 does not dump" in ask(cluster, "doctor").stdout, "problem in doctor")
    assert server.log().count("does not dump") == 1
    assert "5ecret" not in server.log()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux dumps in a child")
def test_members_that_dump_in_a_child_are_compared_while_clients_write(new_bank):
    cluster = new_bank({}, command=server_command())
    finished = threading.Event()

    def write():
        while not finished.is_set():
            deposit(cluster["n1"])

    def compare():
        """A busy machine can make a member miss its slot, but never the states differ."""
        result = ask(cluster, "state", "--diff")
        assert result.returncode in (0, 4), result.stdout + result.stderr
        return result.returncode == 0

    with ThreadPoolExecutor() as pool:
        writing = pool.submit(write)
        try:
            eventually(compare, "comparison of both pairs")
        finally:
            finished.set()
        writing.result()
    assert balance(cluster["n1"]) > 0
