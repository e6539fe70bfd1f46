"""The proposer across elections.

``led()`` is a cluster of three that host 1 leads, with slot 1 decided.
"""

import pytest

from paxos_rsm.errors import InvariantViolation
from tests.unit.paxos.harness import led


def test_a_ballot_is_never_prepared_twice():
    proposer = led().node(1).proposer
    with pytest.raises(InvariantViolation, match="rule 2"):
        proposer.prepare(proposer.ballot)


def test_a_new_election_drops_the_queue_the_pause_and_the_refusal_of_the_old_leadership():
    cluster = led()
    node = cluster.node(1)
    node.propose([b"queued"])
    node.proposer.leading.pause()
    node.proposer.note_refusal(3)
    node.start_election()
    cluster.submit(1, b"while preparing")
    cluster.submit(1, b"new")
    assert not node.proposer.is_refused
    assert cluster.hosts[1].frames() == [b"new"]
