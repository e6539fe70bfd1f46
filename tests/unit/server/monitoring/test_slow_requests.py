"""What the log says about slow requests. Real servers and clients run in simulated time, so every figure is exact."""

import asyncio
import logging

import aiohttp
import pytest

from paxos_rsm.client.transport.calls import ask_one
from paxos_rsm.config import Tuning
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.services import message_types
from paxos_rsm.server.monitoring.slow_requests import KEY_BYTES_MAX
from paxos_rsm.v1 import admin_pb2, kv_pb2, lock_pb2
from tests.integration.raw import path_of
from tests.stage import simulated, staged
from tests.unit.testing.world.worlds import play

FAST_S, SLOW_S = 0.001, 0.8
"""Seconds for a sync. The simulated disk takes between half and one and a half times as long."""


class Records(logging.Handler):
    """The log messages about slow requests, as dictionaries."""

    def __init__(self):
        super().__init__()
        self.found = []
        logging.getLogger("paxos_rsm.server.slow_requests").addHandler(self)

    def emit(self, record):
        self.found.append(vars(record))

    def take(self):
        found, self.found = self.found, []
        return found


def call(cluster, method, request):
    """Makes one gRPC call to the first server."""
    return ask_one(cluster.endpoints[0], path_of(method), request, message_types(method)[1], 10)


@pytest.mark.slow
def test_a_slow_request_says_where_its_time_went():
    async def program(world):
        records = Records()
        # A slow disk must not depose the leader.
        cluster = await world.cluster(1, tuning=Tuning(election_timeout_ms=5_000))
        disk = cluster["n1"].machine.disk
        async with cluster.client() as kv:
            await kv.put("a", "secret")
            await call(cluster, "KV/Put", kv_pb2.PutRequest(key=b"a", value=b"secret"))
            assert not records.take(), "these were quick"

            # With a slow disk, each kind of write is logged once.
            disk.draw_delay_s = lambda: SLOW_S
            await kv.put("a", "secret")
            (frame,) = records.take()
            put = kv_pb2.PutRequest(key=b"\xff\n" + b"k" * 200, value=b"secret")
            await call(cluster, "KV/Put", put)
            (unary,) = records.take()
            txn = kv_pb2.TxnRequest(success=[kv_pb2.RequestOp(request_put=put)])
            await call(cluster, "KV/Txn", txn)
            (several,) = records.take()
            async with aiohttp.ClientSession() as http:
                url = f"http://{cluster.endpoints[0]}/v3/kv"
                await http.post(f"{url}/put", json={"key": "YQ==", "value": "c2VjcmV0"})
                (gateway,) = records.take()
                await http.post(f"{url}/range", json={"key": "YQ=="})
                assert not records.take(), "a read needs no disk"
            disk.draw_delay_s = lambda: FAST_S
            shown = await call(cluster, "Admin/Overview", admin_pb2.OverviewRequest())

        for each in (frame, unary, several, gateway):
            parts = [each[f"{name}_ms"] for name in ("queue", "disk", "quorum", "apply")]
            assert each["disk_ms"] >= 0.9 * each["took_ms"] >= 300
            assert abs(sum(parts) - each["took_ms"]) <= len(parts)
            assert "secret" not in str(each)
        assert (frame["method"], frame["commands"], frame["key"]) == ("Session/Submit", 1, "a")
        assert (gateway["method"], gateway["key"]) == ("KV/Put", "a")
        assert unary["method"] == "KV/Put"
        assert unary["key"].startswith("\\xff\nkkk")
        assert len(unary["key"]) == KEY_BYTES_MAX + len("\\xff") - 1
        assert (several["method"], several["operations"], "key" in several) == ("KV/Txn", 1, False)
        (server,) = shown.servers
        methods = [each.method for each in server.slow_requests]
        assert methods == ["KV/Put", "KV/Txn", "KV/Put", "Session/Submit"]
        assert server.slow_requests[-1].key == b"a"
        assert max(server.slow_requests[-1].steps, key=lambda step: step.took_us).name == "disk"

        await slow_way_to_the_client(world, cluster, records)
        await wait_for_a_lock(world, cluster, records)

    play(program)


async def slow_way_to_the_client(world, cluster, records):
    """Checks that a large response on a slow network is logged with its time under ``write_ms``."""
    async with cluster.client() as kv:
        for number in range(3):
            await kv.put(f"key{number}", bytes(1_000_000))
    records.take()
    fast = world.network.bytes_per_s
    world.network.bytes_per_s = 1_300_000
    request = kv_pb2.RangeRequest(key=b"key", range_end=b"kez")
    assert (await call(cluster, "KV/Range", request)).ByteSize() > 3_000_000
    world.network.bytes_per_s = fast
    (slow,) = records.take()
    assert (slow["method"], slow["key"], slow["range_end"]) == ("KV/Range", "key", "kez")
    assert slow["write_ms"] >= 0.9 * slow["took_ms"] >= 1_500


async def wait_for_a_lock(world, cluster, records):
    """Calls that wait for other clients are not slow."""
    first, second = (lock_pb2.LockRequest(name=b"door") for _ in range(2))
    held = await call(cluster, "Lock/Lock", first)
    waiting = asyncio.create_task(call(cluster, "Lock/Lock", second))
    await world.sleep(2)
    await call(cluster, "Lock/Unlock", lock_pb2.UnlockRequest(key=held.key))
    await waiting
    assert not records.take()


@pytest.mark.slow
def test_a_write_without_a_quorum_is_logged_as_waiting_for_the_quorum():
    async def program(world):
        records = Records()
        cluster = await world.cluster(3)
        leader = await cluster.wait_for_leader()
        for server in cluster:
            if server.name != leader:
                server.kill()
        at = [each.name for each in cluster].index(leader)
        put = kv_pb2.PutRequest(key=b"a")
        with pytest.raises(RpcError):
            await ask_one(cluster.endpoints[at], path_of("KV/Put"), put, kv_pb2.PutResponse, 2)
        await world.sleep(1)
        (put,) = records.take()
        assert put["status"] in ("DEADLINE_EXCEEDED", "CANCELLED", "UNAVAILABLE")
        assert put["quorum_ms"] > 0.9 * put["took_ms"]

    play(program)


@simulated
async def test_only_a_limited_number_of_requests_is_explained_per_second(monkeypatch):
    monkeypatch.setattr("paxos_rsm.server.monitoring.slow_requests.PER_SECOND_MAX", 3)
    async with staged() as stage:
        for explained in (3, 6):
            stage.hold()
            asyncio.get_running_loop().call_later(1.1, stage.release)
            await asyncio.gather(*(stage.call("KV/Put key: 'k'") for _ in range(10)))
            assert len((await stage.call("Admin/Overview")).servers[0].slow_requests) == explained
