"""What servers tell a scraper. tests/integration/test_prometheus.py has the view of Prometheus."""

import asyncio
from urllib.request import urlopen

import grpc
from prometheus_client.parser import text_string_to_metric_families

from paxos_rsm._proto import lock_pb2
from paxos_rsm.testing import InProcessCluster
from tests.unit.server.fakes import ask


async def scrape(endpoint):
    def read():
        with urlopen(f"http://{endpoint}/metrics") as response:
            return response.read().decode()

    families = text_string_to_metric_families(await asyncio.to_thread(read))
    return [sample for family in families for sample in family.samples]


async def test_each_server_counts_its_own_calls_and_does_not_measure_the_wait_for_a_lock():
    async with InProcessCluster(2) as cluster:
        async with grpc.aio.insecure_channel(cluster.endpoints[0]) as channel:
            for method in ("Lock", "Unlock"):
                call = channel.unary_unary(f"/v3lockpb.Lock/{method}")
                await call(lock_pb2.LockRequest(name=b"door").SerializeToString())
        asked, other = [await scrape(endpoint) for endpoint in cluster.endpoints]

    def labels(samples, name, label="grpc_method"):
        return {sample.labels[label] for sample in samples if sample.name == name}

    ids = [labels(samples, "etcd_server_id", "server_id") for samples in (asked, other)]
    assert len(set.union(*ids)) == 2
    assert labels(asked, "grpc_server_handled_total") >= {"Lock", "Unlock"}
    assert "Lock" not in labels(other, "grpc_server_handled_total")
    assert labels(asked, "grpc_server_handling_seconds_count") & {"Lock", "Unlock"} == {"Unlock"}


async def test_operations_are_counted_under_the_names_of_etcd():
    async with InProcessCluster(1) as cluster:
        async with grpc.aio.insecure_channel(cluster.endpoints[0]) as channel:
            for line in (
                *["KV/Put key: 'a'"] * 3,
                "KV/Range key: 'a'",
                "KV/DeleteRange key: 'a'",
                "KV/Txn success { request_put { key: 'b' } } success { request_range { key: 'a' } }",
                "KV/Txn success { request_range { key: 'b' } }",
            ):
                await ask(channel, line)
        values = {sample.name: sample.value for sample in await scrape(cluster.endpoints[0])}
    assert [values[f"etcd_mvcc_{name}_total"] for name in ("put", "range", "txn", "delete")] == [4, 3, 2, 1]
