"""The gRPC health service: checks and watches for every service name.

``stage`` is a running server in simulated time. ``stage.hold()`` delays decisions and read confirmations until
``stage.release()``.
"""

import asyncio
from functools import partial
from unittest.mock import Mock

import pytest
from grpc_health.v1 import health_pb2 as pb

from paxos_rsm.calls.reads.queries import until_readable
from paxos_rsm.errors import Unavailable
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.server.admin import health as health_module
from paxos_rsm.server.admin.health import NOT_SERVING, SERVICE, SERVICE_UNKNOWN, SERVING, HealthService
from tests.calls import refused
from tests.stage import settle, simulated, staged, until

pytestmark = simulated

NAMES = ["", "readiness", "paxos_rsm.v1.KV", "etcdserverpb.KV"]


async def check(stage, service=""):
    """Returns the status that a health check reports for this service."""
    return (await stage.call(f"{SERVICE}/Check service: '{service}'")).status


async def watch(stage, service=""):
    """Opens a stream that watches the health of this service."""
    return await stage.stream(f"{SERVICE}/Watch service: '{service}'")


async def next_status(stream):
    """Returns the next status on a watch stream."""
    return (await stream.receive()).status


async def test_nothing_is_served_without_a_leader_or_while_the_state_is_not_here(stage):
    await stage.set_leader(False)
    assert {await check(stage, name) for name in NAMES} == {NOT_SERVING}
    await stage.set_leader(True)
    assert {await check(stage, name) for name in NAMES} == {SERVING}

    # The server does not serve while it installs a snapshot, but stays alive.
    stream = await watch(stage)
    assert await next_status(stream) == SERVING
    stage.server._services.api.health.set_serving(True)  # no news for the watcher
    stage.loop.installing(True)
    assert await next_status(stream) == NOT_SERVING
    assert {await check(stage, name) for name in NAMES} == {NOT_SERVING}
    assert await check(stage, "liveness") == SERVING
    stage.loop.installing(True)  # a snapshot arrived after the start
    stage.loop.installing(False)
    assert await next_status(stream) == SERVING


@pytest.mark.slow
async def test_a_server_that_is_behind_is_ready_after_its_first_successful_read(stage):
    service = stage.server._services.api.health
    read = Mock(wraps=partial(until_readable, stage.replica), side_effect=Unavailable("no answer"))
    await stage.set_leader(False)
    service._is_behind = True  # as after the start
    catching_up = asyncio.create_task(service.catch_up(read))
    stream = await watch(stage, "readiness")
    assert await next_status(stream) == NOT_SERVING
    assert not read.called, "without a leader, it requests no read index"

    # With a leader, it retries the failing read.
    await stage.set_leader(True)
    await until(lambda: read.call_count > 1)
    assert await check(stage) == NOT_SERVING

    # The next read works, once it is confirmed.
    stage.hold()
    read.side_effect = None
    await until(lambda: stage.reads)
    assert (await check(stage), await check(stage, "liveness")) == (NOT_SERVING, SERVING)
    stage.release()
    assert await next_status(stream) == SERVING
    await catching_up


async def test_a_new_server_is_not_serving_until_a_read_is_confirmed(monkeypatch):
    confirmed = asyncio.get_running_loop().create_future()
    monkeypatch.setattr("paxos_rsm.server.app.until_readable", lambda _: confirmed)
    async with staged() as stage:
        assert await check(stage) == NOT_SERVING
        confirmed.set_result(1)
        assert await check(stage) == SERVING


async def test_cancelling_the_catch_up_does_not_cancel_another_read(stage):
    service = HealthService(NAMES)
    service.set_serving(True)
    stage.hold()
    other = asyncio.create_task(until_readable(stage.replica))
    catching_up = asyncio.create_task(service.catch_up(partial(until_readable, stage.replica)))
    await settle()
    catching_up.cancel()
    await asyncio.gather(catching_up, return_exceptions=True)
    stage.release()
    await other


async def test_an_unknown_service_is_not_found(stage):
    code, details = await refused(check(stage, "no.Such"))
    assert code == StatusCode.NOT_FOUND
    assert "etcdserverpb.Watch, liveness, paxos_rsm.v1.Admin" in details
    assert await next_status(await watch(stage, "no.Such")) == SERVICE_UNKNOWN


async def test_stopping_is_permanent_and_ends_every_watch(stage):
    stream = await watch(stage)
    assert await next_status(stream) == SERVING
    stage.server._services.api.health.stop()
    stage.server._services.api.health.set_serving(True)
    assert [each.status for each in await stream.rest()] == [NOT_SERVING]
    for name in ("", "liveness"):
        assert await check(stage, name) == NOT_SERVING


async def test_a_watcher_that_does_not_read_holds_up_nobody(stage):
    service = stage.server._services.api.health
    await watch(stage)
    await until(lambda: service._watchers == 1)
    for is_serving in (False, True) * 100:
        service.set_serving(is_serving)
        await asyncio.sleep(0)
    assert await check(stage) == SERVING


async def test_watchers_are_bounded_and_forgotten_when_they_leave(stage, monkeypatch):
    monkeypatch.setattr(health_module, "WATCHERS_MAX", 2)
    first, _, third = [await watch(stage) for _ in range(3)]
    assert (await third.ended())[0] == StatusCode.RESOURCE_EXHAUSTED
    first.call.cancel()
    await settle()
    assert await next_status(await watch(stage)) == SERVING


@pytest.mark.slow
async def test_a_fleet_of_more_than_a_thousand_clients_can_watch(stage):
    watches = [await watch(stage) for _ in range(1_100)]
    assert await next_status(watches[-1]) == SERVING


async def test_a_change_during_a_write_to_a_watcher_is_not_missed(stage):
    service = stage.server._services.api.health
    written = []

    class Slow:
        """A call whose first write takes so long that the service stops meanwhile."""

        async def write(self, data):
            written.append(pb.HealthCheckResponse.FromString(data).status)
            if len(written) == 1:
                service.stop()

    context = Slow()
    await service.Watch(pb.HealthCheckRequest(), context)
    assert written == [SERVING, NOT_SERVING]
