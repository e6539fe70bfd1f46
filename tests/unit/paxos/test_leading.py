"""How the leader queues frames, packs them into entries and announces decisions.

``led()`` is a cluster of three that host 1 leads, with slot 1 decided. ``settle`` delivers all messages.
"""

from dataclasses import replace

import pytest

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.messages import Accept, Decide
from paxos_rsm.paxos.types import split_frames
from tests.unit.paxos.harness import SETTINGS, led


def leading(**measures):
    """Host 1 leads. None of its messages arrive, so its proposals stay in flight."""
    cluster = led(settings=replace(SETTINGS, **measures))
    cluster.settle()
    cluster.partition({1}, {2, 3})
    return cluster


def slots_in_flight(cluster):
    """Returns the number of frames in each slot that the leader has in flight."""
    return [len(split_frames(p.entry.data)) for p in cluster.node(1).proposer.leading.in_flight.values()]


def test_a_decision_is_announced_in_the_same_turn_unless_a_proposal_does_so():
    """Clients read and watch at the other members, too."""
    cluster, said = leading(window_slots=1), []
    cluster.heal()
    cluster.observers.append(
        lambda number, ready: said.extend(
            each.message for each in ready.messages if (number, each.to) == (1, 2)
        )
    )
    cluster.propose(1, b"a")
    cluster.propose(1, b"b")  # waits for the slot of the first
    cluster.settle()
    assert [(type(each), each.decided_through) for each in said] == [(Accept, 1), (Accept, 2), (Decide, 3)]


def test_propose_takes_the_first_frames_that_fit_and_returns_their_number():
    """Refused frames are offered again. If all were refused each time, the queue would never get shorter."""
    cluster = leading(waiting_bytes_max=10, window_slots=1)
    node = cluster.node(1)
    cluster.propose(1, b"first")
    assert node.propose([b"aaaa", b"bbbb", b"cccc", b"d"]) == 2
    assert node.propose([b"cccc", b"d"]) == 0
    assert node.propose([b"d", b"cccc"]) == 1

    cluster.heal()
    cluster.run(5)
    assert cluster.hosts[1].frames() == [b"first", b"aaaa", b"bbbb", b"d"]


def test_an_entry_holds_every_frame_that_waited_up_to_its_size():
    cluster = leading(entry_bytes_max=60, window_slots=8)
    cluster.propose(1, *(b"%02d" % i * 10 for i in range(5)), b"z" * 100)
    assert slots_in_flight(cluster) == [2, 2, 1, 1]


def test_check_finds_a_proposal_beyond_the_next_slot():
    cluster = leading()
    cluster.propose(1, b"a")
    node = cluster.node(1)
    node.check()
    node.proposer.leading.next_slot -= 1
    with pytest.raises(InvariantViolation, match="next slot"):
        node.check()
