"""Incoming streams from peers. ``calling(port)`` opens a raw stream, as a peer would.

A test peer records its transport's callbacks in lists such as ``up``, ``down``, ``received`` and ``refused``.
"""

import asyncio
import logging
from dataclasses import replace
from unittest.mock import Mock

import pytest

from paxos_rsm.errors import InvalidArgument, UnknownEntry
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.paxos.messages import Accept, ReadRequest
from paxos_rsm.paxos.types import Ballot, Batch
from paxos_rsm.slot_log.transport.handshake import Refusal, RefusalReason
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.slot_log.transport.peer_frames import Cutter, decode_reply, encode_hello, pack
from paxos_rsm.slot_log.transport.peer_link import STREAM_METHOD
from paxos_rsm.slot_log.transport.transport import REPORT_METHOD
from paxos_rsm.v1 import paxos_pb2 as pb
from tests.calls import refused
from tests.unit.slot_log.transport.helpers import close, free_ports, hello_of, make_peer, until
from tests.unit.slot_log.transport.raw import calling

OPTIONS = TransportOptions(handshake_timeout_ms=20_000)
N2 = hello_of(2)
READ = ReadRequest(7)


async def listener(options=OPTIONS, **hello):
    """Starts a server that listens and cannot reach its peers 2 and 3."""
    port, *others = free_ports(3)
    mine = hello_of(1, port, **hello)
    peer = make_peer(mine, [mine, *(hello_of(i, p) for i, p in zip((2, 3), others, strict=True))], options)
    await peer.transport.start()
    return peer, port


async def greet(call, hello=N2):
    """Sends a Hello and returns the answer."""
    await call.write(encode_hello(hello))
    return decode_reply(await call.read())


async def test_a_hello_is_answered_and_messages_are_handed_over_by_the_frame():
    peer, port = await listener()
    async with calling(port) as call:
        reply = await greet(call)
        assert reply == replace(peer.hello, heard_records={N2.member.incarnation: 0})
        await call.write(pack(READ).data + pack(ReadRequest(8)).data)
        await until(lambda: peer.received)
        assert peer.up == [N2.member]
        assert peer.frames == [[READ, ReadRequest(8)]]
        assert peer.received[0] == (N2.member.incarnation, READ)
        assert not peer.down
    await until(lambda: peer.down)
    assert peer.down == [N2.member.incarnation]


async def test_a_refusal_says_why_and_ends_the_stream():
    peer, port = await listener()
    async with calling(port) as call:
        reply = await greet(call, replace(N2, cluster_id=5))
        assert isinstance(reply, Refusal)
        assert reply.reason is RefusalReason.WRONG_CLUSTER
        assert await call.read() is None
    assert not peer.up
    assert not peer.down


async def test_a_newer_stream_replaces_the_old_one():
    peer, port = await listener()
    async with calling(port) as old, calling(port) as new:
        await greet(old)
        await greet(new)
        assert (await end_of(old)).code is StatusCode.ABORTED
        await new.write(pack(READ).data)
        await until(lambda: peer.received)
        assert len(peer.up) == 1  # the old stream was replaced without a report
        assert not peer.down
    await until(lambda: peer.down)


async def end_of(call, *said):
    """Returns the error with which a stream ends after these frames."""
    try:
        for each in said:
            await call.write(each)
        pytest.fail(f"the stream goes on: {await call.read()}")
    except RpcError as error:
        return error


async def ending(port, said):
    """Returns the status with which a new stream ends after this frame."""
    async with calling(port) as call:
        assert not isinstance(await greet(call), Refusal)
        return (await end_of(call, said)).code


async def test_a_malformed_frame_ends_its_stream_and_nothing_else(caplog):
    peer, port = await listener()
    async with calling(port) as other:
        await greet(other, hello_of(3))
        for _ in range(3):
            assert await ending(port, b"\xff\xfe\xfd") is StatusCode.INVALID_ARGUMENT
        await other.write(pack(READ).data)
        await until(lambda: peer.received)
    warnings = [record for record in caplog.records if "ended a stream" in record.message]
    assert [record.levelno for record in warnings] == [logging.WARNING]


async def test_a_stream_begins_with_a_hello():
    peer, port = await listener()
    async with calling(port) as call:
        assert (await end_of(call, pack(READ).data)).code is StatusCode.INVALID_ARGUMENT
    assert not peer.up


async def test_a_stream_without_a_hello_times_out():
    _, port = await listener(TransportOptions(handshake_timeout_ms=50))
    async with calling(port) as call:
        assert str(await end_of(call)) == "INVALID_ARGUMENT: no Hello came in time"


async def test_a_frame_of_absurd_size_is_refused():
    _, port = await listener()
    for _ in range(2):
        assert await ending(port, bytes(2 << 20)) is StatusCode.RESOURCE_EXHAUSTED


async def test_an_entry_of_a_later_version_stops_the_server():
    peer, port = await listener()
    entry = pb.Entry(kind=9)
    later = pb.PeerMessage(accept=pb.Accept(ballot=pb.Ballot(round=1, node=1), slot=1, entry=entry))
    async with calling(port) as call:
        await greet(call)
        await call.write(pb.PeerFrame(messages=[later]).SerializeToString())
        await until(lambda: peer.failed)
    assert [type(error) for error in peer.failed] == [UnknownEntry]
    peer.failed.clear()


async def test_a_callback_that_raises_is_reported():
    peer, port = await listener()

    def fail(*_):
        raise RuntimeError("broken")

    peer.transport.on_messages = fail
    async with calling(port) as call:
        await greet(call)
        await call.write(pack(READ).data)
        await until(lambda: peer.failed)
    assert str(peer.failed[0]) == "broken"
    peer.failed.clear()


async def test_a_later_piece_of_an_unfinished_message_does_not_outlive_its_stream():
    _, port = await listener()
    cutter = Cutter(pack(Accept(Ballot(1, 2), 1, Batch(bytes(1_000)), 0)), 1, 600)
    async with calling(port) as call:
        await greet(call)
        await call.write(cutter.next_frame())
    assert await ending(port, cutter.next_frame()) is StatusCode.INVALID_ARGUMENT


async def test_closing_ends_the_streams():
    peer, port = await listener()
    async with calling(port) as call:
        await greet(call)
        await close(peer)
        assert (await end_of(call)).code is StatusCode.UNAVAILABLE
    assert not peer.down  # no more reports after the end


async def test_callers_that_leave_at_any_moment_are_no_failure_of_ours():
    peer, port = await listener()
    channel = Channel(f"127.0.0.1:{port}")
    for number in range(60):
        call = await channel.stream(STREAM_METHOD)
        await call.write(encode_hello(N2) if number % 3 else b"\xff")
        for _ in range(number % 20):
            await asyncio.sleep(0)
        call.cancel()
    await channel.close()
    await until(lambda: len(peer.down) == len(peer.up))
    async with calling(port) as call:
        assert not isinstance(await greet(call), Refusal)


async def test_an_invalid_request_for_a_report_is_refused_without_a_traceback(caplog):
    peer, port = await listener()
    peer.transport.set_report(Mock(side_effect=InvalidArgument("it does not parse")))
    channel = Channel(f"127.0.0.1:{port}")
    status = await refused(channel.unary(REPORT_METHOD, b"\xff"))
    await channel.close()
    assert status == (StatusCode.INVALID_ARGUMENT, "it does not parse")
    assert not any(record.exc_info for record in caplog.records)
