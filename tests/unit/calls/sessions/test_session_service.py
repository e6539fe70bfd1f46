"""The session stream: results, competing streams, back-pressure, slow clients, and refusals.

``client.submit(seq, commands)`` sends a frame whose first command has this sequence number.

``stage`` is a running server in simulated time. ``stage.hold()`` delays decisions and read confirmations until
``stage.release()``.
"""

import asyncio
from dataclasses import replace

import pytest

from paxos_rsm.calls.callers.signed_tokens import SignedTokens
from paxos_rsm.calls.sessions.session_service import READ_BYTES
from paxos_rsm.errors import Unavailable
from paxos_rsm.machines.base import Caller, Timeout
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.limits import KIB, MIB
from paxos_rsm.net.builtin.memory_budget import MemoryPool
from paxos_rsm.slot_log.codec.frames import (
    commands_frame,
    effects_field,
    expire_frame,
    register_frame,
    timeouts_frame,
)
from paxos_rsm.v1 import kv_pb2
from paxos_rsm.v1 import session_pb2 as pb
from tests.calls import SessionClient
from tests.stage import REQUEST_BYTES_MAX, settle, simulated, staged, until
from tests.unit.calls.sessions.helpers import account_of, opened, streams
from tests.unit.server.fakes import enable_auth, get, put

pytestmark = simulated

FRAME_BYTES_MAX = REQUEST_BYTES_MAX + KIB


def revision_of(result):
    """Returns the revision in the encoded result of a put."""
    return kv_pb2.KvResult.FromString(result).put.header.revision


# ---- what it is for ----------------------------------------------------------------------------------------


async def test_commands_are_answered_in_order_pipelined(stage):
    """An empty store has revision 1, so the puts get revisions 2 to 101."""
    client = await opened(stage)
    for first in range(1, 101, 10):
        await client.submit(first, [put(b"k%d" % i, b"v") for i in range(first, first + 10)])
    results = await client.results(100, first_seq=1)
    assert [revision_of(each) for each in results] == list(range(2, 102))


async def test_streams_keep_their_order_so_that_a_seed_reproduces_a_run(stage):
    sessions = [(await opened(stage)).session for _ in range(10)]
    assert [stream.session for stream in streams(stage)] == sessions


async def test_results_that_come_together_leave_in_one_message(stage):
    client = await opened(stage)
    stage.hold()
    for seq in range(1, 51):
        await client.submit(seq, [put(b"k", b"v")])
    await settle()
    stage.release()
    message = await client.receive()
    assert len(message.results.results) == 50


async def test_a_session_goes_on_on_another_stream_and_executes_each_command_once(stage):
    client = SessionClient(stage.channel)
    answer = await client.open()
    assert (answer.next_seq, answer.cluster_id, answer.member_id) == (
        1,
        stage.config.cluster_id,
        stage.config.member_id,
    )
    assert answer.frame_bytes_max == FRAME_BYTES_MAX
    await client.submit(1, [put(b"a", b"1"), put(b"a", b"2")])
    first = await client.results(2)
    client.call.cancel()
    await settle()
    assert not streams(stage)
    assert client.session not in stage.loop.replica.local

    # A new stream continues the session. Command 2 is a repetition and gets its first result.
    again = SessionClient(stage.channel)
    answer = await again.open(session=client.session, cluster_id=stage.config.cluster_id)
    assert (answer.session, answer.next_seq) == (client.session, 3)
    for _ in range(2):
        await again.submit(2, [put(b"a", b"other"), put(b"a", b"3")])
        results = await again.results(2, first_seq=2)
        assert (results[0], revision_of(results[1])) == (first[1], 4)


async def test_a_session_of_an_earlier_cluster_is_refused(stage):
    """A cluster that is founded anew with the same settings has the same id and repeats the numbers of sessions."""
    stage.show_status(configuration=replace(stage.replica.status().configuration, removed=(4,)))
    client = SessionClient(stage.channel)
    assert (await client.open()).incarnation == stage.node.me

    for member in (stage.node.me, 4, 0):
        await SessionClient(stage.channel).open(client.session, stage.config.cluster_id, member)
    reads = stage.reads
    refused = await SessionClient(stage.channel).ask(open=pb.Open(session=client.session, incarnation=7))
    assert refused.failure.session_expired
    assert "is of an earlier cluster with the same members" in refused.failure.message
    assert stage.reads == reads + 1, "the server has made sure that 7 is no new member"


async def test_close_and_half_close_end_the_stream_in_order_and_close_also_the_session(stage):
    client = await opened(stage)
    await client.submit(1, [put(b"a", b"1")])
    sessions = stage.loop.replica.machine.session_count
    await client.send(pb.ClientMessage(close=pb.Close()))
    assert len(await client.results(1)) == 1
    assert (await client.ended())[0] == StatusCode.OK
    await until(lambda: stage.loop.replica.machine.session_count == sessions - 1)

    client = await opened(stage)
    stage.hold()
    await client.submit(1, [put(b"a", b"1")])

    # A half-close ends the stream after the results, but keeps the session.
    client.call.done_writing()
    await settle()
    stage.release()
    assert len(await client.results(1)) == 1
    assert (await client.ended())[0] == StatusCode.OK
    await until(lambda: not streams(stage))
    assert stage.loop.replica.machine.session_count == sessions


async def test_a_session_has_the_timeout_that_its_client_asked_for(stage):
    client = SessionClient(stage.channel)
    answer = (await client.ask(open=pb.Open(session_timeout_ms=12_345))).opened
    info = stage.loop.replica.machine.session(answer.session)
    assert info.timeout_ms == 12_345
    late = SessionClient(stage.channel)
    await late.send(pb.ClientMessage(open=pb.Open(session_timeout_ms=1)))
    assert (await late.ended())[0] == StatusCode.INVALID_ARGUMENT


# ---- who wins, who is cut off ------------------------------------------------------------------------------


async def test_the_newest_stream_of_a_session_wins(stage):
    older = await opened(stage)
    newer = SessionClient(stage.channel)
    await newer.open(session=older.session)
    failure = (await older.receive()).failure
    assert failure.code == StatusCode.ABORTED
    assert "newer stream" in failure.message
    assert (await older.ended())[0] == StatusCode.ABORTED

    await until(lambda: len(streams(stage)) == 1)
    await newer.submit(1, [put(b"a", b"1")])
    assert len(await newer.results(1)) == 1


@pytest.mark.slow
async def test_a_client_that_does_not_read_is_cut_off_and_may_come_back():
    async with staged(results_bytes_max=200_000) as stage:
        client = await opened(stage)
        value = b"x" * 50_000
        await client.submit(1, [put(b"a", value)])
        await client.results(1)
        # Results of 50 kB each, none of which is read. HTTP/2's flow control holds them at the server.
        for seq in range(2, 1_000):
            if not streams(stage):
                break
            await client.submit(seq, [get(b"a")])
        await until(lambda: not streams(stage))
        assert client.session not in stage.loop.replica.local

        code, details = await client.ended()
        assert code == StatusCode.RESOURCE_EXHAUSTED
        assert "does not read" in details

        # Nothing is lost: the session continues, and the server sends the unread results again.
        again = SessionClient(stage.channel)
        answer = await again.open(session=client.session)
        assert answer.next_seq > 2

        await again.submit(2, [get(b"a")])
        result = kv_pb2.KvResult.FromString((await again.results(1, first_seq=2))[0])
        assert result.range.kvs[0].value == value


async def test_a_stream_that_exceeds_the_memory_budget_ends():
    async with staged() as stage:
        account_of(stage).answers = MemoryPool(150_000)
        stage.hold()
        clients = [SessionClient(stage.channel) for _ in range(3)]
        for read_id, (client, size) in enumerate(zip(clients, (70_000, 90_000, 30_000), strict=True)):
            # Each client stays below its own limit.
            await client.send(pb.ClientMessage(read=pb.Read(id=read_id, requests=[get(b"x" * size)])))
            await settle()
        assert (await clients[1].ended())[0] == StatusCode.RESOURCE_EXHAUSTED
        assert len(streams(stage)) == 2

        stage.release()
        for read_id in (0, 2):
            assert (await clients[read_id].receive()).read_results.id == read_id
        await until(lambda: account_of(stage).answers.size_bytes == 0)


async def test_a_cancelled_stream_releases_its_memory(stage):
    stage.hold()
    client = SessionClient(stage.channel)
    for read_id in range(1, 4):
        await client.send(pb.ClientMessage(read=pb.Read(id=read_id, requests=[get(bytes(5_000))])))
    await settle()
    assert account_of(stage).answers.size_bytes > 0

    client.call.cancel()
    await until(lambda: not streams(stage))
    stage.release()
    await settle()
    assert account_of(stage).answers.size_bytes == 0


async def test_waiting_streams_fail_as_unavailable_if_no_leader_returns(stage):
    idle, busy, opening, reading = (
        await opened(stage),
        await opened(stage),
        SessionClient(stage.channel),
        SessionClient(stage.channel),
    )
    await stage.set_leader(False)
    await idle.submit(1, [put(b"a", b"1")])
    await stage.set_leader(True)
    assert len(await idle.results(1)) == 1, "a short election disturbs no stream"

    await stage.set_leader(False)
    stage.replica.when_readable = lambda done, **_: None  # otherwise the read may fail first
    await busy.submit(1, [put(b"a", b"1")])
    await opening.send(pb.ClientMessage(open=pb.Open()))
    await reading.send(pb.ClientMessage(read=pb.Read(id=1, requests=[get(b"a")])))
    for client in (busy, opening, reading):
        failure = (await client.receive()).failure
        assert failure.code == StatusCode.UNAVAILABLE
        assert not failure.session_expired
        assert (await client.ended())[0] == StatusCode.UNAVAILABLE
    assert len(streams(stage)) == 1

    await stage.set_leader(True)
    await idle.submit(2, [put(b"a", b"1")])
    assert len(await idle.results(1)) == 1


async def test_a_stream_does_not_wait_for_results_that_its_client_has(stage):
    """The client repeats its old frames unchanged, although a later one has acknowledged results."""
    client = await opened(stage)
    await client.submit(1, [put(b"k", b"1"), put(b"k", b"2")])
    await client.submit(3, [put(b"k", b"3")], received_below=2)
    await client.results(3)
    client.call.cancel()
    again = SessionClient(stage.channel)
    await again.open(session=client.session)
    await again.submit(1, [put(b"k", b"1"), put(b"k", b"2")])
    again.call.done_writing()
    results = await again.results(2, first_seq=1)
    assert results[0] == b""
    assert revision_of(results[1]) == 3
    assert (await again.ended())[0] == StatusCode.OK


async def test_a_server_that_stops_answers_what_is_in_flight_and_refuses_new_commands(stage):
    client, idle = await opened(stage), await opened(stage)
    stage.hold()
    await client.submit(1, [put(b"a", b"1")])
    await settle()

    # Idle streams end at once, and new commands are refused.
    draining = asyncio.create_task(stage.server._services.api.sessions.drain(10))
    assert (await idle.ended())[0] == StatusCode.UNAVAILABLE
    await client.submit(2, [put(b"a", b"2")])
    failure = (await client.receive()).failure
    assert (failure.first_seq, failure.not_executed) == (2, True)
    assert failure.code == StatusCode.UNAVAILABLE

    # The command in flight still gets its result.
    stage.release()
    await client.results(1, first_seq=1)
    assert (await client.ended())[0] == StatusCode.UNAVAILABLE
    await draining
    late = SessionClient(stage.channel)
    await late.send(pb.ClientMessage(open=pb.Open()))
    assert (await late.ended())[0] == StatusCode.UNAVAILABLE


async def test_a_server_that_stops_does_not_wait_forever(stage):
    client = await opened(stage)
    stage.hold()
    await client.submit(1, [put(b"a", b"1")])
    await settle()
    await stage.server._services.api.sessions.drain(0.05)
    assert (await client.ended())[0] == StatusCode.UNAVAILABLE
    assert not streams(stage)


# ---- back-pressure -----------------------------------------------------------------------------------------

VALUE = bytes(60_000)
"""Thirteen frames with this value fill the share of busy sessions if ``pending_bytes_max`` is 1 MiB."""


async def flood(client, count, value=VALUE):
    """Sends frames without waiting for flow control. The key is the session and the sequence number."""
    for seq in range(1, count + 1):
        frame = commands_frame(client.session, seq, 0, [put(b"%d/%d" % (client.session, seq), value)])
        client.call.write_nowait(pb.ClientMessage(submit=pb.Submit(frame=frame)).SerializeToString())
    await asyncio.sleep(0.1)


async def revisions(client, count):
    """Returns the revisions of the next results. Skips signs of life."""
    found = []
    while len(found) < count:
        message = await client.receive()
        assert not message.HasField("failure")
        found += map(revision_of, message.results.results)
    return found


async def test_frames_beyond_the_pending_limit_stay_unread_and_block_no_other_session():
    async with staged(pending_bytes_max=MIB) as stage:
        busy, light = await opened(stage), await opened(stage)
        stage.hold()
        await flood(busy, 24)
        busy.call.done_writing()
        local = stage.loop.replica.local
        assert local.pending_frames() == 13
        assert busy.call.has_unsent, "flow control stops the client"
        # These share the connection.
        await light.submit(1, [put(b"a", b"small")])
        unary = asyncio.create_task(stage.call("KV/Put key: 'b'"))
        await until(lambda: local.pending_frames() == 15)

        # The 13 frames get revisions 2 to 14. The two small puts pass the unread frames.
        stage.release()
        assert await revisions(light, 1) == [15]
        assert (await unary).header.revision == 16
        assert await revisions(busy, 24) == [*range(2, 15), *range(17, 28)]
        assert (await busy.ended())[0] == StatusCode.OK
        assert account_of(stage).requests.size_bytes == 0


async def test_busy_sessions_take_turns_and_one_that_leaves_frees_capacity():
    async with staged(pending_bytes_max=MIB) as stage:
        first, *others = [await opened(stage) for _ in range(3)]
        stage.hold()
        await flood(first, 14)
        for client in others:
            await flood(client, 2)
        first.call.cancel()
        await settle()
        assert stage.loop.replica.local.pending_frames() == 4

        stage.release()
        assert [await revisions(client, 2) for client in others] == [[15, 17], [16, 18]]


async def test_a_client_that_is_not_read_gets_keepalives_and_keeps_its_session():
    async with staged(pending_bytes_max=MIB, session_timeout_ms=1_000) as stage:
        client = await opened(stage)
        stage.hold()
        await flood(client, 14)
        for _ in range(5):  # longer than the session's time-out
            assert (await client.receive()).WhichOneof("message") == "read_results", "alive, but no progress"
        stage.loop.replica.local.executed += 1
        assert client.session in [(await client.receive()).opened.session for _ in range(2)]
        stage.release()
        assert len(await revisions(client, 14)) == 14


@pytest.mark.slow
async def test_a_large_frame_that_waits_for_the_log_is_counted_and_keeps_its_stream():
    async with staged(pending_bytes_max=MIB, request_bytes_max=MIB) as stage:
        busy, large, other = [await opened(stage) for _ in range(3)]
        requests = account_of(stage).requests
        stage.hold()
        await flood(busy, 18)
        for client in (large, other):
            await flood(client, 1, bytes(600_000))
        await asyncio.sleep(
            2
        )  # a slow client would have lost its stream, because the third one needs the room
        assert (requests.large_bytes > 600_000, len(requests.waiters), requests.ended) == (True, 1, 0)

        stage.release()
        for client, count in ((busy, 18), (large, 1), (other, 1)):
            await revisions(client, count)
        assert requests.size_bytes == 0


async def test_a_client_whose_large_frames_are_postponed_hears_that_others_are_executed():
    async with staged(pending_bytes_max=MIB, request_bytes_max=MIB) as stage:
        client = await opened(stage)
        stage.hold()
        await flood(client, 2, bytes(70_000))
        for _ in range(2):
            stage.loop.replica.local.executed += 1
            answer = (await client.receive()).opened
            assert (answer.session, answer.next_seq) == (client.session, 1)
        stage.release()
        await client.results(2)


async def test_a_half_close_does_not_overtake_messages_that_wait_for_their_token(stage):
    enable_auth(stage.machine)
    stage.hold()
    client = SessionClient(stage.channel, "issued by another server")
    await client.send(pb.ClientMessage(read=pb.Read(id=1, requests=[get(b"a")])), last=True)
    await settle()
    stage.identities._tokens["issued by another server"] = stage.identities._tokens["root"]
    stage.release()
    assert [message.read_results.id for message in await client.rest()] == [1]


async def test_an_unknown_token_is_sent_elsewhere_if_its_read_index_fails(stage, monkeypatch):
    enable_auth(stage.machine)
    monkeypatch.setattr(stage.replica, "when_readable", lambda done: done(None))
    client = SessionClient(stage.channel, "issued by another server")
    assert (await client.ask(open=pb.Open())).failure.code == StatusCode.UNAVAILABLE


async def test_a_server_that_stops_refuses_the_frames_that_it_has_not_read():
    async with staged(pending_bytes_max=MIB) as stage:
        client = await opened(stage)
        stage.hold()
        await flood(client, 15)
        draining = asyncio.create_task(stage.server._services.api.sessions.drain(10))
        failures = [(await client.receive()).failure for _ in range(2)]
        assert [(each.first_seq, each.not_executed) for each in failures] == [(14, True), (15, True)]

        stage.release()
        await client.results(13)
        await draining


async def test_reads_that_pile_up_stay_unread():
    async with staged(results_bytes_max=64 * KIB) as stage:
        stage.hold()
        client = SessionClient(stage.channel)
        for read_id in range(1, 101):
            await client.send(pb.ClientMessage(read=pb.Read(id=read_id, requests=[get(b"x")])))
        assert (await client.receive()).read_results.id == 0, "a sign of life"

        [stream] = streams(stage)
        assert 40 * READ_BYTES < stream.outbox.queued_bytes <= 48 * KIB
        stage.release()
        assert [(await client.receive()).read_results.id for _ in range(100)] == list(range(1, 101))

        failure = (await client.read(101, bytes(64 * KIB))).failure
        assert (failure.code, "--results-bytes-max" in failure.message) == (StatusCode.INVALID_ARGUMENT, True)


# ---- what is refused ---------------------------------------------------------------------------------------


async def test_clients_and_reads_of_another_cluster_are_refused(stage):
    client, slot = SessionClient(stage.channel), stage.replica.state.applied_slot
    failure = (await client.ask(open=pb.Open(cluster_id=0xBAD))).failure
    assert failure.code == StatusCode.FAILED_PRECONDITION
    assert "cluster bad" in failure.message
    assert f"cluster {stage.config.cluster_id:x}" in failure.message
    assert await client.ended() == (StatusCode.FAILED_PRECONDITION, failure.message)
    assert stage.replica.state.applied_slot == slot

    client = SessionClient(stage.channel)
    answer = (await client.ask(read=pb.Read(id=1, cluster_id=0xBAD, requests=[get(b"a")]))).read_results
    assert (answer.id, answer.failure.code) == (1, StatusCode.FAILED_PRECONDITION)
    assert not answer.results
    assert (await client.read(2, get(b"a"))).cluster_id == stage.config.cluster_id


async def test_a_client_is_told_that_its_session_has_expired(stage):
    client = await opened(stage)
    stage.loop.replica.local.expire(client.session, 0)
    assert (await client.receive()).failure.session_expired
    client, client_session = SessionClient(stage.channel), client.session
    failure = (await client.ask(open=pb.Open(session=client_session))).failure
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
        (commands_frame(session, 1, 0, [command], Caller("root", 9)), "a caller"),
        (commands_frame(session, 1, 0, [command]) + effects_field([b"forged"]), "effects"),
        (commands_frame(session, 1, 0, [command]) + pb.Frame(checkpoint=b"x").SerializeToString(), "only"),
        (both, "commands only"),
        (both.replace(register_frame(1, 1000), b"") + expire_frame(session, 0), "commands only"),
        (both.replace(register_frame(1, 1000), b"") + timeouts_frame([Timeout(1, 1)]), "commands only"),
    ]


async def test_a_bad_frame_is_refused_before_the_log_and_the_stream_lives(stage):
    client = await opened(stage)
    for frame, word in frames(client.session):
        slot = stage.loop.replica.machine.applied_slot
        failure = (await client.ask(submit=pb.Submit(frame=frame))).failure
        assert word in failure.message
        assert (failure.code, failure.not_executed) == (StatusCode.INVALID_ARGUMENT, True), word
        assert failure.first_seq >= 1, word
        assert stage.loop.replica.machine.applied_slot == slot, word
        await client.submit(1, [put(b"a", b"1")])
        assert len(await client.results(1, first_seq=1)) == 1, word


async def test_an_invalid_message_ends_the_stream_cleanly(stage):
    for message, word in (
        (b"\xff\xff\xff", "do not parse as a paxos_rsm.v1.ClientMessage"),
        (b"", "neither Open, Submit, Read nor Close"),
        (pb.ClientMessage(submit=pb.Submit(frame=b"\xff\xff")), "do not parse as a paxos_rsm.v1.Frame"),
        (pb.ClientMessage(submit=pb.Submit(frame=register_frame(1, 1000))), "commands only"),
        (pb.ClientMessage(open=pb.Open()), "opened once"),
        (b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\x7f", "do not parse"),  # a length of 2**63 - 1
    ):
        client = await opened(stage)
        await client.send(message)
        failure = (await client.receive()).failure
        assert word in failure.message
        assert (failure.code, failure.first_seq) == (StatusCode.INVALID_ARGUMENT, 0), word
        assert (await client.ended()) == (StatusCode.INVALID_ARGUMENT, failure.message)


async def test_a_frame_before_open_is_refused(stage):
    client = SessionClient(stage.channel)
    await client.submit(1, [put(b"a", b"1")], session=5)
    failure = (await client.receive()).failure
    assert (failure.code, failure.first_seq, failure.not_executed) == (StatusCode.INVALID_ARGUMENT, 1, True)


async def test_a_frame_at_the_limit_is_accepted(stage):
    client = await opened(stage)
    room = FRAME_BYTES_MAX - len(commands_frame(client.session, 1, 0, [put(b"a", b"x" * 60_000)])) + 60_000
    command = put(b"a", b"x" * room)
    assert len(commands_frame(client.session, 1, 0, [command])) == FRAME_BYTES_MAX
    await client.submit(1, [command])
    assert revision_of((await client.results(1))[0]) == 2


async def test_an_unexpected_failure_is_logged_and_hidden_from_the_client(stage, caplog, monkeypatch):
    def attach(*_):
        raise RuntimeError("a secret")

    monkeypatch.setattr(stage.replica, "attach", attach)
    client = SessionClient(stage.channel)
    await client.send(pb.ClientMessage(open=pb.Open()))
    code, details = await client.ended()
    assert code == StatusCode.INTERNAL
    assert "secret" not in details
    assert "secret" in caplog.text


async def test_sessions_from_before_access_control_end_when_it_is_enabled(stage):
    client = await opened(stage)
    enable_auth(stage.machine)
    assert (await client.receive()).failure.session_expired


async def test_a_stream_that_is_ending_gets_no_results_from_after_that(stage):
    client = await opened(stage)
    [stream] = streams(stage)
    stream.end(Unavailable("elsewhere"))
    stream.results(1, [b"secret"])
    assert (await client.receive()).failure.message == "elsewhere"


async def test_an_old_signed_token_of_root_opens_no_session():
    signed = SignedTokens("HS256", b"s" * 32, b"s" * 32, 60.0)
    async with staged() as stage:
        machine, stage.identities.signed = stage.machine, signed
        enable_auth(machine)
        await SessionClient(stage.channel, signed.issue("root", machine.access.revision)).open()
        client = SessionClient(stage.channel, signed.issue("root", machine.access.revision - 1))
        assert (
            await client.ask(open=pb.Open())
        ).failure.message == "etcdserver: revision of auth store is old"


async def test_a_stream_has_a_user_once_access_control_is_on(stage, monkeypatch):
    replica = stage.replica
    enable_auth(stage.machine, "ann")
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
    owner_of, when_readable, late = replica.state.owner_of, replica.when_readable, [True]

    def catch_up(done):
        late.clear()
        when_readable(done)

    monkeypatch.setattr(replica.state, "owner_of", lambda number: None if late else owner_of(number))
    monkeypatch.setattr(replica, "when_readable", catch_up)
    thief = SessionClient(stage.channel, "ann")
    assert (await thief.ask(open=pb.Open(session=root.session))).failure.session_expired
    stranger = SessionClient(stage.channel, "nonsense")
    assert (await stranger.ask(open=pb.Open())).failure.message == "etcdserver: invalid auth token"
    sessions = stage.loop.replica.machine.session_count
    nobody = SessionClient(stage.channel)
    failure = (await nobody.ask(open=pb.Open())).failure
    assert (failure.code, failure.message) == (StatusCode.INVALID_ARGUMENT, "etcdserver: user name is empty")
    assert stage.loop.replica.machine.session_count == sessions
