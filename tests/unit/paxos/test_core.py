"""Which messages leave at once, which wait for a write, and which are joined."""

from paxos_rsm.paxos.core import Outbox
from paxos_rsm.paxos.log import SlotLog
from paxos_rsm.paxos.messages import Accepted, CatchUp, Envelope
from paxos_rsm.paxos.ready import ReadGranted, WritePromise
from paxos_rsm.paxos.types import Ballot, Noop

BALLOT = Ballot(1, 1)


def test_messages_that_wait_for_writes_are_kept_apart_from_immediate_ones():
    out = Outbox()
    message = CatchUp(1, 2)
    out.send_all([2, 4], message)
    out.send_after_writes(3, CatchUp(3, 4))
    out.write(WritePromise(BALLOT))
    out.grant(7, None)
    ready = out.take(SlotLog())
    assert ready.messages == [Envelope(2, message), Envelope(4, message)]
    assert all(e.message is message for e in ready.messages), "one object is encoded once"
    assert ready.messages_after_writes == [Envelope(3, CatchUp(3, 4))]
    assert (ready.writes, ready.reads) == ([WritePromise(BALLOT)], [ReadGranted(7, None)])
    assert not out.take(SlotLog()), "the outbox is empty again"


def test_the_accepted_slots_of_one_ballot_go_together():
    out = Outbox()
    higher = Ballot(2, 1)
    for ballot, slot in ((BALLOT, 1), (higher, 3), (BALLOT, 2)):
        out.accepted(9, ballot, slot)
    ready = out.take(SlotLog())
    assert ready.messages_after_writes == [
        Envelope(9, Accepted(BALLOT, (1, 2))),
        Envelope(9, Accepted(higher, (3,))),
    ]
    assert not out.take(SlotLog())


def test_a_ready_releases_what_is_decided_once():
    out, log = Outbox(), SlotLog()
    log.decide(1, Noop())
    log.advance()
    assert out.take(log).decided == [(1, Noop())]
    assert out.take(log).decided == []
