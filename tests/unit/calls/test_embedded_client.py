"""``Server.submit``, ``query`` and ``leadership``, on real servers in simulated time."""

import asyncio
import math

import pytest

from examples.counter import Counter
from paxos_rsm import Server
from paxos_rsm.errors import (
    ClientError,
    ConfigError,
    DeadlineExceeded,
    InvalidArgument,
    MachineFailed,
    RequestTooLarge,
    Unavailable,
    UnknownOutcome,
)
from paxos_rsm.slot_log.transport.transport import Transport
from tests.stage import REQUEST_BYTES_MAX, settle, simulated, staged, staged_cluster, until

pytestmark = simulated

RAISED = {b"timeout": TimeoutError, b"stop": StopIteration, b"invalid": InvalidArgument}


class Fragile(Counter):
    seen = 0

    def apply(self, command, at):
        if command == b"raise":
            raise ValueError("a bug")
        return super().apply(command, at)

    def query(self, request):
        if request in RAISED:
            raise RAISED[request]("a bug")
        if request == b"text":
            return "text"
        return b"" if request == b"positive" and self.total <= 0 else self.dump()

    def has_changed(self):
        before, self.seen = self.seen, self.total
        return before != self.total


async def started(call):
    task = asyncio.create_task(call)
    await settle()
    return task


async def values_of(changes):
    return [each async for each in changes]


@pytest.mark.slow
async def test_commands_at_any_member_run_once_through_a_failover():
    async with staged_cluster(3, Counter) as (leader, *followers):
        assert [await each.server.submit(b"1") for each in (leader, *followers)] == [b"1", b"2", b"3"]
        calls = asyncio.gather(*(each.server.submit(b"1") for each in followers * 50))
        await until(lambda: leader.node.log.max_slot > leader.node.decided_through or calls.done())
        await leader.crash()
        assert sorted(map(int, await calls)) == list(range(4, 104))
        assert [await each.server.query(b"") for each in followers] == [b"103"] * 2


async def test_errors_are_those_of_a_network_client():
    cases = [
        (InvalidArgument, lambda to: to.submit("1")),
        (InvalidArgument, lambda to: to.submit(bytearray(b"1"))),
        (InvalidArgument, lambda to: to.submit(b"1", timeout_s=0)),
        (InvalidArgument, lambda to: to.query(None)),
        (InvalidArgument, lambda to: to.query(b"", timeout_s=math.nan)),
        (InvalidArgument, lambda to: to.query(b"", serializable="no")),
        (InvalidArgument, lambda to: to.query(b"", wait_s=61)),
        (InvalidArgument, lambda to: to.query(b"invalid")),
        (RequestTooLarge, lambda to: to.submit(bytes(2 * REQUEST_BYTES_MAX))),
        (RequestTooLarge, lambda to: to.query(bytes(2 * REQUEST_BYTES_MAX))),
        (ClientError, lambda to: to.query(b"timeout")),
        (ClientError, lambda to: to.query(b"text")),
        (ClientError, lambda to: to.query(b"stop", serializable=True)),
    ]
    async with staged(Fragile()) as stage, stage.client() as client:
        for target in (client, stage.server):
            for expected, call in cases:
                with pytest.raises(expected) as raised:
                    await call(target)
                assert raised.type is expected
            assert b"error" in await target.submit(bytes(REQUEST_BYTES_MAX), timeout_s=math.inf)
        assert stage.machine.total == 0


async def test_calls_wait_for_a_leader_and_an_unsent_command_never_runs():
    async with staged(Counter()) as stage:
        server = stage.server
        await server.submit(b"1")
        await stage.set_leader(False)
        query = await started(server.query(b"", timeout_s=60))
        command = await started(server.submit(b"10", timeout_s=60))
        (await started(server.submit(b"100"))).cancel()
        for call in (server.submit, server.query):
            with pytest.raises(Unavailable, match="no leader"):
                await call(b"1000", timeout_s=1)
        assert await server.query(b"", serializable=True) == b"1"
        await stage.set_leader(True)
        assert await query in (b"1", b"11")
        assert await command == await server.submit(b"0") == b"11"


async def test_only_a_sent_command_has_an_unknown_outcome_at_its_deadline():
    async with staged(Counter(), unary_in_flight_max=1) as stage:
        await stage.server.submit(b"0")
        stage.hold()
        with pytest.raises(UnknownOutcome):
            await stage.server.submit(b"1", timeout_s=0.1)
        for call in (stage.server.submit, stage.server.query):
            with pytest.raises(DeadlineExceeded):
                await call(b"10", timeout_s=0.1)
        stage.release()
        assert await stage.server.submit(b"0") == b"1"


@pytest.mark.slow
@pytest.mark.parametrize(("count", "size_bytes"), [(9_000, 1), (100, 60_000)])
async def test_a_burst_waits_for_capacity(count, size_bytes):
    async with staged(Counter(), pending_bytes_max=4 * 2**20) as stage:
        await asyncio.gather(*(stage.server.submit(b"1" * size_bytes) for _ in range(count)))
        assert stage.replica.frames.executed == count


async def test_a_query_waits_for_an_answer_and_outlasts_a_snapshot():
    async with staged(Fragile()) as stage:
        assert await stage.server.query(b"positive", wait_s=1, timeout_s=0.1) == b""
        query = await started(stage.server.query(b"positive", wait_s=10))
        assert await stage.server.submit(b"2") == await query
        stage.node.log.waits_for_state = True
        query = await started(stage.server.query(b"", serializable=True))
        assert not query.done()
        stage.node.log.waits_for_state = False
        assert await query == b"2"


async def test_a_serializable_query_lets_the_server_run():
    async with staged(Counter()) as stage:
        await stage.server.query(b"")
        await settle()
        ran = []
        asyncio.get_running_loop().call_soon(ran.append, True)
        await stage.server.query(b"", serializable=True)
        assert ran


async def test_stopping_ends_every_call():
    async with staged(Counter(), unary_in_flight_max=1) as stage:
        server = stage.server
        await server.submit(b"0")
        stage.hold()
        calls = [
            await started(each(b"1", timeout_s=math.inf))
            for each in (server.submit, server.submit, server.query)
        ]
        await server.stop(0)
        calls += [server.submit(b"1"), server.query(b"", serializable=True)]
        errors = await asyncio.gather(*calls, return_exceptions=True)
        assert list(map(type, errors)) == [UnknownOutcome, *[Unavailable] * 4]


async def test_a_graceful_stop_answers_the_commands_in_flight():
    async with staged(Counter()) as stage:
        await stage.server.submit(b"0")
        stage.hold()
        command = await started(stage.server.submit(b"1"))
        asyncio.get_running_loop().call_later(1, stage.release)
        await stage.server.stop(3)
        assert await command == b"1"


async def test_a_failed_server_ends_its_calls_and_its_leadership():
    outcomes = []

    async def fail():
        async with staged(Fragile()) as stage:
            changes = await started(values_of(stage.server.leadership()))
            for command in (b"raise", b"1"):
                (error,) = await asyncio.gather(
                    stage.server.submit(command, timeout_s=math.inf), return_exceptions=True
                )
                outcomes.append(type(error))
            outcomes.append(await changes)

    with pytest.raises(MachineFailed):
        await fail()
    assert outcomes == [UnknownOutcome, Unavailable, [True, False]]


async def test_a_server_that_has_not_started_refuses_calls():
    server = Server(machine=Counter())
    assert not server.is_leader
    with pytest.raises(ConfigError, match="started"):
        await server.submit(b"1")


@pytest.mark.slow
async def test_every_reader_sees_every_change_of_the_leadership():
    async with staged_cluster(3, Counter) as cluster:
        first, second, _ = cluster
        readers = [await started(values_of(each.server.leadership())) for each in cluster]
        late = second.server.leadership()
        assert await anext(late) is False
        await first.replica.admin.hand_over(second.node.me)
        await settle()
        assert [each.server.is_leader for each in cluster] == [False, True, False]
    assert await asyncio.gather(*readers) == [[True, False], [False, True, False], [False]]
    assert await values_of(late) == [True, False]
    assert await values_of(second.server.leadership()) == [False]


async def test_a_reader_of_the_leadership_outlasts_timeouts_until_it_is_closed(stage):
    changes = stage.server.leadership()
    assert await anext(changes) is True
    for leads in (False, True):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(changes), 0.1)
        await stage.set_leader(leads)
        assert await anext(changes) is leads
    rest = await started(values_of(changes))
    await changes.aclose()
    assert await rest == []


@pytest.mark.slow
async def test_a_new_leader_is_announced_once_it_has_every_acknowledged_command(monkeypatch):
    async def total_at_takeover(stage):
        async for leads in stage.server.leadership():
            if leads:
                return stage.machine.total
        return None

    async with staged_cluster(3, Counter) as (leader, *followers):
        totals = [await started(total_at_takeover(each)) for each in followers]
        await leader.server.submit(b"1")
        await settle()
        send, decided = Transport.send, leader.node.decided_through

        def send_no_decision(network, messages):
            if network is not leader.loop.network or leader.node.decided_through == decided:
                send(network, messages)

        monkeypatch.setattr(Transport, "send", send_no_decision)
        assert await leader.server.submit(b"1") == b"2"
        await leader.crash()
        assert await next(asyncio.as_completed(totals)) == 2
