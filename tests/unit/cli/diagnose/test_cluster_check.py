"""The problems that ``doctor`` finds in a cluster. ``server(n)`` builds the report of a healthy server.

``tap.says`` sets the response of a server to a method.
"""

import asyncio
import time

import pytest

from paxos_rsm._version import __version__
from paxos_rsm.cli.diagnose.cluster_check import ask_cluster, other_version
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.server.monitoring.problems.comparison import differences
from paxos_rsm.v1 import admin_pb2 as pb
from tests.unit.server.monitoring.reports import refusing, server

NOBODY = "127.0.0.1:1"


def recorded(*servers, deaf=()):
    """Adds the member list to each server's report. A pair (a, b) in ``deaf`` means that a is not connected to b."""
    for each in servers:
        each.status.version = each.status.version or "1.0"
        for other in servers:
            each.status.members.add(
                member_id=other.status.member_id,
                name=other.status.name,
                peer_url=f"http://{other.status.name}.example:2380",
                connected=(each.status.name, other.status.name) not in deaf,
                joined=True,
            )
    return servers


def texts(problems):
    """Returns the text of each problem."""
    return [each.text for each in problems]


def test_identical_connected_servers_have_no_problems():
    assert not list(differences(recorded(server(1), server(2), server(3))))
    for count in (1, 3):  # two voters are a problem: both are needed
        servers = [server(number + 1, voters=count) for number in range(count)]
        assert not list(differences(recorded(*servers)))


def test_a_link_that_is_cut_in_one_direction():
    [problem] = differences(recorded(server(1), server(2), server(3), deaf={("n1", "n2")}))
    assert problem.text == "n1 does not hear n2, although both run"
    assert "http://n2.example:2380" in problem.remedy
    silent = pb.ServerOverview(status=pb.StatusResponse(name="n3", member_id=3), error="connection refused")
    deaf = {("n1", "n3"), ("n2", "n3")}
    assert not list(differences(recorded(server(1), server(2), silent, deaf=deaf))), "n3 is down"


def test_the_network_is_not_blamed_for_a_fork_or_a_missing_state():
    """n1 and n3 are not connected. A forked log at n1 explains both directions, a missing state at n3 only one."""
    deaf = {("n1", "n3"), ("n3", "n1")}
    assert not list(differences(recorded(refusing("CAUSE_FORKED"), server(2), server(3), deaf=deaf)))
    waiting = server(3, applied=0)
    waiting.status.compacted_slot = 39
    assert texts(differences(recorded(server(1), server(2), waiting, deaf=deaf))) == [
        "n3 does not hear n1, although both run"
    ]


def test_versions_that_differ_and_two_voters():
    old = server(1, voters=2)
    old.status.version = "0.9"
    assert texts(differences(recorded(old, server(2, voters=2)))) == [
        "the servers run different versions (n1: 0.9; n2: 1.0)",
        "the cluster has two voters, so it stops when either of them fails",
    ]


def test_a_machine_with_another_version_than_all_servers():
    servers = recorded(server(1), server(2))
    assert texts(other_version(servers)) == [
        f"this machine has version {__version__}, and the servers run 1.0"
    ]
    servers[0].status.version = __version__
    assert not list(other_version(servers))


def test_versions_are_listed_in_the_order_of_their_numbers():
    servers = recorded(server(1), server(2), server(3))
    for each, version in zip(servers, ("0.10.0", "0.9.0.post20270103+g1a", "0.9.0"), strict=True):
        each.status.version = version
    assert "n3: 0.9.0; n2: 0.9.0.post20270103+g1a; n1: 0.10.0" in texts(differences(servers))[0]
    servers[0].status.version = "0.100.0"  # not the version of this machine
    servers[2].status.version = "0.8.0"
    assert "0.8.0, 0.9.0.post20270103+g1a, 0.100.0" in texts(other_version(servers))[0]


# ---- servers that answer in part -------------------------------------------------------------------------


@pytest.fixture
def asked(start):
    """Returns a function that runs the cluster check and returns its problems.

    It starts one server for each argument, which answers Overview with it. ``more`` adds endpoints.
    """

    def asked(*answers, more=()):
        stages[:] = stages or start(len(answers))
        for stage, answer in zip(stages, answers, strict=True):
            stage.tap.says("Overview", answer)
        endpoints = [stage.endpoint for stage in stages]
        return asyncio.run(ask_cluster([*endpoints, *more], 10)).problems

    stages = []
    return asked


def test_the_overview_with_the_most_reachable_members_is_used(asked):
    cut_off = pb.OverviewResponse(
        servers=[pb.ServerOverview(status=pb.StatusResponse(name="n2"), error="connection refused")],
        problems=[pb.Problem(text="n2 does not answer")],
    )
    informed = pb.OverviewResponse(servers=recorded(server(1), server(2), server(3)))
    assert asked(cut_off, informed) == []


def test_a_dead_endpoint_is_reported_unless_it_belongs_to_a_member_known_to_be_down(asked):
    silent = pb.ServerOverview(status=pb.StatusResponse(name="n2", member_id=2), error="connection refused")
    servers = recorded(server(1), silent, server(3))
    assert texts(asked(pb.OverviewResponse(servers=servers), more=[NOBODY])) == [
        f"{NOBODY} does not answer this machine: connection refused"
    ]

    # Now the endpoint is the client URL of n2, which is down.
    for each in servers[0].status.members:
        each.client_urls.extend([f"http://{NOBODY}"] if each.name == "n2" else [])
    assert asked(pb.OverviewResponse(servers=servers), more=[NOBODY]) == []


def test_a_local_clock_that_differs_from_the_servers_is_reported(asked, monkeypatch):
    now_ms = time.time_ns() // 1_000_000
    monkeypatch.setattr("paxos_rsm.cli.diagnose.cluster_check._now_ms", lambda: now_ms)
    late = server(1, at_ms=now_ms - 100_000)
    [problem] = asked(pb.OverviewResponse(asked="n1", servers=[late]))
    assert problem.alert == "PaxosClocksDiffer"
    assert "this machine differs by 100 s from that of n1" in problem.text


def test_without_a_user_the_report_names_dead_endpoints_and_the_refusal(asked):
    refusal = StatusCode.INVALID_ARGUMENT, "etcdserver: user name is empty"
    assert texts(asked(refusal, more=[NOBODY])) == [
        f"{NOBODY} does not answer: connection refused",
        "the servers refuse to tell everything: etcdserver: user name is empty; the cluster has access control, so "
        "give --user or a certificate",
    ]


async def test_no_server_at_all():
    report = await ask_cluster([NOBODY], 10)
    assert not report.overview.servers
    assert texts(report.problems) == [f"no server answers ({NOBODY}: connection refused)"]
    assert report.problems[0].critical


def test_a_member_that_only_the_doctor_reaches_is_cut_off_and_not_down(asked):
    deaf = {("n1", "n3"), ("n2", "n3"), ("n3", "n1"), ("n3", "n2")}
    first, second, third = recorded(server(1), server(2), server(3, leader=""), deaf=deaf)
    silent = pb.ServerOverview(status=pb.StatusResponse(name="n3", member_id=3), error="no response")
    found = asked(pb.OverviewResponse(servers=[first, second, silent]), pb.OverviewResponse(servers=[third]))
    assert found[0].text == "n3 has no leader, so it serves no writes"
    assert all("network" in each.remedy for each in found)


def test_the_clock_check_ignores_a_dead_member_with_the_same_name(asked):
    """A replaced member and its substitute are both named n2.

    The dead one reports no time, which would look like 1970.
    """
    replaced = pb.ServerOverview(status=pb.StatusResponse(name="n2", member_id=9), error="no connection")
    starting = server(2, at_ms=time.time_ns() // 1_000_000 + 60_000)
    found = asked(pb.OverviewResponse(asked="n2", servers=[starting, replaced]))
    clocks = [int(each.text.split()[7]) for each in found]  # the seconds in the message
    assert all(seconds < 3_600 for seconds in clocks), "only the substitute's own clock counts"
