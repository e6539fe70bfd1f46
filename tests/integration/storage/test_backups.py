"""Backups of a cluster, and new clusters that start from them."""

import json

import pytest

from tests.integration.clients import client_at
from tests.integration.command_line import ask, restore
from tests.integration.processes import ended_server
from tests.integration.waiting import eventually, same_state
from tests.support.forms import long_only

KEYS = 50


def saved(cluster, file):
    """Saves a backup of the cluster. Returns the file."""
    result = ask(cluster, "snapshot", "save", str(file))
    assert result.returncode == 0, result.stderr
    return file


@pytest.fixture(scope="module")
def old(new_shared_cluster):
    """A cluster at revision KEYS + 2."""
    cluster = new_shared_cluster(3)
    cluster.start()
    with client_at(*cluster.endpoints) as client:
        for number in range(KEYS):
            client.put(f"key/{number:04d}", f"value {number}")
        client.put("key/0000", "changed")
    return cluster


@pytest.fixture(scope="module")
def backup(old, tmp_path_factory):
    """A backup of ``old``."""
    return saved(old, tmp_path_factory.mktemp("backup") / "backup.db")


@pytest.mark.fast
def test_a_new_cluster_begins_with_the_state_of_the_old_one(new_cluster, backup):
    cluster = new_cluster(3)
    for server in cluster:
        restore(cluster, server, backup)
    cluster.start()
    with client_at(*cluster.endpoints) as client:
        assert client.get("key/0000").value == b"changed"
        assert client.get("key/0049").value == b"value 49"
        assert client.put("key/new", "n").revision > 10**15, "the store has jumped to the time of day"
        assert client.get("key/0000", revision=KEYS + 1).value == b"value 0"
    # There is no snapshot yet, so the state comes from the backup and the log after it.
    cluster["n3"].restart(kill=True)
    with client_at(cluster["n3"].endpoint) as client:
        assert client.get("key/0049").value == b"value 49"
        assert client.get("key/new").value == b"n"
    # The log begins with slot 1, but it does not contain the whole state. So a server that joins needs a snapshot.
    server = cluster.add()
    added = ask(cluster, "member", "add", server.name, "--peer-urls", server.peer_url)
    assert added.returncode == 0, added.stderr
    server.start()
    eventually(lambda: same_state(cluster), "state that all have")
    assert "installed a snapshot" in server.log()
    with client_at(server.endpoint) as client:
        assert client.get("key/0049").value == b"value 49"
    status = json.loads(ask(cluster, "snapshot", "status", str(backup), "-w", "json").stdout)
    assert (status["revision"], status["totalKey"]) == (KEYS + 2, KEYS)


def test_any_state_machine_is_backed_up(new_cluster, tmp_path):
    machine = "examples.counter:Counter"
    cluster = new_cluster(1, machine=machine)
    cluster.start()
    for amount in (b"5", b"7"):
        assert ask(cluster, "submit", amount.decode()).returncode == 0
    file = saved(cluster, tmp_path / "b")
    total = ask(cluster, "query", "").stdout
    assert b"12" in total
    cluster.close()
    again = new_cluster(1, machine=machine)
    restore(again, again["n1"], file)
    again.start()
    assert ask(again, "query", "").stdout == total
    again.close()
    # With another state machine, the error names the right one.
    wrong = new_cluster(1)
    restore(wrong, wrong["n1"], file)
    wrong.start(wait=False)
    assert wrong["n1"].wait() == 1
    assert f"--machine {machine}" in wrong["n1"].log()


def test_older_code_does_not_start_on_the_backup_of_a_newer_raw_machine(new_cluster, tmp_path):
    older, newer = "tests.support.tallies:Tally", "tests.support.tallies:SecondTally"
    cluster = new_cluster(1, machine=newer)
    cluster.start()
    assert ask(cluster, "submit", "5").returncode == 0
    file = saved(cluster, tmp_path / "b")
    cluster.close()

    again = new_cluster(1, machine=older)
    (server,) = again
    restore(again, server, file)
    server.start()
    assert "version 2" in ended_server(server).sentence
    server.flags[server.flags.index(older)] = newer
    again.start()
    assert ask(again, "query", "").stdout.strip() == b"5"


@long_only
def test_a_damaged_restored_state_is_fetched_from_the_other_members(new_cluster, backup):
    cluster = new_cluster(3)
    for server in cluster:
        restore(cluster, server, backup)
    cluster.start()
    with client_at(*cluster.endpoints) as client:
        client.put("key/new", "n")
    server = cluster["n3"]
    server.terminate()
    with (server.data_dir / "initial").open("r+b") as file:
        file.seek(1_000)
        file.write(b"damaged")
    server.start()
    eventually(lambda: same_state(cluster), "state that all have")
    assert "waits for a snapshot of another member" in server.log()
    assert "installed a snapshot" in server.log()


def test_a_restored_member_with_the_settings_of_member_add_says_which_are_wrong(new_cluster, backup):
    """The data was restored for three members, but the server starts with a list of two."""
    cluster = new_cluster(3)
    server = cluster["n2"]
    restore(cluster, server, backup)
    members = ",".join(f"{each.name}={each.peer_url}" for each in cluster if each.name != "n3")
    server.flags += ["--initial-cluster", members, "--initial-cluster-state", "existing"]
    server.start()
    assert "was restored for another cluster than --initial-cluster" in ended_server(server).sentence
