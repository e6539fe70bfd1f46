import pytest

from paxos_rsm.net.builtin.http2_frames import (
    DATA,
    HEADERS,
    ErrorCode,
)
from paxos_rsm.net.builtin.http2_streams import FORGOTTEN_MAX
from paxos_rsm.net.builtin.limits import Limits
from tests.unit.net.builtin.helpers import ANSWER, HEAD, Pair, Recorder, frames


def test_a_stream_that_is_not_read_holds_up_no_other():
    pair = Pair(server_limits=Limits(stream_window_bytes=20_000))
    unread, other = pair.client.open(Recorder), pair.client.open(Recorder)
    unread.send_head(HEAD)
    pair.talk()
    pair.accepted[0].open_window = lambda: None  # the server does not read this stream
    unread.send_data(bytes(100_000), end=True)
    other.send_whole(HEAD, bytes(50_000))
    pair.talk()
    assert len(pair.accepted[0].data) == 20_000
    assert len(pair.accepted[1].data) == 50_000
    assert pair.accepted[1].ended
    assert pair.client.unsent_bytes == 80_000


def test_large_messages_take_turns():
    pair = Pair()
    large, small = pair.client.open(Recorder), pair.client.open(Recorder)
    for each in (large, small):
        each.send_head(HEAD)
    pair.client.paused = True  # so that both messages are queued
    large.send_data(bytes(200_000), end=True)
    small.send_data(bytes(10_000), end=True)
    pair.client.paused = False
    pair.to_server.clear()
    pair.client.pump()
    order = [each.stream_id for each in frames(b"".join(pair.to_server))]
    assert order[:3] == [large.id, small.id, large.id]


def answer_early(pair, upload):
    """Answers while the client is still sending."""
    upload.send_head(HEAD)
    pair.talk()
    pair.accepted[-1].send_whole(ANSWER, b"enough")


def test_an_early_answer_is_followed_by_a_reset_only_if_the_client_goes_on():
    pair = Pair()
    upload = pair.client.open(Recorder)
    answer_early(pair, upload)
    assert [each.kind for each in frames(b"".join(pair.to_client))] == [HEADERS, DATA]
    upload.send_data(b"more")
    upload.send_data(b"and more")
    pair.talk()
    assert (upload.data, upload.ended) == (b"enough", True)
    assert upload.reset_by[0] == ErrorCode.NO_ERROR
    assert not pair.client.streams


def test_a_client_that_ends_its_request_after_an_early_answer_is_not_reset():
    pair = Pair()
    upload = pair.client.open(Recorder)
    answer_early(pair, upload)
    upload.send_data(b"the rest", end=True)
    pair.talk()
    assert (upload.data, upload.ended, upload.reset_by) == (b"enough", True, None)


def test_a_client_that_waits_for_a_window_is_reset_at_once():
    pair = Pair(server_limits=Limits(stream_window_bytes=20_000))
    pair.talk()
    upload = pair.client.open(Recorder)
    upload.send_head(HEAD)
    pair.talk()
    pair.accepted[0].open_window = lambda: None
    upload.send_data(bytes(100_000), end=True)
    pair.talk()
    pair.accepted[0].send_whole(ANSWER, b"enough")
    pair.talk()
    assert (upload.data, upload.reset_by[0]) == (b"enough", ErrorCode.NO_ERROR)


@pytest.mark.slow
def test_streams_that_were_answered_early_are_remembered_up_to_a_limit():
    pair = Pair()
    uploads = [pair.client.open(Recorder) for _ in range(FORGOTTEN_MAX + 1)]
    for upload in uploads:
        answer_early(pair, upload)
    pair.talk()
    assert [each.id for each in uploads if each.reset_by] == [uploads[0].id]  # only the oldest is reset
