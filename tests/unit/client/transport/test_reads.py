"""Batching, retrying and expiry of queries, without a network."""

import math

import pytest

from paxos_rsm.client.transport.reads import Answer, PendingQueries, Query
from paxos_rsm.errors import ClientError, DeadlineExceeded, InvalidArgument, Unavailable
from paxos_rsm.v1 import session_pb2 as pb


class Driver:
    """Acts as the caller and the server of pending queries."""

    def __init__(self, loop, in_flight_max=1_000):
        self.loop = loop
        self.reads = PendingQueries(in_flight_max=in_flight_max)

    def add(self, *names, serializable=False, deadline=math.inf):
        """Queues a query for each name, and returns their futures."""
        futures = []
        for name in names:
            future = self.loop.create_future()
            self.reads.add(Query(name.encode(), deadline, future), serializable)
            futures.append(future)
        return futures

    def ask(self):
        """Returns the next Read message to send, for cluster 9, or None."""
        message = self.reads.next_message(cluster_id=9)
        return None if message is None else pb.ClientMessage.FromString(message).read

    def asked(self):
        """Returns the id and the queries of each message that may be sent now."""
        messages = []
        while (read := self.ask()) is not None:
            messages.append((read.id, b" ".join(read.requests).decode()))
        return messages

    def answer(self, read_id, *results):
        """Delivers results at slot 11, with a leader age of 12 ms. Returns whether they were accepted."""
        return self.reads.answered(read_id, [result.encode() for result in results], 11, 12)


@pytest.fixture
def driver(loop):
    return Driver(loop)


def too_late():
    return DeadlineExceeded("too late")


def test_queued_queries_are_sent_in_one_message(driver):
    futures = driver.add("a", "b", "c")
    read = driver.ask()
    assert (read.id, list(read.requests), read.serializable, read.cluster_id) == (
        1,
        [b"a", b"b", b"c"],
        False,
        9,
    )
    assert driver.ask() is None
    assert driver.answer(1, "A", "B", "C")
    assert [future.result() for future in futures] == [Answer(b, 11, 12) for b in (b"A", b"B", b"C")]
    assert not driver.reads.has_callers


def test_serializable_and_linearizable_queries_use_separate_messages_and_alternate(driver):
    driver.add("a")
    driver.add("s", serializable=True)
    driver.add("b")
    reads = [driver.ask(), driver.ask()]
    assert {(read.serializable, b" ".join(read.requests)) for read in reads if read is not None} == {
        (True, b"s"),
        (False, b"a b"),
    }

    # With a backlog of both kinds, neither starves.
    order = []
    for _ in range(4):
        driver.add(*["x"] * 300)
        driver.add(*["y"] * 300, serializable=True)
        read = driver.ask()
        order.append(read.serializable)
    assert sorted(order) == [False, False, True, True]


def test_messages_are_cut_by_count_and_by_bytes(driver, loop):
    driver.add(*["x"] * 600)
    # at most 256 queries in a message
    assert [len(names.split()) for _, names in driver.asked()] == [256, 256, 88]

    driver.add(*["x" * 600_000] * 3)
    assert [len(names.split()) for _, names in driver.asked()] == [1, 1, 1]

    driver = Driver(loop, in_flight_max=3)
    driver.add("a", "b", "c", "d", "e")
    assert driver.asked() == [(1, "a b c")]
    driver.answer(1, "", "", "")
    assert driver.asked() == [(2, "d e")]


def test_a_query_that_is_too_large_fails_alone(driver):
    driver.reads.request_bytes_max = 10
    (_, large, _) = driver.add("a", "x" * 11, "y" * 10)
    assert driver.asked() == [(1, "a " + "y" * 10)]
    assert isinstance(large.exception(), InvalidArgument)


def test_after_a_lost_stream_open_queries_are_resent_in_order_before_new_ones(driver):
    (_, gone, _) = driver.add("a", "b", "c")
    driver.asked()
    driver.add("d")
    driver.asked()
    driver.add("e")
    gone.cancel()
    driver.reads.stream_lost()
    assert driver.asked() == [(3, "a c d e")]
    assert not driver.answer(1, "A", "B", "C"), "an answer to the message before the loss is ignored"
    assert driver.answer(3, "A", "C", "D", "E")


def test_a_temporarily_refused_message_is_resent_once(driver):
    driver.add("a", "b")
    driver.asked()
    driver.add("c")
    driver.reads.ask_again(1)
    driver.reads.ask_again(1)
    assert driver.asked() == [(2, "a b c")]


def test_a_failed_batch_is_retried_singly_so_that_only_the_bad_query_fails(driver):
    (first, bad, last) = driver.add("a", "bad", "c")
    driver.asked()
    driver.add("d")
    driver.reads.failed(1, ClientError("no"))
    assert driver.asked() == [(2, "a"), (3, "bad"), (4, "c"), (5, "d")]
    driver.answer(2, "A")
    driver.reads.failed(3, ClientError("no"))
    driver.answer(4, "C")
    assert str(bad.exception()) == "no"
    assert (first.result().result, last.result().result) == (b"A", b"C")
    driver.reads.failed(3, ClientError("no"))


def test_an_answer_with_the_wrong_count_or_id_is_rejected(driver):
    driver.add("a", "b")
    driver.asked()
    assert not driver.answer(1, "A")
    assert not driver.answer(7, "A", "B")
    assert driver.answer(1, "A", "B")


def test_expired_and_cancelled_queries_are_not_sent(driver):
    """``expire`` fails the queries that are due, and returns the next deadline."""
    (early,) = driver.add("a", deadline=1.0)
    driver.asked()
    (queued,) = driver.add("b", deadline=2.0)
    (late,) = driver.add("c", deadline=3.0)
    (gone,) = driver.add("d", deadline=2.0)
    gone.cancel()
    assert driver.reads.expire(2.0, too_late) == 3.0
    assert isinstance(early.exception(), DeadlineExceeded)
    assert isinstance(queued.exception(), DeadlineExceeded)
    assert driver.asked() == [(2, "c")]
    assert driver.answer(1, "A")
    assert driver.answer(2, "C")
    assert late.result().result == b"C"
    assert driver.reads.expire(2.0, too_late) == math.inf


def test_fail_all_fails_sent_and_queued_queries(driver):
    (asked,) = driver.add("a")
    driver.asked()
    (queued,) = driver.add("b", serializable=True)
    driver.reads.fail_all(lambda: Unavailable("closed"))
    assert isinstance(asked.exception(), Unavailable)
    assert isinstance(queued.exception(), Unavailable)
    assert driver.ask() is None
