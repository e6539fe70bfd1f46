import asyncio
import gc
import weakref

import pytest

from paxos_rsm.net.builtin.channel import ChannelCall
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.builtin.header_blocks import encode_field, encode_fields
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.http2_frames import END_HEADERS, HEADERS, PREFACE, SETTINGS, frame
from paxos_rsm.net.builtin.limits import SMALL_BYTES, Limits
from paxos_rsm.net.builtin.memory_budget import MemoryBudget
from paxos_rsm.net.builtin.rpc_stream import prefixed
from paxos_rsm.net.builtin.server_call import RpcMethod, ServerCalls
from tests.unit.net.builtin.helpers import connected, in_task, service


@pytest.mark.parametrize(
    ("method", "message"),
    [
        ("Fail", "UNKNOWN: Unexpected <class 'KeyError'>: 'surprise'"),
        ("Starve", "RESOURCE_EXHAUSTED: the server has no memory for this call"),
    ],
)
async def test_a_servicer_that_raises_ends_its_call(method, message):
    async with connected() as (_, channel):
        with pytest.raises(RpcError, match=message):
            await channel.unary(f"/test.Service/{method}", b"")


async def test_calls_are_counted_by_their_status():
    async with connected() as (server, channel):
        await channel.unary("/test.Service/Echo", b"")
        with pytest.raises(RpcError):
            await channel.unary("/test.Service/Fail", b"")
        echo, fail = server.calls.methods["/test.Service/Echo"], server.calls.methods["/test.Service/Fail"]
        assert (echo.started, dict(echo.ended)) == (1, {StatusCode.OK: 1})
        assert (fail.started, dict(fail.ended)) == (1, {StatusCode.UNKNOWN: 1})
        assert sum(echo.seconds.counts) == sum(fail.seconds.counts) == 1


async def test_a_cancelled_call_leaves_no_work_for_the_garbage_collector():
    used, left = [], asyncio.Event()

    async def wait(_call):
        event = asyncio.Event()
        used.append(weakref.ref(event))
        try:
            await event.wait()
        finally:
            left.set()

    async with connected(methods=service(Wait=in_task(wait))) as (_, channel):
        gc.disable()
        try:
            call = asyncio.create_task(channel.unary("/test/Wait", b""))
            await until(lambda: used)
            call.cancel()
            await left.wait()
            await asyncio.sleep(0)  # the task's callbacks still refer to it
            assert used[0]() is None
        finally:
            gc.enable()


async def test_only_slow_unary_calls_are_reported():
    reported = []

    def ended(call, code, seconds):
        reported.append((call.path, call.request, code, seconds >= 0))
        return lambda: reported.append("sent")

    async with connected() as (server, channel):
        server.calls.on_ended = ended
        await channel.unary("/test.Service/Echo", b"quick")
        server.calls.report_from_s = 0
        await channel.unary("/test.Service/Echo", b"slow")
        with pytest.raises(RpcError):
            await channel.unary("/test.Service/Fail", b"")
        call = await channel.stream("/test.Service/Chat")
        await call.write(b"a stream")
        call.done_writing()
        await call.read()
    assert reported == [
        ("/test.Service/Echo", b"slow", StatusCode.OK, True),
        "sent",
        ("/test.Service/Fail", b"", StatusCode.UNKNOWN, True),
        "sent",
    ]


async def test_a_large_response_is_reported_once_it_has_been_sent():
    sent = asyncio.Event()
    async with connected() as (server, channel):
        server.calls.on_ended = lambda *_: sent.set
        response = await channel.unary("/test.Service/Echo", bytes(4_000_000))
        assert len(response) == 4_000_000
        await sent.wait()


@pytest.fixture
async def holding():
    """A server with room for one request of 200 kB, its channel, and the calls that it has not answered."""
    held = []
    limits = Limits(first_window_bytes=SMALL_BYTES)
    gated = RpcMethod(lambda call: server.begin_gated(call), True, True)
    methods = service(Hold=RpcMethod(held.append), Gated=gated)
    budget = MemoryBudget(4 * (SMALL_BYTES + 3_000), 300_000, 1 << 20, 1 << 20)
    async with connected(limits=limits, budget=budget, methods=methods) as (server, channel):
        yield server, channel, held


async def until(condition):
    """Waits until the condition holds."""
    while not condition():  # noqa: ASYNC110 (there is no event to wait for)
        await asyncio.sleep(0.001)


def send_large(channel, count, **options):
    """Starts calls of 200 kB that the server holds unanswered. Returns their tasks."""
    return [asyncio.create_task(channel.unary("/test/Hold", bytes(200_000), **options)) for _ in range(count)]


async def test_large_requests_wait_at_their_client_and_small_ones_overtake_them(holding):
    server, channel, held = holding
    calls = send_large(channel, 5)
    for waiting in (4, 3, 2, 1, 0):
        await until(lambda: held)
        assert await channel.unary("/test.Service/Direct", b"small") == b"llams"
        assert len(held) == 1
        # Of each waiting request, the server has received only the first window.
        assert server.traffic()[0] < (5 - waiting) * 201_000 + waiting * (SMALL_BYTES + 1_000)
        held.pop().answer(b"")
    await asyncio.gather(*calls)
    assert server.calls.budget.requests.size_bytes == 0


async def test_large_messages_of_streams_wait_too(holding):
    server, channel, _ = holding
    received, waiting = [], []

    def begin(call):
        call.on_message = lambda message: received.append((len(message), call.take_large()))
        call.on_waiting = lambda: waiting.append(call)

    server.begin_gated = begin
    first, second = [await channel.stream("/test/Gated") for _ in range(2)]
    first.write_nowait(bytes(200_000))
    await until(lambda: received)

    # The second stream's small message arrives, but its large one waits for the first to be released.
    second.write_nowait(b"small")
    second.write_nowait(bytes(290_000))
    await until(lambda: waiting)
    (_, large), (size, nothing) = received
    assert (size, nothing) == (5, None)
    large.release()
    await until(lambda: len(received) == 3)
    for _ in range(20):  # the window is opened again and again
        second.write_nowait(bytes(60_000))
    await until(lambda: len(received) == 23)
    received[2][1].release()
    assert server.calls.budget.requests.size_bytes == 0


async def test_large_requests_that_end_while_waiting_do_not_block_later_ones(holding):
    server, channel, held = holding
    first, *_ = send_large(channel, 1)
    await until(lambda: held)
    (late,) = send_large(channel, 1, timeout_s=0.01)
    with pytest.raises(RpcError, match="DEADLINE_EXCEEDED"):
        await late
    (cancelled,), (last,) = send_large(channel, 1), send_large(channel, 1)
    await channel.unary("/test.Service/Direct", b"")
    cancelled.cancel()
    held.pop().answer(b"")
    await until(lambda: held)
    held.pop().answer(b"")
    await asyncio.gather(first, last)
    assert server.calls.budget.requests.size_bytes == 0


async def test_too_many_large_requests_are_refused_at_once(holding):
    _, channel, held = holding
    calls = send_large(channel, 6)
    (refused,), others = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
    assert refused.exception().code == StatusCode.RESOURCE_EXHAUSTED
    for _ in others:
        await until(lambda: held)
        held.pop().answer(b"")
    await asyncio.gather(*others)


OPENING = encode_fields(
    (
        (b":method", b"POST"),
        (b":scheme", b"http"),
        (b":path", b"/a/b"),
        (b"content-type", b"application/grpc"),
    )
)


async def test_sending_a_response_does_not_raise_if_it_closes_the_connection():
    """The response is sent within the replica's turn, where an exception would stop the server."""
    calls = []
    accept = ServerCalls({"/a/b": RpcMethod(calls.append, True, True)}).accept
    core = Connection(Limits(), lambda _: calls and core.lost("the peer does not read"), accept)
    core.receive(PREFACE + frame(SETTINGS, 0, 0) + frame(HEADERS, END_HEADERS, 1, OPENING))
    calls[0].send(b"response")
    assert calls[0].is_over


async def test_responses_that_are_sent_together_leave_in_one_frame():
    calls, sent = [], []
    accept = ServerCalls({"/a/b": RpcMethod(calls.append, True, True)}).accept
    core = Connection(Limits(), sent.append, accept)
    core.receive(PREFACE + frame(SETTINGS, 0, 0) + frame(HEADERS, END_HEADERS, 1, OPENING))
    del sent[:]
    calls[0].send(b"a", b"bc")
    assert len(sent) == 2, "headers and data"
    assert sent[1].endswith(prefixed(b"a") + prefixed(b"bc"))
    calls[0].fail(StatusCode.CANCELLED, "gone")
    calls[0].send(b"d", b"e")
    assert len(sent) == 3


async def test_invalid_binary_metadata_fails_the_call_without_a_log_message(caplog):
    async with connected() as (_, channel):
        call = await channel._open()
        head = channel._head("/test.Service/Echo", ()) + encode_field(b"x-key-bin", b"a")
        call.send_whole(head, prefixed(b"hello"))
        with pytest.raises(RpcError, match="INTERNAL"):
            await call.read()
    assert not caplog.records


async def test_an_unknown_compression_is_refused_with_those_that_are_known(monkeypatch):
    heads = []
    received = ChannelCall.head_received
    monkeypatch.setattr(
        ChannelCall,
        "head_received",
        lambda call, head, ended: heads.append(head) or received(call, head, ended),
    )
    async with connected() as (_, channel):
        call = await channel._open()
        head = channel._head("/test.Service/Echo", ()) + encode_field(b"grpc-encoding", b"br")
        call.send_whole(head, prefixed(b"hello"))
        with pytest.raises(RpcError, match="UNIMPLEMENTED: the compression 'br'"):
            await call.read()
    assert heads[-1].get(b"grpc-accept-encoding") == b"identity,deflate,gzip"
