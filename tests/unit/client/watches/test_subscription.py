"""The position of a watch, and its buffer."""

import pytest

from paxos_rsm.client.watches.subscription import Subscription
from paxos_rsm.errors import Compacted
from paxos_rsm.v1 import kv_pb2
from paxos_rsm.v1 import watch_pb2 as pb


def put(key, revision, value=b"v"):
    """Returns the event of a put at this revision."""
    return pb.Event(
        kv=kv_pb2.KeyValue(key=key.encode(), value=value, mod_revision=revision, create_revision=1, version=1)
    )


def taken(watch):
    """Empties the buffer. Returns the kind, key and revision of each event."""
    found = []
    while (event := watch.pop()) is not None:
        found.append((event.kind, event.key, event.revision))
    return found


def live(start_revision=0, at=9, strip=0, progress=False):
    """Returns a subscription that the server has created at revision ``at``."""
    request = pb.WatchCreateRequest(key=b"k", start_revision=start_revision, progress_notify=progress)
    watch = Subscription(request, strip)
    watch.create_request(1)
    watch.created(at)
    return watch


def test_a_watch_starts_after_its_creation_and_resumes_at_the_first_unread_event():
    assert live(start_revision=4).next_revision == 4, "a start in the past is kept"
    watch = live()
    assert watch.next_revision == 10
    watch.add_events([put("a", 10), put("b", 10)], more_to_come=False)
    watch.add_events([put("a", 12)], more_to_come=False)
    assert watch.resume_revision == 10
    assert taken(watch) == [("put", b"a", 10), ("put", b"b", 10), ("put", b"a", 12)]
    assert watch.resume_revision == watch.next_revision == 13


def test_duplicate_events_are_dropped():
    watch = live()
    watch.add_events([put("a", 10), put("a", 11)], more_to_come=False)
    watch.add_events([put("a", 10), put("a", 11), put("a", 12)], more_to_come=False)
    assert [each[2] for each in taken(watch)] == [10, 11, 12]


def test_fragments_wait_for_the_last_of_their_revision():
    watch = live()
    watch.add_events([put("a", 10)], more_to_come=True)
    assert taken(watch) == []
    assert watch.next_revision == 10
    watch.advance_to(50)
    assert watch.next_revision == 10, "the revision is not complete"

    # After a reconnection, the revision is sent again from its start.
    watch.lost()
    watch.create_request(2)
    watch.created(9)
    watch.add_events([put("a", 10)], more_to_come=True)
    watch.add_events([put("b", 10)], more_to_come=False)
    assert [each[1] for each in taken(watch)] == [b"a", b"b"]

    # The last fragment may be empty.
    watch.add_events([put("c", 11)], more_to_come=True)
    watch.add_events([], more_to_come=False)
    assert [each[1] for each in taken(watch)] == [b"c"]


def test_progress_advances_the_next_revision_and_never_moves_it_back():
    watch = live()
    watch.advance_to(20)
    assert watch.next_revision == 21
    watch.advance_to(15)
    assert watch.next_revision == 21
    assert taken(watch) == [], "this watch did not request progress"

    asked = live(progress=True)
    asked.advance_to(20)
    asked.advance_to(20)
    assert taken(asked) == [("progress", b"", 20)]


def test_a_delete_event_has_the_previous_value_and_no_namespace_prefix():
    watch = live(strip=2)
    event = pb.Event(type=pb.Event.DELETE, kv=kv_pb2.KeyValue(key=b"p/k", mod_revision=10))
    event.prev_kv.CopyFrom(kv_pb2.KeyValue(key=b"p/k", value=b"old", mod_revision=4, version=2))
    watch.add_events([event], more_to_come=False)
    found = watch.pop()
    assert (found.kind, found.key, found.value, found.revision) == ("delete", b"k", b"", 10)
    assert (found.prev_kv.key, found.prev_kv.value, found.prev_kv.version) == (b"k", b"old", 2)


@pytest.mark.parametrize(
    ("limits", "value"),
    [
        ({"events_max": 4}, b""),
        ({"bytes_max": 4 * put("a", 10, b"x" * 80).ByteSize()}, b"x" * 80),
    ],
)
def test_the_buffer_reports_when_it_is_full_and_when_it_is_half_empty(limits, value):
    """Both limits allow four events."""
    watch = live()
    for name, limit in limits.items():
        setattr(watch, name, limit)
    revision = 10
    while not watch.is_full:
        assert revision < 20
        watch.add_events([put("a", revision, value)], more_to_come=False)
        revision += 1
    assert revision == 14

    half_empty = []
    for _ in range(2):
        half_empty.append(watch.is_half_empty)
        watch.pop()
    assert [*half_empty, watch.is_half_empty] == [False, False, True]
    assert len(taken(watch)) == 2


async def test_ending_with_an_error_keeps_the_buffered_events():
    watch = live()
    watch.add_events([put("a", 10)], more_to_come=False)
    watch.end(Compacted("gone", 30))
    watch.end()
    await watch.arrival()
    assert len(taken(watch)) == 1
    assert isinstance(watch.error, Compacted)
    with pytest.raises(Compacted):
        await watch.until_created()


async def test_ending_on_request_discards_the_buffered_events():
    watch = live()
    watch.add_events([put("a", 10)], more_to_come=False)
    watch.end()
    await watch.arrival()
    await watch.until_created()
    assert taken(watch) == []
    assert watch.ended
    assert not watch.is_full
