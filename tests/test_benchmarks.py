"""How the benchmarks turn measurements into figures. ``tests/etcd/test_benchmarks.py`` runs whole rows."""

import asyncio
import os
import sys

import pytest

from benchmarks.distances.network import DelayLine
from benchmarks.distances.table import ETCD, OURS, TUNED_ETCD, Link, Result, markdown
from benchmarks.peers import visibility
from benchmarks.peers.commands import run_timed
from benchmarks.peers.fixed_rates import latencies_ms
from benchmarks.peers.stores import Store
from benchmarks.peers.table import percentiles
from paxos_rsm._proto import kv_pb2
from paxos_rsm.lab.local.in_process import InProcessCluster

pytestmark = pytest.mark.slow


@pytest.fixture
async def store():
    async with InProcessCluster(3) as cluster:
        yield Store("paxos_rsm", dict.fromkeys(cluster.endpoints, os.getpid()))


def test_percentiles_are_values_of_the_sample():
    assert percentiles("put", range(1000, 0, -1)) == {"put-p50": 500, "put-p99": 990, "put-p99.9": 999}


def test_latencies_leave_out_the_warm_up():
    log = "1000000\t200\t9000\n1499999\t200\t8000\n1500000\t200\t2500\n1600000\t200\t700\n"
    assert latencies_ms(log) == [2.5, 0.7]


def test_latencies_of_failed_calls_are_refused():
    with pytest.raises(RuntimeError, match="1 of 2 calls failed"):
        latencies_ms("1000000\t200\t900\n1600000\t-1\t100\n")


async def test_events_are_timed_at_the_leader_and_at_a_follower(store):
    found = await asyncio.to_thread(asyncio.run, visibility.event_latencies(store, 0.2))
    for where in ("leader", "follower"):
        assert 0 < found[f"{where}-p50"] <= found[f"{where}-p99"] <= found[f"{where}-p99.9"]
    assert found["cpu"] > 0


@pytest.mark.parametrize(
    ("request_", "stale"),
    [(kv_pb2.RangeRequest(key=visibility.KEY), 0), (kv_pb2.RangeRequest(key=b"never written"), 100)],
    ids=["linearizable", "another key"],
)
async def test_stale_reads_are_counted(store, monkeypatch, request_, stale):
    monkeypatch.setattr(visibility, "SERIALIZABLE_RANGE", request_.SerializeToString())
    found = await asyncio.to_thread(asyncio.run, visibility.stale_share(store, 0.2))
    assert found == {"stale": stale}


def test_a_timed_command_must_succeed():
    output, took_ms, cpu_ms = run_timed([sys.executable, "-c", "print('value')"])
    assert output == "value\n"
    assert took_ms > 0
    assert cpu_ms > 0
    with pytest.raises(RuntimeError, match="no such key"):
        run_timed([sys.executable, "-c", "raise SystemExit('no such key')"])


IP_HEADER = b"\x45" + bytes(11)
"""An IPv4 header up to its two addresses."""


def test_a_packet_returns_to_its_sender_after_half_a_round_trip():
    line = DelayLine(round_trip_ms=500, loss=0)
    line.send(IP_HEADER + b"near" + b"far." + b"data", now_s=1)
    assert line.pause_s(1) == 0.25
    assert [*line.arrivals(1.24)] == []
    assert [*line.arrivals(1.25)] == [IP_HEADER + b"far." + b"near" + b"data"]
    assert (line.delivered_bytes, line.pause_s(1.25)) == (24, None)


def test_a_line_loses_its_share_of_packets():
    line = DelayLine(round_trip_ms=0, loss=0.25)
    for _ in range(4_000):
        line.send(IP_HEADER + bytes(8), now_s=0)
    assert 2_750 < len([*line.arrivals(0)]) < 3_250  # nine standard deviations


def test_distances_mark_what_is_worse_than_the_better_etcd():
    one, two, failed = Result.of_seconds(1), Result.of_seconds(2), Result("no cluster")
    systems = {
        OURS: {"between": two, "equal": one, "failed": failed},
        ETCD: {"between": failed, "equal": one, "failed": two},
        TUNED_ETCD: {"between": one, "equal": two, "failed": failed},
    }
    assert markdown({Link(225, 1): systems}).splitlines() == [
        "| round trip | loss | system | between | equal | failed |",
        "| --- | --- | --- | --- | --- | --- |",
        "| 225 ms | 1 % | paxos_rsm | **2 s (worse)** | 1 s | **no cluster (worse)** |",
        "| 225 ms | 1 % | etcd | no cluster | 1 s | 2 s |",
        "| 225 ms | 1 % | etcd, tuned | 1 s | 2 s | no cluster |",
    ]
