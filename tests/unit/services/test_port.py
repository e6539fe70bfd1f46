"""Plain gRPC calls of a replicated service."""

import asyncio
import gc
from unittest.mock import patch

import pytest

from paxos_rsm.calls.embedded_client import STEP_S
from paxos_rsm.errors import (
    ClientError,
    ConfigError,
    DeadlineExceeded,
    MachineFailed,
    Unavailable,
    UnknownOutcome,
)
from paxos_rsm.grpcio import admin_pb2_grpc
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.services.messages.calls import STARTING
from tests.stage import settle, simulated, staged, staged_cluster, until
from tests.support.protos import compiled
from tests.support.till import ADD, GET, Entry, Till, call_of, outcome, raising

pytestmark = [simulated, pytest.mark.slow]


def call(stage, path, key="", timeout_s=None, metadata=(), **fields):
    """Starts a call. Its task returns the cents of the response, or the name of the status."""

    async def run():
        request, sent = (
            Entry(**fields).SerializeToString(),
            [*metadata, *[("idempotency-key", key)] * bool(key)],
        )
        try:
            response = await stage.channel.unary(path, request, metadata=sent, timeout_s=timeout_s)
        except RpcError as error:
            return error.code.name
        return Entry.FromString(response).cents

    return asyncio.create_task(run())


@pytest.fixture
async def stage(simulated_loop):
    async with staged(Till()) as each:
        yield each


async def test_every_member_serves_and_knows_the_keys_of_the_others():
    async with staged_cluster(3, Till) as stages:
        assert [await call(each, ADD, key="k", cents=1) for each in stages] == [1, 1, 1]
        assert [await call(each, ADD, cents=1) for each in stages] == [2, 3, 4]
        assert [await call(each, GET) for each in stages] == [4, 4, 4]


async def test_refusals(stage):
    assert await call(stage, "/till.Till/Follow") == "UNIMPLEMENTED"
    assert await call(stage, "/till.Till/Unwritten") == "UNIMPLEMENTED"
    assert await call(stage, ADD, cents=1, note="x" * 100_000) == "INVALID_ARGUMENT"
    assert await call(stage, GET) == 0


async def test_methods_see_only_the_listed_metadata():
    seen, listed = [], (("user", "ann"), ("id-bin", b"\xff"))
    till = Till(lambda context: seen.append(context.invocation_metadata()))
    till.metadata_keys = ["user", "id-bin"]
    async with staged(till) as stage:
        for path in (ADD, GET):
            await call(stage, path, key="k", metadata=[*listed, ("authorization", "secret")])
    assert seen == [(*listed, ("idempotency-key", "k"))] * 2


async def test_only_a_call_that_is_safe_to_retry_becomes_unavailable(stage):
    stage.hold()
    patient = call(stage, ADD, timeout_s=60, cents=1)
    calls = call(stage, ADD, key="k", timeout_s=60, cents=1), call(stage, ADD, cents=1), call(stage, GET)
    assert await asyncio.gather(*calls) == ["UNAVAILABLE", "UNKNOWN", "UNAVAILABLE"]
    stage.release()
    assert [await patient, await call(stage, ADD, key="k", cents=1), await call(stage, GET)] == [1, 2, 3]


@pytest.mark.parametrize(("timeout_ms", "warns"), [(120_000, False), (120_001, True)])
async def test_a_session_that_outlives_the_receipts_gets_a_warning(timeout_ms, warns, caplog):
    async with staged(Till(), session_timeout_ms=timeout_ms):
        assert ("can run twice" in caplog.text) == warns


async def test_calls_outlast_an_election_and_an_unsent_command_ends_with_its_call(stage):
    await stage.set_leader(False)
    calls = call(stage, ADD, cents=1), call(stage, GET, cents=1)
    assert await call(stage, ADD, timeout_s=3, cents=10) == "DEADLINE_EXCEEDED"
    await settle()
    await stage.set_leader(True)
    assert await asyncio.gather(*calls) == [1, 1]


async def test_a_query_waits_until_its_deadline_and_is_not_slow(stage, caplog):
    waiting = call(stage, GET, cents=2)
    await call(stage, ADD, cents=1)
    assert await call(stage, GET, timeout_s=25, cents=2) == "DEADLINE_EXCEEDED"
    await call(stage, ADD, cents=1)
    assert await waiting == 2
    assert "slow request" not in caplog.text
    assert stage.server._services.ports.grpc.calls.methods[GET].seconds.counts[0] == 2
    stage.hold()
    await call(stage, GET)
    assert "slow request" in caplog.text


async def test_a_wait_ends_at_a_member_that_is_cut_off(stage):
    waiting = call(stage, GET, timeout_s=16, cents=1)
    await settle()
    await stage.set_leader(False)
    assert await waiting == "UNAVAILABLE"


async def test_a_wait_ends_when_the_server_stops(stage):
    waiting = call(stage, GET, timeout_s=1, cents=1)
    await settle()
    await stage.server.stop()
    assert await waiting == "UNAVAILABLE"


async def test_a_query_can_read_the_current_time(stage):
    before_ms, seen_ms = stage.machine.time_ms, []
    await asyncio.sleep(2)
    await call(stage, GET)
    assert stage.machine.time_ms < before_ms + 2000
    stage.machine.then = lambda context: seen_ms.append(stage.machine.time_ms)
    assert await call(stage, GET) == 0
    assert seen_ms[-1] >= before_ms + 2000


async def test_a_query_that_cannot_get_a_new_time_becomes_unavailable(stage):
    await asyncio.sleep(2)
    stage.machine.then = lambda context: stage.machine.time_ms
    stage.node.propose = len  # loses all frames
    assert await call(stage, GET, timeout_s=60) == "UNAVAILABLE"


@pytest.mark.parametrize("waits_first_s", [0, 12])
async def test_an_unsent_command_becomes_unavailable_without_a_leader_whatever_its_deadline(waits_first_s):
    async with staged(Till(), unary_in_flight_max=1) as stage:
        assert await call(stage, ADD, cents=1) == 1
        stage.hold()
        sent, unsent = (call(stage, ADD, timeout_s=60, cents=cents) for cents in (10, 100))
        await asyncio.sleep(waits_first_s + 0.1)
        assert not unsent.done()
        await stage.set_leader(False)
        assert await unsent == "UNAVAILABLE"
        stage.release()
        await stage.set_leader(True)
        assert [await sent, await call(stage, GET)] == [11, 11]


async def test_a_fatal_error_stops_the_member_only_in_a_command():
    outcomes = []
    with pytest.raises(MachineFailed, match="OSError"):
        async with staged(Till(raising(OSError(5, "planted")))) as stage:
            outcomes += [await call(stage, GET), await call(stage, GET), await call(stage, ADD, key="k")]
    assert outcomes == ["UNKNOWN", "UNKNOWN", "UNAVAILABLE"]


@pytest.mark.parametrize("error_type", [PermissionError, UnknownOutcome, Unavailable, DeadlineExceeded])
async def test_no_caller_gets_the_text_of_an_exception_in_a_query(error_type, caplog):
    async with staged(Till(raising(error_type("pin-4711")))) as stage, stage.client() as client:
        with pytest.raises(RpcError) as plain:
            await stage.channel.unary(GET, b"")
        texts = [plain.value.details]
        for caller in client, stage.server:
            try:
                texts.append(outcome(await caller.query(call_of(GET))))
            except ClientError as error:
                texts.append(str(error))
    assert ["server log" in each and "4711" not in each for each in texts] == [True] * 3
    assert "pin-4711" in caplog.text


async def test_no_caller_gets_the_text_of_the_error_that_stops_a_member():
    async with staged(Till()) as stage, stage.client() as client:
        await client.submit(call_of(ADD))
        with patch.object(stage.loop.replica.machine, "_failure", "it raised OSError: pin-4711"):
            with pytest.raises(RpcError) as plain:
                await stage.channel.unary(GET, b"")
            with pytest.raises(ClientError) as in_session:
                await client.query(call_of(GET), timeout_s=1)
    assert plain.value.code.name == "UNAVAILABLE"
    assert "4711" not in plain.value.details + str(in_session.value)


async def test_no_caller_gets_the_text_of_a_fatal_error_in_a_command():
    errors = []

    async def call_in_every_way():
        async with staged(Till(raising(OSError(5, "pin-4711")))) as stage, stage.client() as client:
            await client.query(call_of(ADD))
            commands = (
                stage.channel.unary(ADD, b""),
                client.submit(call_of(ADD), timeout_s=1),
                stage.server.submit(call_of(ADD)),
            )
            errors.extend(await asyncio.gather(*commands, return_exceptions=True))

    with pytest.raises(MachineFailed, match="4711"):
        await call_in_every_way()
    assert [isinstance(each, Exception) and "4711" not in str(each) for each in errors] == [True] * 3


async def test_a_command_that_was_not_executed_is_repeated_at_once_while_the_service_runs(stage):
    refusals = iter([STARTING] * 20)
    apply = Till.apply
    with patch.object(Till, "apply", lambda *arguments: next(refusals, None) or apply(*arguments)):
        began_s = asyncio.get_running_loop().time()
        plain, embedded = await asyncio.gather(
            call(stage, ADD, cents=1), stage.server.submit(call_of(ADD, cents=1))
        )
    assert sorted([plain, outcome(embedded)]) == [1, 2]
    assert next(refusals, None) is None
    assert asyncio.get_running_loop().time() - began_s < 5 * STEP_S  # in simulated time


async def test_waiting_commands_have_limited_memory():
    async with staged(Till(), pending_bytes_max=1 << 20) as stage:
        stage.hold()
        calls = [call(stage, ADD, cents=1, note="x" * 60_000) for _ in range(20)]
        await until(lambda: sum(each.done() for each in calls) == 2)
        stage.release()
        assert set(await asyncio.gather(*calls)) == {*range(1, 19), "RESOURCE_EXHAUSTED"}
        assert await call(stage, ADD, cents=1) == 19


@pytest.mark.parametrize("path", [ADD, GET])
async def test_calls_with_large_responses_wait_for_memory_before_they_run(path, monkeypatch):
    monkeypatch.setattr("paxos_rsm.server.client_budget.ANSWERS_BYTES_MIN", 0)
    runs = []
    async with staged(Till(runs.append), results_bytes_max=64 * 1024) as stage:  # enough for two responses
        await call(stage, path, reply_bytes=200_000)
        calls = [call(stage, path, reply_bytes=200_000) for _ in range(10)]
        await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        assert len(runs) < 8
        assert await asyncio.gather(*calls) == [0] * 10
        assert len(runs) == 11


async def test_ended_calls_are_freed_without_the_garbage_collector(stage):
    def calls_in_memory():
        return {each for each in gc.get_objects() if type(each) is ServerCall and each.path in (ADD, GET)}

    gc.collect()
    of_earlier_tests = calls_in_memory()
    gc.disable()
    try:
        await asyncio.gather(call(stage, ADD), call(stage, GET), call(stage, GET, timeout_s=11, cents=1))
        await asyncio.sleep(10)
        assert calls_in_memory() == of_earlier_tests
    finally:
        gc.enable()


async def test_a_built_in_service_cannot_be_replaced():
    with pytest.raises(ConfigError, match=r"paxos_rsm\.v1\.Admin"):
        async with staged(type("Both", (Till, admin_pb2_grpc.AdminServicer), {})()):
            pass


async def test_a_slow_call_of_a_service_named_like_the_store_is_reported(caplog):
    proto = 'syntax = "proto3"; package own; service KV { rpc Set(M) returns (M); } message M {}'
    async with staged(type("Own", (Till, compiled("own", proto).KVServicer), {"Set": Till.Add})()) as stage:
        stage.hold()
        await call(stage, "/own.KV/Set", cents=1)
    assert "slow request" in caplog.text
