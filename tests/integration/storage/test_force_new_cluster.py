"""Two of three servers are lost for good, and the remaining one continues alone."""

import pytest

from paxos_rsm import Compacted
from paxos_rsm.recipes import Counter
from tests.integration.clients import client_at
from tests.integration.command_line import ask, said
from tests.integration.processes import ended_server
from tests.integration.waiting import eventually, same_state, status_of

FORCE = "--force-new-cluster"


def forced(server, *more):
    """Starts the server with --force-new-cluster. It must end by itself. Returns what it says."""
    flags, before = list(server.flags), server.log()
    server.flags += [FORCE, *more]
    server.start()
    ended = ended_server(server, before)
    assert ended.code == 1
    server.flags = flags
    return ended.stderr


def leads(server):
    """Whether the server answers and is the leader."""
    status = status_of(server)
    return status is not None and status.role == "leader"


def test_the_surviving_server_continues_alone(new_cluster):
    cluster = new_cluster(3)
    cluster.start()
    with client_at(*cluster.endpoints) as client:
        for number in range(50):
            client.put(f"key/{number:02d}", f"value {number}")
    eventually(lambda: same_state(cluster), "equal states")
    server = cluster["n1"]
    server.terminate()  # it may have applied the last write before it had it on its own disk
    cluster.kill()

    # Without --yes, the server only explains what would be lost.
    expected = forced(server)
    assert "without n2, n3" in expected
    assert "is lost, even if it was acknowledged" in expected
    assert "Error: nothing was changed." in expected

    # With --yes, the command makes a cluster of one that has the data, and exits.
    assert "usual settings" in said("server", *server.command_line(), FORCE, "--yes")
    server.start()
    eventually(lambda: leads(server), "n1 leading alone")
    status = server.status()
    assert [member.name for member in status.members] == ["n1"]
    with client_at(server.endpoint) as client:
        assert client.get("key/49").value == b"value 49"
        assert client.put("key/new", "n").revision > 10**15, "the store has jumped to the time of day"
        assert client.get("key/00", revision=2).value == b"value 0"
        with pytest.raises(Compacted):
            client.get("key/00", revision=52)
    server.terminate()
    assert "changes nothing" in said("server", *server.command_line(), FORCE, "--yes", "--bump-revision", "0")
    server.start()
    eventually(lambda: leads(server), "n1 leading again")
    assert (server.status().cluster_id, server.status().incarnation) == (
        status.cluster_id,
        status.incarnation,
    )
    with client_at(server.endpoint) as client:
        assert client.get("key/new").value == b"n"
    # The others are of a different cluster now. New members can join.
    lost = cluster["n2"]
    lost.start()
    expected = f"to cluster {status.cluster_id:x}"
    eventually(
        lambda: expected in lost.log() + server.log(), "message that they belong to different clusters"
    )
    for name in ("n2", "n3"):
        cluster.remove(name)
    joining = cluster.add("n4")
    assert ask(cluster, "member", "add", "n4", "--peer-urls", joining.peer_url).returncode == 0
    joining.start()
    eventually(lambda: same_state(cluster), "state that both have")


def test_a_bump_keeps_the_objects_and_also_works_in_a_cluster_of_one(new_cluster):
    cluster = new_cluster(2, objects={"visits": Counter})
    cluster.start()
    with client_at(*cluster.endpoints) as client:
        client.object(Counter, "visits").call(Counter.add, 7)
        revision = client.put("key", "kept").revision
    cluster.terminate()
    cluster.remove("n2")
    server = cluster["n1"]
    assert "jumps" in forced(server)
    for rescues in (1, 2):  # at the second one, the server is already alone
        said("server", *server.command_line(), FORCE, "--yes", "--bump-revision", "1000", "--mark-compacted")
        server.start()
        with client_at(server.endpoint) as client:
            # Each rescue adds the bump and this put.
            assert client.put("new", "").revision == revision + rescues * (1000 + 1)
            assert client.get("key").value == b"kept"
            assert client.object(Counter, "visits").call(Counter.add, 0) == 7
            with pytest.raises(Compacted):
                client.get("key", revision=revision)
        server.terminate()

    # The directory of a single member may be an old copy, so it jumps, too.
    said("server", *server.command_line(), FORCE, "--yes")
    server.start()
    with client_at(server.endpoint) as client:
        assert client.range("key").revision > 10**15
        assert client.object(Counter, "visits").call(Counter.add, 0) == 7
    joining = cluster.add("n3")
    assert ask(cluster, "member", "add", "n3", "--peer-urls", joining.peer_url).returncode == 0
    joining.start()
    eventually(lambda: same_state(cluster), "state that both have")


def test_the_events_of_a_lone_object_jump_even_in_a_cluster_of_one(new_cluster):
    cluster = new_cluster(1, machine=Counter)
    cluster.start()
    cluster["n1"].terminate()
    output = said("server", *cluster["n1"].command_line(), FORCE, "--yes")
    assert "events jump" in output
    assert "new cluster" in output


def test_a_bump_needs_the_key_value_store_and_force_new_cluster(new_cluster):
    flags = "--machine", "paxos_rsm.recipes:Counter", "--data-dir", str(new_cluster(1).directory)
    assert "has no revisions" in said("server", *flags, FORCE, "--bump-revision", "5")
    assert f"needs {FORCE}" in said("server", "--bump-revision", "5")


def test_without_a_data_directory_it_fails_and_creates_none(new_cluster):
    cluster = new_cluster(1)
    cluster["n1"].flags += ["--initial-cluster-state", "existing"]  # or the fixture permits it to found one
    assert "there is no data directory at" in forced(cluster["n1"], "--yes")
    assert not cluster["n1"].data_dir.exists()
