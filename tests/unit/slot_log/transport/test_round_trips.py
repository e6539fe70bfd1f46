"""What counts as distance, and how connections allow for it.

A test peer records its transport's callbacks in lists such as ``up``, ``down``, ``received`` and ``refused``.
"""

import asyncio

import pytest

from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.slot_log.transport.round_trips import RTT_MS_MAX, SAMPLES, RoundTrips
from tests.unit.slot_log.transport.helpers import make_peers, start, until


@pytest.mark.parametrize(
    ("samples_ms", "rtt_ms"),
    [
        pytest.param([], 0, id="nothing is measured"),
        pytest.param([1, 900, 3000, 400], 0, id="a near server pauses"),
        pytest.param([1, *[60] * 100], 0, id="a near server stays busy"),
        pytest.param([*[300] * SAMPLES, 1], 0, id="one quick answer corrects a busy start"),
        pytest.param([20, 20], 20, id="a near region"),
        pytest.param([225, 250, 230], 250, id="variation counts"),
        pytest.param([225, 5000, 230], 450, id="a pause counts as one more round trip"),
        pytest.param([1, *[640] * SAMPLES], 640, id="a link degrades"),
        pytest.param([*[640] * SAMPLES, 80], 160, id="a link recovers"),
        pytest.param([30_000], RTT_MS_MAX, id="the upper bound"),
    ],
)
def test_the_rtt_estimate_follows_the_latest_samples(samples_ms, rtt_ms):
    round_trips = RoundTrips()
    for each in samples_ms:
        round_trips.add(each / 1000)
    assert round_trips.rtt_ms == rtt_ms


@pytest.mark.parametrize("answered", [0, 2], ids=["a distant peer", "a host that returns"])
async def test_attempts_to_connect_overlap_and_any_of_them_may_succeed(monkeypatch, answered):
    one, other = make_peers(2, TransportOptions(redial_ms=5))
    connect, attempts = Channel._connect, []

    async def late(channel, end):
        if other.hello.member.peer_url.endswith(channel.target):
            attempts.append(channel)
            await until(lambda: len(attempts) > 2 and attempts[answered] is channel)
        await connect(channel, end)

    monkeypatch.setattr(Channel, "_connect", late)
    await other.transport.start()
    await one.transport.start()
    await until(one.transport.connected)
    assert one.transport._links[2]._channel is attempts[answered]


async def test_both_connections_with_a_distant_peer_wait_longer_for_a_keepalive(monkeypatch):
    monkeypatch.setattr(RoundTrips, "rtt_ms", 640)
    one, other = make_peers(2)
    await start(one, other)
    transport = one.transport
    calls = transport._links[2]._call, transport._service.streams[other.node].call
    await until(lambda: all(call.connection.limits.ping_timeout_s == 5.06 for call in calls))
    assert transport.rtts_ms() == {other.node: 640}

    await asyncio.gather(other.transport.close(), until(lambda: one.down))
    assert not transport.rtts_ms()
