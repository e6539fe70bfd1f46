"""The clients record their operations. An operation that may have been executed is not recorded as failed."""

import asyncio

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.checker import read_history
from paxos_rsm.errors import (
    ClientError,
    DeadlineExceeded,
    ResourceExhausted,
    SessionExpired,
    Unavailable,
    UnknownOutcome,
)
from paxos_rsm.testing.chaos.recorder import RunRecorder
from paxos_rsm.testing.chaos.workload import ChaosLoad, status_of_failure
from tests.unit.testing.world.worlds import play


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
def test_only_errors_that_rule_out_execution_are_recorded_as_failed(error, status):
    assert status_of_failure(error) == status


def test_failed_and_interrupted_calls_are_recorded_and_a_bug_is_raised(tmp_path):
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

            # Two puts fail. The process with the unknown outcome makes no further call.
            errors.extend([UnknownOutcome("lost"), Unavailable("nobody")])
            await world.sleep(0.5)
            assert recorder.errors == {"UnknownOutcome": 1, "Unavailable": 1}
            assert len(load.revisions.open_writes) == 1
            recorder.flush()
            history = read_history(recorder.history_path)
            (lost,) = [op for op in history if op.status == "unknown"]
            assert lost.return_ is None
            assert not [op for op in history if op.process == lost.process and op.call > lost.call]

            # Kill the clients with calls in flight. After the restart, these calls count as unknown.
            cluster["n1"].freeze()
            await world.sleep(0.1)
            clients.kill()
            cluster["n1"].thaw()
            assert recorder.statuses["unknown"] == 1
            clients.start()
            await world.sleep(0.1)
            assert recorder.statuses["unknown"] > 5
            assert len(load.revisions.open_writes) > 1

            # Any other exception is raised when the load finishes.
            errors.append(ValueError("a bug"))
            await world.sleep(0.5)
            load.stop()
            await clients
            with pytest.raises(ValueError, match="a bug"):
                await load.finish()

    play(program)
