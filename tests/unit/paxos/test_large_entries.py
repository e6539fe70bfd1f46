"""Time-outs while a large entry is in flight.

``led()`` is a cluster of three that host 1 leads, with slot 1 decided. ``settle`` delivers all messages. ``take``
removes messages in flight. ``hand(sender, to, message)`` delivers one message. ``stand`` starts a regular election.
"""

from dataclasses import replace

import pytest

from paxos_rsm.paxos.messages import Accept, CatchUp, Prepare, Promise
from paxos_rsm.paxos.proposer import Phase
from paxos_rsm.paxos.types import Batch
from tests.unit.paxos.harness import SETTINGS, Cluster, led

T = SETTINGS.election_ticks
LARGE = 6_400
ALLOWED = 100
"""Bytes that a node is expected to handle in a tick."""
LARGE_ENTRY_SETTINGS = replace(SETTINGS, bytes_per_tick=ALLOWED, frame_bytes_max=LARGE)


def entry_bytes_of(message):
    """Returns the bytes of client frames in a message."""
    entries = []
    if isinstance(message, Accept):
        entries = [message.entry]
    elif isinstance(message, Promise):
        entries = [vote[-1] for vote in (*message.accepted, *message.decided)]
    return sum(len(entry.data) for entry in entries if isinstance(entry, Batch))


@pytest.mark.slow
@pytest.mark.parametrize("bytes_per_tick", [ALLOWED, 60, 25])
def test_a_large_entry_is_decided_over_a_slow_link(bytes_per_tick):
    """Messages with entries are delayed by their size, and all others arrive at once."""
    cluster = led(settings=LARGE_ENTRY_SETTINGS)
    frame = b"x" * LARGE
    late = []
    for now in range(3_000):
        for leader in cluster.leaders():
            if not cluster.node(leader).proposer.leading.in_flight:
                cluster.propose(leader, frame)  # the server that received the frame sends it again
        cluster.tick()
        for due, *arrived in [each for each in late if each[0] <= now]:
            late.remove((due, *arrived))
            cluster.hand(*arrived)
        while cluster.wire:
            sender, to, message = cluster.wire.pop(0)
            if size := entry_bytes_of(message):
                late.append((now + size // bytes_per_tick, sender, to, message))
            else:
                cluster.hand(sender, to, message)
        if frame in cluster.hosts[1].frames():
            return
    raise AssertionError("the entry was never decided")


def test_a_candidate_asks_a_peer_again_that_has_restarted():
    cluster = Cluster(3, settings=LARGE_ENTRY_SETTINGS)
    cluster.make_lead(3)
    cluster.crash(3)
    cluster.run(T + 1)
    cluster.stand(1)
    cluster.take(Prepare)
    cluster.node(1).peer_down(2)
    cluster.node(1).peer_up(2)
    cluster.turn(1)
    cluster.settle()
    assert cluster.leaders() == [1]


def test_a_lost_catch_up_request_does_not_delay_the_next_one():
    cluster = led(settings=LARGE_ENTRY_SETTINGS)
    cluster.crash(3)
    cluster.submit(1, b"a")
    cluster.restart(3)
    cluster.tick(1)
    cluster.settle_but(CatchUp)
    assert cluster.take(CatchUp, 3, 1)

    cluster.node(3).peer_down(1)
    cluster.run(3)
    assert cluster.hosts[3].frames() == [b"a"]


def test_a_candidate_that_needs_a_snapshot_lets_others_stand_soon():
    cluster = Cluster(3, settings=LARGE_ENTRY_SETTINGS)
    cluster.make_lead(3)

    # Node 1 misses a slot that node 2 then compacts.
    cluster.crash(1)
    cluster.propose(3, b"a")
    cluster.run(T)
    cluster.snapshot(2)
    cluster.crash(3)
    cluster.restart(1)

    # Node 1 cannot catch up, so it abandons its election.
    cluster.run(T + 1, CatchUp)
    cluster.stand(1, CatchUp)
    cluster.run(2 * T + 2, CatchUp)
    assert cluster.node(1).proposer.phase is not Phase.PREPARING
