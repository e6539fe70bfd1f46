"""etcd's Go client spreads its calls over all endpoints that accept a connection."""

import pytest

from paxos_rsm.testing.local.cluster import LocalCluster


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(3, proxied=True, options={"election-timeout": 3000}) as cluster:
        yield cluster


def test_etcdctl_writes_while_a_restarted_member_cannot_reach_its_peers(cluster, etcdctl):
    leader = cluster[cluster.wait_for_leader(everyone=True)]
    member = next(server for server in cluster if server is not leader)
    member.terminate()
    cluster.links.isolate(member.name)
    member.start()
    cluster.wait_until(lambda: cluster.statuses().get(member.name), "status of the restarted member")
    for first, second in [(member, leader), (leader, member)] * 5:
        etcdctl.at(first.endpoint, second.endpoint)("--command-timeout=60s", "put", "key", "value")
    assert etcdctl.at(leader.endpoint).json("get", "key")["kvs"][0]["version"] == 10
