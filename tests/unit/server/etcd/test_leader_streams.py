"""Streams with etcd's ``WithRequireLeader``. The tests of the watch service cover watches."""

import asyncio

import pytest

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.store.machine.types import Put
from paxos_rsm.v1 import election_pb2, kv_pb2
from tests.calls import RawStream
from tests.stage import settle, simulated
from tests.unit.store.locking.contenders import campaign

pytestmark = [simulated, pytest.mark.slow]

REQUIRES_LEADER = [("hasleader", "true")]
NO_LEADER = (StatusCode.UNAVAILABLE, "etcdserver: no leader")
LONG_S = 30
"""Simulated seconds that exceed any election."""


async def keep_alive(stage, metadata):
    stream = RawStream(stage.channel, "Lease/LeaseKeepAlive", metadata=metadata)
    await stream.send(kv_pb2.LeaseKeepAliveRequest(ID=7))
    await stream.receive()
    return stream


async def observe(stage, metadata):
    await campaign(stage, 7, "one")
    stream = RawStream(stage.channel, "Election/Observe", metadata=metadata)
    await stream.send(election_pb2.LeaderRequest(name=b"e"), last=True)
    await stream.receive()
    return stream


async def unread_range(stage, metadata):
    for number in range(150):  # more than the client's window
        stage.machine.execute(Put(b"k%03d" % number, bytes(100_000)))
    stream = RawStream(stage.channel, "KV/RangeStream", metadata=metadata)
    await stream.send(kv_pb2.RangeRequest(key=b"k", range_end=b"l"), last=True)
    await stream.receive()
    return stream


@pytest.mark.parametrize("begin", [keep_alive, observe, unread_range])
async def test_an_idle_stream_ends_when_the_leader_is_lost(stage, begin):
    stream = await begin(stage, REQUIRES_LEADER)
    await stage.set_leader(False)
    await asyncio.sleep(LONG_S)
    assert await stream.ended() == NO_LEADER


@pytest.mark.parametrize("begin", [keep_alive, observe])
async def test_a_stream_survives_an_election(stage, begin):
    stream = await begin(stage, REQUIRES_LEADER)
    await stage.set_leader(False)
    await stage.set_leader(True)
    await asyncio.sleep(LONG_S)
    assert not stream.call.peer_ended


@pytest.mark.parametrize("begin", [keep_alive, observe])
async def test_a_stream_that_requires_no_leader_stays_open(stage, begin):
    stream = await begin(stage, ())
    await stage.set_leader(False)
    await asyncio.sleep(LONG_S)
    assert not stream.call.peer_ended


async def test_new_streams_are_refused_until_there_is_a_leader_again(stage):
    await stage.set_leader(False)
    await asyncio.sleep(LONG_S)
    silent = RawStream(stage.channel, "Lease/LeaseKeepAlive", metadata=REQUIRES_LEADER)
    assert await silent.ended() == NO_LEADER
    await stage.set_leader(True)
    await keep_alive(stage, REQUIRES_LEADER)


@pytest.mark.parametrize("begin", [keep_alive, observe, unread_range])
async def test_a_stream_whose_client_has_left_is_forgotten(stage, begin):
    stream = await begin(stage, REQUIRES_LEADER)
    registered = stage.etcd.calls.leader_streams._calls
    assert len(registered) == 1
    stream.call.cancel()
    await settle()
    assert not registered
