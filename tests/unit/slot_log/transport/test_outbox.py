"""The send queue for one peer. Its three lanes are urgent, bulk and background. A message that is larger than a frame
is sent in pieces.
"""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from paxos_rsm.paxos.messages import Accept, Promise, ReadRequest, SnapshotChunk
from paxos_rsm.paxos.types import Ballot, Batch
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.slot_log.transport.outbox import OVERHEAD_BYTES, PeerOutbox
from paxos_rsm.slot_log.transport.peer_frames import Assembler, decode_frame, pack

OPTIONS = TransportOptions(
    frame_bytes_max=400,
    message_bytes_max=20_000,
    queue_bytes_max=20_000,
    urgent_bytes_max=2_000,
    background_bytes_max=3_000,
)


def accept(slot, size=50):
    """Returns a bulk message with an entry of this size."""
    return Accept(Ballot(1, 1), slot, Batch(b"x" * size), 0)


def beat(number):
    """Returns a small, urgent message."""
    return ReadRequest(number)


def chunk(number, size=1_000):
    """Returns a background message with this many bytes of a snapshot."""
    return SnapshotChunk(1, 1_000_000, number, b"s" * size)


def filled(*messages, options=OPTIONS):
    """Returns an outbox in which these messages wait."""
    outbox = PeerOutbox(options)
    for message in messages:
        outbox.put(pack(message))
    return outbox


def drain(outbox, assembler=None):
    """Returns the messages of every frame, as the receiver decodes them."""
    assembler, frames = assembler or Assembler(1 << 20), []
    while outbox.waiting_bytes:
        frame = outbox.next_frame()
        assert len(frame) <= 3 * OPTIONS.frame_bytes_max + 100
        frames.append(decode_frame(frame, assembler)[1])
    return frames


def test_a_lone_message_is_a_frame_and_is_not_copied():
    outbox, packed = PeerOutbox(OPTIONS), pack(beat(1))
    outbox.put(packed)
    assert outbox.next_frame() is packed.data


def test_what_waits_goes_in_one_frame_urgent_first():
    outbox = filled(accept(1), beat(1), accept(2), beat(2))
    assert drain(outbox) == [[beat(1), beat(2), accept(1), accept(2)]]


def test_a_frame_is_bounded():
    sent = [accept(slot, 150) for slot in range(1, 8)]
    frames = drain(filled(*sent))
    assert [len(frame) for frame in frames] == [2, 2, 2, 1]
    assert [message for frame in frames for message in frame] == sent


def test_urgent_messages_go_between_the_pieces_of_a_large_one():
    """The message of 2,000 bytes takes six frames, and each of them also carries an urgent message."""
    outbox, assembler, got = filled(accept(1, 2_000), accept(2)), Assembler(20_000), []
    for number in range(6):
        outbox.put(pack(beat(number)))
        frame = outbox.next_frame()
        got.append(decode_frame(frame, assembler)[1])
    assert got == [[beat(0)], [beat(1)], [beat(2)], [beat(3)], [beat(4)], [beat(5), accept(1, 2_000)]]
    assert drain(outbox) == [[accept(2)]]  # bulk messages stay in order


def test_urgent_messages_cannot_shut_out_the_others():
    outbox = filled(accept(1), chunk(1, 100), *(beat(number) for number in range(100, 110)))
    for number in range(110, 200):
        outbox.put(pack(beat(number)))
    frame = outbox.next_frame()
    assert decode_frame(frame, Assembler(1_000))[1][-2:] == [accept(1), chunk(1, 100)]


def test_a_large_urgent_message_is_bulk():
    promise = Promise(Ballot(1, 1), 1, None, ((1, Ballot(1, 1), Batch(b"x" * 2_000)),), ())
    frames = drain(filled(promise, beat(1)))
    assert [message for frame in frames for message in frame] == [beat(1), promise]


def test_of_urgent_messages_the_oldest_are_dropped():
    sent = [beat(number) for number in range(1, 31)]
    outbox = filled(*sent)
    capacity = OPTIONS.urgent_bytes_max // (OVERHEAD_BYTES + len(pack(beat(1)).data))
    assert drain(outbox) == [sent[-capacity:]]


def test_of_bulk_messages_the_newest_are_refused():
    outbox = filled(*(accept(slot, 6_000) for slot in range(1, 6)), beat(1), accept(9, 100))
    slots = [m.slot for frame in drain(outbox) for m in frame if isinstance(m, Accept)]
    assert slots == [1, 2, 3, 9]


def test_one_message_always_fits():
    outbox = filled(accept(1, 50_000), accept(2), chunk(1, 5_000), chunk(2))
    got = [message for frame in drain(outbox) for message in frame]
    assert got == [accept(1, 50_000), chunk(1, 5_000)]


def test_a_message_in_pieces_counts_until_the_last_has_gone():
    outbox = filled(accept(1, 2_000))
    size = outbox.waiting_bytes
    for _ in range(5):
        outbox.next_frame()
        assert outbox.waiting_bytes == size
    outbox.next_frame()
    assert outbox.waiting_bytes == 0


def test_a_snapshot_on_its_way_delays_what_is_smaller_by_one_piece():
    outbox, assembler = filled(chunk(1), chunk(2)), Assembler(20_000)
    for number in range(1, 5):
        outbox.put(pack(beat(number)))
        outbox.put(pack(accept(number)))
        frame = outbox.next_frame()
        assert decode_frame(frame, assembler)[1][:2] == [beat(number), accept(number)]
    assert drain(outbox, assembler) == [[], [chunk(2)]]


def test_a_large_message_waits_for_the_chunk_that_is_being_sent_and_not_for_the_next():
    outbox, assembler = filled(chunk(1), chunk(2)), Assembler(20_000)
    frame = outbox.next_frame()
    assert decode_frame(frame, assembler)[1] == []
    outbox.put(pack(accept(1, 1_000)))
    got = [message for each in drain(outbox, assembler) for message in each]
    assert got == [chunk(1), accept(1, 1_000), chunk(2)]


def test_a_side_stream_takes_the_catch_up_messages_of_which_nothing_was_sent():
    outbox = filled(chunk(1), chunk(2), accept(1))
    main, side = Assembler(1 << 20), Assembler(1 << 20)
    assert decode_frame(outbox.next_frame(), main)[1] == [accept(1)]

    cutter, taken = outbox.take_catch_up(), []
    while not cutter.done:
        taken += decode_frame(cutter.next_frame(), side)[1]
    assert taken == [chunk(2)]
    assert outbox.take_catch_up() is None
    assert drain(outbox, main)[-1] == [chunk(1)]
    assert outbox.catch_up_bytes == 0


def test_clear_forgets_a_message_half_sent():
    outbox = filled(accept(1, 2_000), chunk(1))
    outbox.next_frame()
    outbox.put(pack(beat(1)))
    outbox.clear()
    outbox.put(pack(accept(2, 2_000)))
    assert [message for frame in drain(outbox) for message in frame] == [accept(2, 2_000)]


@pytest.mark.slow
@given(st.integers(0, 2**32 - 1))
def test_nothing_is_lost_doubled_or_reordered_within_a_lane(seed):
    rng = Random(seed)
    sent = [
        rng.choice(
            (beat(number), accept(number, rng.randint(0, 1_500)), chunk(number, rng.randint(1, 1_500)))
        )
        for number in range(1, rng.randint(1, 25))
    ]
    outbox = filled(*sent, options=TransportOptions(frame_bytes_max=400))
    got = [message for frame in drain(outbox) for message in frame]
    for kind in (Accept, ReadRequest, SnapshotChunk):
        assert [m for m in got if isinstance(m, kind)] == [m for m in sent if isinstance(m, kind)]
