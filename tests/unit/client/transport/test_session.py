"""A session with servers that lose responses, stop, refuse, or lose the session."""

import asyncio
import functools
import random

import pytest

from paxos_rsm.client.transport.failure_detector import ServerTimeouts
from paxos_rsm.errors import SessionExpired, Unavailable, UnknownOutcome
from paxos_rsm.net.builtin.codes import StatusCode
from tests.stage import settle, simulated, until
from tests.unit.client.calls import LONG_S, SHORT_S, Journal, raw

pytestmark = simulated


@pytest.fixture
def make_machine():
    """The server runs a Journal, which answers the n-th command ``x`` with ``b"<n> raw:x"``."""
    return Journal


def expire(cluster, caller):
    """Proposes the end of the caller's session."""
    window = caller.session._window
    cluster._replica_loop.replica.local.expire(window.session, window.received_below - 1)


def new_sessions(*servers):
    """Returns how many requests opened a new session instead of resuming one."""
    return sum(not each.session for server in servers for each in server.opens)


# ---- the plain case --------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_commands_of_one_loop_iteration_are_batched_into_full_frames_in_order(server, connect, machine):
    caller = connect(server, session_timeout_ms=1_234)
    assert server.streams == 0, "it connects at the first call"
    assert await caller.submit("first") == b"1 raw:first"
    assert server.opens[0].session_timeout_ms == 1_234

    calls = [caller.submit(n) for n in range(2_000)]
    assert await asyncio.gather(*calls) == [b"%d raw:%d" % (n + 2, n) for n in range(2_000)]
    assert len(server.frames) == 1 + 8, "256 commands in each frame"
    assert [(frame.first_seq, frame.received_below) for frame in server.frames[:2]] == [(1, 1), (2, 2)]
    assert machine.commands == [raw("first"), *(raw(n) for n in range(2_000))]
    assert server.streams == 1


async def test_pipelined_frames_do_not_wait_for_answers(server, connect):
    caller = connect(server)
    await caller.submit("first")
    server.hold()
    one = caller.submit("a")
    await until(lambda: len(server.frames) == 2)
    two = caller.submit("b")
    await until(lambda: len(server.frames) == 3)
    assert not one.done()
    server.release()
    assert [await one, await two] == [b"2 raw:a", b"3 raw:b"]


async def test_a_client_that_only_reads_registers_no_session(cluster, server, connect):
    caller = connect(server)
    answers = await asyncio.gather(*(caller.query(serializable=n % 2 == 0) for n in range(100)))
    assert {each[:2] for each in answers} == {(b"0", cluster._replica.state.applied_slot)}
    assert server.opens == []
    assert len(server.reads) == 2, "one for serializable queries, one for the others"
    await caller.submit("a")
    assert len(server.opens) == 1
    assert server.streams == 1


# ---- loss ------------------------------------------------------------------------------------------------


async def test_a_lost_reply_is_answered_elsewhere_with_the_first_result(
    cluster, start_server, connect, machine
):
    one, two = await start_server(), await start_server()
    caller = connect(one, two)
    await caller.submit("before")
    one.instead_of_a_result()  # the stream breaks before the next result
    assert await caller.submit("a") == b"2 raw:a"
    assert machine.commands == [raw("before"), raw("a")]
    assert [open.session for open in two.opens] == [one.frames[0].session]
    assert [(frame.first_seq, list(frame.commands)) for frame in two.frames] == [(2, [raw("a")])]
    assert two.opens[0].cluster_id == cluster.config.cluster_id


async def test_order_and_exactly_once_hold_while_streams_break_again_and_again(
    start_server, connect, machine
):
    servers = [await start_server() for _ in range(3)]
    caller = connect(*servers)
    rng = random.Random(1)
    calls = []
    for n in range(400):
        calls.append(caller.submit(n))
        if n % 10 == 0:
            await asyncio.sleep(0.002)
        if n % 20 == 0:
            server = rng.choice(servers)
            match rng.randrange(4):
                case 0:
                    server.instead_of_a_result()
                case 1:
                    server.end_streams(code=StatusCode.FAILED_PRECONDITION)  # a status without a failure
                case 2:
                    server.refuse("submit", StatusCode.RESOURCE_EXHAUSTED, "full")
                case _:
                    await server.stop()
                    await server.start()
    assert await asyncio.gather(*calls) == [b"%d raw:%d" % (n + 1, n) for n in range(400)]
    assert machine.commands == [raw(n) for n in range(400)]
    assert new_sessions(*servers) == 1
    assert sum(server.streams for server in servers) > 3


@pytest.mark.slow
async def test_an_idle_stream_or_session_that_is_lost_is_replaced_at_the_next_call(
    cluster, server, connect, machine
):
    async def lose():
        runner = caller.session._runner
        server.end_streams()
        await asyncio.wait([runner], timeout=20)

    caller = connect(server)

    # An idle client does not reconnect.
    await caller.submit("a")
    await lose()
    assert server.streams == 1

    await caller.submit("b")
    await lose()
    expire(cluster, caller)
    await settle()
    assert await caller.submit("c") == b"3 raw:c", "the expired session had nothing in flight"
    # True resumes a session, and False opens a new one.
    assert [bool(open.session) for open in server.opens] == [False, True, True, False]
    assert machine.commands == [raw("a"), raw("b"), raw("c")]


async def test_resuming_a_session_sends_the_incarnation_of_its_last_server(start_server, connect, cluster):
    """By the incarnation, a recreated cluster recognises a session that is not its own."""
    one, two = await start_server(), await start_server()
    real = cluster._replica_loop.replica.node.me
    # Servers send 0 until they are members.
    two.edit = lambda said: said.opened.ClearField("incarnation") if said.HasField("opened") else None
    caller = connect(one, two)
    for busy in (one, two, one):
        await caller.submit("a")
        busy.end_streams()
        await asyncio.wait([caller.session._runner], timeout=LONG_S)
    assert [each.incarnation for each in one.opens] == [0, 0]
    assert [each.incarnation for each in two.opens] == [real]


@pytest.mark.parametrize("kind", ["open", "read"])
async def test_a_server_without_a_leader_is_left_for_another(start_server, connect, kind):
    one, two = await start_server(), await start_server()
    one.refuse(kind, StatusCode.UNAVAILABLE, "no leader", times=10)
    caller = connect(one, two)
    await (caller.submit("a") if kind == "open" else caller.query())
    assert (one.streams, two.streams) == (1, 1)


@pytest.mark.slow
async def test_a_client_stays_with_a_busy_server_that_does_not_read(start_cluster, start_server, connect):
    busy = await start_cluster(pending_bytes_max=1 << 20)
    server, node = await start_server(busy), busy._replica_loop.replica.node
    caller = connect(server, timeouts=ServerTimeouts())
    await caller.submit("before")
    node.propose = lambda frames: 0  # the log takes nothing
    calls = [caller.submit("x" * 60_000) for _ in range(24)]
    await asyncio.sleep(2)  # twice as long as the client waits for a silent server
    del node.propose
    assert [int(each.split()[0]) for each in await asyncio.gather(*calls)] == list(range(2, 26))
    assert server.streams == 1


# ---- deadlines and callers that go away ------------------------------------------------------------------


async def test_commands_time_out_in_the_order_of_their_deadlines(server, connect):
    caller = connect(server)
    await caller.submit("before")
    server.hold()
    ended = []
    calls = {}

    def note(name, _):
        ended.append(name)

    for name, timeout_s in (("c", 0.3), ("a", 0.1), ("d", LONG_S), ("b", 0.2)):
        calls[name] = caller.submit(name, timeout_s)
        calls[name].add_done_callback(functools.partial(note, name))
    await asyncio.wait([calls[name] for name in "abc"], timeout=20)
    assert ended == ["a", "b", "c"]
    assert all(isinstance(calls[name].exception(), UnknownOutcome) for name in "abc")
    server.release()
    assert await calls["d"] == b"4 raw:d"  # "c" and "a" were sent before it, and are executed, too


async def test_calls_fail_while_the_server_is_down_and_succeed_once_it_is_back(start_server, connect):
    server = await start_server()
    await server.stop()
    caller = connect(server)
    with pytest.raises(Unavailable, match="not executed") as caught:
        await caller.submit("a", SHORT_S * 3)
    assert server.endpoint in str(caught.value)
    with pytest.raises(Unavailable, match=server.endpoint):
        await caller.query(timeout_s=SHORT_S * 3)
    call = caller.submit("b")
    await server.start()
    assert await call == b"1 raw:b"


# ---- expiry ----------------------------------------------------------------------------------------------


async def test_an_expired_session_fails_what_is_in_flight_and_never_sends_it_again(
    cluster, start_server, connect, machine
):
    one, two = await start_server(), await start_server()
    caller = connect(one, two)
    await caller.submit("before")
    one.hold()
    calls = [caller.submit("a"), caller.submit("b")]
    await until(lambda: len(one.frames) == 2)
    await one.stop()
    expire(cluster, caller)
    for call in calls:
        with pytest.raises(SessionExpired, match="may or may not"):
            await call
    assert await caller.submit("after") == b"2 raw:after"
    assert machine.commands == [raw("before"), raw("after")]


async def test_a_session_is_abandoned_if_the_server_reports_commands_that_were_never_sent(server, connect):
    def confuse(response):
        if response.HasField("opened"):
            response.opened.next_seq = 99

    caller = connect(server)
    await caller.submit("before")
    server.edit = confuse
    server.end_streams()
    with pytest.raises(UnknownOutcome, match="somebody else uses it"):
        await caller.submit("a")
    assert await caller.submit("after") == b"2 raw:after"
    assert new_sessions(server) == 2


# ---- the end ---------------------------------------------------------------------------------------------


async def test_close_ends_the_session_once_and_refuses_later_calls(server, connect):
    caller = connect(server)
    await caller.submit("a")
    await caller.session.close()
    await until(lambda: server.closes == 1)
    await caller.session.close()
    for call in (lambda: caller.submit("b"), caller.query):
        with pytest.raises(Unavailable, match="closed"):
            await call()


async def test_close_fails_sent_commands_as_unknown_and_other_calls_as_unavailable(server, connect):
    caller = connect(server, in_flight_max=2)
    await caller.submit("before")
    server.hold()
    calls = [caller.submit(n) for n in range(4)]
    read = caller.query()
    await until(lambda: len(server.frames) == 2 and bool(server.reads))
    await caller.session.close()
    errors = [call.exception() for call in calls]
    assert [type(error) for error in errors] == [UnknownOutcome, UnknownOutcome, Unavailable, Unavailable]
    assert isinstance(read.exception(), Unavailable)


async def test_close_does_not_wait_for_a_server_that_is_silent(server, connect):
    caller = connect(server)
    await caller.submit("a")
    server.hold()
    await asyncio.wait_for(caller.session.close(), 1)
