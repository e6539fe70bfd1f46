"""A member that catches up requests the log in chunks, several per round trip."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from paxos_rsm.paxos.chunk_requests import CHUNKS_MAX, ChunkRequests, SlotRange
from paxos_rsm.paxos.log import SlotLog, entry_bytes
from paxos_rsm.paxos.types import Batch

CHUNK_BYTES = 1_000


def fetch(sizes, lost_slot=0):
    """Fetches entries of these sizes. Returns the chunks of each round trip. One request may be lost."""
    log = SlotLog()
    for slot, size in enumerate(sizes, 1):
        log.decide(slot, Batch(bytes(size)))
    log.advance()
    requests, rounds = ChunkRequests(2, SlotRange(1, len(sizes)), 10, CHUNK_BYTES), []
    in_flight = list(requests.next_requests(0))
    while in_flight:
        assert not requests.is_complete
        answered = [each for each in in_flight if each.first != lost_slot]
        if len(answered) < len(in_flight):
            lost_slot = 0
        rounds.append([log.decided_from(*each, CHUNK_BYTES) for each in answered])
        in_flight = []
        for chunk in rounds[-1]:
            assert requests.arrived(chunk, 10 * len(rounds))
            assert not requests.arrived(chunk, 10 * len(rounds))
            in_flight += requests.next_requests(0)
    assert requests.is_complete
    return rounds


@pytest.mark.slow
@given(st.lists(st.sampled_from([0, 100, 500, 3_000]), min_size=1, max_size=80))
def test_each_slot_arrives_once_whatever_the_sizes(sizes):
    rounds = fetch(sizes)
    slots = [slot for chunks in rounds for chunk in chunks for slot, _ in chunk]
    assert sorted(slots) == list(range(1, len(sizes) + 1))


def test_a_lost_chunk_is_requested_again_long_before_the_end():
    slots = [chunk[0][0] for chunks in fetch([900] * 200, lost_slot=40) for chunk in chunks]
    assert sorted(slots) == list(range(1, 201))
    assert 40 < slots.index(40) <= 40 + 2 * CHUNKS_MAX


def test_the_window_counts_bytes_if_entries_are_larger_than_a_chunk():
    assert max(map(len, fetch([900] * 100))) == CHUNKS_MAX
    assert max(map(len, fetch([3_900] * 100))) == CHUNKS_MAX // 4


def test_small_entries_after_a_large_one_fill_their_chunks():
    chunks = [chunk for chunks in fetch([3_000] + [36] * 500) for chunk in chunks]
    assert entry_bytes(Batch(bytes(36))) * 10 == CHUNK_BYTES
    assert len(chunks) <= 53


def test_large_entries_after_small_ones_are_requested_side_by_side():
    assert len(fetch([0] * 30 + [900] * 100)) <= 16


def test_slots_that_were_decided_meanwhile_are_not_requested():
    requests = ChunkRequests(2, SlotRange(1, 100), 10, CHUNK_BYTES)
    assert list(requests.next_requests(0)) == [(1, 100)]
    assert requests.arrived([(1, Batch(bytes(CHUNK_BYTES)))], 10)
    assert list(requests.next_requests(99)) == [(100, 100)]
