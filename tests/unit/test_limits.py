"""The numbers in docs/reference/limits.md and etcd.md. The tests of each mechanism use smaller limits."""

import asyncio
import json
from contextlib import AsyncExitStack

import pytest

from paxos_rsm import Replicated, command
from paxos_rsm.config import Tuning, load_config
from paxos_rsm.errors import RequestTooLarge
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.limits import KIB, MIB, SMALL_BYTES
from paxos_rsm.net.builtin.memory_budget import ALLOCATION_BYTES, TOO_MANY, Allocation
from paxos_rsm.paxos.configuration_changes import MEMBERS_MAX
from paxos_rsm.server.bootstrap.machine_loading import load_store
from paxos_rsm.server.client_budget import client_budget
from paxos_rsm.server.etcd.gateway.gateway_calls import from_json
from paxos_rsm.server.etcd.gateway.gateway_http import STREAM_OBJECT_BYTES_MAX
from paxos_rsm.slot_log.transport.busy_beacon import BUSY_MAX_S
from paxos_rsm.slot_log.wal.writer import FULL_BYTES_MAX
from paxos_rsm.store.machine.types import Put
from paxos_rsm.v1 import kv_pb2
from tests.stage import simulated, staged, until
from tests.unit.server.fakes import screen_of

LARGEST_BYTES = 33_488_896


def test_the_limits_that_other_tests_scale_or_import_have_their_documented_values():
    assert MEMBERS_MAX == 64
    assert BUSY_MAX_S == 60
    assert FULL_BYTES_MAX == 64 * MIB
    assert STREAM_OBJECT_BYTES_MAX == 256 * KIB


@pytest.mark.parametrize("setting", ["request_bytes_max", "entry_bytes_max"])
def test_a_size_that_the_log_cannot_store_is_lowered_with_a_warning(setting):
    warnings = []
    load_config({setting: LARGEST_BYTES}, {}, warn=warnings.append)
    assert not warnings
    load_config({setting: LARGEST_BYTES + 1}, {}, warn=warnings.append)
    assert "lowered" in warnings[0]


@simulated
@pytest.mark.slow
async def test_the_largest_request_is_stored_and_a_larger_one_is_refused():
    async with staged(request_bytes_max=64 * MIB) as stage, stage.client(timeout_s=60) as client:
        with pytest.raises(RequestTooLarge):
            await client.put("k", bytes(32 * MIB))
        larger = kv_pb2.PutRequest(key=b"k", value=bytes(LARGEST_BYTES))
        assert (await stage.refused("KV/Put", larger))[0] == StatusCode.INVALID_ARGUMENT
        assert (await client.put("k", bytes(LARGEST_BYTES))).revision == 2


@simulated
async def test_a_batch_fits_into_a_record_of_the_log():
    async with staged(entry_bytes_max=128 * MIB) as stage:
        assert stage.loop.replica.node._core.settings.entry_bytes_max == LARGEST_BYTES


class Upload(Replicated):
    head: bytes = b""

    @command
    def keep_head(self, data: bytes) -> int:
        self.head = data[:MIB]
        return len(data)


@simulated
@pytest.mark.slow
async def test_the_largest_call_of_an_object_leaves_space_for_its_effect():
    machine, size_bytes = load_store({"upload": Upload}), LARGEST_BYTES - KIB
    async with staged(machine, request_bytes_max=64 * MIB) as stage, stage.client(timeout_s=60) as client:
        upload = client.object(Upload, "upload")
        assert await upload.call(Upload.keep_head, bytes(size_bytes)) == size_bytes


@simulated
@pytest.mark.slow
async def test_calls_share_rounds_under_the_highest_request_limit():
    machine = load_store({"upload": Upload})
    async with staged(machine, request_bytes_max=32 * MIB) as stage, AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(stage.client()) for _ in range(16)]
        uploads = [client.object(Upload, "upload") for client in clients]
        for upload in uploads:
            await upload.call(Upload.keep_head, b"")
        first_slot = stage.loop.replica.machine.applied_slot
        calls = [upload.call(Upload.keep_head, bytes([n]) * 40 * KIB) for n, upload in enumerate(uploads)]
        await asyncio.gather(*calls)
        assert stage.loop.replica.machine.applied_slot - first_slot < len(calls)


@simulated
async def test_a_request_beyond_8_mib_is_refused_by_the_transport(stage):
    for size_bytes, code in (
        (8 * MIB, StatusCode.INVALID_ARGUMENT),
        (8 * MIB + 1, StatusCode.RESOURCE_EXHAUSTED),
    ):
        request = kv_pb2.PutRequest(key=b"k", value=bytes(size_bytes - 8))
        assert request.ByteSize() == size_bytes
        assert (await stage.refused("KV/Put", request))[0] == code


@simulated
async def test_a_json_request_has_at_most_1000_braces_brackets_and_commas(stage):
    def convert(commas):
        body = json.dumps({"unknown": [0] * (commas + 1)}).encode()
        return from_json(kv_pb2.RangeRequest, body, screen_of(stage))

    assert await convert(998) == b""
    with pytest.raises(StatusError, match="commas"):
        await convert(999)


@simulated
async def test_a_range_stream_sorts_at_most_2000_keys(stage):
    request = "KV/RangeStream key: 'k' range_end: 'l' sort_target: MOD"
    keys = [b"k%d" % number for number in range(2_000)]
    for key in keys:
        stage.machine.execute(Put(key))
    chunks = await (await stage.stream(request)).rest()
    assert [kv.key for chunk in chunks for kv in chunk.range_response.kvs] == keys
    stage.machine.execute(Put(b"k"))
    assert (await (await stage.stream(request)).ended())[0] == StatusCode.UNIMPLEMENTED


@simulated
@pytest.mark.parametrize(("quota_bytes", "reserve_bytes"), [(6_553_500, 65_536), (6_553_700, 65_537)])
async def test_the_reserve_is_a_hundredth_of_the_quota_and_at_least_64_kib(quota_bytes, reserve_bytes):
    async with staged(quota_backend_bytes=quota_bytes) as stage:
        await until(lambda: stage.machine.rules)
        assert stage.machine.rules.reserve_bytes == reserve_bytes


@simulated
@pytest.mark.parametrize(
    ("name", "tuning", "limit_mib"),
    [("requests", {}, 64), ("answers", {}, 128), ("answers", {"results_bytes_max": MIB}, 64)],
)
async def test_large_messages_wait_when_the_memory_for_clients_is_used(name, tuning, limit_mib):
    pool = getattr(client_budget(Tuning(**tuning)), name)
    Allocation(pool, "ann", pytest.fail).count((limit_mib - 2) * MIB - ALLOCATION_BYTES)
    Allocation(pool, "ann", pytest.fail).count_as_reserved(MIB - ALLOCATION_BYTES)
    assert pool.fits(MIB)
    assert not pool.fits(MIB + 1)


@simulated
async def test_watches_are_held_back_beyond_64_mib_of_events():
    pool = client_budget(Tuning()).events
    events = Allocation(pool, "ann", pytest.fail)
    events.count(64 * MIB - ALLOCATION_BYTES)
    assert not pool.is_under_pressure
    events.count(events.size_bytes + 1)
    assert pool.is_under_pressure


@simulated
async def test_about_1000_large_requests_can_wait():
    pool, refused = client_budget(Tuning()).requests, []
    for _ in range(1_100):
        Allocation(pool, "ann", refused.append).ask(MIB, lambda: None, kept_bytes=SMALL_BYTES)
    assert 990 <= len(pool.waiters) <= 1_010
    assert set(refused) == {TOO_MANY}
