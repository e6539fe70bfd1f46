"""Which clusters a client follows. integration/storage/test_restored_cluster.py has real restores."""

import pytest

from paxos_rsm.client.transport import own_cluster
from paxos_rsm.client.transport.own_cluster import OwnCluster
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.v1 import session_pb2 as pb

A, B, C, FOREIGN = 10, 11, 12, 99
DOWN = RpcError(StatusCode.UNAVAILABLE, "no connection")


def server(cluster_id, *ancestors, members=(1,)):
    """Returns the ping response of a cluster that was restored from ``ancestors``, the latest first."""
    return pb.ReadResults(
        cluster_id=cluster_id, ancestors=ancestors, incarnations=members if ancestors else ()
    )


@pytest.mark.parametrize(
    ("own", "met", "other", "outcome"),
    [
        (server(A), server(B, A), DOWN, "follows"),
        (server(A), server(C, B, A), server(FOREIGN), "follows"),
        (server(C, B, 7, A), server(B, A, members=(8,)), DOWN, "follows"),
        (server(B, A), server(C, A, members=(2,)), DOWN, "follows"),
        (server(A), server(B, A), server(A), "waits"),
        (server(A), server(B, A, members=()), DOWN, "waits"),
        (server(A), DOWN, DOWN, "waits"),
        (server(A), server(FOREIGN), DOWN, "refuses"),
        (server(B, A), server(C, FOREIGN, members=(2,)), DOWN, "refuses"),
        (server(B, A), server(A), DOWN, "refuses"),
        (server(C, B, 7, A), server(B, A, members=(6, 7)), DOWN, "refuses"),
        (server(A), RpcError(StatusCode.UNIMPLEMENTED, "an etcd"), DOWN, "refuses"),
    ],
)
async def test_a_client_follows_only_a_successor_that_has_replaced_its_cluster(
    monkeypatch, own, met, other, outcome
):
    """The client belongs to ``own`` and meets the server ``met``. ``other`` is its second endpoint."""

    async def ping(endpoint):
        answer = {"met": met, "other": other}[endpoint]
        if isinstance(answer, RpcError):
            raise answer
        return answer

    monkeypatch.setattr(own_cluster, "_ping", ping)
    cluster = OwnCluster()
    cluster.refusal(own.cluster_id)
    cluster.take_ping(own)
    assert await cluster.is_successor("met", ["met", "other"]) == (outcome != "refuses")
    assert (cluster.id, cluster.replacements) == (
        (met.cluster_id, 1) if outcome == "follows" else (own.cluster_id, 0)
    )


def founded(*members):
    """Returns the ping response of a cluster that began empty."""
    return pb.ReadResults(cluster_id=A, incarnations=members)


def test_a_cluster_that_began_empty_is_refused_until_the_data_is_back():
    cluster = OwnCluster()
    assert not cluster.take_ping(founded(1, 2, 3))
    for _ in range(2):
        assert "create a new client" in cluster.take_ping(founded(4, 5, 6))
    assert not cluster.take_ping(founded(1, 2, 3, 7))
    assert cluster.replacements == 0


def test_a_server_without_members_is_avoided_only_once_the_members_are_known():
    cluster = OwnCluster(A)
    assert not cluster.may_be_new(founded())
    cluster.take_ping(founded(1))
    assert cluster.may_be_new(founded())
    assert not cluster.may_be_new(founded(1))
    assert not cluster.may_be_new(server(B, A, members=()))


def test_only_new_members_show_a_second_restore_with_the_same_id():
    cluster = OwnCluster()
    for members in ((), (1, 2), (1, 2, 3), (1, 2), ()):
        cluster.take_ping(server(B, A, members=members))
    assert cluster.replacements == 0
    for _ in range(2):
        cluster.take_ping(server(B, A, members=(4, 5)))
    assert cluster.replacements == 1
