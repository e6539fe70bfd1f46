"""Health, versions and metrics, as in etcd."""

import asyncio
import json

from paxos_rsm._version import __version__
from paxos_rsm.machines.kv.types import Put, SetQuota
from paxos_rsm.paxos.membership import Member
from paxos_rsm.server.etcd.maintenance_service import API_LEVEL, ETCD_VERSION, MaintenanceService
from paxos_rsm.server.monitoring import Monitoring
from tests.unit.server.fakes import FakeReplica, etcd_calls, formed
from tests.unit.server.http_stage import Metrics, overview


def monitored(*, leader=True):
    replica = FakeReplica(leader=leader)
    calls = etcd_calls(replica)
    return replica, Monitoring(MaintenanceService(replica, replica.kv, calls), Metrics, overview)


async def answer(monitoring, path, query=""):
    response = await monitoring.answer("GET", path, query)
    return response.status, response.body.decode()


async def test_a_server_that_reads_is_healthy_ready_and_alive_and_says_its_version():
    _, monitoring = monitored()
    assert await answer(monitoring, "/health") == (200, '{"health":"true","reason":""}')
    assert await answer(monitoring, "/readyz") == await answer(monitoring, "/livez") == (200, "ok\n")
    checks = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\nok\n"
    assert await answer(monitoring, "/readyz", "verbose") == (200, checks)
    status, text = await answer(monitoring, "/version")
    assert status == 200
    assert json.loads(text) == {
        "etcdserver": ETCD_VERSION,
        "etcdcluster": "3.7.0",
        "storage": "3.7.0",
        "paxos_rsm": __version__,
    }


async def test_during_an_upgrade_the_cluster_has_the_version_of_its_oldest_member():
    replica, monitoring = monitored()
    replica.level = API_LEVEL - 1
    versions = json.loads((await answer(monitoring, "/version"))[1])
    assert (versions["etcdserver"], versions["etcdcluster"]) == (ETCD_VERSION, "3.5.0")


async def test_without_a_leader_only_what_needs_none_is_well():
    replica, monitoring = monitored(leader=False)
    assert await answer(monitoring, "/health") == (503, '{"health":"false","reason":"RAFT NO LEADER"}')
    assert (await answer(monitoring, "/health", "serializable=true"))[0] == 200
    status, text = await answer(monitoring, "/readyz")
    assert (status, text.splitlines()[-1]) == (503, "[-]linearizable_read failed: etcdserver: no leader")
    assert (await answer(monitoring, "/readyz/serializable_read"))[0] == 200
    assert (await answer(monitoring, "/readyz", "exclude=linearizable_read"))[0] == 200
    assert (await answer(monitoring, "/readyz/linearizable_read"))[0] == 503
    assert (await answer(monitoring, "/readyz/data_corruption"))[0] == 200
    assert (await answer(monitoring, "/livez"))[0] == 200
    replica.set_leader(True)
    assert (await answer(monitoring, "/health"))[0] == 200


async def test_a_read_that_takes_too_long_has_failed(monkeypatch):
    monkeypatch.setattr("paxos_rsm.server.monitoring.READ_TIMEOUT_S", 0.05)
    replica, monitoring = monitored()
    replica.hold()
    reason = "RANGE ERROR:context deadline exceeded"
    assert await answer(monitoring, "/health") == (503, f'{{"health":"false","reason":"{reason}"}}')


async def test_a_read_may_take_longer_if_members_are_distant(monkeypatch):
    monkeypatch.setattr("paxos_rsm.server.monitoring.READ_TIMEOUT_S", 0)
    (near, near_monitoring), (distant, distant_monitoring) = monitored(), monitored()
    distant.farthest_ms = 2_000
    near.hold()
    distant.hold()
    waiting = asyncio.create_task(answer(distant_monitoring, "/readyz"))
    for _ in range(2):
        assert (await answer(near_monitoring, "/readyz"))[0] == 503
    distant.release()
    assert await waiting == (200, "ok\n")


async def test_an_alarm_is_bad_health_unless_it_is_excluded():
    replica, monitoring = monitored()
    replica.kv.execute(Put(b"k", b"v"))
    replica.kv.execute(SetQuota(replica.kv.state_bytes))
    assert await answer(monitoring, "/health") == (503, '{"health":"false","reason":"ALARM NOSPACE"}')
    assert (await answer(monitoring, "/health", "exclude=CORRUPT"))[0] == 503
    assert (await answer(monitoring, "/health", "exclude=CORRUPT&exclude=NOSPACE"))[0] == 200


async def test_only_the_member_whose_state_differs_is_not_ready():
    replica, monitoring = monitored()
    members = (Member(1, 0x31, "n1", "http://a:2380"), Member(2, 0x32, "n2", "http://b:2380"))
    replica.configuration = formed(*members)
    replica.divergent = frozenset({2})
    assert (await answer(monitoring, "/readyz"))[0] == 200
    assert await answer(monitoring, "/health") == (503, '{"health":"false","reason":"ALARM CORRUPT"}')
    replica.divergent = frozenset({1})
    assert (await answer(monitoring, "/readyz"))[0] == 503


async def test_a_learner_is_ready_and_says_that_it_has_no_vote():
    replica, monitoring = monitored()
    for learner, status in ((False, 200), (True, 503)):
        replica.configuration = formed(
            Member(1, 0x31, "n1", "http://a:2380", learner=learner), Member(2, 0x32, "n2", "http://b:2380")
        )
        assert (await answer(monitoring, "/readyz/non_learner"))[0] == status
        assert (await answer(monitoring, "/readyz"))[0] == 200


async def test_other_paths_and_methods_are_told_what_there_is():
    _, monitoring = monitored()
    for path in ("/ui/", "/health/", "/readyz/nothing", "/livez/linearizable_read", "/v2/keys"):
        status, text = await answer(monitoring, path)
        assert status == 404
        assert f"There is no {path} here. There are /health," in text
    refused = await monitoring.answer("POST", "/health")
    assert (refused.status, refused.headers["Allow"]) == (405, "GET, HEAD")
    assert (await monitoring.answer("OPTIONS", "/")).status == 200
