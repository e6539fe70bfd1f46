import asyncio
import socket
from contextvars import ContextVar
from unittest.mock import patch

from paxos_rsm.wire.after_read import call_after_read
from paxos_rsm.wire.http2 import Connection
from paxos_rsm.wire.http2_frames import PREFACE
from paxos_rsm.wire.limits import Limits
from paxos_rsm.wire.socket_end import SocketEnd


async def order_of(count, *, fails=False):
    """Lets ``count`` sockets become readable at once. Each read requests work. Returns what happened."""
    loop, order, done = asyncio.get_running_loop(), [], asyncio.Event()

    def work():
        order.append("work")
        if order.count("work") == count:
            loop.call_soon(done.set)

    def receive(_core, _data):
        call_after_read(loop, work)
        order.append("read")
        if fails:
            raise RuntimeError("a bug")

    def select(timeout, select=loop._selector.select):
        if order and "work" not in order:
            order.append("next iteration")
        return select(timeout)

    pairs = [socket.socketpair() for _ in range(count)]
    ends = [(await loop.create_connection(lambda: SocketEnd(Limits()), sock=ours))[1] for ours, _ in pairs]
    for _, theirs in pairs:
        theirs.send(b"x")
    with patch.object(Connection, "receive", receive), patch.object(loop._selector, "select", select):
        await done.wait()
    for end, (_, theirs) in zip(ends, pairs, strict=True):
        end.abort("the test is over")
        theirs.close()
    await asyncio.sleep(0)
    return order


async def test_the_work_of_a_lone_read_needs_no_other_iteration():
    assert await order_of(1) == ["read", "work"]


async def test_work_waits_for_all_reads_of_the_iteration():
    order = await order_of(2)
    assert order == ["read", "read", "next iteration", "work", "work"]


async def test_the_work_of_a_read_that_fails_is_not_lost():
    asyncio.get_running_loop().set_exception_handler(lambda *_: None)
    assert "work" in await order_of(1, fails=True)


async def test_outside_a_read_the_work_is_scheduled():
    done = asyncio.Event()
    call_after_read(asyncio.get_running_loop(), done.set)
    assert not done.is_set()
    await done.wait()


async def read_with(receive):
    """Lets a socket be read once by ``receive()``. Returns whether the socket is still open afterwards."""
    loop, done = asyncio.get_running_loop(), asyncio.Event()

    def read(_core, _data):
        receive()
        loop.call_later(0, done.set)

    ours, theirs = socket.socketpair()
    with theirs, patch.object(Connection, "receive", read):
        transport, end = await loop.create_connection(lambda: SocketEnd(Limits()), sock=ours)
        theirs.send(PREFACE)
        await done.wait()
        is_open = not transport.is_closing()
        end.abort("the test is over")
    await asyncio.sleep(0)
    return is_open


async def test_the_work_keeps_its_place_among_scheduled_callbacks():
    loop, order = asyncio.get_running_loop(), []

    def receive():
        call_after_read(loop, lambda: order.append("turn"))
        loop.call_soon(order.append, "end of the stream")
        call_after_read(loop, lambda: order.append("query"))

    await read_with(receive)
    assert order == ["turn", "end of the stream", "query"]


async def test_work_that_fails_ends_neither_the_connection_nor_other_work():
    loop, errors, order = asyncio.get_running_loop(), [], []
    loop.set_exception_handler(lambda _, context: errors.append(type(context["exception"])))

    def receive():
        call_after_read(loop, lambda: 1 / 0)
        call_after_read(loop, lambda: order.append("query"))

    assert await read_with(receive)
    assert (errors, order) == ([ZeroDivisionError], ["query"])


async def test_the_work_does_not_change_the_context_of_the_connection():
    loop, variable, seen = asyncio.get_running_loop(), ContextVar("variable", default="unset"), []

    def receive():
        call_after_read(loop, lambda: variable.set("set"))
        call_after_read(loop, lambda: seen.append(variable.get()))

    await read_with(receive)
    assert seen == ["unset"]
