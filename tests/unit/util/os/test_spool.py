"""A spool keeps its caller from waiting for a blocked output, and accounts for every line."""

import threading
from functools import partial

import pytest

from paxos_rsm.util.os import spool
from paxos_rsm.util.os.spool import Spool


@pytest.fixture
def written():
    """The lines that have reached the output."""
    return []


@pytest.fixture
def output(written):
    """A spool whose items are functions that write. ``add`` takes an item, its lines and its bytes."""
    output = Spool(lambda calls: [call() for call in calls], lambda lines: written.append(f"{lines} dropped"))
    yield output
    output.close()


def test_a_blocked_output_later_gets_the_number_of_dropped_lines_and_the_last_ones(output, written):
    entered, free = threading.Event(), threading.Event()
    output.add(lambda: (entered.set(), free.wait()), 1, 1)
    entered.wait()
    for number in range(10):  # only two of these fit into the queue
        output.add(partial(written.append, number), 1, spool.QUEUED_BYTES_MAX // 2)
    assert not output.wait(0)
    free.set()
    assert output.wait(30)
    assert written == ["8 dropped", 8, 9]


def test_a_backlog_is_written_in_batches_so_that_the_thread_keeps_up_with_a_busy_caller():
    entered, free, batches = threading.Event(), threading.Event(), []
    output = Spool(lambda items: (entered.set(), free.wait(), batches.append(items)), batches.append)
    output.add("first", 1, 1)
    entered.wait()
    for number in range(6):
        output.add(number, 1, spool.BATCH_BYTES // 4)
    free.set()
    output.close()
    assert output.wait(30)
    assert batches == [["first"], [0, 1, 2, 3], [4, 5]]


def test_lines_that_a_full_disk_refuses_are_counted(output, written):
    def refuse():
        raise OSError

    output.add(refuse, 3, 1)
    assert output.wait(30)
    output.add(partial(written.append, "next"), 1, 1)
    assert output.wait(30)
    assert written == ["3 dropped", "next"]


def test_a_line_is_written_even_if_no_thread_can_start(output, written, monkeypatch):
    def refuse(_):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    output.add(partial(written.append, "out of memory"), 1, 1)
    assert written == ["out of memory"]
