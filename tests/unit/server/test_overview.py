"""The overview of a cluster, through gRPC and HTTP."""

import json
import re
import time
from functools import partial

import pytest

from paxos_rsm._proto import admin_pb2 as pb
from paxos_rsm._proto.paxos_pb2 import ReportRequest
from paxos_rsm.machines.kv.access_commands import Permission, Right
from paxos_rsm.machines.kv.types import LeaseGrant, Put
from paxos_rsm.paxos.membership import Member
from paxos_rsm.server import busiest
from paxos_rsm.server.admin_service import SERVICE, AdminService
from paxos_rsm.server.etcd.rights import check_call
from paxos_rsm.server.etcd.services import EtcdServices
from paxos_rsm.server.overview import Overview, over_http
from paxos_rsm.server.rpc import methods_of
from paxos_rsm.server.samples import Samples
from paxos_rsm.storage.identity import Identity
from paxos_rsm.transport.peer_link import PeerTraffic
from paxos_rsm.wire.account import Account
from paxos_rsm.wire.codes import RpcError, StatusCode
from paxos_rsm.wire.inner_channel import InnerChannel
from tests.integration.raw import request_of
from tests.unit.server.fakes import FakeReplica, ask, call, config, formed, guard, serving
from tests.unit.server.recipes import WatchStream

ME = Identity(0xC1, 0x31, "n1", 1, boot_count=4)
CONFIGURATION = formed(
    Member(1, 0x31, "n1", "http://a:2380"),
    Member(2, 0x32, "n2", "http://b:2380"),
    Member(3, 0x33, "n3", "http://c:2380"),
    Member(0, 0x34, "n4", "http://d:2380", learner=True),
)


class Stage:
    def __init__(self, directory):
        settings = config()
        self.replica = FakeReplica()
        self.replica.configuration = CONFIGURATION
        self.etcd = EtcdServices(self.replica, self.replica.kv, settings)
        admin = AdminService(self.replica, self.replica.kv, settings, ME, self.etcd.identities)
        samples = Samples(self.replica, directory, self.etcd.methods, Account(1, 1, 1, 1))
        self.overview = Overview(admin, self.replica, self.etcd, samples, {"a": 9e9}, tuple)
        overview = methods_of([SERVICE], self.overview, partial(check_call, self.etcd.calls))
        self.methods = {**self.etcd.methods, **overview}

    def hold(self, name, lease):
        self.replica.kv.execute(LeaseGrant(60, lease))
        self.replica.kv.execute(Put(b"%b/%x" % (name, lease), b"", lease))

    async def read(self, **asked):
        return await call(self.channel, "paxos_rsm.v1.Admin/Overview", pb.OverviewRequest(**asked))


@pytest.fixture
async def stage(tmp_path):
    stage = Stage(tmp_path)
    async with serving(stage.methods) as (stage.server, stage.channel):
        yield stage
    stage.etcd.close()


async def test_a_server_reports_its_round_trips_and_the_settings_that_must_fit_them(stage):
    traffic = stage.replica.traffic[0x32] = PeerTraffic()
    traffic.latest.add(0.5)
    traffic.latest.add(0.25)
    [own] = (await stage.read(local=True)).servers
    assert [member.round_trip_us for member in own.status.members] == [0, 250_000, 0, 0]
    assert (own.election_timeout_ms, own.request_timeout_ms, own.read_lease_ms) == (500, 7_000, 0)


async def test_each_member_is_there_with_its_report_or_why_there_is_none(stage):
    theirs = pb.ServerOverview(status=pb.StatusResponse(name="n2", member_id=0x32, leader="n1"), keys=5)
    stage.replica.reports = {0x32: theirs.SerializeToString(), 0x33: "connection refused"}
    stage.hold(b"locks/printer", 7)
    told = await stage.read()
    assert told.asked == "n1"
    assert [(each.status.name, each.status.member_id, each.error) for each in told.servers] == [
        ("n1", 0x31, ""),
        ("n2", 0x32, ""),
        ("n3", 0x33, "connection refused"),
        ("n4", 0x34, "it has not started yet"),
    ]
    assert [each.keys for each in told.servers[:2]] == [1, 5]
    own = told.servers[0]
    assert (own.voters, own.spare_voters, own.certificate_ends_at_ms) == (3, 0, 9_000_000_000_000)
    assert told.problems[0].alert == "PaxosNoSpareVoter"
    assert [queue.name for queue in told.queues] == [b"locks/printer"]
    assert [each.status.name for each in (await stage.read(local=True)).servers] == ["n1"]
    stage.replica.reports = {0x32: b"\xff"}
    assert (await stage.read()).servers[1].error == "its report is not valid"


async def test_users_see_the_numbers_and_only_the_keys_that_they_may_read(stage):
    stage.hold(b"a", 1)
    stage.hold(b"b", 2)
    slow = [pb.SlowRequest(method="KV/Put", key=key) for key in (b"a/x", b"b/x")]
    stage.overview.slow_requests = lambda: slow
    guard(stage.replica.kv, "ann", permission=Permission(Right.READ, b"a", b"b"))
    answer = over_http(partial(InnerChannel, stage.server))
    for token, names in (("root", ["YQ==", "Yg=="]), ("ann", ["YQ=="])):
        told = json.loads((await answer(token)).body)
        assert [queue["name"] for queue in told["queues"]] == names
        assert len(told["servers"]) == 4
        shown = [each.get("key") for each in told["servers"][0]["slow_requests"]]
        assert shown == ["YS94", "Yi94" if len(names) == 2 else None]
    with pytest.raises(RpcError) as refused:
        await answer("")
    assert refused.value.code == StatusCode.INVALID_ARGUMENT
    certified = await answer("", {"subject": ((("commonName", "ann"),),)})
    assert json.loads(certified.body)["user"] == "ann"


async def test_the_client_of_a_lock_is_named_by_the_server_that_renewed_its_lease_last(stage):
    for lease in (7, 8, 9):
        stage.hold(b"lock", lease)
    keep_alive = stage.channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")()
    for lease in (7, 8):
        await keep_alive.write(request_of(f"Lease/LeaseKeepAlive ID: {lease}"))
        await keep_alive.read()
    await ask(stage.channel, "Lease/LeaseGrant ID: 10 TTL: 60")
    stage.replica.kv.execute(Put(b"lock/a", b"", 10))
    bob, old = pb.Client(address="b:1", user="bob"), pb.Client(address="old:1")
    known = [pb.LeaseClient(lease=7, client=old, age_ms=2**40), pb.LeaseClient(lease=8, client=bob)]
    theirs = pb.ServerOverview(status=pb.StatusResponse(name="n2", member_id=0x32), lease_clients=known)
    stage.etcd.lease_clients._clock = lambda: time.monotonic() + 1
    stage.replica.reports = {0x32: theirs.SerializeToString()}
    told = await stage.read()
    (queue,) = told.queues
    seven, eight, nine, ten = [place.client for place in queue.places]
    assert re.fullmatch(r"127\.0\.0\.1:\d+", seven.address)
    assert (eight, nine, ten) == (bob, pb.Client(), seven)
    assert sorted(ReportRequest.FromString(stage.replica.report_request).leases) == [7, 8, 9, 10]
    assert not any(server.lease_clients for server in told.servers)
    keep_alive.cancel()


async def test_the_client_that_uses_a_key_most_is_named(stage, monkeypatch):
    monkeypatch.setattr(busiest, "EVERY", 1)
    stage.etcd.calls.busiest.left = 1
    for _ in range(5):
        await ask(stage.channel, "KV/Put key: 'a/hot'")
        await ask(stage.channel, "KV/Range key: 'b/hot'")
    watching = WatchStream(stage.channel)
    for _ in range(2):
        await watching.created(b"a", start_revision=1)
    (own,) = (await stage.read(local=True)).servers
    assert [(busy.key, busy.writes_per_s > 0) for busy in own.busy_keys] == [
        (b"a/hot", True),
        (b"b/hot", False),
    ]
    (client,) = own.busy_clients
    assert re.fullmatch(r"127\.0\.0\.1:\d+", client.client.address)
    assert (client.watches, own.busy_keys[0].client) == (2, client.client)
    watching.call.cancel()
    guard(stage.replica.kv, "ann", permission=Permission(Right.READ, b"a", b"b"))
    told = json.loads((await over_http(partial(InnerChannel, stage.server))("ann")).body)
    assert [busy["key"] for busy in told["servers"][0]["busy_keys"]] == ["YS9ob3Q="]


async def test_access_control_counts_that_is_enabled_while_the_keys_are_read(stage, monkeypatch):
    stage.hold(b"a", 1)
    assert len((await stage.read()).queues) == 1
    queues = stage.overview._queues
    read = queues.read

    async def enable_and_read(may_read):
        guard(stage.replica.kv)
        return await read(may_read)

    monkeypatch.setattr(queues, "read", enable_and_read)
    assert not (await stage.read()).queues
