"""Members are added and removed while clients write. Nothing is lost, and a removed server stops and says why."""

import asyncio

import pytest

from paxos_rsm import Client
from paxos_rsm.errors import InvalidArgument
from paxos_rsm.testing.local.ports import PortHolder
from tests.integration.clients import check_written, writer
from tests.integration.load import Load
from tests.integration.processes import check_one_sentence, ended_server
from tests.integration.transports import on_both_transports
from tests.integration.waiting import TIMEOUT_S, eventually, status_of

pytestmark = on_both_transports


def all_vote(kv):
    """Whether no member is a learner."""
    return not any(each.learner for each in kv.members())


def knows_three_voters(server):
    status = status_of(server)
    return status is not None and [each.learner for each in status.members] == [False] * 3


@pytest.fixture(scope="module")
def cluster(new_shared_cluster):
    """One server, until the first test adds two."""
    cluster = new_shared_cluster(1)
    cluster.start()
    return cluster


def test_one_server_becomes_three(cluster):
    for name in ("n2", "n3"):
        cluster.add(name)
    with (
        Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv,
        Load(writer("growing", cluster.endpoints)) as load,
    ):
        # A learner has no vote, so the other server is a quorum while the learner is down.
        learner = kv.member_add(cluster["n2"].peer_url, learner=True)
        load.wait_for(2)

        def promoted():
            try:
                kv.member_promote(learner.id)
            except InvalidArgument:  # the learner has not caught up yet
                return False
            return True

        assert not promoted()
        cluster["n2"].start()
        eventually(promoted, "learner that has caught up")

        # A member that is added as a voter is promoted automatically.
        kv.member_add(cluster["n3"].peer_url)
        cluster["n3"].start()
        eventually(lambda: all(map(knows_three_voters, cluster)), "third voter")

        # Three members survive the loss of one, once the other two know that both of them vote.
        cluster["n1"].kill()
        load.wait_for(2)
        cluster["n1"].start()
        cluster.wait_for_leader(TIMEOUT_S, everyone=True)
    for server in cluster:
        asyncio.run(check_written(server.endpoint, {"growing": load.of("growing")}))


def test_a_member_moves_to_other_addresses(cluster):
    leader = cluster.wait_for_leader()
    name = next(each for each in cluster.names if each != leader)
    moved = cluster[name]
    with PortHolder() as ports, Client(cluster[leader].endpoint, timeout_s=TIMEOUT_S) as kv:
        before = moved.peer_url
        moved.terminate()
        moved.close()  # the test cluster uses the new address from now on
        moved.client_port, moved.peer_port = ports.take(2)
        listed = kv.member_update(name, moved.peer_url)
        assert [each.peer_urls for each in listed if each.name == name] == [(moved.peer_url,)]
        flags = [flag.replace(before, moved.peer_url) for flag in moved.flags]
        flags[flags.index("--listen-client-urls") + 1] = f"http://{moved.endpoint}"
        moved.flags = [*flags, "--initial-cluster-state", "existing"]
        moved.start()
        cluster.wait_until(lambda: cluster.leader(everyone=True), "leader that all follow", TIMEOUT_S)

        def found():
            urls = {each.name: each.client_urls for each in kv.members()}
            return urls[name] == (f"http://{moved.endpoint}",)

        eventually(found, "its new address among those for clients")
        kv.put("a", "1")
    with Client(moved.endpoint, timeout_s=TIMEOUT_S) as kv:
        assert kv.get("a").value == b"1"
    # After a restart, other members find the new address in the log, whatever their flags say.
    other = next(each for each in cluster if each.name not in (name, leader))
    other.restart()
    cluster.wait_until(lambda: cluster.leader(everyone=True), "leader that all follow", TIMEOUT_S)
    eventually(lambda: all(each.connected for each in other.status().members), "connections to all")


def test_removed_and_wiped_servers_stop_and_say_what_to_do(new_cluster):
    cluster = new_cluster(4)
    cluster.start()
    leader = cluster.wait_for_leader()
    removed, wiped = [server for server in cluster if server.name != leader][:2]
    with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
        kv.put("a", "1")

        # A removed server stops, also after a restart.
        kv.member_remove(removed.name)
        assert "was removed from the cluster" in check_one_sentence(ended_server(removed))
        assert removed.wait(TIMEOUT_S) == 1  # a replaced member rejoins by this restart
        before = removed.log()
        removed.start()
        assert "was removed from the cluster" in check_one_sentence(ended_server(removed, before))
        assert removed.wait(TIMEOUT_S) == 128  # the unit leaves it stopped

        # A server that has lost its data is refused.
        wiped.kill()
        wiped.wipe()
        before = wiped.log()
        wiped.start()
        reported = check_one_sentence(ended_server(wiped, before))
        assert "the directory was wiped or replaced" in reported.casefold()
        assert f"paxos-rsm member replace {wiped.name}" in reported
        # The two steps that etcd's users know work, too.
        kv.member_remove(wiped.name)
        kv.member_add(wiped.peer_url)
        wiped.wipe()
        wiped.flags += ["--initial-cluster-state", "existing"]
        wiped.start()
        eventually(lambda: all_vote(kv), "voter")
        assert kv.get("a").value == b"1"
