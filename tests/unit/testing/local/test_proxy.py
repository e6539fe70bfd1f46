"""The proxy's links over real sockets, in this process: delays, cuts, and unchanged order and bytes."""

import asyncio
import hashlib
import random

import pytest

from paxos_rsm.testing.local.ports import PortHolder
from paxos_rsm.testing.local.proxy import FORWARD, REVERSE, Proxy

LINK = "a>b"
ABSENT_S = 0.15
"""Seconds to wait for data that must not come."""
TIMEOUT_S = 30.0


class Peer:
    """One end of a connection."""

    def __init__(self, reader, writer):
        self.reader = reader
        self.writer = writer

    async def hear(self, count):
        return await asyncio.wait_for(self.reader.readexactly(count), TIMEOUT_S)

    async def hear_nothing(self):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(self.reader.readexactly(1), ABSENT_S)

    async def hear_the_end(self):
        """Waits for the end of the file or a reset of the connection."""
        try:
            assert await asyncio.wait_for(self.reader.read(1), TIMEOUT_S) == b""
        except ConnectionError:
            pass

    def say(self, data):
        self.writer.write(data)


class Bench:
    """A link, the server behind it, and its clients."""

    def __init__(self, port, target):
        self.proxy = Proxy({LINK: (port, target)}, seed=1)
        self.accepted = asyncio.Queue()
        self.writers = []
        self._port = port

    @property
    def link(self):
        return self.proxy.links[LINK]

    async def dial(self):
        reader, writer = await asyncio.open_connection("127.0.0.1", self._port)
        self.writers.append(writer)
        return Peer(reader, writer)

    async def pair(self):
        """Returns both ends of a new connection through the link."""
        near = await self.dial()
        return near, await asyncio.wait_for(self.accepted.get(), TIMEOUT_S)

    async def do(self, what, **change):
        await self.proxy.answer({"changes": [{"do": what, **change}]})

    async def set(self, *ways, **what):
        """Changes these directions of the link. A ``held`` direction buffers its data."""
        await self.do("set", ways=[[LINK, way] for way in ways], **what)


async def until(condition):
    """Waits until the condition holds."""
    async with asyncio.timeout(TIMEOUT_S):
        while not condition():  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0.005)


@pytest.fixture
async def bench():
    """A proxy with one link to a listening server. ``near`` is a client's end, and ``far`` the server's."""
    with PortHolder() as holder:
        port, target = holder.take(2)
        setup = Bench(port, target)

        async def accept(reader, writer):
            setup.writers.append(writer)
            setup.accepted.put_nowait(Peer(reader, writer))

        server = await asyncio.start_server(accept, "127.0.0.1", target)
        await setup.proxy.listen()
        try:
            yield setup
        finally:
            setup.link.refuse()
            server.close()
            for writer in setup.writers:
                writer.transport.abort()
            await asyncio.gather(*(writer.wait_closed() for writer in setup.writers), return_exceptions=True)


async def test_bytes_pass_both_ways_whole_and_in_order(bench):
    near, far = await bench.pair()
    data = random.Random(7).randbytes(3 << 20)
    near.say(data)
    far.say(data[::-1])
    assert hashlib.sha256(await far.hear(len(data))).digest() == hashlib.sha256(data).digest()
    assert await near.hear(len(data)) == data[::-1]
    assert bench.link.stats()["passed_bytes"] == [len(data), len(data)]


async def test_a_half_closed_connection_still_carries_the_answer(bench):
    near, far = await bench.pair()
    near.say(b"question")
    near.writer.write_eof()
    assert await far.hear(8) == b"question"
    await far.hear_the_end()
    far.say(b"answer")
    far.writer.close()
    assert await near.hear(6) == b"answer"
    await near.hear_the_end()
    await until(lambda: not bench.link.connections)


async def test_a_close_on_a_held_link_arrives_after_the_release(bench):
    near, far = await bench.pair()
    await bench.set(FORWARD, REVERSE, held=True)
    near.say(b"last words")
    near.writer.close()
    await far.hear_nothing()
    await bench.set(FORWARD, REVERSE, held=False)
    assert await far.hear(10) == b"last words"
    await far.hear_the_end()


async def test_a_connection_on_a_held_link_reaches_the_server_only_after_the_release(bench):
    await bench.set(FORWARD, held=True)
    near = await bench.dial()
    near.say(b"hello")
    gave_up = await bench.dial()
    await until(lambda: len(bench.link.connections) == 2)
    assert bench.accepted.empty()
    gave_up.writer.close()
    await until(lambda: len(bench.link.connections) == 1)
    await bench.set(FORWARD, held=False)
    far = await asyncio.wait_for(bench.accepted.get(), TIMEOUT_S)
    assert await far.hear(5) == b"hello"
    assert bench.accepted.empty()


async def test_a_reset_or_an_unreachable_target_ends_the_connection(bench):
    near, far = await bench.pair()
    near.say(b"x")
    assert await far.hear(1) == b"x"
    far.writer.transport.abort()
    await near.hear_the_end()
    near.writer.close()
    await until(lambda: not bench.link.connections)
    bench.link.target = 1
    near = await bench.dial()
    await near.hear_the_end()
    await until(lambda: not bench.link.connections)


async def timed(what):
    """Returns the seconds that awaiting ``what`` takes."""
    began = asyncio.get_running_loop().time()
    await what
    return asyncio.get_running_loop().time() - began


async def test_delay_is_added_one_way_and_order_is_kept(bench):
    near, far = await bench.pair()
    await bench.set(FORWARD, delay_ms=200, jitter_ms=50)
    sent = [b"%04d" % number for number in range(50)]

    async def exchange():
        near.say(sent[0])
        hearing = asyncio.create_task(far.hear(4))
        for each in sent[1:]:
            await asyncio.sleep(0.001)
            near.say(each)
        assert await hearing == sent[0]

    assert await timed(exchange()) >= 0.14  # 200 ms minus the jitter, with a margin
    assert await far.hear(4 * 49) == b"".join(sent[1:])
    far.say(b"back")
    assert await near.hear(4) == b"back"


async def test_a_throttled_direction_limits_the_rate(bench):
    near, far = await bench.pair()
    await bench.set(FORWARD, bytes_per_s=200_000)
    near.say(bytes(60_000))
    assert await timed(far.hear(60_000)) >= 0.25  # 60,000 bytes take 0.3 s
    await bench.set(FORWARD, bytes_per_s=0)
    near.say(bytes(1 << 20))
    await far.hear(1 << 20)
