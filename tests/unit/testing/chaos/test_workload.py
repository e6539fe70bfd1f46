"""The clients record their operations. An operation that may have been executed is not recorded as failed."""

import asyncio

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.checker import read_history
from paxos_rsm.checker.revisions import check_revisions
from paxos_rsm.errors import (
    ClientError,
    DeadlineExceeded,
    ResourceExhausted,
    SessionExpired,
    Unavailable,
    UnknownOutcome,
)
from paxos_rsm.testing.chaos.recorder import RunRecorder
from paxos_rsm.testing.chaos.workload import ChaosLoad, Rates, status_of_failure
from tests.unit.testing.world.worlds import play

RATES = Rates(keys=900, transactions=300, counter=100, once=100, probes=300)


def test_everything_is_done_and_the_history_is_right(tmp_path):
    async def program(world):
        cluster = await world.cluster(1)
        with RunRecorder(tmp_path, lambda: world.now) as recorder:
            load = ChaosLoad({"n1": cluster.endpoints[0]}, recorder, seed=1, rates=RATES)
            load.start()
            await world.sleep(0.4)
            await load.finish()
        async with cluster.client() as kv:
            written = {each.key.decode(): each for each in await kv.range(prefix="once/")}
            assert load.revisions.gaps((await kv.get("k")).revision) == []
        assert len(load.once_acknowledged) > 20
        assert {key: each.mod_revision for key, each in written.items()} == load.once_acknowledged

    play(program)
    history = read_history(tmp_path / "history.jsonl")
    assert {op.op for op in history} == {"put", "get", "delete", "txn", "range"}
    assert {op.key[:1] for op in history} == {"k", "m", "c", "o", "p"}
    result = check_revisions(history, timeout_s=30)
    assert result.ok, result.reason
    values = [op.input for op in history if op.op == "put"]
    assert len(set(values)) == len(values)
    last = {}
    for op in history:
        assert op.call >= last.get(op.process, 0.0), "a process does one thing at a time"
        last[op.process] = op.return_


async def test_a_client_for_each_server_two_for_all_and_a_prober_each(tmp_path):
    made = []

    class Client(AsyncClient):
        def __init__(self, endpoints, timeout_s):
            made.append(tuple(endpoints))
            super().__init__(endpoints, timeout_s=timeout_s)

    endpoints = {"n1": "n1.example:1", "n2": "n2.example:1", "n3": "n3.example:1"}
    with RunRecorder(tmp_path) as recorder:
        load = ChaosLoad(endpoints, recorder, rates=Rates(0, 0, 0, 0, 0), client_type=Client)
        load.start()
        await load.finish()
    alone, everyone = [(endpoint,) for endpoint in endpoints.values()], tuple(endpoints.values())
    assert made == [*alone, everyone, everyone, *alone]


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (Unavailable("x"), "fail"),
        (ResourceExhausted("x"), "fail"),
        (DeadlineExceeded("x"), "fail"),
        (UnknownOutcome("x"), "unknown"),
        (SessionExpired("x"), "unknown"),
        (ClientError("x"), "unknown"),
        (asyncio.CancelledError(), "unknown"),
    ],
)
def test_only_what_surely_did_not_happen_has_failed(error, status):
    assert status_of_failure(error) == status


def test_calls_that_fail_and_clients_that_are_killed(tmp_path):
    errors = []

    class Client(AsyncClient):
        async def put(self, *given, **more):
            if errors:
                raise errors.pop()
            return await super().put(*given, **more)

    async def program(world):
        cluster = await world.cluster(1)
        with RunRecorder(tmp_path, lambda: world.now) as recorder:
            load = ChaosLoad({"n1": cluster.endpoints[0]}, recorder, client_type=Client)
            clients = world.process(load.run, "clients")
            await world.sleep(0.2)
            errors.extend([UnknownOutcome("lost"), Unavailable("nobody")])
            await world.sleep(0.5)
            assert recorder.errors == {"UnknownOutcome": 1, "Unavailable": 1}
            assert len(load.revisions.open_writes) == 1
            recorder.flush()
            history = read_history(recorder.history_path)
            (lost,) = [op for op in history if op.status == "unknown"]
            assert lost.return_ is None
            assert not [op for op in history if op.process == lost.process and op.call > lost.call]

            cluster["n1"].freeze()
            await world.sleep(0.1)
            clients.kill()
            cluster["n1"].thaw()
            assert recorder.statuses["unknown"] == 1
            clients.start()
            await world.sleep(0.1)
            assert recorder.statuses["unknown"] > 5
            assert len(load.revisions.open_writes) > 1

            errors.append(ValueError("a bug"))
            await world.sleep(0.5)
            load.stop()
            await clients
            with pytest.raises(ValueError, match="a bug"):
                await load.finish()

    play(program)
