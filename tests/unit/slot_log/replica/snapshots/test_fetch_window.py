"""A snapshot of 800 parts over links of different lengths and speeds. A tick stands for 25 ms."""

from collections import deque

import pytest

from paxos_rsm.paxos.core import Ticks
from paxos_rsm.paxos.fetch_window import WINDOW_PARTS, WINDOW_PARTS_MAX, FetchWindow
from paxos_rsm.paxos.messages import SnapshotChunk
from paxos_rsm.slot_log.replica.snapshots.transfer import (
    PART_BYTES,
    PEER_REQUESTS_MAX,
    ReadPart,
    Transfer,
    WritePart,
)
from paxos_rsm.slot_log.transport.options import TransportOptions, wire_limits
from tests.unit.slot_log.replica.harness import pass_ticks

PART, PARTS, TIMEOUT_TICKS = 10, 800, 40
RATE = 32
"""Bytes in a tick: 3.2 parts, as by default."""


class Link:
    """Joins a receiver and a sender. Parts wait in a queue until the link has carried the earlier ones."""

    def __init__(self, one_way_ticks, parts_per_tick=100.0, parts=PARTS):
        self.one_way_ticks, self.parts_per_tick, self.size = one_way_ticks, parts_per_tick, parts * PART
        self.receiver, self.sender = (Transfer(Ticks(), RATE, TIMEOUT_TICKS, PART) for _ in range(2))
        self.sender.newest = 7
        self.receiver.want(1, 7)
        self.requests, self.parts = deque(), deque()
        self.now = self.free_at = self.written = self.sent = self.most_in_flight = 0

    def run(self, ticks=10_000):
        """Returns the time at which the snapshot is complete, or the ticks are over."""
        end = self.now + ticks
        while self.written < self.size and self.now < end:
            self.now += 1
            pass_ticks(self.receiver)
            pass_ticks(self.sender)
            while self.requests and self.requests[0][0] <= self.now:
                self.sender.asked(2, self.requests.popleft()[1])
            while self.parts and self.parts[0][0] <= self.now:
                self.receiver.chunk(1, self.parts.popleft()[1])
            self.perform()
            self.most_in_flight = max(self.most_in_flight, len(self.requests) + len(self.parts))
        return self.now

    def perform(self):
        while self.receiver.has_output or self.sender.has_output:
            (requests, writes), (parts, reads) = self.receiver.take(), self.sender.take()
            self.requests += [(self.now + self.one_way_ticks, each.message) for each in requests]
            for each in parts:
                self.sent += 1
                self.free_at = max(self.free_at, self.now) + 1 / self.parts_per_tick
                self.parts.append((self.free_at + self.one_way_ticks, each.message))
            for task in (*writes, *reads):
                if isinstance(task, ReadPart):
                    self.sender.send_part(task.to, task.slot, self.size, task.offset, bytes(PART))
                elif isinstance(task, WritePart):
                    self.written += PART
                    self.receiver.written(task.slot, self.written)


@pytest.mark.slow
@pytest.mark.parametrize("one_way_ticks", [0, 2, 5, 13])
def test_a_fetch_reaches_the_permitted_rate_within_some_round_trips(one_way_ticks):
    link = Link(one_way_ticks)
    assert link.run() <= PARTS * PART / RATE + 8 * (2 * one_way_ticks + 1)
    assert link.sent == PARTS


def test_the_window_grows_although_lost_packets_delay_most_parts_by_a_round_trip():
    window, round_trip_ticks, now = FetchWindow(1), 100, 0
    for _ in range(10):
        parts = window.parts
        for _ in range(parts):
            now += 2 * round_trip_ticks / parts
            window.count_arrival(now, round_trip_ticks + 1)
    assert window.parts == WINDOW_PARTS_MAX


@pytest.mark.parametrize(("one_way_ticks", "parts_per_tick"), [(0, 0.1), (0, 0.5), (5, 0.05), (13, 0.03)])
def test_a_slow_link_has_the_smallest_window(one_way_ticks, parts_per_tick):
    link = Link(one_way_ticks, parts_per_tick, parts=30)
    link.run()
    assert link.written == link.size
    assert link.most_in_flight <= WINDOW_PARTS + 1, "one part may be requested twice before the link is known"


def fetch_with_a_late_part(ticks_between_parts):
    """Returns a receiver that has all parts of its window but the first, and what it has requested meanwhile."""
    receiver = Transfer(Ticks(), RATE, TIMEOUT_TICKS, PART)
    receiver.want(1, 7)
    pass_ticks(receiver)
    receiver.chunk(1, part_at(0))
    receiver.written(7, PART)
    receiver.take()
    for number in range(2, WINDOW_PARTS + 1):
        for _ in range(ticks_between_parts):
            pass_ticks(receiver)
        receiver.chunk(1, part_at(number))
    return receiver, receiver.take()[0]


def part_at(number):
    """Returns the part with this index of the snapshot of slot 7."""
    return SnapshotChunk(7, PARTS * PART, number * PART, bytes(PART))


def test_no_part_is_requested_again_while_others_arrive_that_share_the_link_with_it():
    _, requests = fetch_with_a_late_part(TIMEOUT_TICKS // 2)
    assert not requests


def test_parts_that_waited_for_a_late_one_do_not_widen_the_window():
    receiver, _ = fetch_with_a_late_part(5)
    receiver.chunk(1, part_at(1))
    receiver.written(7, (WINDOW_PARTS + 1) * PART)
    assert len(receiver.take()[0]) == WINDOW_PARTS


def test_the_window_shrinks_with_the_speed_of_the_link():
    link = Link(5)
    link.run(120)
    assert link.most_in_flight > 30
    link.parts_per_tick = 0.1
    link.run(10 * WINDOW_PARTS_MAX + 100)
    assert 0 < len(link.requests) + len(link.parts) <= WINDOW_PARTS


def test_parts_that_take_longer_than_the_usual_wait_are_not_sent_twice():
    link = Link(13, parts_per_tick=1 / (1.5 * TIMEOUT_TICKS), parts=20)
    link.run()
    assert (link.written, link.sent) == (link.size, 20 + 1), "only the first one, before the link is known"


def test_a_distant_peer_is_not_left_or_asked_again_while_tcp_starts_slowly():
    receiver = Transfer(Ticks(), RATE, TIMEOUT_TICKS, PART, round_trip_ticks={1: 26}.__getitem__)
    receiver.want(1, 7)
    for _ in range(5 * 26):
        pass_ticks(receiver)
    assert receiver.fetching
    assert len(receiver.take()[0]) == 1


def test_a_stall_repeats_no_more_than_the_smallest_window():
    link = Link(13)
    link.run(250)
    link.free_at = link.now + 4 * TIMEOUT_TICKS
    link.run()
    assert link.written == link.size
    assert PARTS < link.sent <= PARTS + WINDOW_PARTS


def test_the_largest_window_fits_into_the_queue_and_the_window_of_the_stream():
    link, options = Link(40), TransportOptions()
    link.run()
    assert link.most_in_flight == WINDOW_PARTS_MAX
    assert options.background_bytes_max > PEER_REQUESTS_MAX * PART_BYTES
    assert wire_limits(options).stream_window_bytes > PEER_REQUESTS_MAX * PART_BYTES
