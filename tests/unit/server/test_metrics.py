"""What servers tell a scraper. tests/integration/test_prometheus.py has the view of Prometheus."""

import asyncio

import pytest
from prometheus_client.parser import text_string_to_metric_families

from paxos_rsm.ground.addresses import host_and_port
from tests.stage import simulated, staged, staged_cluster
from tests.unit.server.http_stage import LAST

pytestmark = simulated


@pytest.fixture
def settings(tmp_path):
    """Metrics ask the real file system for its free space, so the directory must exist there, too."""
    return {"data_dir": str(tmp_path)}


async def scrape(stage):
    reader, writer = await asyncio.open_connection(*host_and_port(stage.endpoint))
    writer.write(LAST % b"/metrics")
    families = text_string_to_metric_families((await reader.read()).partition(b"\r\n\r\n")[2].decode())
    return [sample for family in families for sample in family.samples]


async def test_each_server_counts_its_own_calls_and_does_not_measure_the_wait_for_a_lock(settings):
    async with staged_cluster(2, settings=settings) as stages:
        for line in ("Lock/Lock name: 'door'", "Lock/Unlock key: 'door'"):
            await stages[0].call(line)
        asked, other = [await scrape(stage) for stage in stages]

    def labels(samples, name, label="grpc_method"):
        return {sample.labels[label] for sample in samples if sample.name == name}

    ids = [labels(samples, "etcd_server_id", "server_id") for samples in (asked, other)]
    assert len(set.union(*ids)) == 2
    assert labels(asked, "grpc_server_handled_total") >= {"Lock", "Unlock"}
    assert "Lock" not in labels(other, "grpc_server_handled_total")
    assert labels(asked, "grpc_server_handling_seconds_count") & {"Lock", "Unlock"} == {"Unlock"}


async def test_operations_are_counted_under_the_names_of_etcd(settings):
    async with staged(settings=settings) as stage:
        for line in (
            *["KV/Put key: 'a'"] * 3,
            "KV/Range key: 'a'",
            "KV/DeleteRange key: 'a'",
            "KV/Txn success { request_put { key: 'b' } } success { request_range { key: 'a' } }",
            "KV/Txn success { request_range { key: 'b' } }",
        ):
            await stage.call(line)
        values = {sample.name: sample.value for sample in await scrape(stage)}
    assert [values[f"etcd_mvcc_{name}_total"] for name in ("put", "range", "txn", "delete")] == [4, 3, 2, 1]
