"""The members: their status, changes, and moving the leadership."""

import asyncio

import pytest

from paxos_rsm.client import AsyncClient, Member
from paxos_rsm.client.cluster.members import add_member, ask_members, change_member, find_member, move_leader
from paxos_rsm.client.transport.calls import Calls
from paxos_rsm.errors import InvalidArgument, Unavailable
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.v1 import admin_pb2, maintenance_pb2
from paxos_rsm.v1 import cluster_pb2 as pb
from tests.stage import simulated, staged_cluster
from tests.unit.client.calls import LONG_S
from tests.unit.testing.world.worlds import play

pytestmark = simulated

LEADER = pb.ClusterMember(ID=1, name="n1", peerURLs=["http://127.0.0.2:1"], clientURLs=["http://127.0.0.2:2"])
NEW = pb.ClusterMember(ID=9, peerURLs=["http://127.0.0.3:1"], isLearner=True)


# ---- status ------------------------------------------------------------------------------------------------


def member(number, *urls):
    """Returns the entry of member ``n<number>`` with these client URLs."""
    return admin_pb2.MemberStatus(member_id=number, name=f"n{number}", client_urls=urls)


@pytest.mark.slow
async def test_a_member_that_is_down_is_listed_last_with_its_error():
    async with staged_cluster() as stages:
        await stages[1].crash()
        for asked in ([0], [0, 1], [0, 1, 2], [2, 1, 0]):
            rows = await ask_members([stages[n].endpoint for n in asked], LONG_S)
            expected = [(stages[n].config.name, stages[n].config.member_id) for n in (0, 2, 1)]
            assert [(row.name, row.member_id) for row in rows] == expected, asked
            silent = rows[-1]
            assert silent.error.startswith("UNAVAILABLE")
            assert (silent.endpoint, silent.role) == (stages[1].endpoint, "")


@pytest.mark.slow
async def test_a_status_request_that_times_out_is_reported_as_an_error(server):
    server.says("Status", None)  # never answers
    rows = await ask_members([server.endpoint], 0.2)
    assert rows[0].error == "no answer within 0.2 s"


async def test_a_member_at_two_addresses_is_one_row(start_server):
    one, two = await start_server(), await start_server()
    await two.stop()
    members = [
        member(n, f"http://{tap.endpoint}", f"http://localhost:{tap.port}") for n, tap in ((1, one), (2, two))
    ]
    one.says("Status", status(1, members=members))
    rows = await ask_members([one.endpoint, f"localhost:{one.port}"], LONG_S)
    assert [(row.name, bool(row.error)) for row in rows] == [("n1", False), ("n2", True)]
    assert rows[0].endpoint == one.endpoint


async def test_a_member_that_cannot_be_asked_is_listed_too(server):
    members = [member(1, f"http://{server.endpoint}"), member(2), member(3, "https://127.0.0.1:2379")]
    server.says("Status", status(1, members=members))
    rows = await ask_members([server.endpoint], LONG_S)
    assert [(row.name, row.endpoint) for row in rows] == [("n1", server.endpoint), ("n2", ""), ("n3", "")]
    assert all("no client URL" in row.error for row in rows[1:])


async def test_an_undecodable_status_is_reported_as_an_error(server):
    server.says("Status", b"\xff\xff")
    rows = await ask_members([server.endpoint], LONG_S)
    assert "no paxos_rsm server" in rows[0].error


# ---- changes ---------------------------------------------------------------------------------------------

LOST = (StatusCode.UNAVAILABLE, "etcdserver: request timed out")
EXISTS = (StatusCode.FAILED_PRECONDITION, "etcdserver: Peer URLs already exists")
GONE = (StatusCode.NOT_FOUND, "etcdserver: member not found")
VOTES = (StatusCode.FAILED_PRECONDITION, "etcdserver: can only promote a learner member")

CHANGES = {
    "MemberRemove": ({}, GONE),
    "MemberPromote": ({}, VOTES),
    "MemberUpdate": ({"peerURLs": ["http://127.0.0.3:1"]}, GONE),
}


async def test_a_retried_change_succeeds_if_its_first_attempt_took_effect(server):
    """Each first attempt times out, and the retry is refused because the change is already there."""
    server.says("MemberList", pb.MemberListResponse(members=[LEADER, NEW]))
    server.says("MemberAdd", LOST, EXISTS)
    calls = Calls([server.endpoint])
    added = await add_member(calls, "http://127.0.0.3:1/", False, LONG_S)
    assert added.member == NEW
    assert list(added.members) == [LEADER, NEW]
    for method in ("MemberRemove", "MemberPromote"):
        server.says(method, LOST, CHANGES[method][1])
        assert len((await change_member(calls, 7, method, LONG_S)).members) == 2


async def test_a_refusal_is_raised_unless_a_lost_attempt_explains_it(server):
    server.says("MemberList", pb.MemberListResponse(members=[LEADER]))
    calls = Calls([server.endpoint])
    # The second time, somebody else has taken the address meanwhile.
    for answers in ([EXISTS], [LOST, EXISTS]):
        server.says("MemberAdd", *answers)
        with pytest.raises(InvalidArgument, match="already exists"):
            await add_member(calls, "http://127.0.0.3:1", False, LONG_S)
    for method, (fields, refusal) in CHANGES.items():
        # An update can be repeated safely, so its refusal is reported even after a lost response.
        server.says(method, *([LOST, refusal] if method == "MemberUpdate" else [refusal]))
        with pytest.raises(InvalidArgument, match=refusal[1]):
            await change_member(calls, 7, method, LONG_S, **fields)


async def test_members_are_found_by_name(server):
    server.says("MemberList", pb.MemberListResponse(members=[LEADER, NEW]))
    calls = Calls([server.endpoint])
    assert await find_member(calls, "n1", LONG_S) == 1
    assert await find_member(calls, 77, LONG_S) == 77  # an ID is not looked up
    for nobody in ("n2", ""):
        with pytest.raises(InvalidArgument, match="there are 9, n1"):
            await find_member(calls, nobody, LONG_S)


# ---- leadership --------------------------------------------------------------------------------------------


def status(number, role="follower", **more):
    """Returns the Status response of member ``n<number>``."""
    return admin_pb2.StatusResponse(member_id=number, name=f"n{number}", role=role, **more)


async def move(servers, to=None, timeout_s=LONG_S):
    """Moves the leadership through these servers, to the member ``to`` if there is one."""
    return await move_leader([server.endpoint for server in servers], to, timeout_s)


@pytest.mark.slow
async def test_move_leader_targets_the_named_member_or_the_most_current_voter(start_server):
    servers = [await start_server() for _ in range(4)]
    servers[0].says("Status", status(1, "leader", decided_slot=9))
    servers[1].says("Status", status(2, decided_slot=7))
    servers[2].says("Status", status(3, decided_slot=8))
    servers[3].says("Status", status(4, decided_slot=9, learner=True))
    servers[0].says("MoveLeader", maintenance_pb2.MoveLeaderResponse())
    for to, target in ((None, 3), ("n2", 2), (2, 2), (99, 99)):
        done = await move(servers, to)
        assert (done.before, done.after) == (1, target)
        assert servers[0].received[-1] == maintenance_pb2.MoveLeaderRequest(targetID=target)
    servers[1].says("Status", status(2, decided_slot=7, applied_slot=7))
    servers[2].says("Status", status(3, decided_slot=8, applied_slot=3))
    assert (await move(servers, None)).after == 2


async def test_move_leader_retries_at_the_new_leader(start_server):
    """Between the first and the second status request, the leadership passes from n1 to n2."""
    one, two = await start_server(), await start_server()
    one.says("Status", status(1, "leader"), status(1))
    two.says("Status", status(2), status(2, "leader"))
    one.says("MoveLeader", (StatusCode.FAILED_PRECONDITION, "etcdserver: not leader"))
    two.says("MoveLeader", maintenance_pb2.MoveLeaderResponse())
    done = await move([one, two], "n1")
    assert (done.before, done.after) == (2, 1)


async def test_move_leader_reports_why_it_cannot_move(start_server):
    one, two = await start_server(), await start_server()
    one.says("Status", status(1, "leader"))
    two.says("Status", status(2, learner=True))
    one.says("MoveLeader", (StatusCode.FAILED_PRECONDITION, "etcdserver: bad leader transferee"))

    # The only other member is a learner.
    with pytest.raises(InvalidArgument, match="no other voter answers, so n1 keeps"):
        await move([one, two])

    with pytest.raises(InvalidArgument, match="no member 'n3'; there are n1, n2"):
        await move([one, two], "n3")

    # The leader's errors are passed on.
    with pytest.raises(InvalidArgument, match="bad leader transferee"):
        await move([one, two], 2)
    one.says(
        "MoveLeader", (StatusCode.UNAVAILABLE, "etcdserver: request timed out, leader transfer took too long")
    )
    with pytest.raises(Unavailable, match="took too long"):
        await move([one, two], 2)

    # There is no leader.
    one.says("Status", status(1, "candidate"))
    with pytest.raises(Unavailable, match=r"found no leader within 0\.2 s"):
        await move([one, two], 2, 0.2)


async def test_membership_calls_send_their_requests_and_update_the_endpoints(server):
    two = pb.ClusterMember(
        ID=2, name="n2", peerURLs=["http://127.0.0.3:1"], clientURLs=["http://127.0.0.3:2"]
    )
    server.says("MemberList", pb.MemberListResponse(members=[LEADER, two]))
    server.says("MemberAdd", pb.MemberAddResponse(member=NEW, members=[LEADER, NEW, two]))
    server.says("MemberRemove", pb.MemberRemoveResponse(members=[two]))
    server.says("MemberUpdate", pb.MemberUpdateResponse(members=[LEADER, two]))
    server.says("MemberPromote", pb.MemberPromoteResponse(members=[LEADER, two]))
    server.says("Status", status(1, "leader"))
    server.says("MoveLeader", maintenance_pb2.MoveLeaderResponse())
    kv = AsyncClient([server.endpoint], timeout_s=LONG_S)
    configured = server.endpoint

    # The client adopts the client URLs of each response, and keeps the configured endpoint.
    assert await kv.member_add("http://127.0.0.3:1") == Member(9, "", ("http://127.0.0.3:1",), (), True)
    assert list(kv.endpoints) == ["127.0.0.2:2", "127.0.0.3:2", configured]
    assert [each.name for each in await kv.member_remove("n1")] == ["n2"]
    assert list(kv.endpoints) == ["127.0.0.3:2", configured]
    kv._core.calls.ring.replace([configured])  # the other endpoints have no server
    assert [each.id for each in await kv.member_update("n2", "http://127.0.0.4:1")] == [1, 2]
    kv._core.calls.ring.replace([configured])
    assert [each.id for each in await kv.member_promote(2)] == [1, 2]
    assert await kv.move_leader(2) == 2

    # Names were resolved to IDs in the requests.
    await kv.close()
    assert [
        each
        for each in server.received
        if not isinstance(each, admin_pb2.StatusRequest | pb.MemberListRequest)
    ] == [
        pb.MemberAddRequest(peerURLs=["http://127.0.0.3:1"]),
        pb.MemberRemoveRequest(ID=1),
        pb.MemberUpdateRequest(ID=2, peerURLs=["http://127.0.0.4:1"]),
        pb.MemberPromoteRequest(ID=2),
        maintenance_pb2.MoveLeaderRequest(targetID=2),
    ]


@pytest.mark.slow
def test_move_leader_waits_for_a_member_that_has_just_started():
    async def story(world):
        cluster = await world.cluster()
        async with cluster.client() as kv:
            await kv.move_leader("n1")
            member_id = next(
                row.member_id for row in await ask_members(cluster.endpoints, 1) if row.name == "n2"
            )
            cluster["n2"].kill()
            await kv.put("k")
            await world.sleep(2)
            asyncio.get_running_loop().call_later(0.1, cluster["n2"].start)
            assert await kv.move_leader(member_id) == member_id

    play(story)
