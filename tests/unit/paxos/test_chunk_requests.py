from hypothesis import given
from hypothesis import strategies as st

from paxos_rsm.paxos.chunk_requests import CHUNKS_MAX, ChunkRequests, SlotRange
from paxos_rsm.paxos.log import SlotLog, entry_bytes
from paxos_rsm.paxos.types import Batch

CHUNK_BYTES = 1_000


def fetch(sizes, pick=lambda in_flight: in_flight.pop(0)):
    """Fetches entries of these sizes. Returns the chunks of each round trip."""
    log = SlotLog()
    for slot, size in enumerate(sizes, 1):
        log.decide(slot, Batch(bytes(size)))
    log.advance()
    requests, rounds = ChunkRequests(2, SlotRange(1, len(sizes)), 10, CHUNK_BYTES), []
    in_flight = list(requests.next_requests(0, 0))
    while in_flight:
        assert not requests.is_complete
        assert len(in_flight) <= CHUNKS_MAX
        rounds.append([log.decided_from(*pick(in_flight), CHUNK_BYTES) for _ in range(len(in_flight))])
        for chunk in rounds[-1]:
            assert requests.arrived(chunk, 10 * len(rounds))
            assert not requests.arrived(chunk, 10 * len(rounds))
            in_flight += requests.next_requests(0, 10 * len(rounds))
    assert requests.is_complete
    return rounds


@given(st.lists(st.sampled_from([0, 100, 500, 3_000]), min_size=1, max_size=80), st.randoms())
def test_each_slot_arrives_once_whatever_the_sizes_and_the_order_of_the_answers(sizes, random):
    rounds = fetch(sizes, lambda in_flight: in_flight.pop(random.randrange(len(in_flight))))
    slots = [slot for chunks in rounds for chunk in chunks for slot, _ in chunk]
    assert sorted(slots) == list(range(1, len(sizes) + 1))


def test_small_entries_after_a_large_one_fill_their_chunks():
    chunks = [chunk for chunks in fetch([3_000] + [36] * 500) for chunk in chunks]
    assert entry_bytes(Batch(bytes(36))) * 10 == CHUNK_BYTES
    assert len(chunks) <= 53


def test_large_entries_after_small_ones_are_requested_side_by_side():
    assert len(fetch([0] * 30 + [900] * 100)) <= 14


def test_slots_that_were_decided_meanwhile_are_not_requested():
    requests = ChunkRequests(2, SlotRange(1, 100), 10, CHUNK_BYTES)
    assert list(requests.next_requests(0, 0)) == [(1, 100)]
    assert requests.arrived([(1, Batch(bytes(CHUNK_BYTES)))], 10)
    assert list(requests.next_requests(99, 10)) == [(100, 100)]
