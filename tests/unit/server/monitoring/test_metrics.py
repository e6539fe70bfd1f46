"""What servers tell a scraper. tests/integration/test_prometheus.py has the view of Prometheus."""

import asyncio

from prometheus_client.parser import text_string_to_metric_families

from paxos_rsm.util.addresses import host_and_port
from tests.stage import simulated, staged, staged_cluster
from tests.unit.server.http_stage import LAST

pytestmark = simulated


async def scrape(stage):
    reader, writer = await asyncio.open_connection(*host_and_port(stage.endpoint))
    writer.write(LAST % b"/metrics")
    families = text_string_to_metric_families((await reader.read()).partition(b"\r\n\r\n")[2].decode())
    return [sample for family in families for sample in family.samples]


async def test_each_server_counts_its_own_calls_and_does_not_measure_the_wait_for_a_lock():
    async with staged_cluster(2) as stages:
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


async def test_operations_are_counted_under_the_names_of_etcd():
    async with staged() as stage:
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


async def test_a_missing_data_directory_costs_only_the_metrics_of_its_disk(tmp_path):
    directory = tmp_path / "data"
    directory.mkdir()
    async with staged(settings={"data_dir": str(directory)}) as stage:
        before = {sample.name for sample in await scrape(stage)}
        directory.rmdir()
        after = {sample.name for sample in await scrape(stage)}
    assert before - after == {"paxos_rsm_disk_bytes", "paxos_rsm_disk_free_bytes"}
