"""HTTP on the client port of real servers: the JSON API, health, and metrics, while one server after the other dies."""

import base64
import http.client
import json
import signal

import httpx
import pytest
from prometheus_client.parser import text_string_to_metric_families

from paxos_rsm.testing.local.ports import PortHolder
from tests.integration.monitoring.etcd_series import ETCD_SERIES
from tests.integration.waiting import eventually


def b64(data):
    return base64.b64encode(data.encode()).decode()


class Http:
    """One server, over HTTP."""

    def __init__(self, port):
        self.port = port

    def open(self, method, path, value=None):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        connection.request(method, path, None if value is None else json.dumps(value))
        return connection.getresponse()

    def post(self, path, value=None):
        response = self.open("POST", path, value or {})
        return response.status, json.loads(response.read())

    def get(self, path):
        response = self.open("GET", path)
        return response.status, response.read().decode()

    def metrics(self):
        """Returns the labels and value of each sample of /metrics, by name."""
        samples = {}
        for family in text_string_to_metric_families(self.get("/metrics")[1]):
            for sample in family.samples:
                samples.setdefault(sample.name, []).append((sample.labels, sample.value))
        return samples

    def total(self, name):
        """Returns the sum of all samples of a metric."""
        return sum(value for _, value in self.metrics()[name])


@pytest.fixture(scope="module")
def servers(new_shared_cluster):
    """A cluster, and an Http for each server. Only the third server has a separate HTTP port."""
    with PortHolder() as holder:
        (port,) = holder.take(1)
        cluster = new_shared_cluster()
        cluster["n3"].environment["PAXOS_RSM_LISTEN_HTTP_URLS"] = f"http://127.0.0.1:{port}"
        cluster.start()
        yield cluster, [Http(cluster["n1"].client_port), Http(cluster["n2"].client_port), Http(port)]


def test_the_http_api_also_works_over_http_2(servers):
    """Browsers and proxies choose it on ports with TLS."""
    url = f"http://127.0.0.1:{servers[0]['n1'].client_port}"
    key = {"key": b64("both")}
    with httpx.Client(base_url=url, http1=False, http2=True, trust_env=False, timeout=60) as client:
        with client.stream("POST", "/v3/watch", json={"create_request": key}) as watching:
            lines = watching.iter_lines()
            assert json.loads(next(lines))["result"]["created"] is True
            value = b64("v" * 300_000)
            assert client.post("/v3/kv/put", json=key | {"value": value}).http_version == "HTTP/2"
            assert json.loads(next(lines))["result"]["events"][0]["kv"]["value"] == value
        assert client.get("/livez").text == "ok\n"
        assert client.head("/metrics").status_code == 200


def test_health_version_and_metrics_look_like_etcds(servers):
    for server in servers[1]:
        eventually(
            lambda server=server: server.get("/health") == (200, '{"health":"true","reason":""}'), "health"
        )
        assert server.get("/readyz") == server.get("/livez") == (200, "ok\n")
        versions = json.loads(server.get("/version")[1])
        # Tools such as Patroni parse these versions.
        assert tuple(map(int, versions["etcdserver"].split("."))) >= (3, 4)
        assert tuple(map(int, versions["etcdcluster"].split("."))) >= (3, 4)
        # The leader of a new cluster sets the quota after the servers have become healthy.
        eventually(lambda server=server: "etcd_server_quota_backend_bytes" in server.metrics(), "quota")
        samples = server.metrics()
        assert {name: set(samples[name][0][0]) for name in ETCD_SERIES} == ETCD_SERIES


def test_health_and_metrics_of_the_last_server_show_that_the_others_died(new_cluster):
    cluster = new_cluster()
    cluster.start()
    alive, *others = cluster
    server = Http(alive.client_port)
    watching = server.open("POST", "/v3/watch", {"create_request": {"key": b64("end")}})
    assert json.loads(watching.readline())["result"]["created"] is True
    eventually(lambda: server.total("paxos_rsm_spare_voters") == 1, "spare voter")
    failures = "etcd_network_peer_sent_failures_total"
    before = server.total(failures)

    # One server is down. There is still a leader.
    others[0].kill()
    eventually(lambda: server.total("paxos_rsm_spare_voters") == 0, "sign of the dead member")
    eventually(lambda: server.total(failures) > before, "failures")
    eventually(lambda: server.total("etcd_server_has_leader") == 1, "leader")

    # Two are down. Only serializable reads work.
    others[1].kill()
    eventually(lambda: server.get("/health")[0] == 503, "bad health")
    assert json.loads(server.get("/health")[1])["health"] == "false"
    assert server.get("/livez")[0] == 200
    assert server.post("/v3/kv/range", {"key": b64("a")})[0] == 503
    assert server.post("/v3/kv/range", {"key": b64("key"), "serializable": True})[0] == 200

    # The open watch does not prevent a clean shutdown.
    alive.send_signal(signal.SIGTERM)
    ends = watching.read()
    assert not ends or "error" in json.loads(ends)
    assert alive.wait() == 0
    assert "Traceback" not in alive.log()
