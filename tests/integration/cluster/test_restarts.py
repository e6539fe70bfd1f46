"""What clients get from servers that have just started or are about to stop."""

import http.client
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from paxos_rsm import Client, Unavailable
from paxos_rsm.server.etcd.rights import REPORTS
from tests.integration.command_line import said
from tests.integration.raw import METHODS, Calls, path_of, request_of
from tests.integration.waiting import TIMEOUT_S, eventually, status_of

WITH_CONTENT = {
    "KV/Range": "KV/Range key: 'primary' serializable: true",
    "KV/RangeStream": "KV/RangeStream key: 'primary' serializable: true",
    "KV/Put": "KV/Put key: 'primary' value: 'n3'",
    "KV/DeleteRange": "KV/DeleteRange key: 'primary'",
    "KV/Txn": "KV/Txn success: {request_range: {key: 'primary' serializable: true}}",
    "KV/Compact": "KV/Compact revision: 1",
}
"""Requests of methods that check them first. For the others, an empty one is enough."""

PROBES = ("/livez", "/health?serializable=true", "/metrics", "/overview", "/")


def end_of(calls, method):
    """Returns the status with which a server ends any kind of call."""
    request = request_of(WITH_CONTENT.get(method, method))
    try:
        for _ in calls.stream(path_of(method), [request]):
            pass
    except grpc.RpcError as error:
        return error.code()
    return grpc.StatusCode.OK


def get(server, path):
    """Returns the HTTP status of a GET."""
    connection = http.client.HTTPConnection("127.0.0.1", server.client_port, timeout=TIMEOUT_S)
    connection.request("GET", path)
    return connection.getresponse().status


def test_a_server_that_restarts_alone_serves_no_stale_data(new_cluster):
    cluster = new_cluster()
    cluster.start()
    first, methods = (
        cluster["n1"],
        sorted(each for each in METHODS.keys() - REPORTS if not each.startswith("Admin/")),
    )
    with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
        kv.put("primary", "n1")
    cluster.terminate()
    first.start()

    eventually(lambda: status_of(first), "the first server answers")

    # Every data call is unavailable, even a serializable read.
    with Calls(first.endpoint) as calls, ThreadPoolExecutor(len(methods)) as threads:
        statuses = dict(zip(methods, threads.map(lambda each: end_of(calls, each), methods), strict=True))
    assert statuses == dict.fromkeys(methods, grpc.StatusCode.UNAVAILABLE)
    assert get(first, "/version") == 503
    with Client(first.endpoint, timeout_s=1) as kv, pytest.raises(Unavailable):
        kv.get("primary", serializable=True)

    # What it says about itself helps those who repair the cluster.
    assert {path: get(first, path) for path in PROBES} == dict.fromkeys(PROBES, 200)
    at = ("--endpoints", first.endpoint)
    assert "n1" in said(*at, "status")
    assert "n1 has no leader, because n2 and n3 do not answer" in said(*at, "doctor")
    assert "etcdserver: no leader" in said(*at, "endpoint", "status", "-w", "json")

    # With the others back, it serves again.
    cluster.start()
    eventually(lambda: get(first, "/version") == 200, "it has found the others")
    with Client(first.endpoint, timeout_s=TIMEOUT_S) as kv:
        assert kv.get("primary", serializable=True).value == b"n1"
