"""``paxos-rsm member`` and ``move-leader``.

``shown`` runs a command and returns its JSON output. ``refused`` runs a command that must exit with ``code``
(default: 128, bad usage), and returns its error.
"""

import asyncio
import json
from contextlib import AsyncExitStack

import pytest

from paxos_rsm.cli.admin.member import WHAT_TO_DO, _transfer_obstacle, find_member_id
from paxos_rsm.client.cluster.members import MemberStatus
from paxos_rsm.errors import InvalidArgument
from paxos_rsm.server.etcd.cluster_service import REFUSALS
from tests.stage import joining
from tests.unit.cli.helpers import refused, run, shown


@pytest.mark.slow
def test_list_shows_all_members_from_any_endpoint(start):
    members = start(2)
    assert sorted(run("member", "list", "--endpoints", members[1].endpoint).stdout.splitlines()) == sorted(
        f"{each.config.member_id:x}, started, {each.host.name}, http://{each.host.address}:2380, "
        f"http://{each.endpoint}, false"
        for each in members
    )
    listed = shown("member", "list")["members"]
    assert {each["ID"] for each in listed} == {each.config.member_id for each in members}


def test_add_prints_what_to_start_the_server_with(server):
    def added(*options):
        """Returns the output and the new member, and removes that member again."""
        output = run("member", "add", "n4", "--peer-urls", "http://b:2380", *options).stdout
        (new,) = (each for each in server.node.configuration.members if each.learner)
        assert run("member", "remove", f"{new.member_id:x}").exit_code == 0
        return output, new

    output, new = added()
    assert new.promote
    assert output == (
        f"Member {new.member_id:16x} added to cluster {server.config.cluster_id:16x}\n"
        "\n"
        'PAXOS_RSM_NAME="n4"\n'
        f'PAXOS_RSM_INITIAL_CLUSTER="{server.config.initial_cluster},n4=http://b:2380"\n'
        'PAXOS_RSM_INITIAL_ADVERTISE_PEER_URLS="http://b:2380"\n'
        'PAXOS_RSM_INITIAL_CLUSTER_STATE="existing"\n'
    )

    # A learner is not promoted automatically.
    output, new = added("--learner")
    assert not new.promote
    assert output.startswith(f"Member {new.member_id:16x} added as learner to cluster")

    # The other formats.
    assert "n1" in [each.get("name") for each in json.loads(added("-w", "json")[0])["members"]]
    output, new = added("-w", "fields")
    assert f'"ID" : {new.member_id}\n' in output
    assert "is learner" in added("-w", "table")[0]


def test_a_refusal_is_one_line_that_says_what_to_do(server):
    said = "Error: etcdserver: given member URLs are invalid (give one address, such as http://"
    assert refused("member", "add", "n4", "--peer-urls", "b:2380", code=1).startswith(said)
    said = "Error: etcdserver: member not found (`paxos-rsm member list` prints"
    assert refused("member", "remove", "7", code=1).startswith(said)
    assert "there is no member 'n7'" in refused("member", "remove", "n7", code=1)
    refused("member", "add", "n4")
    # Otherwise the printed settings would have two addresses for one name, and the server could never join.
    add = ("member", "add", "--peer-urls", "http://b:2380", "--")
    assert "'n=4' cannot be a name" in refused(*add, "n=4")
    message = refused(*add, "n1", code=1)
    assert f"member n1 already exists, with ID {server.config.member_id:x} at" in message
    assert "`paxos-rsm member replace n1`" in message
    clients = f"http://{server.endpoint}"
    message = refused("member", "add", "n4", "--peer-urls", clients, code=1)
    assert f"at {clients}, member n1 serves clients: give the new server's peer URL" in message
    assert len(server.node.configuration.members) == 1

    # A cluster of one has no other member that could lead.
    assert "no other voter answers" in refused("move-leader", code=1)
    refused("move-leader", "n9", code=1)


def test_every_refusal_of_the_servers_is_explained():
    """The command has advice for each error with which servers refuse a membership change, except for one."""
    said = {words for _, words in REFUSALS.values()}
    assert set(WHAT_TO_DO) == said - {"etcdserver: member ID already exist"}


def test_members_are_addressed_by_name_or_by_hexadecimal_or_decimal_id(server):
    def change(how, *line):
        """Runs ``member LINE`` and checks its message. Returns the member as the server now knows it."""
        message = f"Member {number:16x} {how} cluster {server.config.cluster_id:16x}\n"
        assert run("member", *line).output == message
        return server.node.configuration.by_member_id(number)

    running = AsyncExitStack()
    new = asyncio.run(running.enter_async_context(joining(server, learner=True)))
    number = new.config.member_id
    assert not change("promoted in", "promote", "n2").learner
    for which, host in ((f"{number:x}", "n2"), (f"{number:X}", new.host.address), (str(number), "n2")):
        url = f"http://{host}:2380"
        assert change("updated in", "update", which, "--peer-urls", url).peer_url == url
    assert change("removed from", "remove", "n2") is None
    asyncio.run(running.aclose())


def test_a_member_is_looked_up_by_name_then_by_hexadecimal_then_by_decimal_id():
    members = [("ab", 1), ("", 2), ("n3", 0xAB)]
    assert find_member_id(members, "ab") == 1
    assert find_member_id(members, "0xab") == 0xAB
    assert find_member_id(members, "171") == 0xAB  # 0xAB is 171
    assert find_member_id([*members, ("", 0x171)], "171") == 0x171
    assert find_member_id(members, "99") == 0x99
    for nobody in ("", "xyz", "-1", "1" * 17):
        with pytest.raises(InvalidArgument, match="as `member list` prints it"):
            find_member_id(members, nobody)


def test_move_leader_works_through_any_server_by_default_by_name_and_by_id(start):
    first, second = start(2)
    one, two = (f"{each.config.member_id:x}" for each in (first, second))
    for which, before, after in (((), one, two), (("n1",), two, one), ((two,), one, two)):
        result = run("move-leader", *which, "--endpoints", second.endpoint)
        assert result.stdout == f"Leadership transferred from {before} to {after}\n"
    assert shown("move-leader")["header"]["member_id"] == second.config.member_id
    assert '"RaftTerm" : ' in run("move-leader", "-w", "fields").stdout


@pytest.mark.slow
def test_move_leader_adds_the_cause_of_a_failure(start):
    _, second, third = start(3)
    asyncio.run(second.set_leader(False))
    assert "took too long (the successor did not win" in refused("move-leader", "n2", code=1)
    asyncio.run(third.crash())
    assert "took too long (n3 does not answer" in refused("move-leader", "n3", code=1)


@pytest.mark.parametrize("to", [2, None])
@pytest.mark.parametrize(("voters", "cause"), [(1, "n2 is not connected"), (2, "n2 is 5 slots behind")])
def test_a_running_successor_may_be_cut_off_or_behind(to, voters, cause):
    leader = MemberStatus("n1", 1, "", "leader", "n1", decided_slot=9)
    follower = MemberStatus("n2", 2, "", "follower", "n1", decided_slot=4, connected_voters=voters)
    assert cause in _transfer_obstacle([leader, follower], to)
