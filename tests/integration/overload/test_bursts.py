"""Thousands of calls at the same time. All are answered, and no connection is closed.

``unit/net/builtin/test_limits.py`` shows that the limits allow more.
"""

import asyncio

import pytest

from paxos_rsm.client import AsyncClient
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.rpc_stream import prefixed
from paxos_rsm.v1 import kv_pb2, watch_pb2
from tests.support.forms import short_or_long

PUT, WATCH = "/etcdserverpb.KV/Put", "/etcdserverpb.Watch/Watch"
KEY = "watched"
WAIT_S = 120.0
"""Seconds for a burst on a busy machine."""
WATCHES = short_or_long(2_000, 10_000)


@pytest.fixture(scope="module")
def endpoint(new_shared_cluster):
    """The client endpoint of a single server."""
    cluster = new_shared_cluster(1, options={"pending-bytes-max": 16 << 20})
    cluster.start()
    return cluster.endpoints[0]


async def put(channel, key, value=""):
    """Sends a put. Raises RpcError."""
    request = kv_pb2.PutRequest(key=key.encode(), value=value.encode())
    await channel.unary(PUT, request.SerializeToString(), timeout_s=WAIT_S)


class Crowd:
    """Watches of KEY, each on its own stream. They share one counter, because a task for each costs more."""

    def __init__(self, timeout_s=None):
        create = watch_pb2.WatchCreateRequest(key=KEY.encode())
        self._request = prefixed(watch_pb2.WatchRequest(create_request=create).SerializeToString())
        self._timeout_s = timeout_s
        self._something = asyncio.Event()
        self.calls = []
        self.created = 0
        self.seen = 0
        self.ended = []

    async def join(self, *channels):
        """Opens a watch on each channel at the same time, and waits for all responses."""
        self.calls += await asyncio.gather(*map(self._open, channels))
        await self.until(lambda: self.created + len(self.ended) >= len(self.calls))

    async def _open(self, channel):
        call = await channel.stream(WATCH, timeout_s=self._timeout_s, on_message=self._hear, on_end=self._end)
        call.send_data(self._request)
        return call

    def _hear(self, message):
        if watch_pb2.WatchResponse.FromString(message).events:
            self.seen += 1
        else:
            self.created += 1
        self._something.set()

    def _end(self, error):
        self.ended.append(error)
        self._something.set()

    async def until(self, condition):
        """Waits until a condition holds. It is checked after every received message."""
        while not condition():
            self._something.clear()
            await self._something.wait()

    async def all_see_a_put(self, channel):
        """Puts the key, and waits until every watch has received the event."""
        self.seen, count = 0, len(self.calls) - len(self.ended)
        await put(channel, KEY)
        await self.until(lambda: self.seen == count)


@pytest.fixture(autouse=True)
async def time_is_limited():
    async with asyncio.timeout(WAIT_S):
        yield


async def test_thousands_of_puts_at_once(endpoint):
    channels = [Channel(endpoint) for _ in range(short_or_long(2, 8))]
    puts = [
        put(channel, f"put/{index}/{number}")
        for index, channel in enumerate(channels)
        for number in range(1000)
    ]
    await asyncio.gather(*puts)
    for channel in channels:
        await channel.close()


async def test_large_puts_at_once_wait_for_each_other_and_small_ones_overtake_them(endpoint):
    """They have three times the size that may wait at the server."""
    channels = [Channel(endpoint) for _ in range(10)]
    value = "x" * 500_000
    large = [
        asyncio.create_task(put(channels[number % 10], f"large/{number}", value)) for number in range(100)
    ]
    await asyncio.wait(large, return_when=asyncio.FIRST_COMPLETED)
    for _ in range(5):
        await put(channels[0], "small")
        assert not all(each.done() for each in large)
    await asyncio.gather(*large)
    for channel in channels:
        await channel.close()


async def test_a_client_may_have_many_large_values_in_flight(endpoint):
    async with AsyncClient(endpoint, timeout_s=WAIT_S) as client:
        await asyncio.gather(*(client.put(f"large/{number}", b"x" * 500_000) for number in range(100)))


async def test_thousands_of_watches_on_one_connection(endpoint, tell):
    channel, loop, crowd = Channel(endpoint), asyncio.get_running_loop(), Crowd()
    began = loop.time()
    await crowd.join(*[channel] * WATCHES)
    made = loop.time()
    await put(channel, "beside")
    answered = loop.time()
    await crowd.all_see_a_put(channel)
    tell(
        f"{WATCHES:,} watches: made in {made - began:.1f} s, a put beside them took {answered - made:.3f} s, "
        f"all told of a key in {loop.time() - answered:.1f} s"
    )
    assert not crowd.ended
    # Cancelling thousands of calls at once must not look like an attack.
    for call in crowd.calls[1:]:
        call.cancel()
    await crowd.all_see_a_put(channel)
    await channel.close()


async def test_a_burst_of_new_connections_ends_no_watch(endpoint):
    staying, crowd = Channel(endpoint), Crowd()
    await crowd.join(*[staying] * 10)
    coming, channels = Crowd(), [Channel(endpoint) for _ in range(short_or_long(500, 2_000))]
    await coming.join(*channels)
    await coming.all_see_a_put(staying)
    assert not coming.ended
    await asyncio.gather(*(channel.close() for channel in channels))
    await crowd.all_see_a_put(staying)
    assert not crowd.ended
    await staying.close()


async def test_many_deadlines_that_expire_at_once_end_only_their_own_calls(endpoint):
    channel, staying, ending = Channel(endpoint), Crowd(), Crowd(timeout_s=2.0)
    await staying.join(*[channel] * 500)
    await ending.join(*[channel] * 500)
    await ending.until(lambda: len(ending.ended) == 500)
    assert {error and error.code for error in ending.ended} == {StatusCode.DEADLINE_EXCEEDED}
    await staying.all_see_a_put(channel)
    assert not staying.ended
    await channel.close()
