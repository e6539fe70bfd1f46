"""The overview as the client returns it."""

from types import SimpleNamespace

from paxos_rsm.client import Problem
from paxos_rsm.client.cluster.overview import BusyKey, ClientName, Place, QueueOverview, Step, ask_overview
from paxos_rsm.client.transport.calls import Calls
from paxos_rsm.errors import Unavailable
from paxos_rsm.v1 import admin_pb2 as pb

MEMBERS = [
    pb.MemberStatus(
        member_id=1, name="n1", peer_url="http://a:2", client_urls=["http://127.0.0.1:1"], connected=True
    ),
    pb.MemberStatus(member_id=2, name="n2", peer_url="http://b:2", client_urls=["http://127.0.0.1:2"]),
]
ANSWER = pb.OverviewResponse(
    asked="n1",
    servers=[
        pb.ServerOverview(
            status=pb.StatusResponse(name="n1", member_id=1, role="leader", members=MEMBERS),
            samples=pb.Samples(at_ms=[5, 10], writes_per_s=[0, 1.5]),
            divergent=[2],
            slow_requests=[
                pb.SlowRequest(method="KV/Put", steps=[pb.SlowRequest.Step(name="disk", took_us=9)])
            ],
            busy_keys=[pb.BusyKey(key=b"hot", writes_per_s=9, client=pb.Client(address="c:1", user="ann"))],
        ),
        pb.ServerOverview(status=pb.StatusResponse(name="n2", member_id=2), error="connection refused"),
    ],
    problems=[pb.Problem(alert="PaxosMemberDown", member="n2", text="n2 is down", remedy="start it")],
    queues=[pb.Queue(name=b"lock", places=[pb.Place(lease=3, revision=4, value=b"host")], waiting=2)],
)


async def test_all_members_are_reported_and_their_addresses_learned():
    """The fake server returns ANSWER. Its fields must appear in the client's result types."""
    learned = []

    async def ask(*_):
        return ANSWER

    endpoints = ("127.0.0.1:1",)
    overview = await ask_overview(SimpleNamespace(ask=ask, ring=endpoints), endpoints, learned.extend, 5)
    assert [member.client_urls for member in learned] == [("http://127.0.0.1:1",), ("http://127.0.0.1:2",)]
    one, two = overview.servers
    assert (one.status.name, one.status.endpoint, one.hears, one.divergent) == (
        "n1",
        "127.0.0.1:1",
        ("n1",),
        (2,),
    )
    assert one.samples.writes_per_s == (0, 1.5)
    assert one.slow_requests[0].steps == (Step("disk", 9),)
    assert one.busy_keys == (BusyKey(b"hot", 9, 0, ClientName("c:1", "ann")),)
    assert (two.status.error, two.status.endpoint) == ("connection refused", "127.0.0.1:2")
    assert overview.problems == (Problem("PaxosMemberDown", False, "n2", "n2 is down", "start it"),)
    assert overview.queues == (QueueOverview(b"lock", (Place(3, 4, b"host"),), 2),)


async def test_the_overview_of_a_cut_off_server_is_used_only_if_no_other_answers():
    cut_off, other = pb.OverviewResponse(asked="n1"), pb.OverviewResponse(asked="n2")
    cut_off.servers.add().status.name = "n1"
    cut_off.servers.add(error="no response")
    for name in ("n2", "n3"):
        other.servers.add(status=pb.StatusResponse(name=name, leader="n2"))
    for answers in ([cut_off, other], [cut_off, Unavailable("no server answers")]):
        left, expected = answers.copy(), "n2" if other in answers else "n1"

        async def ask(*_, left=left):
            answer = left.pop(0)
            if isinstance(answer, Unavailable):
                raise answer
            return answer

        calls = Calls(["127.0.0.1:1", "127.0.0.1:2"])
        calls.ask = ask
        assert (await ask_overview(calls, (), None, 5)).asked == expected
