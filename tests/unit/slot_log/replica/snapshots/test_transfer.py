"""Both sides of a snapshot transfer, with files in memory and links that a test drives.

``want(peer, slot)`` starts to fetch a snapshot of at least that slot. ``resume`` takes the slot, the size and the
bytes already written. ``SnapshotChunk`` has a slot, a size, an offset and data. ``take()`` returns the pending
messages and file tasks.
"""

import random
from functools import cache

import pytest

from paxos_rsm.paxos.core import Ticks
from paxos_rsm.paxos.fetch_window import WINDOW_PARTS
from paxos_rsm.paxos.messages import Envelope, FetchSnapshot, SnapshotChunk
from paxos_rsm.slot_log.datadir.snapshot_files import SnapshotStore
from paxos_rsm.slot_log.replica.snapshots.transfer import (
    PART_BYTES,
    PEER_REQUESTS_MAX,
    SNAPSHOT_BYTES_MAX,
    FinishFetch,
    ReadPart,
    Transfer,
    WritePart,
)
from paxos_rsm.testing.engine.memory import MemoryFiles
from tests.unit.slot_log.replica.harness import pass_ticks

TIMEOUT_TICKS = 10
A, B = 1, 2


class End:
    """One side of the transfer, with the files that its driver keeps."""

    def __init__(self, rate=1 << 30):
        self.transfer = Transfer(Ticks(), rate, TIMEOUT_TICKS)
        self.files = {}
        self.fetched = {}
        self.finished = []
        self.parts_read = 0

    def give(self, slot, data):
        """Makes ``data`` this server's newest snapshot, of ``slot``."""
        self.files = {slot: data}
        self.transfer.newest = slot

    def step(self):
        """Performs all tasks. Returns the messages."""
        messages = []
        while self.transfer.has_output:
            out, tasks = self.transfer.take()
            messages += out
            for task in tasks:
                self.do(task)
        return messages

    def do(self, task):
        if isinstance(task, ReadPart):
            data = self.files.get(task.slot, b"")
            self.parts_read += 1
            part = data[task.offset : task.offset + PART_BYTES]
            self.transfer.send_part(task.to, task.slot, len(data), task.offset, part)
        elif isinstance(task, WritePart):
            held = self.fetched.setdefault(task.slot, bytearray())
            assert len(held) == task.offset
            held += task.data
            self.transfer.written(task.slot, len(held))
        elif isinstance(task, FinishFetch):
            self.finished.append(task.slot)


class Pair:
    """Two servers. The first fetches a snapshot from the second."""

    def __init__(self, rate=1 << 30):
        self.a, self.b = End(), End(rate)
        self.lose = 0.0
        self.random = random.Random(1)

    def run(self, ticks=1):
        for _ in range(ticks):
            pass_ticks(self.a.transfer)
            pass_ticks(self.b.transfer)
            self.exchange()

    def exchange(self):
        while self.a.transfer.has_output or self.b.transfer.has_output:
            for sender, end, other in ((A, self.a, self.b), (B, self.b, self.a)):
                for envelope in end.step():
                    message = envelope.message
                    if self.random.random() < self.lose:
                        continue
                    if isinstance(message, FetchSnapshot):
                        other.transfer.asked(sender, message)
                    elif isinstance(message, SnapshotChunk):
                        other.transfer.chunk(sender, message)


@cache
def content(parts):
    """Returns random bytes with the length of this number of parts."""
    return random.Random(7).randbytes(int(parts * PART_BYTES))


@pytest.fixture
def transfer():
    """One side of a transfer, without a peer or files."""
    return Transfer(Ticks(), 1, TIMEOUT_TICKS)


@pytest.mark.parametrize("parts", [0.1, 1, 3.5, 11])
def test_a_snapshot_comes_whole(parts):
    pair = Pair()
    pair.b.give(90, content(parts))
    pair.a.transfer.want(B, 50)
    pair.run(100)
    assert pair.a.finished == [90]
    assert bytes(pair.a.fetched[90]) == content(parts)
    assert pair.b.parts_read == -(-len(content(parts)) // PART_BYTES)


def test_lost_parts_are_requested_again():
    pair = Pair()
    pair.lose = 0.2
    pair.b.give(90, content(9))
    pair.a.transfer.want(B, 50)
    pair.run(60 * TIMEOUT_TICKS)
    assert pair.a.finished == [90]
    assert bytes(pair.a.fetched[90]) == content(9)


def test_parts_that_overtake_each_other_are_written_in_order_and_read_once():
    pair = Pair()
    pair.b.give(90, content(11))
    pair.a.transfer.want(B, 50)
    for _ in range(10):
        pass_ticks(pair.b.transfer)
        for envelope in pair.a.step():
            pair.b.transfer.asked(A, envelope.message)
        for envelope in reversed(pair.b.step()):
            pair.a.transfer.chunk(B, envelope.message)
    assert pair.a.finished == [90]
    assert bytes(pair.a.fetched[90]) == content(11)
    assert pair.b.parts_read == 11


def test_a_fetch_resumes_where_it_was_interrupted():
    pair = Pair(rate=PART_BYTES)
    pair.b.give(90, content(9))
    pair.a.transfer.want(B, 50)
    pair.run(4)
    come = len(pair.a.fetched[90])
    assert 0 < come < 9 * PART_BYTES

    pair.a.transfer.lost(B)
    pair.b.transfer.lost(A)
    assert not pair.a.transfer.fetching

    pair.a.transfer.want(B, 50)
    pair.run(40)
    assert pair.a.finished == [90]
    assert pair.b.parts_read <= 9 + WINDOW_PARTS


def test_after_a_restart_only_the_rest_is_fetched():
    pair = Pair()
    pair.b.give(90, content(9))
    pair.a.fetched[90] = bytearray(content(9)[: 5 * PART_BYTES])
    pair.a.transfer.resume(90, 9 * PART_BYTES, 5 * PART_BYTES)
    pair.a.transfer.want(B, 50)
    pair.run(5)
    assert pair.a.finished == [90]
    assert pair.b.parts_read == 4
    assert bytes(pair.a.fetched[90]) == content(9)


def test_what_was_fetched_to_the_end_before_a_restart_is_checked_at_once(transfer):
    transfer.resume(90, 700, 700)
    transfer.want(B, 50)
    assert transfer.take() == ([], [FinishFetch(90, 700)])


def test_a_partial_snapshot_that_is_too_old_is_not_resumed(transfer):
    transfer.resume(90, 700, 300)
    transfer.want(B, 91)
    assert transfer.take()[0] == [Envelope(B, FetchSnapshot(91, 0))]


@pytest.mark.parametrize(
    ("peer", "at_least", "written", "moves"),
    [(3, 91, 174, True), (3, 90, 100, False), (B, 91, 100, False), (3, 91, 175, False), (3, 91, 0, False)],
    ids=["too old", "new enough", "same peer", "a quarter done", "not begun"],
)
def test_a_fetch_moves_to_a_peer_that_lacks_the_log_after_its_snapshot(
    transfer, peer, at_least, written, moves
):
    transfer.resume(90, 700, written)
    transfer.want(B, 50)
    transfer.take()
    transfer.abandon_older(peer, at_least)
    transfer.want(peer, at_least)
    assert transfer.take()[0] == ([Envelope(peer, FetchSnapshot(at_least, 0))] if moves else [])


def test_a_fetch_restarts_with_the_newer_snapshot_if_its_own_is_gone():
    pair = Pair(rate=PART_BYTES)
    pair.b.give(90, content(9))
    pair.a.transfer.want(B, 50)
    pair.run(4)
    pair.b.give(120, content(2))
    pair.run(40)
    assert pair.a.finished == [120]
    assert bytes(pair.a.fetched[120]) == content(2)


def test_a_resumed_fetch_restarts_if_the_next_peer_has_another_file_for_that_slot():
    """Equal states may have different files, if one peer has restored the state and the other has created it."""
    pair = Pair()
    pair.b.give(90, content(11))
    pair.a.transfer.resume(90, 9 * PART_BYTES, 5 * PART_BYTES)
    pair.a.transfer.want(B, 50)
    pair.run(5)
    assert pair.a.finished == [90]
    assert bytes(pair.a.fetched[90]) == content(11)


class FileEnd(End):
    """An end that writes the snapshot of slot 90 to a file, which may already have the beginning."""

    def __init__(self, size, beginning):
        super().__init__()
        self.disk = MemoryFiles()
        self.file = SnapshotStore.open(self.disk, "/snapshots").fetch(90, size)
        self.file.write(0, beginning)

    def do(self, task):
        if isinstance(task, WritePart):
            self.file.write(task.offset, task.data)
            self.transfer.written(task.slot, self.file.offset)
        else:
            super().do(task)

    def content(self):
        (path,) = self.disk.paths("/snapshots")
        return self.disk.open(path).pread(self.file.offset, 0)


@pytest.mark.parametrize(
    ("resumed", "written"),
    [
        (0, 2.3),  # another peer had a different file, so the transfer started again
        (0, 0.8),  # the file ends within the first part
        (5, 6.5),  # or within a later one that has arrived
        (0, 9),
        (5, 0),  # a snapshot of another slot has replaced the file
        (5, 2.3),
    ],
)
def test_a_fetch_continues_at_the_end_of_its_file(resumed, written):
    pair = Pair()
    data = content(9)
    pair.a = end = FileEnd(len(data), data[: int(written * PART_BYTES)])
    pair.b.give(90, data)
    end.transfer.resume(90, len(data), resumed * PART_BYTES)
    end.transfer.want(B, 50)
    pair.run(TIMEOUT_TICKS - 1)
    assert end.finished == [90]
    assert end.content() == data


def test_a_fetch_whose_file_is_gone_takes_the_newest_snapshot_of_the_peer(transfer):
    transfer.resume(90, 9 * PART_BYTES, PART_BYTES)
    transfer.want(B, 50)
    transfer.chunk(B, SnapshotChunk(90, 9 * PART_BYTES, PART_BYTES, b"x"))
    transfer.take()
    transfer.written(90, 0)
    assert transfer.take()[0] == [Envelope(B, FetchSnapshot(50, 0))]
    transfer.chunk(B, SnapshotChunk(120, 1, 0, b"y"))
    assert transfer.take()[1] == [WritePart(120, 1, 0, b"y")]


def test_a_peer_that_only_says_it_has_no_such_snapshot_is_left_like_a_silent_one(transfer):
    transfer.want(B, 50)
    transfer.chunk(B, SnapshotChunk(90, 0, 0, b""))
    pass_ticks(transfer, TIMEOUT_TICKS)
    pass_ticks(transfer, 2 * TIMEOUT_TICKS)
    assert not transfer.fetching


@pytest.mark.parametrize("seed", range(40))
def test_without_lost_messages_a_fetch_never_needs_a_timeout(seed):
    """The file ends anywhere, the transfer believes anything, and parts and reports come in any interleaving."""
    chance, size, part = random.Random(seed), 100, 10
    file_end = chance.choice([0, chance.randrange(size)])
    transfer = Transfer(Ticks(), 1, TIMEOUT_TICKS, part)
    transfer.resume(90, size, chance.choice([0, chance.randrange(size)]))
    transfer.want(B, 50)
    requests, writes = [], []
    while FinishFetch(90, size) not in writes:
        assert requests or writes or transfer.has_output, "the fetch waits for nothing"
        if requests and chance.random() < 0.6:
            offset = requests.pop(0).message.offset
            transfer.chunk(B, SnapshotChunk(90, size, offset, bytes(min(part, size - offset))))
        elif writes and chance.random() < 0.9:
            task = writes.pop(0)
            file_end += len(task.data) if task.offset == file_end else 0
            transfer.written(90, file_end)
        elif chance.random() < 0.2:
            transfer.lost(B)
            requests.clear()
            transfer.want(B, 50)
        messages, tasks = transfer.take()
        requests += messages
        writes += tasks
    assert file_end == size


def test_a_complete_file_is_checked_once(transfer):
    size = 2 * PART_BYTES
    transfer.want(B, 50)
    transfer.chunk(B, SnapshotChunk(90, size, 0, bytes(PART_BYTES)))
    pass_ticks(transfer, TIMEOUT_TICKS)
    transfer.chunk(B, SnapshotChunk(90, size, PART_BYTES, bytes(PART_BYTES)))
    assert len(transfer.take()[1]) == 2

    transfer.written(90, size)  # an earlier fetch had written everything
    transfer.written(90, size)
    assert transfer.take()[1] == [FinishFetch(90, size)]


def test_a_fetch_waits_until_the_peer_has_a_snapshot_that_is_new_enough():
    pair = Pair()
    pair.b.give(40, content(1))
    pair.a.transfer.want(B, 50)
    pair.run(2)
    assert pair.b.transfer.wanted_from == 50
    assert pair.a.finished == []

    pair.b.give(60, content(1))
    pair.run(2 * TIMEOUT_TICKS)
    assert pair.a.finished == [60]


def test_an_early_request_is_answered_as_soon_as_its_snapshot_exists(transfer):
    pass_ticks(transfer)
    transfer.asked(A, FetchSnapshot(50, 0))
    transfer.asked(B, FetchSnapshot(50, 0))
    transfer.lost(B)
    transfer.offer(40)
    assert transfer.take() == ([], [])
    transfer.offer(60)
    assert transfer.take() == ([], [ReadPart(A, 60, 0)])


def test_a_request_for_an_impossible_slot_does_not_block_other_peers(transfer):
    transfer.asked(A, FetchSnapshot(1 << 60, 0))
    transfer.asked(B, FetchSnapshot(50, 0))
    assert transfer.wanted_from == 50


def test_a_chunk_with_an_impossible_snapshot_size_is_ignored(transfer):
    transfer.want(B, 50)
    transfer.take()
    transfer.chunk(B, SnapshotChunk(60, SNAPSHOT_BYTES_MAX + 1, 0, b"x"))
    assert transfer.take() == ([], [])
    transfer.chunk(B, SnapshotChunk(60, SNAPSHOT_BYTES_MAX, 0, b"x"))
    assert transfer.take()[1] == [WritePart(60, SNAPSHOT_BYTES_MAX, 0, b"x")]


def test_a_peer_that_does_not_answer_is_left(transfer):
    transfer.want(B, 50)
    transfer.want(A, 50)
    ticks = 0
    while transfer.fetching:
        pass_ticks(transfer)
        ticks += 1
    assert ticks == 3 * TIMEOUT_TICKS, "after two requests, another peer may be asked"
    assert [envelope.to for envelope in transfer.take()[0]] == [B, B]
    transfer.want(A, 50)
    assert transfer.take()[0] == [Envelope(A, FetchSnapshot(50, 0))]


def test_a_peer_that_has_begun_to_send_is_waited_for_longer(transfer):
    transfer.want(B, 50)
    transfer.chunk(B, SnapshotChunk(90, 10, 0, b"x"))
    ticks = 0
    while transfer.fetching:
        pass_ticks(transfer)
        ticks += 1
    assert ticks == 31 * TIMEOUT_TICKS


def test_a_peer_that_has_begun_to_send_and_falls_silent_is_left():
    alive = {A, B}
    transfer = Transfer(Ticks(), 1, TIMEOUT_TICKS, is_alive=alive.__contains__)
    transfer.want(B, 50)
    transfer.chunk(B, SnapshotChunk(90, 10, 0, b"x"))
    transfer.written(90, 1)
    pass_ticks(transfer, TIMEOUT_TICKS)
    alive.remove(B)
    pass_ticks(transfer, TIMEOUT_TICKS - 1)
    assert transfer.fetching, "a part may still be on its way"

    pass_ticks(transfer)
    assert not transfer.fetching
    transfer.take()
    transfer.want(A, 50)
    assert transfer.take()[0] == [Envelope(A, FetchSnapshot(90, 1))], "what was written is kept"


def test_a_fetch_does_not_end_while_received_parts_are_being_written():
    transfer = Transfer(Ticks(), 1, TIMEOUT_TICKS, is_alive=lambda node: False)
    transfer.want(B, 50)
    transfer.chunk(B, SnapshotChunk(90, 1, 0, b"x"))
    pass_ticks(transfer, 2 * TIMEOUT_TICKS)
    transfer.take()
    transfer.written(90, 1)
    assert transfer.take()[1] == [FinishFetch(90, 1)]


def test_only_the_peer_that_was_asked_is_heard_and_only_in_order(transfer):
    transfer.want(B, 50)
    transfer.chunk(A, SnapshotChunk(90, 10, 0, b"x"))
    transfer.chunk(B, SnapshotChunk(49, 10, 0, b"x"))
    transfer.chunk(B, SnapshotChunk(90, 10, 5, b"x"))
    assert transfer.take()[1] == []
    transfer.chunk(B, SnapshotChunk(90, 10, 0, b"12345"))
    transfer.chunk(B, SnapshotChunk(90, 10, 0, b"12345"))
    assert transfer.take()[1] == [WritePart(90, 10, 0, b"12345")]


def test_no_more_is_asked_for_than_can_be_written(transfer):
    size = 100 * PART_BYTES
    transfer.want(B, 50)
    transfer.chunk(B, SnapshotChunk(90, size, 0, bytes(PART_BYTES)))
    transfer.take()
    transfer.written(90, PART_BYTES)
    assert len(transfer.take()[0]) == WINDOW_PARTS

    transfer.chunk(B, SnapshotChunk(90, size, PART_BYTES, bytes(PART_BYTES)))
    assert transfer.take()[0] == []
    transfer.written(90, 2 * PART_BYTES)
    assert len(transfer.take()[0]) == 1


def test_no_more_is_sent_than_the_rate_allows_and_peers_take_turns():
    transfer = Transfer(Ticks(), PART_BYTES // 4, TIMEOUT_TICKS)
    transfer.newest = 90
    for number in range(2 * PEER_REQUESTS_MAX):
        for peer in (A, B):
            transfer.asked(peer, FetchSnapshot(90, (number + 1) * PART_BYTES))
    read = []
    for _ in range(64):
        pass_ticks(transfer)
        read += transfer.take()[1]
    assert 14 <= len(read) <= 17
    assert {task.to for task in read[:2] if isinstance(task, ReadPart)} == {A, B}

    for _ in range(10 * PEER_REQUESTS_MAX):
        pass_ticks(transfer)
        read += transfer.take()[1]
    assert len(read) == 2 * PEER_REQUESTS_MAX


def test_the_log_is_kept_for_a_peer_that_was_sent_a_snapshot_of_late():
    transfer = Transfer(Ticks(), PART_BYTES, TIMEOUT_TICKS)
    assert (transfer.keep_above(), transfer.sending) == (None, False)
    transfer.newest = 90
    transfer.asked(A, FetchSnapshot(1, 0))
    pass_ticks(transfer)
    assert (transfer.keep_above(), transfer.sending) == (90, True)

    for _ in range(3 * TIMEOUT_TICKS):
        pass_ticks(transfer)
    assert (transfer.keep_above(), transfer.sending) == (90, False)

    for _ in range(20 * TIMEOUT_TICKS):
        pass_ticks(transfer)
    assert transfer.keep_above() is None
