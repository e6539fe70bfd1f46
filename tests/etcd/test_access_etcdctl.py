"""Runs etcdctl with users and passwords on three of our servers, also while servers restart."""

from collections.abc import Iterator

import pytest

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.etcd.etcdctl import Etcdctl

ROOT, ANN = ("--user", "root:secret"), ("--user", "ann:hers")


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    """Three servers that often take snapshots. Replaces the one of conftest.py, where everybody may do everything."""
    with LocalCluster(3, options={"bcrypt-cost": 4, "snapshot-log-bytes": 65_536}) as cluster:
        yield cluster


def refusal(etcdctl: Etcdctl, *arguments: str) -> str:
    """Returns what etcdctl says about a command that must fail."""
    result = etcdctl.run(*arguments)
    assert result.code != 0, result
    return result.err


def test_users_and_permissions_are_enforced_and_survive_restarts(
    cluster: LocalCluster, etcdctl: Etcdctl
) -> None:
    # Ann may read and write below a/.
    etcdctl("user", "add", "root:secret")
    etcdctl("user", "add", "ann:hers")
    etcdctl("role", "add", "a")
    etcdctl("role", "grant-permission", "a", "--prefix=true", "readwrite", "a/")
    etcdctl("user", "grant-role", "ann", "a")
    etcdctl("role", "add", "root")
    etcdctl("user", "grant-role", "root", "root")
    etcdctl("auth", "enable")

    # Ann's writes work. Anonymous calls, wrong passwords and other keys are refused.
    assert "user name is empty" in refusal(etcdctl, "put", "a/1", "1")
    assert "invalid user ID or password" in refusal(etcdctl, "--user", "ann:his", "put", "a/1", "1")
    for number in range(30):  # etcdctl calls all servers in turn, with the token of one
        etcdctl(*ANN, "put", "a/1", str(number))
    assert etcdctl(*ANN, "get", "--prefix", "a/") == ["a/1", "29"]
    assert "permission denied" in refusal(etcdctl, *ANN, "get", "--prefix", "")
    assert "permission denied" in refusal(etcdctl, *ANN, "user", "list")
    assert etcdctl(*ROOT, "user", "list") == ["ann", "root"]

    revision = etcdctl.json(*ANN, "get", "a/1")["header"]["revision"]
    with etcdctl.start(*ANN, "watch", "--prefix", "a/", "--rev", str(revision + 1)) as watch:
        etcdctl(*ROOT, "put", "a/2", "2")
        assert watch.lines(3) == ["PUT", "a/2", "2"]
        # The death of the leader, and a server that needs a snapshot.
        leader = cluster[cluster.wait_for_leader()]
        leader.kill()
        cluster.wait_for_leader()
        for number in range(40):
            etcdctl.at(*(each.endpoint for each in cluster if each is not leader))(
                *ROOT, "put", "b", "x" * 5000 + str(number)
            )
        cluster.start()
        cluster.wait_for_leader(everyone=True)

        # All servers know the users after the restart.
        for server in cluster:
            here = etcdctl.at(server.endpoint)
            assert here(*ANN, "get", "a/1", "--print-value-only") == ["29"]
            assert "permission denied" in refusal(here, *ANN, "get", "b")
        etcdctl(*ANN, "put", "a/3", "3")
        assert watch.lines(3) == ["PUT", "a/3", "3"]

    # The permissions also survive a crash of all servers, and can still be changed.
    for server in cluster:
        server.kill()
    cluster.start()
    cluster.wait_for_leader(everyone=True)
    assert "permission denied" in refusal(etcdctl, *ANN, "put", "b", "1")
    etcdctl(*ROOT, "role", "revoke-permission", "a", "--prefix=true", "a/")
    assert "permission denied" in refusal(etcdctl, *ANN, "put", "a/1", "1")
    etcdctl(*ROOT, "auth", "disable")
    etcdctl("put", "b", "1")
