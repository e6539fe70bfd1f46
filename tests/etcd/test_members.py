"""etcd's own command changes the members of a cluster. Errors are compared with a real etcd."""

from collections.abc import Iterator

import grpc
import pytest

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.etcd.etcdctl import Etcdctl, etcdctl_at
from tests.etcd.real_etcd import RealEtcd
from tests.integration.raw import Calls

TIMEOUT_S = 30.0


@pytest.fixture
def growing() -> Iterator[LocalCluster]:
    """A cluster that begins with one server."""
    with LocalCluster(1) as cluster:
        yield cluster


@pytest.fixture
def ctl(growing: LocalCluster) -> Etcdctl:
    """etcd's command, with the endpoint of the first server."""
    return etcdctl_at(*growing.endpoints)


def refused(ctl: Etcdctl, *arguments: str) -> str:
    """Runs etcdctl, which must fail. Returns its error message."""
    result = ctl.run(*arguments)
    assert result.code != 0, result.out
    return result.err.splitlines()[-1].removeprefix("Error: ")


def test_etcdctl_grows_a_cluster_moves_its_leader_and_shrinks_it(growing: LocalCluster, ctl: Etcdctl) -> None:
    def listed() -> dict[str, list[str]]:
        return {line.split(", ")[2]: line.split(", ") for line in ctl("member", "list")}

    def until_voter(name: str) -> str:
        def votes() -> str | None:
            member = listed().get(name)
            return member[0] if member is not None and member[-1] == "false" else None

        return growing.wait_until(votes, f"voter {name}", TIMEOUT_S)

    ctl("put", "a", "1")
    # Adds a voter. It prints the settings for the new server.
    two = growing.add("n2")
    lines = ctl("member", "add", "n2", f"--peer-urls={two.peer_url}")
    assert "added to cluster" in lines[0]
    assert 'ETCD_NAME="n2"' in lines
    initial = {f"n1={growing['n1'].peer_url}", f"n2={two.peer_url}"}
    (printed,) = [line for line in lines if line.startswith("ETCD_INITIAL_CLUSTER=")]
    assert set(printed.partition("=")[2].strip('"').split(",")) == initial
    assert 'ETCD_INITIAL_CLUSTER_STATE="existing"' in lines
    assert refused(ctl, "member", "add", "n9", f"--peer-urls={two.peer_url}") == (
        "etcdserver: Peer URLs already exists"
    )
    two.start()
    until_voter("n2")
    # Adds a learner, which must be promoted.
    three = growing.add("n3")
    ctl("member", "add", "n3", f"--peer-urls={three.peer_url}", "--learner")
    pending = listed()[""]
    assert pending[1:] == ["unstarted", "", three.peer_url, "", "true"]
    assert "in sync with leader" in refused(ctl, "member", "promote", pending[0])
    three.start()
    growing.wait_until(lambda: "n3" in listed(), "n3 among the members", TIMEOUT_S)
    number = listed()["n3"][0]
    growing.wait_until(lambda: ctl.run("member", "promote", number).code == 0, "promotion", TIMEOUT_S)
    assert listed()["n3"][-1] == "false"
    assert refused(ctl, "member", "promote", number) == "etcdserver: can only promote a learner member"
    # Changes the leader.
    everywhere = ctl.at(*growing.endpoints)
    assert growing.wait_for_leader() == "n1"
    (line,) = everywhere("move-leader", number)
    assert line == f"Leadership transferred from {listed()['n1'][0]} to {number}"
    assert growing.wait_for_leader() == "n3"
    assert refused(everywhere, "move-leader", "1") == "etcdserver: bad leader transferee"
    # Changes an address, then removes the member.
    two.kill()
    updated = ctl("member", "update", listed()["n2"][0], "--peer-urls=http://127.0.0.1:9")
    assert "updated in cluster" in updated[0]
    assert listed()["n2"][3] == "http://127.0.0.1:9"
    assert "removed from cluster" in ctl("member", "remove", listed()["n2"][0])[0]
    assert sorted(listed()) == ["n1", "n3"]
    assert refused(ctl, "member", "remove", "abcdef") == "etcdserver: member not found"
    assert ctl("get", "a", "--print-value-only") == ["1"]


ALIKE = """
Cluster/MemberRemove ID: 1
Cluster/MemberUpdate ID: 1 peerURLs: 'http://127.0.0.1:9'
Cluster/MemberPromote ID: 1
Cluster/MemberPromote
Cluster/MemberAdd
Cluster/MemberAdd peerURLs: 'nonsense'
Cluster/MemberAdd peerURLs: 'http://127.0.0.1'
Cluster/MemberAdd peerURLs: 'http://127.0.0.1:9/path' isLearner: true
Maintenance/MoveLeader
Maintenance/MoveLeader targetID: 1
"""
"""Requests that concern no member."""


def refusal(calls: Calls, line: str) -> tuple[str, str]:
    """Returns the status and message of a call that must fail.

    etcd 3.4 answers a membership change before its Raft marks that change as applied, and silently drops another one
    that arrives in between. A linearizable read ends only after that mark.
    """
    calls.ask("KV/Range key: 'k'")
    with pytest.raises(grpc.RpcError) as refused:
        calls.ask(line)
    return refused.value.code().name, refused.value.details()


def test_invalid_membership_changes_get_the_same_errors_as_in_etcd(
    real_etcd: RealEtcd, growing: LocalCluster
) -> None:
    with (
        Calls(real_etcd.endpoints[0].removeprefix("http://")) as theirs,
        Calls(growing["n1"].endpoint) as ours,
    ):
        for line in ALIKE.strip().splitlines():
            assert refusal(ours, line) == refusal(theirs, line), line
        for calls, code in ((theirs, "UNKNOWN"), (ours, "FAILED_PRECONDITION")):
            (me,) = calls.ask("Cluster/MemberList").members
            # Both messages are equal. We use the code that etcd declares for it, but etcd 3.4 sends another one.
            words = "etcdserver: re-configuration failed due to not enough started members"
            assert refusal(calls, f"Cluster/MemberRemove ID: {me.ID}") == (code, words)
            for line, words in (
                (f"Cluster/MemberPromote ID: {me.ID}", "etcdserver: can only promote a learner member"),
                (f"Cluster/MemberAdd peerURLs: '{me.peerURLs[0]}'", "etcdserver: Peer URLs already exists"),
            ):
                assert refusal(calls, line) == ("FAILED_PRECONDITION", words)
            calls.ask(f"Maintenance/MoveLeader targetID: {me.ID}")
