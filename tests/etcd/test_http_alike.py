"""Sends the same HTTP requests to a real etcd and to our server, on the gRPC port. Status and JSON must be equal."""

import json
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.etcd.http_client import KEY, OTHER, Http, b64
from tests.etcd.real_etcd import RealEtcd, etcd_version

PUT = {"request_put": {"key": KEY, "value": b64("3")}}

CALLS: list[tuple[str, Any]] = [
    ("kv/put", {"key": KEY, "value": b64("1")}),
    ("kv/put", {"key": KEY, "value": b64("2"), "prev_kv": True}),
    ("kv/range", {"key": KEY}),
    ("kv/range", {"key": b64("http/"), "range_end": b64("http0"), "count_only": True}),
    ("kv/range", {"key": KEY, "revision": "2", "serializable": True}),
    ("kv/range", {"key": OTHER}),
    ("kv/txn", {"compare": [{"key": KEY, "target": "VALUE", "value": b64("2")}], "success": [PUT]}),
    ("kv/txn", {"compare": [{"key": KEY, "result": "GREATER", "version": "9"}], "failure": [PUT]}),
    ("lease/grant", {"TTL": "600", "ID": "77"}),
    ("kv/put", {"key": OTHER, "value": b64("leased"), "lease": "77"}),
    ("lease/leases", {}),
    ("lease/revoke", {"ID": "77"}),
    ("kv/deleterange", {"key": KEY, "prev_kv": True}),
    ("kv/compaction", {"revision": "3"}),
    # Invalid requests.
    ("kv/range", {}),
    ("kv/range", {"key": KEY, "revision": "1"}),
    ("kv/range", {"key": KEY, "revision": "999"}),
    ("kv/put", {"key": KEY, "lease": "5"}),
    ("lease/revoke", {"ID": "5"}),
]


@pytest.fixture(scope="module")
def both(real_etcd: RealEtcd, cluster: LocalCluster) -> tuple[Http, Http]:
    """The real etcd and our server. Both are empty."""
    cluster.wait_for_leader()
    return Http(real_etcd.endpoints[0]), Http(cluster["n1"].endpoint)


def test_the_json_api(both: tuple[Http, Http]) -> None:
    theirs, ours = both
    for path, value in CALLS:
        assert ours.call(path, value) == theirs.call(path, value), f"{path} {value}"


def test_monitoring_paths_answer_as_in_etcd(both: tuple[Http, Http]) -> None:
    theirs, ours = both
    for path in ("/health", "/health?exclude=NOSPACE", "/health?serializable=true"):
        for http_of in (theirs, ours):
            status, text = http_of.ask("GET", path)
            assert (status, json.loads(text)["health"]) == (200, "true"), path
    same = [
        ("POST", "/health"),
        ("GET", "/nothing"),
        ("OPTIONS", "/"),
        ("GET", "/version"),
        ("GET", "/metrics"),
    ]
    for method, path in same:
        assert ours.ask(method, path)[0] == theirs.ask(method, path)[0], path
    versions = [json.loads(http_of.ask("GET", "/version")[1]) for http_of in both]
    assert versions[0].keys() <= versions[1].keys()
    if etcd_version()[:2] == (3, 7):
        assert all(versions[0][name] == versions[1][name] for name in ("etcdcluster", "storage"))


def test_metrics_of_the_same_name_have_the_same_type(both: tuple[Http, Http]) -> None:
    theirs, ours = (
        {each.name: each.type for each in text_string_to_metric_families(http_of.ask("GET", "/metrics")[1])}
        for http_of in both
    )
    shared = theirs.keys() & ours.keys()
    assert len(shared) >= 29
    assert {name: ours[name] for name in shared} == {name: theirs[name] for name in shared}
    # etcd has the last two with --metrics=extensive only.
    others = ("paxos_rsm_", "grpc_server_handling_seconds", "etcd_network_peer_")
    assert not [name for name in ours.keys() - shared if not name.startswith(others)]
