"""The session stream over real gRPC: results, competing streams, slow clients, and refusals."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from paxos_rsm._proto import kv_pb2
from paxos_rsm._proto import session_pb2 as pb
from paxos_rsm.codec.frames import commands_frame, expire_frame, register_frame, timeouts_frame
from paxos_rsm.errors import Unavailable
from paxos_rsm.machines.base import Caller, Timeout
from paxos_rsm.machines.kv.access_commands import ChangePassword
from paxos_rsm.paxos.membership import Member
from paxos_rsm.replica import local_sessions
from paxos_rsm.server import session_service
from paxos_rsm.server.identity import SERVER, Identities
from paxos_rsm.server.large_answers import FREE_STEPS
from paxos_rsm.server.signed_tokens import SignedTokens
from paxos_rsm.wire.account import Account
from paxos_rsm.wire.codes import StatusCode
from tests.unit.server.fakes import (
    CLUSTER,
    FRAME_BYTES_MAX,
    INCARNATION,
    MEMBER,
    FakeReplica,
    SessionClient,
    config,
    formed,
    get,
    guard,
    make_sessions,
    other_work,
    put,
    serving,
    until,
)


class Stage:
    """One service, its replica, and any number of clients."""

    def __init__(self, replica, service, channel, answers):
        self.answers = answers
        self.replica = replica
        self.service = service
        self.channel = channel

    def client(self):
        return SessionClient(self.channel)

    async def opened(self):
        client = self.client()
        await client.open()
        return client


@asynccontextmanager
async def staged(*, signed=None, account=None, **tuning):
    replica = FakeReplica()
    identities = Identities(replica.kv, signed=signed)
    service = make_sessions(replica, config(**{"results_bytes_max": 1 << 20, **tuning}), identities)
    async with serving(service.methods(), account) as (server, channel):
        yield Stage(replica, service, channel, server.calls.account.answers)


def revision_of(result):
    return kv_pb2.KvResult.FromString(result).put.header.revision


@pytest.fixture
async def stage():
    async with staged() as each:
        yield each


# ---- what it is for ----------------------------------------------------------------------------------------


async def test_commands_are_answered_in_order_pipelined(stage):
    client = await stage.opened()
    for first in range(1, 101, 10):
        await client.submit(first, [put(b"k%d" % i, b"v") for i in range(first, first + 10)])
    results = await client.results(100, first_seq=1)
    assert [revision_of(each) for each in results] == list(range(2, 102))


async def test_results_that_come_together_leave_in_one_message(stage):
    client = await stage.opened()
    stage.replica.hold()
    for seq in range(1, 51):
        await client.submit(seq, [put(b"k", b"v")])
    await until(lambda: len(stage.replica.submitted) == 50)
    stage.replica.release()
    message = await client.receive()
    assert len(message.results.results) == 50


async def test_a_session_goes_on_on_another_stream_and_executes_each_command_once(stage):
    client = stage.client()
    opened = await client.open()
    assert (opened.next_seq, opened.cluster_id, opened.member_id) == (1, CLUSTER, MEMBER)
    assert opened.frame_bytes_max == FRAME_BYTES_MAX
    await client.submit(1, [put(b"a", b"1"), put(b"a", b"2")])
    first = await client.results(2)
    client.call.cancel()
    await until(lambda: stage.replica.closed_sessions == [client.session])
    assert not stage.service.streams
    again = stage.client()
    opened = await again.open(session=client.session, cluster_id=CLUSTER)
    assert (opened.session, opened.next_seq) == (client.session, 3)
    for _ in range(2):
        await again.submit(2, [put(b"a", b"other"), put(b"a", b"3")])
        results = await again.results(2, first_seq=2)
        assert (results[0], revision_of(results[1])) == (first[1], 4)


async def test_a_session_of_an_earlier_cluster_is_refused(stage):
    """A cluster that is founded anew with the same settings has the same id and repeats the numbers of sessions."""
    n1, n2 = (Member(node, node, f"n{node}", f"http://n{node}:2380") for node in (INCARNATION, 6))
    stage.replica.configuration = replace(formed(n1, n2), removed=(4,))
    client = stage.client()
    opened = await client.open()
    assert opened.incarnation == INCARNATION
    for member in (INCARNATION, 6, 4, 0):
        await stage.client().open(client.session, CLUSTER, member)
    reads = stage.replica.reads_asked
    refused = await stage.client().ask(open=pb.Open(session=client.session, incarnation=7))
    assert refused.failure.session_expired
    assert "is of an earlier cluster with the same members" in refused.failure.message
    assert stage.replica.reads_asked == reads + 1, "the server has made sure that 7 is no new member"


async def test_a_read_sees_what_was_answered_and_shares_one_index(stage):
    client = await stage.opened()
    await client.submit(1, [put(b"a", b"1")])
    await client.results(1)
    stage.replica.reads_asked = 0
    answer = await client.read(7, get(b"a"), get(b"b"), get(b"a"))
    assert answer.id == 7
    values = [[kv.value for kv in kv_pb2.KvResult.FromString(each).range.kvs] for each in answer.results]
    assert values == [[b"1"], [], [b"1"]]
    assert answer.applied_slot == stage.replica.machine.applied_slot
    assert stage.replica.reads_asked == 1


async def test_without_a_leader_a_serializable_read_says_how_old_it_may_be_and_a_ping_is_answered(stage):
    stage.replica.set_leader(False)
    stage.replica.leader_age_ms = 1_234
    client = stage.client()
    answer = await client.read(1, get(b"a"), serializable=True)
    assert (len(answer.results), answer.leader_age_ms) == (1, 1_234)
    assert answer.applied_slot == stage.replica.machine.applied_slot
    ping = await client.read(0)
    assert (ping.id, ping.cluster_id, len(ping.results)) == (0, CLUSTER, 0)
    assert stage.replica.reads_asked == 0


async def test_a_serializable_read_sees_what_arrived_before_it(stage):
    client = await stage.opened()
    stage.replica.hold()
    await client.submit(1, [put(b"a", b"new")])
    await until(lambda: bool(stage.replica.local.outgoing))
    stage.replica.release()  # the next turn executes the write
    [stream] = stage.service.streams
    read = pb.Read(id=1, requests=[get(b"a")], serializable=True)
    stream.received(pb.ClientMessage(read=read).SerializeToString())
    await client.results(1)
    [found] = (await client.receive()).read_results.results
    assert kv_pb2.KvResult.FromString(found).range.kvs[0].value == b"new"


async def test_a_read_waits_for_its_index(stage):
    stage.replica.hold()
    client = stage.client()
    await client.send(pb.ClientMessage(read=pb.Read(id=1, requests=[get(b"a")])))
    await until(lambda: stage.replica.reads_asked == 1)
    # A later read that needs no index is answered first.
    assert (await client.read(2, get(b"a"), serializable=True)).id == 2
    stage.replica.release()
    assert (await client.receive()).read_results.id == 1


@pytest.mark.parametrize(
    ("query", "words"),
    [(lambda _: None, "expected bytes, NoneType found"), (lambda _: 1 // 0, "ZeroDivisionError")],
)
async def test_a_query_with_a_bug_fails_its_caller_only(stage, query, words):
    """Reads are answered within the replica's turn, where an exception would stop the server."""
    stage.replica.machine.begin_query = query
    client = stage.client()
    for number in (1, 2):
        failure = (await client.read(number, get(b"a"))).failure
        assert failure.code == StatusCode.UNKNOWN
        assert words in failure.message


async def test_a_long_read_lets_the_loop_have_its_turns(stage):
    seen, query = set(), stage.replica.machine.begin_query
    async with other_work() as work:
        stage.replica.machine.begin_query = lambda request: seen.add(work.turns) or query(request)
        answer = await stage.client().read(1, *[get(b"a")] * 2_000)
    assert len(answer.results) == 2_000
    assert len(seen) >= 2_000 // 256


async def test_equal_queries_with_a_large_result_are_executed_once(stage):
    asked, large = [], b"r" * 300_000
    stage.replica.machine.begin_query = lambda request: asked.append(request) or large
    answer = await stage.client().read(1, b"a", b"a", b"b", b"b")
    assert list(answer.results) == [large] * 4
    assert asked == [b"a", b"b"]


async def test_a_read_that_has_room_does_not_wait_for_an_equal_one_that_waits_for_this_room():
    account, large, gate = Account(1 << 20, 1 << 20, 1 << 20, 1 << 20), b"r" * 700_000, []

    def steps(request):
        yield from [b""] * (FREE_STEPS + 1)
        while request == b"first" and not gate:
            yield b""
        yield large

    async with staged(account=account) as stage:
        stage.replica.machine.begin_query = steps
        both = asyncio.create_task(stage.client().read(1, b"first", b"second"))
        await until(lambda: stage.answers.large_bytes)
        one = asyncio.create_task(stage.client().read(1, b"second"))
        await until(lambda: stage.answers.line)
        gate.append("open")
        assert [list(each.results) for each in await asyncio.gather(both, one)] == [[large] * 2, [large]]
        await until(lambda: not stage.answers.size_bytes)


async def test_close_and_half_close_end_the_stream_in_order_and_close_also_the_session(stage):
    client = await stage.opened()
    await client.submit(1, [put(b"a", b"1")])
    await client.send(pb.ClientMessage(close=pb.Close()))
    assert len(await client.results(1)) == 1
    assert (await client.ended())[0] == StatusCode.OK
    await until(lambda: stage.replica.machine.session_count == 0)

    client = await stage.opened()
    stage.replica.hold()
    await client.submit(1, [put(b"a", b"1")])
    await client.call.done_writing()
    await until(lambda: len(stage.replica.submitted) == 2)
    stage.replica.release()
    assert len(await client.results(1)) == 1
    assert (await client.ended())[0] == StatusCode.OK
    await until(lambda: not stage.service.streams)
    assert stage.replica.machine.session_count == 1


async def test_a_session_has_the_time_out_that_its_client_asked_for(stage):
    client = stage.client()
    opened = (await client.ask(open=pb.Open(session_timeout_ms=12_345))).opened
    info = stage.replica.machine.session(opened.session)
    assert info.timeout_ms == 12_345
    late = stage.client()
    await late.send(pb.ClientMessage(open=pb.Open(session_timeout_ms=1)))
    assert (await late.ended())[0] == StatusCode.INVALID_ARGUMENT


# ---- who wins, who is cut off ------------------------------------------------------------------------------


async def test_the_newest_stream_of_a_session_wins(stage):
    older = await stage.opened()
    newer = stage.client()
    await newer.open(session=older.session)
    failure = (await older.receive()).failure
    assert failure.code == StatusCode.ABORTED
    assert "newer stream" in failure.message
    assert (await older.ended())[0] == StatusCode.ABORTED
    await until(lambda: len(stage.service.streams) == 1)
    await newer.submit(1, [put(b"a", b"1")])
    assert len(await newer.results(1)) == 1


async def test_a_client_that_does_not_read_is_cut_off_and_may_come_back():
    async with staged(results_bytes_max=200_000) as stage:
        client = await stage.opened()
        value = b"x" * 50_000
        await client.submit(1, [put(b"a", value)])
        await client.results(1)
        # Results of 50 kB each, none of which is read. HTTP/2's flow control holds them at the server.
        for seq in range(2, 1_000):
            if not stage.service.streams:
                break
            await client.submit(seq, [get(b"a")])
        await until(lambda: not stage.service.streams)
        assert stage.replica.closed_sessions == [client.session]
        code, details = await client.ended()
        assert code == StatusCode.RESOURCE_EXHAUSTED
        assert "does not read" in details
        # Nothing is lost: the session continues, and the server sends the unread results again.
        again = stage.client()
        opened = await again.open(session=client.session)
        assert opened.next_seq > 2
        await again.submit(2, [get(b"a")])
        result = kv_pb2.KvResult.FromString((await again.results(1, first_seq=2))[0])
        assert result.range.kvs[0].value == value


async def test_a_stream_that_overdraws_the_account_ends():
    async with staged(account=Account(1 << 20, 1 << 20, 150_000, 1)) as stage:
        stage.replica.hold()
        clients = [stage.client() for _ in range(3)]
        for read_id, (client, size) in enumerate(zip(clients, (70_000, 90_000, 30_000), strict=True)):
            # Each client stays below its own limit.
            await client.send(pb.ClientMessage(read=pb.Read(id=read_id, requests=[get(b"x" * size)])))
            await until(lambda: stage.replica.reads_asked == read_id + 1)  # noqa: B023
        assert (await clients[1].ended())[0] == StatusCode.RESOURCE_EXHAUSTED
        assert len(stage.service.streams) == 2
        stage.replica.release()
        for read_id in (0, 2):
            assert (await clients[read_id].receive()).read_results.id == read_id
        await until(lambda: stage.answers.size_bytes == 0)


async def test_what_a_dead_stream_had_waiting_is_not_counted_any_more(stage):
    stage.replica.hold()
    client = stage.client()
    for read_id in range(1, 4):
        await client.send(pb.ClientMessage(read=pb.Read(id=read_id, requests=[get(bytes(5_000))])))
    await until(lambda: stage.replica.reads_asked == 3)
    assert stage.answers.size_bytes > 0
    client.call.cancel()
    await until(lambda: not stage.service.streams)
    stage.replica.release()
    await until(lambda: not stage.replica._reads)
    assert stage.answers.size_bytes == 0


@pytest.mark.parametrize("size", [0, 2_000])
async def test_reads_that_pile_up_are_refused_one_by_one(size):
    async with staged(results_bytes_max=5 * (size + session_service.READ_BYTES)) as stage:
        stage.replica.hold()
        client = stage.client()
        for read_id in range(1, 7):
            await client.send(pb.ClientMessage(read=pb.Read(id=read_id, requests=[get(b"x" * size)])))
        refused = [(await client.receive()).read_results for _ in range(2)]
        assert [each.id for each in refused] == [5, 6]
        assert all(each.failure.code == StatusCode.RESOURCE_EXHAUSTED for each in refused)
        stage.replica.release()
        assert [(await client.receive()).read_results.id for _ in range(4)] == [1, 2, 3, 4]


async def test_streams_that_wait_are_sent_elsewhere_when_the_leader_stays_away(stage):
    idle, busy, opening, reading = await stage.opened(), await stage.opened(), stage.client(), stage.client()
    stage.replica.set_leader(False)
    await idle.submit(1, [put(b"a", b"1")])
    stage.replica.set_leader(True)
    assert len(await idle.results(1)) == 1, "a short election disturbs no stream"
    stage.replica.set_leader(False)
    await busy.submit(1, [put(b"a", b"1")])
    await opening.send(pb.ClientMessage(open=pb.Open()))
    await reading.send(pb.ClientMessage(read=pb.Read(id=1, requests=[get(b"a")])))
    for client in (busy, opening, reading):
        failure = (await client.receive()).failure
        assert failure.code == StatusCode.UNAVAILABLE
        assert not failure.session_expired
        assert (await client.ended())[0] == StatusCode.UNAVAILABLE
    assert len(stage.service.streams) == 1
    stage.replica.set_leader(True)
    await idle.submit(2, [put(b"a", b"1")])
    assert len(await idle.results(1)) == 1


async def test_a_stream_does_not_wait_for_results_that_its_client_has(stage):
    """The client repeats its old frames unchanged, although a later one has acknowledged results."""
    client = await stage.opened()
    await client.submit(1, [put(b"k", b"1"), put(b"k", b"2")])
    await client.submit(3, [put(b"k", b"3")], received_below=2)
    await client.results(3)
    client.call.cancel()
    again = stage.client()
    await again.open(session=client.session)
    await again.submit(1, [put(b"k", b"1"), put(b"k", b"2")])
    await again.call.done_writing()
    results = await again.results(2, first_seq=1)
    assert results[0] == b""
    assert revision_of(results[1]) == 3
    assert (await again.ended())[0] == StatusCode.OK


async def test_a_server_that_stops_answers_what_is_in_flight_and_takes_no_more(stage):
    client, idle = await stage.opened(), await stage.opened()
    stage.replica.hold()
    await client.submit(1, [put(b"a", b"1")])
    await until(lambda: len(stage.replica.submitted) == 1)
    draining = asyncio.create_task(stage.service.drain(10))
    assert (await idle.ended())[0] == StatusCode.UNAVAILABLE
    await client.submit(2, [put(b"a", b"2")])
    failure = (await client.receive()).failure
    assert (failure.first_seq, failure.not_executed) == (2, True)
    assert failure.code == StatusCode.UNAVAILABLE
    stage.replica.release()
    await client.results(1, first_seq=1)
    assert (await client.ended())[0] == StatusCode.UNAVAILABLE
    await draining
    late = stage.client()
    await late.send(pb.ClientMessage(open=pb.Open()))
    assert (await late.ended())[0] == StatusCode.UNAVAILABLE


async def test_a_server_that_stops_does_not_wait_for_ever(stage):
    client = await stage.opened()
    stage.replica.hold()
    await client.submit(1, [put(b"a", b"1")])
    await until(lambda: len(stage.replica.submitted) == 1)
    await stage.service.drain(0.05)
    assert (await client.ended())[0] == StatusCode.UNAVAILABLE
    assert not stage.service.streams


# ---- what is refused ---------------------------------------------------------------------------------------


async def test_clients_and_reads_of_another_cluster_are_refused(stage):
    client = stage.client()
    failure = (await client.ask(open=pb.Open(cluster_id=0xBAD))).failure
    assert failure.code == StatusCode.FAILED_PRECONDITION
    assert "cluster bad" in failure.message
    assert "cluster c1" in failure.message
    assert await client.ended() == (StatusCode.FAILED_PRECONDITION, failure.message)
    assert stage.replica.machine.session_count == 0
    client = stage.client()
    answer = (await client.ask(read=pb.Read(id=1, cluster_id=0xBAD, requests=[get(b"a")]))).read_results
    assert (answer.id, answer.failure.code) == (1, StatusCode.FAILED_PRECONDITION)
    assert not answer.results
    assert (await client.read(2, get(b"a"))).cluster_id == CLUSTER


async def test_a_client_is_told_that_its_session_has_expired(stage):
    client = await stage.opened()
    stage.replica.expire(client.session)
    assert (await client.receive()).failure.session_expired
    client = stage.client()
    failure = (await client.ask(open=pb.Open(session=99 << 16))).failure
    assert failure.session_expired
    assert failure.first_seq == 0
    assert (await client.ended())[0] == StatusCode.FAILED_PRECONDITION


def frames(session):
    """Frames that must not reach the log, each with a part of the error message."""
    command = put(b"a", b"1")
    both = commands_frame(session, 1, 0, [command]) + register_frame(1, 1000)
    return [
        (commands_frame(session + 1, 1, 0, [command]), f"of session {session + 1}"),
        (commands_frame(session, 1, 0, []), "no command"),
        (commands_frame(session, 2**63 - 1, 0, [command]), "sequence numbers"),
        (commands_frame(session, 2**64 - 1, 0, [command]), "sequence numbers"),
        (commands_frame(session, 1, 9, [command]), "beyond it"),
        (commands_frame(session, 1, 0, [b"x" * FRAME_BYTES_MAX]), f"larger than {FRAME_BYTES_MAX}"),
        (commands_frame(session, 1, 0, [command], Caller("root", 9)), "must not name a caller"),
        (both, "commands only"),
        (both.replace(register_frame(1, 1000), b"") + expire_frame(session, 0), "commands only"),
        (both.replace(register_frame(1, 1000), b"") + timeouts_frame([Timeout(1, 1)]), "commands only"),
    ]


async def test_a_bad_frame_is_refused_before_the_log_and_the_stream_lives(stage):
    client = await stage.opened()
    for frame, word in frames(client.session):
        slot = stage.replica.machine.applied_slot
        failure = (await client.ask(submit=pb.Submit(frame=frame))).failure
        assert word in failure.message
        assert (failure.code, failure.not_executed) == (StatusCode.INVALID_ARGUMENT, True), word
        assert failure.first_seq >= 1, word
        assert stage.replica.machine.applied_slot == slot, word
        await client.submit(1, [put(b"a", b"1")])
        assert len(await client.results(1, first_seq=1)) == 1, word


async def test_a_message_that_makes_no_sense_ends_the_stream_cleanly(stage):
    for message, word in (
        (b"\xff\xff\xff", "do not parse as a paxos_rsm.v1.ClientMessage"),
        (b"", "neither Open, Submit, Read nor Close"),
        (pb.ClientMessage(submit=pb.Submit(frame=b"\xff\xff")), "do not parse as a paxos_rsm.v1.Frame"),
        (pb.ClientMessage(submit=pb.Submit(frame=register_frame(1, 1000))), "commands only"),
        (pb.ClientMessage(open=pb.Open()), "opened once"),
        (b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\x7f", "do not parse"),  # a length of 2**63 - 1
    ):
        client = await stage.opened()
        await client.send(message)
        failure = (await client.receive()).failure
        assert word in failure.message
        assert (failure.code, failure.first_seq) == (StatusCode.INVALID_ARGUMENT, 0), word
        assert (await client.ended()) == (StatusCode.INVALID_ARGUMENT, failure.message)


async def test_a_frame_before_open_is_refused(stage):
    client = stage.client()
    await client.submit(1, [put(b"a", b"1")], session=5)
    failure = (await client.receive()).failure
    assert (failure.code, failure.first_seq, failure.not_executed) == (StatusCode.INVALID_ARGUMENT, 1, True)


async def test_a_frame_at_the_limit_is_taken(stage):
    client = await stage.opened()
    room = FRAME_BYTES_MAX - len(commands_frame(client.session, 1, 0, [put(b"a", b"x" * 60_000)])) + 60_000
    command = put(b"a", b"x" * room)
    assert len(commands_frame(client.session, 1, 0, [command])) == FRAME_BYTES_MAX
    await client.submit(1, [command])
    assert revision_of((await client.results(1))[0]) == 2


async def test_full_queues_refuse_a_frame_and_all_after_it_until_it_is_sent_again(stage):
    client = await stage.opened()
    stage.replica.hold()
    big = put(b"a", b"x" * 60_000)
    for seq in range(1, 7):
        await client.submit(seq, [big])
    await client.submit(7, [put(b"b", b"small")])
    failures = [(await client.receive()).failure for _ in range(3)]
    assert [each.first_seq for each in failures] == [5, 6, 7]
    assert all(each.code == StatusCode.RESOURCE_EXHAUSTED and each.not_executed for each in failures)
    assert "again from sequence number 5" in failures[2].message
    stage.replica.release()
    await client.results(4, first_seq=1)
    assert (await client.receive()).opened.next_seq == 5, "there is room again"
    for seq in range(5, 7):
        await client.submit(seq, [big])
    await client.submit(7, [put(b"b", b"small")])
    assert revision_of((await client.results(3, first_seq=5))[2]) == 8


async def test_a_client_whose_frames_wait_hears_that_others_are_executed(stage, monkeypatch):
    monkeypatch.setattr(local_sessions, "SMALL_FRAME_BYTES", 1024)
    monkeypatch.setattr(session_service, "WAITING_S", 0.01)
    client = await stage.opened()
    stage.replica.hold()
    for seq in (1, 2):
        await client.submit(seq, [put(b"a", b"x" * 60_000)])
    await until(lambda: stage.replica.local.pending_frames() == 2)
    for _ in range(2):
        stage.replica.local.executed += 1
        opened = (await client.receive()).opened
        assert (opened.session, opened.next_seq) == (client.session, 1)
    stage.replica.release()
    await client.results(2)


async def test_large_frames_leave_room_for_small_ones(stage, monkeypatch):
    monkeypatch.setattr(local_sessions, "SMALL_FRAME_BYTES", 1024)
    client, other = await stage.opened(), await stage.opened()
    stage.replica.hold()
    for seq in (1, 2, 3, 4):
        await client.submit(seq, [put(b"a", b"x" * 60_000)])
    assert (await client.receive()).failure.first_seq == 4
    await other.submit(1, [put(b"a", b"small")])
    stage.replica.release()
    await other.results(1)


async def test_a_read_without_a_leader_fails_and_the_stream_lives(stage):
    stage.replica.read_error = Unavailable("no leader to ask")
    client = stage.client()
    answer = await client.read(3, get(b"a"))
    assert (answer.id, answer.failure.code) == (3, StatusCode.UNAVAILABLE)
    assert not answer.results
    stage.replica.read_error = None
    assert (await client.read(4, get(b"a"))).results


async def test_an_unexpected_failure_is_logged_and_not_told_to_the_client(stage, caplog, monkeypatch):
    def attach(*_):
        raise RuntimeError("a secret")

    monkeypatch.setattr(stage.replica, "attach", attach)
    client = stage.client()
    await client.send(pb.ClientMessage(open=pb.Open()))
    code, details = await client.ended()
    assert code == StatusCode.INTERNAL
    assert "secret" not in details
    assert "secret" in caplog.text


async def test_sessions_from_before_access_control_end_when_it_is_enabled(stage):
    client = await stage.opened()
    guard(stage.replica.kv)
    assert (await client.receive()).failure.session_expired


async def test_a_stream_that_is_ending_gets_no_results_from_after_that(stage):
    client = await stage.opened()
    [stream] = stage.service.streams
    stream.end(Unavailable("elsewhere"))
    stream.results(1, [b"secret"])
    assert (await client.receive()).failure.message == "elsewhere"


async def test_an_old_signed_token_of_root_opens_no_session():
    signed = SignedTokens("HS256", b"s" * 32, b"s" * 32, 60.0)
    async with staged(signed=signed) as stage:
        machine = stage.replica.kv
        guard(machine)
        await SessionClient(stage.channel, signed.issue("root", machine.access.revision)).open()
        client = SessionClient(stage.channel, signed.issue("root", machine.access.revision - 1))
        assert (
            await client.ask(open=pb.Open())
        ).failure.message == "etcdserver: revision of auth store is old"


async def test_a_stream_has_a_user_once_access_control_is_on(stage, monkeypatch):
    replica = stage.replica
    guard(replica.kv, "ann")
    root, ann, other = (SessionClient(stage.channel, token) for token in ("root", "ann", "ann"))
    for client in (root, ann):
        await client.open()
        await client.submit(1, [put(b"a", b"1")])
    assert kv_pb2.KvResult.FromString((await root.results(1))[0]).HasField("put")
    denied = "etcdserver: permission denied"
    assert kv_pb2.KvResult.FromString((await ann.results(1))[0]).error.message == denied
    [found] = (await root.read(1, get(b"a"))).results
    assert kv_pb2.KvResult.FromString(found).range.count == 1
    for serializable in (False, True):
        [refusal] = (await ann.read(1, get(b"a"), serializable=serializable)).results
        assert kv_pb2.KvResult.FromString(refusal).error.message == denied
    # The session of another user.
    assert (await other.ask(open=pb.Open(session=root.session))).failure.session_expired
    await root.submit(2, [put(b"a", b"2")])
    await root.results(1)
    # The same at a server that has not applied the registration of the session yet.
    owner_of, when_readable, late = replica.owner_of, replica.when_readable, [True]

    def catch_up(done):
        late.clear()
        when_readable(done)

    monkeypatch.setattr(replica, "owner_of", lambda number: None if late else owner_of(number))
    monkeypatch.setattr(replica, "when_readable", catch_up)
    thief = SessionClient(stage.channel, "ann")
    assert (await thief.ask(open=pb.Open(session=root.session))).failure.session_expired
    stranger = SessionClient(stage.channel, "nonsense")
    assert (await stranger.ask(open=pb.Open())).failure.message == "etcdserver: invalid auth token"
    sessions = replica.machine.session_count
    nobody = SessionClient(stage.channel)
    failure = (await nobody.ask(open=pb.Open())).failure
    assert (failure.code, failure.message) == (StatusCode.INVALID_ARGUMENT, "etcdserver: user name is empty")
    assert replica.machine.session_count == sessions


async def test_reads_that_wait_end_with_the_password_that_asked_for_them(stage):
    replica, machine = stage.replica, stage.replica.kv
    guard(machine)
    reader, owner = SessionClient(stage.channel, "root"), SessionClient(stage.channel, "root")
    await owner.open()
    replica.hold()
    await reader.send(pb.ClientMessage(read=pb.Read(id=1, requests=[get(b"a")])))
    await until(lambda: replica.reads_asked == 1)
    machine.execute(ChangePassword("root", b"##"), SERVER._replace(user="root"))
    replica.release()
    answer = (await reader.receive()).read_results
    assert (answer.failure.code, len(answer.results)) == (StatusCode.UNAVAILABLE, 0)
    assert (await owner.receive()).failure.code == StatusCode.UNAUTHENTICATED
