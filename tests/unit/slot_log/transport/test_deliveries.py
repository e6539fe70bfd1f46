"""Bulk messages are not repeated while they are in transit, but always can be repeated in the end."""

import pytest

from paxos_rsm.paxos.messages import Accept, CatchUpReply, Forward, Promise, SnapshotChunk
from paxos_rsm.paxos.types import Ballot, Batch
from paxos_rsm.slot_log.transport.deliveries import PAUSE_S, Deliveries
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.slot_log.transport.outbox import PeerOutbox
from paxos_rsm.slot_log.transport.peer_frames import Assembler, decode_frame, pack

BALLOT, DATA = Ballot(1, 1), bytes(100_000)


def accept(slot, ballot=BALLOT, data=DATA):
    return Accept(ballot, slot, Batch(data), 0)


def chunk(*slots):
    return CatchUpReply(BALLOT, tuple((slot, Batch(DATA)) for slot in slots), 99)


BULK = [
    accept(5),
    chunk(5, 6),
    Promise(BALLOT, 5, None, ((5, BALLOT, Batch(DATA)),), ()),
    SnapshotChunk(5, 1 << 20, 0, DATA),
]


class Stream:
    def __init__(self, **options):
        self.outbox, self.assembler = PeerOutbox(TransportOptions(**options)), Assembler(1 << 20)
        self.deliveries = self.outbox.deliveries

    def write_frame(self):
        frame = self.outbox.next_frame()
        self.deliveries.written_frames += 1
        return decode_frame(frame, self.assembler)[1]

    def send(self, *messages):
        """Returns the messages that leave."""
        for message in messages:
            self.outbox.put(pack(message))
        sent = []
        while self.outbox.waiting_bytes:
            sent += self.write_frame()
        return sent

    def confirm(self, now, missing_frames=0):
        self.deliveries.confirm(self.deliveries.written_frames - missing_frames, now)


@pytest.mark.parametrize("message", BULK)
def test_a_message_is_repeated_only_a_pause_after_its_last_frame_has_arrived(message):
    stream = Stream()
    assert stream.send(message, message) == [message]
    for now, missing_frames in ((1, 1), (100, 1), (200, 0)):
        stream.confirm(now, missing_frames)
        assert stream.send(message) == []
    stream.confirm(200 + PAUSE_S)
    assert stream.send(message) == [message]


def test_the_pause_doubles_up_to_a_limit_even_if_the_peer_confirms_nothing():
    stream, sent_at = Stream(), []
    for now in range(32):
        stream.deliveries.confirm(0, now)
        if stream.send(accept(5)):
            sent_at.append(now)
            stream.deliveries.confirm(0, now)
    assert sent_at == [0, 1, 3, 7, 15, 23, 31]


def test_a_small_message_keeps_its_timer_unless_it_waits_behind_bulk_data():
    stream, small = Stream(), accept(6, data=b"small")
    assert stream.send(small) == stream.send(small) == [small]
    assert stream.send(accept(5), small, small) == [accept(5), small]


def test_a_chunk_is_not_sent_if_its_first_entry_is_in_transit():
    sent = Stream().send(accept(5), chunk(5, 6), chunk(2, 3), chunk(3, 4), chunk(4))
    assert sent == [accept(5), chunk(2, 3), chunk(4)]


def test_a_vote_is_requested_although_the_entry_is_in_transit_in_another_message():
    messages = [chunk(5), accept(5), accept(5, Ballot(2, 1))]
    assert Stream().send(*messages) == messages


def test_a_message_that_a_full_queue_has_dropped_can_be_repeated_at_once():
    stream = Stream(queue_bytes_max=len(DATA))
    assert stream.send(accept(5), accept(6)) == [accept(5)]
    assert stream.send(accept(6)) == [accept(6)]


def test_a_message_that_a_side_stream_has_lost_can_be_repeated():
    stream = Stream()
    stream.outbox.put(pack(chunk(5)))
    stream.outbox.take_catch_up()
    stream.send(accept(9))
    stream.confirm(0)
    stream.confirm(PAUSE_S)
    assert stream.send(chunk(5)) == [chunk(5)]


def test_ending_the_pauses_frees_only_the_messages_that_have_arrived():
    stream = Stream()
    stream.send(accept(5), accept(6))
    stream.confirm(0, missing_frames=1)
    stream.deliveries.end_pauses()
    assert stream.send(accept(5), accept(6)) == [accept(5)]


def test_discarding_cancels_a_partly_sent_message_and_spares_other_kinds():
    stream, forward = Stream(), Forward((DATA,))
    for message in (accept(5), accept(6), forward):
        stream.outbox.put(pack(message))
    stream.write_frame()
    decode_frame(stream.outbox.discard([Accept]), stream.assembler)
    assert stream.send(chunk(6)) == [forward, chunk(6)]


def test_the_delay_is_the_age_of_the_oldest_unconfirmed_frame():
    deliveries, delays = Deliveries(), []
    for now, (written, received) in enumerate([(2, 1), (3, 1), (3, 1), (3, 2), (3, 3)]):
        deliveries.written_frames = written
        delays.append(deliveries.confirm(received, now))
    assert delays == [0, 1, 2, 2, 0]
