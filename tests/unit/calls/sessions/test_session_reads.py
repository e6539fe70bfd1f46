"""Reads on the session stream: their read index, their state, large results, and failures.

``opened(stage)`` returns a client with an open session. ``stage.reads`` counts requests for a read index.

``stage`` is a running server in simulated time. ``stage.hold()`` delays decisions and read confirmations until
``stage.release()``.
"""

import asyncio

import pytest

from paxos_rsm.calls.callers.identity import SERVER
from paxos_rsm.calls.reads.large_answers import FREE_STEPS
from paxos_rsm.errors import DeadlineExceeded
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.limits import MIB
from paxos_rsm.net.builtin.memory_budget import MemoryPool
from paxos_rsm.store.machine.access_commands import ChangePassword
from paxos_rsm.v1 import kv_pb2
from paxos_rsm.v1 import session_pb2 as pb
from tests.calls import SessionClient
from tests.stage import settle, simulated, staged, until
from tests.unit.calls.sessions.helpers import account_of, opened, streams
from tests.unit.server.fakes import enable_auth, get, other_work, put

pytestmark = simulated


async def test_a_read_sees_what_was_answered_and_shares_one_index(stage):
    client = await opened(stage)
    await client.submit(1, [put(b"a", b"1")])
    await client.results(1)
    reads = stage.reads
    answer = await client.read(7, get(b"a"), get(b"b"), get(b"a"))
    assert answer.id == 7

    values = [[kv.value for kv in kv_pb2.KvResult.FromString(each).range.kvs] for each in answer.results]
    assert values == [[b"1"], [], [b"1"]]
    assert answer.applied_slot == stage.loop.replica.machine.applied_slot
    assert stage.reads == reads + 1


async def test_without_a_leader_a_serializable_read_says_how_old_it_may_be_and_a_ping_is_answered(stage):
    await stage.set_leader(False)
    await asyncio.sleep(1)
    client = SessionClient(stage.channel)
    answer = await client.read(1, get(b"a"), serializable=True)
    assert len(answer.results) == 1
    assert answer.leader_age_ms >= 1_000
    assert answer.applied_slot == stage.loop.replica.machine.applied_slot

    ping = await client.read(0)
    assert (ping.id, ping.cluster_id, len(ping.results)) == (0, stage.config.cluster_id, 0)
    assert stage.reads == 0


async def test_a_serializable_read_waits_for_the_turn_that_is_due(stage):
    client = await opened(stage)
    [stream] = streams(stage)
    stage.replica.before_turn(lambda: stage.put(b"a", b"new"))  # like a decision that has just arrived
    read = pb.Read(id=1, requests=[get(b"a")], serializable=True)
    stream.received(pb.ClientMessage(read=read).SerializeToString())
    [found] = (await client.receive()).read_results.results
    assert kv_pb2.KvResult.FromString(found).range.kvs[0].value == b"new"


async def test_a_read_waits_for_its_index(stage):
    stage.hold()
    client = SessionClient(stage.channel)
    await client.send(pb.ClientMessage(read=pb.Read(id=1, requests=[get(b"a")])))
    await settle()
    # A later read that needs no index is answered first.
    assert (await client.read(2, get(b"a"), serializable=True)).id == 2
    stage.release()
    assert (await client.receive()).read_results.id == 1


@pytest.mark.parametrize(
    ("query", "words"),
    [(lambda _: None, "expected bytes, NoneType found"), (lambda _: 1 // 0, "ZeroDivisionError")],
)
async def test_a_query_with_a_bug_fails_its_caller_only(stage, query, words):
    """Reads are answered within the replica's turn, where an exception would stop the server."""
    stage.loop.replica.machine.begin_query = query
    client = SessionClient(stage.channel)
    for number in (1, 2):
        failure = (await client.read(number, get(b"a"))).failure
        assert failure.code == StatusCode.UNKNOWN
        assert words in failure.message


async def test_a_long_read_lets_the_loop_have_its_turns(stage):
    seen, query = set(), stage.loop.replica.machine.begin_query
    async with other_work() as work:
        stage.loop.replica.machine.begin_query = lambda request: seen.add(work.turns) or query(request)
        answer = await SessionClient(stage.channel).read(1, *[get(b"a")] * 2_000)
    assert len(answer.results) == 2_000
    assert len(seen) >= 2_000 // 256 // 2, "the simulated loop may run two slices in a row"


async def test_equal_queries_with_a_large_result_are_executed_once(stage):
    asked, large = [], b"r" * 300_000
    stage.loop.replica.machine.begin_query = lambda request: asked.append(request) or large
    answer = await SessionClient(stage.channel).read(1, b"a", b"a", b"b", b"b")
    assert list(answer.results) == [large] * 4
    assert asked == [b"a", b"b"]


async def test_a_read_with_reserved_memory_does_not_wait_for_an_equal_read_that_needs_that_memory():
    large, gate = b"r" * 700_000, []

    def steps(request):
        yield from [b""] * (FREE_STEPS + 1)
        while request == b"first" and not gate:
            yield b""
        yield large

    async with staged() as stage:
        account_of(stage).answers = MemoryPool(MIB)
        stage.loop.replica.machine.begin_query = steps
        both = asyncio.create_task(SessionClient(stage.channel).read(1, b"first", b"second"))
        await until(lambda: account_of(stage).answers.large_bytes)
        one = asyncio.create_task(SessionClient(stage.channel).read(1, b"second"))
        await until(lambda: account_of(stage).answers.waiters)
        gate.append("open")
        assert [list(each.results) for each in await asyncio.gather(both, one)] == [[large] * 2, [large]]
        await until(lambda: not account_of(stage).answers.size_bytes)


async def test_a_read_without_a_leader_fails_and_the_stream_lives(stage):
    stage.replica.when_readable = lambda done, **_: asyncio.get_running_loop().call_soon(done, None)
    client = SessionClient(stage.channel)
    answer = await client.read(3, get(b"a"))
    assert (answer.id, answer.failure.code) == (3, StatusCode.UNAVAILABLE)
    assert not answer.results
    stage.replica.when_readable = stage.loop.when_readable
    assert (await client.read(4, get(b"a"))).results


async def test_a_password_change_fails_waiting_reads_and_open_sessions(stage):
    machine = stage.machine
    enable_auth(machine)
    reader, owner = SessionClient(stage.channel, "root"), SessionClient(stage.channel, "root")
    await owner.open()
    stage.hold()
    await reader.send(pb.ClientMessage(read=pb.Read(id=1, requests=[get(b"a")])))
    await settle()
    machine.execute(ChangePassword("root", b"##"), SERVER._replace(user="root"))
    stage.release()
    answer = (await reader.receive()).read_results
    assert (answer.failure.code, len(answer.results)) == (StatusCode.UNAVAILABLE, 0)
    assert (await owner.receive()).failure.code == StatusCode.UNAUTHENTICATED


async def test_a_read_whose_callers_have_all_timed_out_is_not_executed(stage):
    async with stage.client() as kv:
        stage.hold()
        with pytest.raises(DeadlineExceeded):
            await kv.get("k", timeout_s=0.1)
        batch = asyncio.gather(kv.get("k", timeout_s=0.1), kv.get("k"), return_exceptions=True)
        stream = kv._session._call
        await asyncio.sleep(0.2)
        stage.release()
        assert (await batch)[1].value is None
        assert stage.queries.of_sessions == 2
        assert kv._session._call is stream
