"""The outgoing stream to a peer. ``serving(port, handler)`` simulates that peer.

A test peer records its transport's callbacks in lists such as ``up``, ``down``, ``received`` and ``refused``.
"""

import asyncio
import logging
import socket
import time
from dataclasses import replace

import pytest

from paxos_rsm.paxos.messages import Accept, Envelope, ReadRequest, SnapshotChunk
from paxos_rsm.paxos.types import Ballot, Batch
from paxos_rsm.slot_log.transport.handshake import Refusal, RefusalReason
from paxos_rsm.slot_log.transport.log import RepeatLog
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.slot_log.transport.peer_frames import Assembler, decode_frame, decode_hello, encode_reply
from paxos_rsm.slot_log.transport.peer_link import PeerLink
from paxos_rsm.slot_log.transport.peer_tls import PeerTls
from paxos_rsm.testing.local import proxy
from tests.conftest import MEASURED
from tests.unit.slot_log.transport.helpers import (
    free_ports,
    hello_of,
    make_peer,
    make_peers,
    start,
    until,
    url_of,
)
from tests.unit.slot_log.transport.raw import forwarding, hold, serving

N2 = hello_of(2)
REFUSAL = Refusal(RefusalReason.UNKNOWN_INCARNATION, "wiped; add it as a new member", True)


async def caller(options=None):
    """Returns a server that connects to member 2 at this port and does not listen."""
    port = free_ports(1)[0]
    mine = hello_of(1)
    peer = make_peer(mine, [mine, hello_of(2, port)], options, listens=False)
    await peer.transport.start()
    return peer, port


class Member2:
    """Answers as member 2, and records what it reads.

    The first streams get the answers ``first``. None ends the stream without one.
    """

    def __init__(self, hello=N2, first=()):
        self.hello = hello
        self.first = list(first)
        self.streams = 0
        self.theirs = None
        self.frames = []
        self.read = asyncio.Event()
        self.read.set()

    async def __call__(self, call):
        first = await call.read()
        if not isinstance(first, bytes):
            return
        self.streams += 1
        self.theirs = decode_hello(first)
        answer = self.first.pop(0) if self.first else encode_reply(self.hello)
        if answer is None:
            return
        await call.write(answer)
        assembler = Assembler(64 << 20)
        while True:
            await self.read.wait()
            data = await call.read()
            if not isinstance(data, bytes):
                return
            self.frames.append(decode_frame(data, assembler)[1])

    @property
    def messages(self):
        return [message for frame in self.frames for message in frame]


def to_2(*messages):
    """Addresses these messages to member 2."""
    return [Envelope(N2.member.incarnation, message) for message in messages]


def accept(slot, size):
    """Returns an Accept with an entry of this size."""
    return Accept(Ballot(1, 1001), slot, Batch(bytes(size)), 0)


def waiting_bytes(peer):
    """Returns the number of bytes queued for member 2."""
    return peer.transport._links[2].outbox.waiting_bytes


async def test_no_message_is_sent_before_both_hellos():
    peer, port = await caller()
    said = []
    answer = asyncio.Event()

    async def slow(call):
        said.append(decode_hello(await call.read()))
        await answer.wait()
        await call.write(encode_reply(N2))
        said.append(decode_frame(await call.read(), Assembler(1_000))[1])

    async with serving(port, slow):
        await until(lambda: said)
        peer.transport.send(to_2(ReadRequest(1)))
        assert peer.transport.connected() == set()
        answer.set()
        await until(peer.transport.connected)
        assert peer.up == [N2.member]
        peer.transport.send(to_2(ReadRequest(2)))
        await until(lambda: len(said) == 2)
    assert replace(said[0], process=1) == replace(peer.hello, process=1)
    assert said[1] == [ReadRequest(2)]


async def test_what_was_queued_in_one_turn_goes_in_one_frame():
    peer, port = await caller()
    async with serving(port, member := Member2()):
        await until(peer.transport.connected)
        peer.transport.send(to_2(*(ReadRequest(i) for i in range(1, 100))))
        await until(lambda: member.frames)
        assert member.frames == [[ReadRequest(i) for i in range(1, 100)]]
        peer.transport.send(to_2(ReadRequest(100)))
        await until(lambda: len(member.frames) == 2)


@pytest.mark.slow
@pytest.mark.parametrize(
    "large",
    [
        [SnapshotChunk(7, 16 << 20, at << 18, bytes(1 << 18)) for at in range(64)],
        [Accept(Ballot(1, 1001), 1, Batch(bytes(15_000_000)), 0)],
    ],
    ids=["snapshot", "large proposal"],
)
async def test_on_a_slow_link_heartbeats_pass_what_is_large(large, monkeypatch):
    """The test counts the bytes that are sent before the heartbeat, so a busy machine changes nothing."""
    near, far = free_ports(2)
    mine = hello_of(1)
    options = TransportOptions(background_bytes_max=32 << 20, keepalive_ms=60_000)
    peer = make_peer(mine, [mine, hello_of(2, near)], options, listens=False)
    monkeypatch.setattr(proxy, "HELD_BYTES_MAX", 16_384)
    async with serving(far, member := Member2()), forwarding(near, far) as link:
        link._server.sockets[0].setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16_384)
        way = link.ways[proxy.FORWARD]
        way.set({"bytes_per_s": 8_000_000})
        await peer.transport.start()
        await until(peer.transport.connected)
        peer.transport.send(to_2(*large))
        await until(lambda: way.passed_bytes > 1_000_000)
        for number in range(1, 6):
            before = way.passed_bytes
            peer.transport.send(to_2(ReadRequest(number)))
            await until(lambda number=number: ReadRequest(number) in member.messages)
            assert way.passed_bytes - before < 700_000
        assert large[-1] not in member.messages
        await peer.transport.close()


@pytest.mark.slow
async def test_a_peer_that_does_not_read_costs_a_bounded_queue_and_nobody_waits():
    options = TransportOptions(
        message_bytes_max=1 << 20, queue_bytes_max=2 << 20, urgent_bytes_max=1 << 16, keepalive_ms=60_000
    )
    peer, port = await caller(options)
    async with serving(port, member := Member2()):
        member.read.clear()
        await until(peer.transport.connected)
        for slot in range(1, 1_000):
            peer.transport.send(to_2(accept(slot, 100_000), ReadRequest(slot)))
            await asyncio.sleep(0)
        # 100 MB were sent. The socket took some, the queue is within its limits, and the rest was dropped.
        assert waiting_bytes(peer) <= (2 << 20) + (1 << 16)
        member.read.set()
        await until(lambda: not waiting_bytes(peer))
        await until(lambda: ReadRequest(999) in member.messages)
    slots = [message.slot for message in member.messages if isinstance(message, Accept)]
    assert slots == sorted(set(slots))
    assert len(slots) < 500


@pytest.mark.slow
async def test_a_refused_server_is_taken_once_the_peer_has_changed_its_mind(caplog):
    peer, port = await caller()
    async with serving(port, Member2(first=[encode_reply(REFUSAL)] * 2)):
        await until(peer.transport.connected)
    assert peer.refused == [REFUSAL]  # reported once
    assert [r.message for r in caplog.records if "refused by" in r.message] == [
        f"refused by the peer at {url_of(port)}: wiped; add it as a new member"
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("answer", "said"),
    [
        (encode_reply(hello_of(3)), "it is member 'n3' (id 3), where member id 2"),
        (encode_reply(replace(N2, cluster_id=5)), "belongs to cluster 5"),
        (b"\xff\xff", "2 bytes are not a PeerReply"),
        (None, "no answer to our Hello"),
    ],
    ids=["another member", "another cluster", "garbage", "nothing"],
)
async def test_a_server_that_is_not_the_peer_is_not_talked_to(answer, said, caplog):
    caplog.set_level(logging.INFO)
    peer, port = await caller()
    async with serving(port, stranger := Member2(first=[answer] * 1_000)):
        await until(lambda: stranger.streams >= 3)
    assert not peer.up
    assert not stranger.frames
    assert not peer.refused
    assert sum(said in message for message in caplog.messages) == 1


async def test_a_peer_of_another_incarnation_gets_nothing_that_was_meant_for_the_old_one():
    peer, port = await caller()
    async with serving(port, Member2()):
        await until(peer.transport.connected)
    await until(lambda: not peer.transport.connected())
    assert peer.down == [N2.member.incarnation]

    wiped = Member2(replace(N2, member=replace(N2.member, incarnation=9_999), process=8))
    peer.transport.send(to_2(ReadRequest(1)))
    async with serving(port, wiped):
        await until(peer.transport.connected)
        assert peer.transport.connected() == {9_999}
        peer.transport.send(to_2(ReadRequest(2)))
        peer.transport.send([Envelope(9_999, ReadRequest(3))])
        await until(lambda: wiped.messages)
    assert wiped.messages == [ReadRequest(3)]
    assert [member.incarnation for member in peer.up] == [N2.member.incarnation, 9_999]


async def test_the_hello_is_made_again_for_every_stream():
    peer, port = await caller()
    async with serving(port, first := Member2()):
        await until(peer.transport.connected)
    await until(lambda: not peer.transport.connected())
    peer.hello = replace(peer.hello, promised=Ballot(7, 1001), formed=True)
    async with serving(port, second := Member2()):
        await until(peer.transport.connected)
    assert (first.theirs.promised, first.theirs.formed) == (Ballot(0, 0), False)
    assert (second.theirs.promised, second.theirs.formed) == (Ballot(7, 1001), True)
    assert first.theirs.process == second.theirs.process


@pytest.mark.slow
async def test_a_stream_that_was_ended_here_while_a_write_waited_is_followed_by_another():
    peer, port = await caller()
    async with serving(port, member := Member2()):
        member.read.clear()
        await until(peer.transport.connected)
        peer.transport.send(to_2(*(accept(slot, 200_000) for slot in range(1, 100))))
        await until(lambda: waiting_bytes(peer) < 99 * 200_000)
        peer.transport._links[2].disconnect()
        await until(lambda: member.streams == 2 and peer.transport.connected())
        member.read.set()


async def test_a_stream_that_was_ended_here_before_the_answer_is_followed_by_another():
    peer, port = await caller()
    streams = 0

    async def slow_once(call):
        nonlocal streams
        streams += 1
        await call.read()
        if streams > 1:
            await call.write(encode_reply(N2))
        await call.read()

    async with serving(port, slow_once):
        await until(lambda: streams == 1)
        await asyncio.sleep(0.01)  # so that the link waits for the answer
        peer.transport._links[2].disconnect()
        await until(peer.transport.connected)


@pytest.mark.slow
async def test_the_reason_for_a_missing_report_follows_the_state_of_the_peer():
    peer, port = await caller(TransportOptions(handshake_timeout_ms=200))

    async def until_reported(reason):
        while reason not in str((await peer.transport.reports(b"", 1.0))[2]):  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    # The port is closed, then lacks the call, and then accepts without answering.
    await until_reported("Connection refused")
    async with serving(port, Member2()):
        await until_reported("Report")
    accepted = []
    frozen = await asyncio.start_server(lambda _, writer: accepted.append(writer), "127.0.0.1", port)
    async with frozen:
        await until_reported("no response within 0.2 s, so it is frozen or cut off")
        for writer in accepted:
            writer.transport.abort()


async def test_an_error_while_building_the_hello_is_reported():
    port = free_ports(1)[0]
    failed = []

    def no_hello():
        raise RuntimeError("no hello")

    link = PeerLink(
        2,
        url_of(port),
        url_of(port),
        TransportOptions(),
        PeerTls(),
        own_hello=no_hello,
        durable_record=lambda: 0,
        received_frames=lambda _: 0,
        check=lambda _: None,
        is_later=lambda _: False,
        on_up=lambda *_: None,
        on_down=lambda *_: None,
        on_measured=lambda _: None,
        on_refused=lambda _: None,
        on_failed=failed.append,
        log=RepeatLog(logging.getLogger()),
    )
    async with serving(port, Member2()):
        link.start()
        await until(lambda: failed)
        await link.close()
    assert str(failed[0]) == "no hello"


# ---- reconnecting ----------------------------------------------------------------------------------------

# Streams should reconnect within 1 s. The tests report the time but do not limit it, because the machine may be busy.


async def connected(tell, case, *peers):
    """Waits until all peers are connected, and reports the time."""
    began = time.monotonic()
    await until(lambda: all(peer.transport.connected() for peer in peers))
    tell(MEASURED, f"{case}: its streams are back after {time.monotonic() - began:.2f} s (goal 1 s)")


@pytest.mark.slow
async def test_a_peer_that_returns_after_long_is_met_at_once(record_property):
    """The pauses between attempts have an upper limit."""
    first, second = make_peers(2)
    await start(first, second)
    await second.transport.close()
    await until(lambda: first.down)
    attempts = 0

    def nobody(_reader, writer):
        nonlocal attempts
        attempts += 1
        writer.close()

    port = int(second.hello.member.peer_url.rpartition(":")[2])
    async with await asyncio.start_server(nobody, "127.0.0.1", port):
        for number in range(16):
            await until(lambda past=number: attempts > past)
    again = replace(second.hello, boot_count=2)
    returned = make_peer(again, [first.hello, again])
    await returned.transport.start()
    await connected(record_property, "peer that was away for long", first, returned)
    assert first.down == [second.node]
    assert [member.incarnation for member in first.up] == [second.node] * 2


@pytest.fixture
async def linked():
    """A server that is connected to member 2 through a proxy. Yields the server, the member and the proxy."""
    options = TransportOptions(keepalive_ms=200, keepalive_timeout_ms=200, handshake_timeout_ms=500)
    near, far = free_ports(2)
    mine = hello_of(1)
    peer = make_peer(mine, [mine, hello_of(2, near)], options, listens=False)
    async with serving(far, member := Member2()), forwarding(near, far) as link:
        await peer.transport.start()
        await until(peer.transport.connected)
        yield peer, member, link
        await peer.transport.close()


@pytest.mark.slow
async def test_a_peer_whose_host_vanished_is_noticed_and_met_when_it_is_back(linked, record_property):
    """No connection is closed here. Only pings show that the host is gone, and attempts without an answer time out."""
    peer, member, link = linked
    hold(link)
    await until(lambda: peer.down)
    met = link.accepted
    await until(lambda: link.accepted >= met + 3)
    hold(link, False)
    await connected(record_property, "peer whose host vanished", peer)
    peer.transport.send(to_2(ReadRequest(5)))
    await until(lambda: member.messages)


@pytest.mark.slow
async def test_a_stream_blocked_by_a_dead_peer_is_ended(linked):
    peer, _, link = linked
    hold(link)
    for slot in range(1, 100):
        peer.transport.send(to_2(accept(slot, 200_000)))
    await asyncio.sleep(0.01)
    assert waiting_bytes(peer) > 0
    await until(lambda: peer.down)
    assert waiting_bytes(peer) == 0
