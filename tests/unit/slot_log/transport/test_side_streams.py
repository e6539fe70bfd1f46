"""Further connections to a distant peer that catches up.

A test peer records its transport's callbacks in lists such as ``up``, ``down``, ``received`` and ``refused``.
"""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import Mock, patch

import pytest

from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.paxos.messages import Accept, CatchUpReply, Envelope, ReadRequest, SnapshotChunk
from paxos_rsm.paxos.types import Ballot, Batch
from paxos_rsm.slot_log.transport import round_trips, side_streams
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.slot_log.transport.outbox import PeerOutbox
from paxos_rsm.slot_log.transport.peer_frames import encode_side_of, pack
from paxos_rsm.slot_log.transport.peer_service import _IncomingSide
from paxos_rsm.slot_log.transport.side_streams import SIDE_STREAM_METHOD, SIDE_STREAMS, SideStreams
from paxos_rsm.testing.local import proxy
from tests.unit.slot_log.transport.helpers import free_ports, hello_of, make_peer, start, until, url_of
from tests.unit.slot_log.transport.raw import forwarding
from tests.unit.slot_log.transport.tls_peers import N1, N2, hellos, proof

DATA = bytes(256 << 10)
PARTS = [SnapshotChunk(9, 1 << 30, number * len(DATA), DATA) for number in range(60)]
CHUNKS = [CatchUpReply(Ballot(1, 1), ((slot, Batch(DATA)),), 199, 0) for slot in range(101, 161)]
ACCEPTS = [Accept(Ballot(1, 1), slot, Batch(DATA), 0) for slot in range(1, 61)]


class Route:
    """A sender and a receiver. The proxy between them is slow until the test frees it."""

    def __init__(self, sender, receiver, link):
        self.sender, self.receiver, self.link = sender, receiver, link

    def send(self, messages):
        self.link.ways[proxy.FORWARD].set({"bytes_per_s": 1_000_000})
        self.sender.transport.send([Envelope(self.receiver.node, message) for message in messages])

    async def arrivals(self, count):
        self.link.ways[proxy.FORWARD].set({"bytes_per_s": 0})
        await until(lambda: len(self.receiver.received) >= count)
        assert {sender for sender, _ in self.receiver.received} == {self.sender.node}
        return [message for _, message in self.receiver.received]


@pytest.fixture
def side_frames(monkeypatch):
    """The side stream of each frame that arrives on one."""
    streams, take_frame = [], _IncomingSide.take_frame
    monkeypatch.setattr(
        _IncomingSide, "take_frame", lambda self, data: (streams.append(self), take_frame(self, data))
    )
    return streams


@pytest.fixture
def route(monkeypatch):
    """Returns a context manager that connects two servers through a proxy and yields their Route."""
    monkeypatch.setattr(proxy, "HELD_BYTES_MAX", 16_384)
    monkeypatch.setattr(side_streams, "WIDE_BYTES", 0)

    @asynccontextmanager
    async def connected(*, is_distant=True):
        monkeypatch.setattr(round_trips, "NEAR_S", 0 if is_distant else 100)
        monkeypatch.setattr(round_trips, "BUSY_S", 100)
        first, second, between = free_ports(3)
        members = hello_of(1, first), hello_of(2, second)
        options = TransportOptions(keepalive_ms=60_000)
        sender = make_peer(members[0], members, options, dial=lambda member: url_of(between))
        receiver = make_peer(members[1], members, options)
        async with forwarding(between, second) as link:
            await start(sender, receiver)
            await until(lambda: sender.transport.traffic()[2].latest.least_s)
            yield Route(sender, receiver, link)

    return connected


@pytest.mark.slow
@pytest.mark.parametrize("messages", [PARTS, CHUNKS], ids=["snapshot", "log"])
async def test_a_backlog_for_a_distant_peer_travels_on_several_connections(route, side_frames, messages):
    async with route() as way:
        way.send(messages)
        await until(lambda: len(set(side_frames)) == SIDE_STREAMS)
        arrived = await way.arrivals(len(messages))
        assert sorted(map(messages.index, arrived)) == list(range(len(messages)))
        sent, received = way.sender.transport.traffic()[2], way.receiver.transport.traffic()[1]
        assert sent.sent_bytes == received.received_bytes > len(messages) * len(DATA)


@pytest.mark.slow
async def test_other_messages_keep_their_order_on_the_main_stream(route, side_frames):
    async with route() as way:
        way.send([message for pair in zip(ACCEPTS, CHUNKS, strict=True) for message in pair])
        await until(lambda: side_frames)
        arrived = await way.arrivals(120)
        assert [each.slot for each in arrived if type(each) is Accept] == list(range(1, 61))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_distant", "messages"),
    [(False, PARTS), (True, PARTS[:3]), (True, ACCEPTS)],
    ids=["near peer", "small backlog", "proposals"],
)
async def test_one_connection_is_enough(route, is_distant, messages):
    async with route(is_distant=is_distant) as way:
        accepted = way.link.accepted
        way.send(messages)
        assert await way.arrivals(len(messages)) == messages
        assert way.link.accepted == accepted


class SilentChannel:
    """A channel that never connects."""

    async def stream(self, _method):
        await asyncio.Event().wait()

    async def close(self):
        pass


async def send_backlog(rtt_ms, bytes_per_s, new_channel, on_failed=None):
    """Plays ten seconds of a main stream with a backlog."""
    options = TransportOptions()
    outbox = PeerOutbox(options)
    for part in PARTS[:8]:
        outbox.put(pack(part))
    sides = SideStreams(1, outbox, options, new_channel, None, None, on_failed)
    for step in range(200):
        with patch.object(asyncio.get_running_loop(), "time", return_value=step / 20):
            sides.help(rtt_ms, step * bytes_per_s // 20)
        await asyncio.sleep(0)
    await sides.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rtt_ms", "bytes_per_s", "count"),
    [(20, 1_000_000, 0), (640, 250_000, 0), (20, 5_000_000, SIDE_STREAMS), (640, 1_000_000, SIDE_STREAMS)],
)
async def test_a_narrow_link_is_left_to_the_main_stream(rtt_ms, bytes_per_s, count):
    new_channel = Mock(side_effect=SilentChannel)
    await send_backlog(rtt_ms, bytes_per_s, new_channel)
    assert new_channel.call_count == count


async def test_a_bug_in_a_side_stream_is_reported():
    errors = []
    await send_backlog(20, 5_000_000, lambda: 1 / 0, errors.append)
    assert {type(error) for error in errors} == {ZeroDivisionError}


@pytest.mark.slow
async def test_an_older_release_gets_everything_on_the_main_stream(route, monkeypatch):
    monkeypatch.setattr(side_streams, "SIDE_STREAM_METHOD", "/paxos_rsm.v1.Paxos/Unknown")
    monkeypatch.setattr(side_streams, "IDLE_S", 600)
    async with route() as way:
        accepted = way.link.accepted + SIDE_STREAMS
        way.send(PARTS)
        await until(lambda: way.link.accepted == accepted and len(way.link.connections) == 1)
        assert await way.arrivals(len(PARTS)) == PARTS
        assert way.link.accepted == accepted


@pytest.mark.slow
async def test_idle_side_streams_are_closed(route, side_frames, monkeypatch):
    async with route() as way:
        way.send(PARTS)
        await until(lambda: len(set(side_frames)) == SIDE_STREAMS)
        await way.arrivals(len(PARTS))
        monkeypatch.setattr(side_streams, "IDLE_S", 0)
        way.sender.transport._links[2]._sides.help(rtt_ms=1, sent_bytes=0)
        await until(lambda: len(way.link.connections) == 1)
        assert not way.receiver.down


@pytest.mark.slow
async def test_side_streams_end_with_the_main_stream(route, side_frames):
    async with route() as way:
        way.send(PARTS)
        await until(lambda: len(set(side_frames)) == SIDE_STREAMS)
        way.link.ways[proxy.FORWARD].set({"bytes_per_s": 0})
        way.sender.transport._links[2].disconnect()
        await until(lambda: all(side.call.connection.failed for side in side_frames))


async def side_stream_of(node, channel):
    """Opens a side stream in the name of ``node``, and returns it once it is accepted."""
    call = await channel.stream(SIDE_STREAM_METHOD)
    await call.write(encode_side_of(node))
    await call.read()
    return call


async def test_a_side_stream_needs_an_open_main_stream(route):
    async with route() as way:
        channel = Channel(way.receiver.hello.member.peer_url.removeprefix("http://"))
        with pytest.raises(RpcError, match="no main stream"):
            await side_stream_of(way.sender.node + 1, channel)

        call = await side_stream_of(way.sender.node, channel)
        await way.sender.transport.close()
        await until(lambda: way.receiver.down)
        await call.write(pack(ReadRequest(1)).data)
        with pytest.raises(RpcError, match="the main stream has ended"):
            await call.read()
        assert not way.receiver.received
        await channel.close()


async def test_a_side_stream_needs_the_certificate_of_its_member(authority):
    one, two = hellos()
    own, other = proof(authority, N1), proof(authority, N2)
    sender = make_peer(one, [one, two], tls=own)
    await start(sender, make_peer(two, [one, two], tls=other))
    url = two.member.peer_url
    channels = [tls.open_channel(url, url, TransportOptions()) for tls in (own, other)]
    assert not (await side_stream_of(sender.node, channels[0])).is_over
    with pytest.raises(RpcError) as refused:
        await side_stream_of(sender.node, channels[1])
    assert refused.value.code is StatusCode.PERMISSION_DENIED

    for channel in channels:
        await channel.close()
