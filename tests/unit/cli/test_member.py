import pytest

from paxos_rsm._proto import cluster_pb2 as pb
from paxos_rsm._proto.maintenance_pb2 import MoveLeaderRequest
from paxos_rsm.cli.member import WHAT_TO_DO, member_ref
from paxos_rsm.errors import InvalidArgument
from paxos_rsm.server.etcd.cluster_service import REFUSALS
from tests.unit.cli.fake_servers import Member, serving
from tests.unit.cli.helpers import refused, run, shown


def test_list_by_way_of_any():
    members = [Member(1), Member(255)]
    with serving(*members):
        result = run("member", "list", "--endpoints", members[1].endpoint)
        assert result.stdout == (
            f"1, started, n1, , http://{members[0].endpoint}, false\n"
            f"ff, started, n255, , http://{members[1].endpoint}, false\n"
        )
        answer = shown("member", "list", "--endpoints", members[0].endpoint)
        assert [member["ID"] for member in answer["members"]] == [1, 255]


def test_add_prints_what_to_start_the_server_with():
    with serving(one := Member(1)):
        result = run("member", "add", "n4", "--peer-urls", "http://b:2380", "--endpoints", one.endpoint)
        assert result.stdout == (
            "Member              abc added to cluster                9\n"
            "\n"
            'PAXOS_RSM_NAME="n4"\n'
            'PAXOS_RSM_INITIAL_CLUSTER="n1=http://a:2380,n4=http://b:2380"\n'
            'PAXOS_RSM_INITIAL_ADVERTISE_PEER_URLS="http://b:2380"\n'
            'PAXOS_RSM_INITIAL_CLUSTER_STATE="existing"\n'
        )
        result = run(
            "member", "add", "n4", "--peer-urls", "http://b:2380", "--learner", "--endpoints", one.endpoint
        )
        assert result.stdout.startswith("Member              abc added as learner to cluster")
        assert one.asked == [
            pb.MemberAddRequest(peerURLs=["http://b:2380"]),
            pb.MemberAddRequest(peerURLs=["http://b:2380"], isLearner=True),
        ]
        add = ("member", "add", "n4", "--peer-urls", "http://b:2380", "--endpoints", one.endpoint)
        assert shown(*add)["members"][0]["name"] == "n1"
        assert f'"ID" : {0xABC}\n' in run(*add, "-w", "fields").stdout, "only the new member"
        assert "is learner" in run(*add, "-w", "table").stdout


def test_a_refusal_is_one_line_that_says_what_to_do():
    with serving(one := Member(1)):
        at = ("--endpoints", one.endpoint)
        said = "Error: etcdserver: given member URLs are invalid (give one address, such as http://"
        assert refused("member", "add", "n4", "--peer-urls", "b:2380", *at, code=1).startswith(said)
        said = "Error: etcdserver: member not found (`paxos-rsm member list` prints"
        assert refused("member", "remove", "7", *at, code=1).startswith(said)
        assert "there is no member 'n7'" in refused("member", "remove", "n7", *at, code=1)
        refused("member", "add", "n4", *at)
        # Otherwise the printed settings would have two addresses for one name, and the server could never join.
        one.asked.clear()
        add = ("member", "add", "--peer-urls", "http://b:2380", *at, "--")
        assert "'n=4' cannot be a name" in refused(*add, "n=4")
        sentence = refused(*add, "n1", code=1)
        assert "member n1 already exists, with ID 1 at" in sentence
        assert "`paxos-rsm member replace n1`" in sentence
        clients = f"http://{one.endpoint}"
        sentence = refused("member", "add", "n4", "--peer-urls", clients, *at, code=1)
        assert f"at {clients}, member n1 serves clients: give the new server's peer URL" in sentence
        assert one.asked == []


def test_every_refusal_of_the_servers_is_explained():
    said = {words for _, words in REFUSALS.values()}
    assert set(WHAT_TO_DO) == said - {"etcdserver: member ID already exist"}


def test_members_are_named_by_name_or_number():
    with serving(one := Member(1), Member(255)):
        for which in ("n255", "ff", "FF", "255"):
            for change, how in (
                (("remove", which), "removed from"),
                (("update", which, "--peer-urls", "http://c:1"), "updated in"),
                (("promote", which), "promoted in"),
            ):
                result = run("member", *change, "--endpoints", one.endpoint)
                assert result.stdout == f"Member               ff {how} cluster                9\n"
            assert one.asked[-3:] == [
                pb.MemberRemoveRequest(ID=255),
                pb.MemberUpdateRequest(ID=255, peerURLs=["http://c:1"]),
                pb.MemberPromoteRequest(ID=255),
            ]


def test_a_name_comes_before_a_number():
    members = [("ab", 1), ("", 2), ("n3", 0xAB)]
    assert member_ref(members, "ab") == 1
    assert member_ref(members, "0xab") == 0xAB
    assert member_ref(members, "171") == 0xAB
    assert member_ref([*members, ("", 0x171)], "171") == 0x171
    assert member_ref(members, "99") == 0x99
    for nobody in ("", "xyz", "-1", "1" * 17):
        with pytest.raises(InvalidArgument, match="as `member list` prints it"):
            member_ref(members, nobody)


def test_leadership_moves_by_way_of_any_server():
    leader, other = Member(1), Member(255)
    with serving(leader, other):
        for which in ((), ("n255",), ("ff",)):
            result = run("move-leader", *which, "--endpoints", other.endpoint)
            assert result.stdout == "Leadership transferred from 1 to ff\n"
        assert (leader.asked, other.asked) == ([MoveLeaderRequest(targetID=255)] * 3, [])
        command = ("move-leader", "--endpoints", leader.endpoint)
        assert shown(*command)["header"]["member_id"] == 1
        assert '"RaftTerm" : 3' in run(*command, "-w", "fields").stdout
    with serving(leader := Member(1)):
        command = ("move-leader", "--endpoints", leader.endpoint)
        assert "no other voter answers" in refused(*command, code=1)
        refused(*command, "n9", code=1)
