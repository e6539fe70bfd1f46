"""A session with servers that refuse, stay silent, send invalid messages, or belong to another cluster."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest

from paxos_rsm.client.transport.failure_detector import ServerTimeouts
from paxos_rsm.errors import (
    ClientError,
    DeadlineExceeded,
    InvalidArgument,
    Unavailable,
    UnknownOutcome,
)
from paxos_rsm.net.builtin.codes import StatusCode
from tests.stage import simulated, until
from tests.unit.client.calls import LONG_S, SHORT_S, Journal, raw

pytestmark = simulated


@pytest.fixture
def make_machine():
    """The server runs a Journal, which answers the n-th command ``x`` with ``b"<n> raw:x"``."""
    return Journal


# ---- refusals --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("code", [StatusCode.RESOURCE_EXHAUSTED, StatusCode.UNAVAILABLE])
async def test_a_refusal_of_a_busy_or_stopping_server_counts_as_a_lost_stream(start_server, connect, code):
    """The command moves the client from server one to two, and the query moves it back."""
    one, two = await start_server(), await start_server()
    caller = connect(one, two)
    one.refuse("submit", code, "not now", times=100)
    two.refuse("read", code, "not now", times=100)
    assert await caller.submit("a") == b"1 raw:a"
    assert (await caller.query()).result == b"1"
    assert (one.streams, two.streams) == (2, 1)
    assert two.opens[0].session, "the session goes on"


@pytest.mark.slow
@pytest.mark.parametrize("refused", ["submit", "read"])
@pytest.mark.parametrize("accepted", ["submit", "read"])
async def test_a_busy_server_is_left_only_after_it_has_answered_what_it_accepted(
    server, connect, accepted, refused
):
    caller = connect(server)
    calls = {"submit": lambda: caller.submit("a"), "read": caller.query}
    await calls["submit"]()
    server.hold()
    first = calls[accepted]()
    await until(lambda: server.held)
    server.refuse(refused, StatusCode.RESOURCE_EXHAUSTED, "not now")
    second = calls[refused]()
    await asyncio.sleep(1)
    assert (server.streams, len(server.held)) == (1, 1)
    server.release()
    await asyncio.gather(first, second)
    assert server.streams == 2


@pytest.mark.slow
async def test_a_permanently_refused_frame_ends_the_session(server, connect):
    caller = connect(server)
    server.refuse("submit", StatusCode.INVALID_ARGUMENT, "larger than 10 bytes")
    with pytest.raises(UnknownOutcome, match="refused a command: larger than 10 bytes"):
        await caller.submit("a")
    assert await caller.submit("b") == b"1 raw:b"


async def test_a_query_that_fails_does_not_fail_the_others_of_its_message(server, connect):
    caller = connect(server)
    good, bad = caller.query(), caller.query(request=b"bad:")
    with pytest.raises(ClientError, match="always fails"):
        await bad
    assert (await good).result == b"0"
    assert server.streams == 1


async def test_a_timeout_does_not_blame_a_failure_from_before_the_last_success(start_server, connect):
    one, two = await start_server(), await start_server()
    caller = connect(one, two)
    one.instead_of_a_result()  # the stream breaks before the next result
    assert await caller.submit("a") == b"1 raw:a"
    two.hold()
    with pytest.raises(DeadlineExceeded, match="has not answered in time"):
        await caller.query(timeout_s=SHORT_S)


async def test_an_oversized_command_is_refused_by_the_client_and_fails_alone(server, connect):
    caller = connect(server)
    calls = [caller.submit("a"), caller.submit("x" * 65_536), caller.submit("b")]
    with pytest.raises(InvalidArgument, match="65497 bytes"):  # a frame of 64 KiB, minus its overhead
        await calls[1]
    assert [await calls[0], await calls[2]] == [b"1 raw:a", b"2 raw:b"]


# ---- servers that say nothing ----------------------------------------------------------------------------

QUICK = ServerTimeouts(tick_s=0.02, probe_s=0.1, connect_s=0.5, silent_s=0.5, stuck_s=LONG_S)


@pytest.mark.parametrize(
    ("first", "second"), [("submit", "submit"), ("submit", "query"), ("query", "submit")]
)
async def test_a_server_that_falls_silent_is_left(start_server, connect, first, second):
    """The server answers only the first call. After a query, the second call opens the session."""
    one, two = await start_server(), await start_server()
    caller = connect(one, two, timeouts=QUICK)
    calls = {"submit": lambda: caller.submit("a"), "query": caller.query}
    await calls[first]()
    await until(lambda: caller.session._next_check is None)
    one.silent = True
    await calls[second]()
    assert one.probes == 2, "one ping at the start and one in the silence"
    assert two.streams == 1


async def test_a_server_that_never_spoke_is_left(start_server, connect):
    one, two = await start_server(), await start_server()
    one.silent = True
    caller = connect(one, two, timeouts=QUICK)
    reads = [caller.query(), caller.query(serializable=True)]
    assert await caller.submit("a") == b"1 raw:a"
    assert [answer.result for answer in await asyncio.gather(*reads)]


async def test_a_slow_server_that_answers_pings_is_kept(start_server, connect):
    one, two = await start_server(), await start_server()
    caller = connect(one, two, timeouts=replace(QUICK, connect_s=LONG_S))
    await caller.submit("before")
    one.hold()
    call = caller.submit("a")
    # Each ping follows a silence of probe_s. Together they last longer than silent_s.
    await until(lambda: one.probes >= 9)
    one.release()
    assert await call == b"2 raw:a"
    assert (one.streams, two.streams) == (1, 0)


async def test_a_server_that_answers_only_pings_is_left_after_stuck_s(start_server, connect):
    one, two = await start_server(), await start_server()
    caller = connect(one, two, timeouts=replace(QUICK, stuck_s=0.4))
    await caller.submit("before")
    one.hold()
    assert await caller.submit("a") == b"2 raw:a"
    assert two.streams == 1


async def test_an_idle_client_sends_no_pings(server, connect):
    # While the server owes an answer, the long time-outs prevent pings, even on a busy machine.
    caller = connect(server, timeouts=replace(QUICK, probe_s=LONG_S, connect_s=LONG_S, silent_s=LONG_S))
    await caller.submit("a")
    caller.session._detector._timeouts = QUICK
    await asyncio.sleep(0.3)  # three times as long as a ping needs
    assert server.probes == 1, "only the ping at the start of the stream"
    assert caller.session._next_check is None


async def test_a_server_that_sends_undecodable_results_is_left(start_server, connect, machine):
    for garbage in (b"\xff\xff\xff", b"", b"\x12\x05abc"):
        one, two = await start_server(), await start_server()
        one.instead_of_a_result(garbage)
        assert await connect(one, two).submit("a")
        assert two.streams == 1
    assert machine.commands == [raw("a")] * 3


async def test_an_endpoint_that_does_not_speak_grpc_is_skipped(start_server, connect):
    async def chat(reader, writer):
        writer.write(b"220 ready\r\n")
        await reader.read()
        writer.close()

    other = await start_server()
    nonsense = await asyncio.start_server(chat, "127.0.0.1", 0)
    one = SimpleNamespace(endpoint=f"127.0.0.1:{nonsense.sockets[0].getsockname()[1]}")
    caller = connect(one, other)
    assert await caller.submit("a") == b"1 raw:a"
    nonsense.close()
    await nonsense.wait_closed()


# ---- another cluster -------------------------------------------------------------------------------------


async def test_another_cluster_is_refused_and_left_alone(server, connect, machine):
    caller = connect(server, cluster_id=99)
    with pytest.raises(InvalidArgument, match="this server belongs to cluster"):
        await caller.submit("a")
    with pytest.raises(InvalidArgument, match="this server belongs to cluster"):
        await caller.query()
    assert machine.commands == []


async def test_an_invalid_session_timeout_fails_commands_at_once_but_not_queries(start_server, connect):
    servers = [await start_server() for _ in range(2)]
    caller = connect(*servers, session_timeout_ms=1)
    with pytest.raises(InvalidArgument, match="a session timeout of 1 ms is not within"):
        await caller.submit("a")
    assert (await caller.query()).result == b"0"


async def test_one_endpoint_of_another_cluster_does_not_hurt(cluster, start_server, connect, start_cluster):
    stray = await start_cluster()
    one, two = await start_server(stray), await start_server()
    caller = connect(one, two, cluster_id=cluster.config.cluster_id)
    assert await caller.submit("a") == b"1 raw:a"
    assert (await caller.query()).result == b"1"
    two.end_streams()
    assert await caller.submit("b") == b"2 raw:b", "it skips the server of the other cluster"
    assert stray._machine.commands == []


@pytest.mark.slow
@pytest.mark.parametrize("first", ["submit", "query"])
async def test_a_client_stays_with_the_cluster_that_answered_first(
    start_server, connect, first, start_cluster
):
    stray = await start_cluster()
    one, two = await start_server(), await start_server(stray)
    caller = connect(one, two)
    await (caller.submit("a") if first == "submit" else caller.query())
    one.hold()
    call, read = caller.submit("b", SHORT_S * 5), caller.query(timeout_s=SHORT_S * 5)
    await one.stop()
    with pytest.raises((UnknownOutcome, Unavailable)):
        await call
    with pytest.raises(Unavailable):
        await read
    assert stray._machine.commands == []
    assert len(two.reads) + len(two.opens) > 0


async def test_the_client_checks_the_cluster_id_if_the_server_does_not(cluster, server, connect, machine):
    def lie(response):
        if response.HasField("opened"):
            response.opened.cluster_id = 99

    server.edit = lie
    caller = connect(server, cluster_id=cluster.config.cluster_id)
    with pytest.raises(InvalidArgument, match="it is of cluster 63"):  # 99 in hexadecimal
        await caller.submit("a")
    assert machine.commands == []
