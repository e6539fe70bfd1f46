"""The runs of a streaming query, without a server."""

from copy import copy
from itertools import count
from random import Random

import pytest
from grpc import StatusCode

from paxos_rsm.services.messages.calls import NO_ANSWER, decode_result, encode_call
from paxos_rsm.services.messages.text import result_text
from tests.support.feed import DRAIN, READ, UPLOAD, Feed, Post, listing
from tests.support.till import AT, noticed, outcome, restored

WAITS = "waits"


class Caller:
    def __init__(self):
        self.query, self.pages, self.end = encode_call(READ, b""), [], None

    def read(self, feed, runs=1000):
        """Runs the method until the stream waits or ends. Returns the new numbers."""
        known = len(self.pages)
        for _ in range(runs):
            if (result := feed.query(self.query)) == NO_ANSWER:
                self.end = WAITS
                break
            page = decode_result(result)
            self.pages.append([Post.FromString(each).number for each in page.streamed])
            self.query, self.end = page.next_query, None
            if not page.next_query:
                self.end = outcome(result) or "OK"
                break
        return [number for page in self.pages[known:] for number in page]


def pages_and_end(feed):
    caller = Caller()
    numbers = caller.read(feed)
    assert numbers == list(range(len(numbers)))
    return [len(page) for page in caller.pages], caller.end.partition(":")[0]


@pytest.mark.parametrize(
    ("size_bytes", "total", "pages"),
    [
        (0, 0, [0]),
        (0, 999, [999]),
        (0, 1000, [1000, 0]),
        (0, 2500, [1000, 1000, 500]),
        (400_000, 7, [3, 3, 1]),
    ],
)
def test_a_full_run_ends_at_a_checkpoint(size_bytes, total, pages):
    feed = Feed(lambda feed, context: listing(feed, context, size_bytes), total)
    assert pages_and_end(feed) == (pages, "OK")


def early(feed, context):
    for number in range(0 if context.cursor is None else context.cursor + 1, 2500):
        context.checkpoint(number)
        yield Post(number=number)


def early_for_batches(feed, context):
    for first in range(context.cursor or 0, 2500, 100):
        context.checkpoint(first + 100)
        yield from (Post(number=each) for each in range(first, first + 100))


def at_next(feed, context):
    for number in range(context.cursor or 0, 2500):
        context.checkpoint(number)
        yield Post(number=number)


def after_batches(feed, context):
    for first in range(context.cursor or 0, 2500, 100):
        yield from (Post(number=each) for each in range(first, first + 100))
        context.checkpoint(first + 100)


@pytest.mark.parametrize("method", [early, early_for_batches])
def test_a_checkpoint_before_its_response_fails_the_stream(method):
    caller = Caller()
    assert caller.read(Feed(method)) == []
    assert "checkpoint after the yield" in caller.end


@pytest.mark.parametrize("method", [at_next, after_batches])
def test_a_correct_list_pays_one_more_run_for_that_check(method):
    def counted(feed, context):
        cursors.append(context.cursor)
        return method(feed, context)

    caller, cursors = Caller(), []
    assert caller.read(Feed(counted)) == list(range(2500))
    assert (caller.end, len(caller.pages), len(cursors)) == ("OK", 3, 4)


def test_a_filter_that_finds_nothing_ends_its_runs_too():
    def filtering(feed, context):
        return (each for each in listing(feed, context) if not each.number)

    assert pages_and_end(Feed(filtering, 2500)) == ([1, 0, 0], "OK")


@pytest.mark.parametrize("start_s", [0, 0.5])
def test_a_slow_run_ends_at_a_checkpoint_however_long_its_start_takes(start_s):
    def slow(feed, context):
        seconds.append(start_s)
        for each in listing(feed, context):
            seconds.append(0.004)
            yield each

    feed, seconds = Feed(slow, 10), []
    feed.time_streams_by(lambda: sum(seconds))
    assert pages_and_end(feed) == ([4, 4, 2], "OK")


def test_stalls_of_the_process_end_no_watch():
    feed = Feed(count=3)
    feed.time_streams_by(count(step=5).__next__)
    assert pages_and_end(feed) == ([1, 1, 1], WAITS)


@pytest.mark.parametrize(("size_bytes", "step_s"), [(0, 0), (1 << 20, 0), (0, 0.3)])
def test_a_run_without_checkpoints_fails_at_each_limit(size_bytes, step_s):
    feed = Feed(lambda *_: (Post(text=bytes(size_bytes)) for _ in count()))
    feed.time_streams_by(count(step=step_s).__next__)
    assert pages_and_end(feed) == ([0], "RESOURCE_EXHAUSTED")


def test_a_run_above_a_limit_goes_back_to_its_last_checkpoint():
    def growing(feed, context):
        for number in range(context.cursor or 0, 2):
            yield Post(number=number, text=bytes((1_000_000, 3_500_000)[number]))
            context.checkpoint(number + 1)

    assert pages_and_end(Feed(growing)) == ([1, 1, 0], "OK")


def test_a_method_that_ignores_its_cursor_gets_an_error():
    def forgetful(feed, context):
        context.cursor = None
        return listing(feed, context)

    caller = Caller()
    assert caller.read(Feed(forgetful, 1500)) == list(range(1000))
    assert "context.cursor" in caller.end


def test_a_watch_of_one_value_sends_each_change_even_back_to_an_earlier_value():
    def total(feed, context):
        if feed.count:
            yield Post(number=feed.count)
        context.retry_on_change()

    feed, caller, sent = Feed(total), Caller(), []
    for feed.count in (5, 5, 6, 5, 0, 5):
        sent += caller.read(feed)
    assert (sent, caller.end) == ([5, 6, 5, 5], WAITS)


def test_an_event_takes_one_page():
    feed, caller = Feed(), Caller()
    for feed.count in (0, 1, 1, 3):
        caller.read(feed)
    assert caller.pages == [[], [0], [1, 2]]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_a_watch_misses_and_repeats_nothing_on_changing_members(seed):
    rnd, feed, caller, sent = Random(seed), noticed(Feed()), Caller(), []
    for _ in range(20):
        feed.count += rnd.choice([0, 1, 1, 999, 1000, 1001])
        feed = restored(Feed(), feed)
        sent += caller.read(feed, runs=rnd.randrange(3))
    assert sent + caller.read(feed) == list(range(feed.count))


@pytest.mark.parametrize("cursor", [0, "", "tuple ", {"after": ["a", 1]}, ("a", 1.5), []], ids=repr)
def test_the_next_run_gets_the_cursor_as_it_was_at_its_checkpoint(cursor):
    cursors = []

    def changing(feed, context):
        cursors.append(context.cursor)
        context.checkpoint(changed := copy(cursor))
        if isinstance(changed, dict):
            changed.clear()
        context.retry_on_change()

    Caller().read(Feed(changing))
    assert cursors == [None, cursor]


@pytest.mark.parametrize(
    ("then", "end"),
    [
        (lambda context: context.abort(StatusCode.NOT_FOUND, "gone"), "NOT_FOUND"),
        (lambda context: context.set_code(StatusCode.ABORTED), "ABORTED"),
        (lambda context: context.checkpoint(b"no JSON"), "UNKNOWN"),
        (lambda context: context.checkpoint({1: "a key that JSON changes"}), "UNKNOWN"),
        (lambda context: ["no message"], "UNKNOWN"),
    ],
)
def test_a_failure_follows_the_responses_before_it(then, end):
    def failing(feed, context):
        yield Post()
        yield from then(context) or ()

    assert pages_and_end(Feed(failing)) == ([1], end)


def test_only_the_first_run_asks_for_a_new_time():
    def clock(feed, context):
        yield Post(number=feed.time_ms)
        context.retry_on_change()

    feed, caller, asked = Feed(clock), Caller(), []
    for time_ms in (1, 2):
        assert caller.read(noticed(feed, time_ms), runs=1) == [time_ms]
        asked.append(feed.has_read_time())
    assert asked == [True, False]


def test_only_streaming_queries_run_and_never_from_the_log():
    feed = noticed(Feed(count=1))
    assert all("no_side_effects" in outcome(feed.query(encode_call(each, b""))) for each in (DRAIN, UPLOAD))
    assert "UNIMPLEMENTED" in outcome(feed.apply(encode_call(READ, b""), AT))
    assert "INVALID_ARGUMENT" in outcome(feed.query(encode_call(READ, b"\xff")))
    assert (feed.count, feed.runs) == (1, 0)


def test_a_page_is_shown_as_a_list():
    query = encode_call(READ, b"")
    assert result_text(query, Feed(count=3).query(query)) == "[{} {number: 1} {number: 2}]"
