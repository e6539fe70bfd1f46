"""Responses that we encode by hand have the same bytes as protobuf's."""

from random import Random
from types import SimpleNamespace

from paxos_rsm.paxos.types import Ballot
from paxos_rsm.server.etcd.response_headers import Headers
from paxos_rsm.server.etcd.watch.watch_hub import KeyEvent, RevisionEvents
from paxos_rsm.server.etcd.watch.watch_responses import WatchResponses, encoded
from paxos_rsm.store.machine.records import VERSION
from paxos_rsm.v1 import watch_pb2 as pb
from tests.campaigns.fuzz.values import blob, number

CASES = 200


def new_responses():
    """Returns an encoder for cluster 11 and member 22, at term 7 and revision 99."""
    replica = SimpleNamespace(ballot=Ballot(7, 1))
    return WatchResponses(Headers(replica, 11, 22, lambda: 99))


def key_value(record):
    """Returns a record as the fields of a KeyValue message."""
    names = ("key", "create_revision", "mod_revision", "version", "value", "lease")
    return dict(zip(names, record, strict=True))


def record(rng):
    """Returns a random record of the store."""
    return (b"k" + blob(rng), number(rng), number(rng), number(rng), blob(rng), number(rng))


def test_events_are_encoded_as_protobuf_does():
    rng, responses = Random(1), new_responses()
    for _ in range(CASES):
        events = RevisionEvents(
            KeyEvent(record(rng), rng.choice((None, record(rng)))) for _ in range(rng.randint(1, 4))
        )
        revision, watch_id = number(rng), number(rng, -(2**63))
        parts, size = encoded(events)
        assert size == sum(map(len, parts))
        response = responses.with_events(watch_id, revision, parts)
        wanted = pb.WatchResponse(
            header={"cluster_id": 11, "member_id": 22, "revision": revision, "raft_term": 7},
            watch_id=watch_id,
            events=[
                pb.Event(
                    type="PUT" if each.record[VERSION] else "DELETE",
                    kv=key_value(each.record),
                    prev_kv=each.previous and key_value(each.previous),
                )
                for each in events
            ],
        )
        assert pb.WatchResponse.FromString(response) == wanted
        assert response == wanted.SerializeToString()


def event(value):
    """Returns the event of a put of this value to ``k``."""
    return KeyEvent((b"k", 2, 3, 2, value, 0), None)


def test_events_for_many_watches_are_encoded_once():
    responses, events = new_responses(), RevisionEvents((event(b"1"),))
    parts, _ = encoded(events)
    assert encoded(events)[0] is parts
    same = responses.with_events(0, 3, parts)
    assert responses.with_events(0, 3, parts.copy()) is same
    for watch_id, revision in ((1, 3), (0, 4), (0, 3)):
        found = pb.WatchResponse.FromString(responses.with_events(watch_id, revision, parts))
        assert (found.watch_id, found.header.revision, found.events[0].kv.value) == (watch_id, revision, b"1")
    other, _ = encoded(RevisionEvents((event(b"2"),)))
    assert pb.WatchResponse.FromString(responses.with_events(0, 3, other)).events[0].kv.value == b"2"


def fragments(responses, watch_id, revision, parts, bytes_max):
    """Returns all fragments of a response, with ``bytes_max`` as their size limit."""
    at, found = 0, []
    while at < len(parts):
        response, at = responses.fragment(watch_id, revision, parts, at, bytes_max)
        found.append(response)
    return found


def test_fragments_have_whole_events_in_order_and_are_as_large_as_allowed():
    rng, responses = Random(2), new_responses()
    for revision in range(3, 3 + CASES):
        fragment_bytes = rng.randint(1, 1_000)
        sizes = [rng.choice((0, rng.randint(0, 200))) for _ in range(rng.randint(1, 20))]
        events = RevisionEvents(event(b"%d" % at * size) for at, size in enumerate(sizes))
        parts, _ = encoded(events)
        cut = fragments(responses, 5, revision, parts, fragment_bytes)
        found = [pb.WatchResponse.FromString(each) for each in cut]
        assert [each.kv.value for one in found for each in one.events] == [each.record[4] for each in events]
        assert [one.fragment for one in found] == [True] * (len(found) - 1) + [False]
        assert {(one.watch_id, one.header.revision) for one in found} == {(5, revision)}
        at = 0
        for response, one in zip(cut, found, strict=True):
            assert len(response) <= fragment_bytes or len(one.events) == 1
            at += len(one.events)
            if one.fragment:
                assert len(response) + len(parts[at]) >= fragment_bytes, "the next event would have fitted"


def test_a_response_without_events_has_the_newest_revision_by_default():
    responses = new_responses()
    created = pb.WatchResponse.FromString(responses.without_events(4, created=True))
    assert (created.header.revision, created.watch_id, created.created) == (99, 4, True)
    canceled = pb.WatchResponse.FromString(
        responses.without_events(-1, revision=5, canceled=True, resume_revision=6, cancel_reason="slow")
    )
    assert (canceled.header.revision, canceled.watch_id, canceled.canceled) == (5, -1, True)
    assert (canceled.resume_revision, canceled.compact_revision, canceled.cancel_reason) == (6, 0, "slow")
