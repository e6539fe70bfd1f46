"""The same watches on a real etcd and on our cluster see the same events in the same order.

The expected events are computed from the simple model. So two silent streams do not count as equal.
"""

import os
from collections.abc import Callable
from typing import Any

from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.types import Command, Compact, Put
from paxos_rsm.testing.checks.kv_reference import KvReference, in_range
from paxos_rsm.v1 import kv_pb2 as kv
from paxos_rsm.v1 import watch_pb2 as pb
from tests.campaigns.model.commands import DELETES, PLAIN_PUTS, PUTS, REVOKES, TXNS, placed, weighted
from tests.etcd.lock_step import LONG_GRANTS, LockStep
from tests.etcd.stores import Store
from tests.etcd.watch_streams import Stream

EXAMPLES = int(os.environ.get("ETCD_EXAMPLES", "60")) // 3

WRITES = weighted((5, PLAIN_PUTS), (2, PUTS), (2, DELETES), (4, TXNS), (1, LONG_GRANTS), (1, REVOKES))

# For each watch: key, range_end, how far back it starts (0: from now on), prev_kv, and filters.
WATCHES = st.lists(
    st.tuples(
        st.sampled_from([b"a", b"b", b"\0", b"c"]),
        st.sampled_from([b"", b"b", b"c", ALL_FROM]),
        st.integers(0, 6),
        st.booleans(),
        st.sampled_from([(), (), (), (0,), (1,)]),
    ).filter(lambda drawn: drawn[1] in (b"", ALL_FROM) or drawn[0] < drawn[1]),
    min_size=1,
    max_size=4,
)


def expected_events(model: KvReference, since: int, watch: tuple[Any, ...]) -> list[Any]:
    """Returns the events that the watch must get from revision ``since`` on."""
    key, range_end, _, prev_kv, filters = watch
    found = []
    for event in model.events:
        if event.mod_revision < since or not in_range(event.key, key, range_end):
            continue
        kind = 0 if event.version else 1
        if kind in filters:
            continue
        message = pb.Event(
            type=pb.Event.EventType.ValueType(kind),
            kv=kv.KeyValue(**event._asdict()),
        )
        before = model.replaced(event)
        if prev_kv and before is not None:
            message.prev_kv.CopyFrom(kv.KeyValue(**before._asdict()))
        found.append(message)
    return found


def play(step: LockStep, watches: list[tuple[Any, ...]], commands: list[Command]) -> int:
    """Starts watches, writes, and compares the events. Returns their number."""
    step.begin()
    streams = [Stream(step.theirs), Stream(step.ours)]
    try:
        sinces = []
        for number, (key, range_end, back, prev_kv, filters) in enumerate(watches):
            since = max(step.model.compacted + 1, step.model.revision + 1 - back, 1)
            sinces.append(since)
            for stream in streams:
                stream.create(
                    key=key,
                    range_end=range_end,
                    start_revision=since if back else 0,
                    prev_kv=prev_kv,
                    filters=filters,
                )
            created = [wait_for(stream, lambda answer: answer.created) for stream in streams]
            assert created[0] == created[1]
            assert created[0].watch_id == number
        for command in commands:
            step.execute(placed(command, step.model.revision))
        expected = {n: expected_events(step.model, sinces[n], watch) for n, watch in enumerate(watches)}
        counts = {number: len(each) for number, each in expected.items()}
        for name, stream in zip(("etcd", "ours"), streams, strict=True):
            stream.read_events(counts)
            for number, each in expected.items():
                assert stream.events.get(number, []) == each, f"{name}, watch {number}: {watches[number]}"
        return sum(counts.values())
    finally:
        for stream in streams:
            stream.close()


def wait_for(stream: Stream, wanted: Callable[[Any], bool]) -> Any:
    """Returns the next response that is wanted. Stores events that come before it."""
    while not wanted(answer := stream.next()):
        assert answer.events, f"neither events nor what was waited for: {answer}"
    return answer


def test_watches_see_the_same(both: tuple[Store, Store], tell: Callable[[str], None]) -> None:
    step = LockStep(*both)
    seen = []

    @settings(
        max_examples=EXAMPLES,
        phases=[Phase.explicit, Phase.generate],
        database=None,
        report_multiple_bugs=False,
    )
    @given(WATCHES, st.lists(WRITES, min_size=10, max_size=30))
    def each(watches: list[tuple[Any, ...]], commands: list[Command]) -> None:
        seen.append(play(step, watches, commands))

    each()
    tell(f"etcd: {sum(seen):,} events of watches were seen alike")


def answers(store: Store, step: LockStep) -> list[Any]:
    """Returns all responses of a stream to a fixed series of requests."""
    stream = Stream(store)
    reported: list[Any] = []
    try:
        newest = step.model.revision
        stream.create(key=b"s1", start_revision=newest - 1)  # 0, from the past: one event
        reported += [stream.next(), stream.next()]
        stream.create(key=b"s", range_end=b"t")  # 1
        reported.append(stream.next())
        stream.progress()
        reported.append(stream.next())
        stream.create(key=b"s1", start_revision=newest + 100)  # 2, in the future
        reported.append(stream.next())
        stream.create(key=b"s1", start_revision=2)  # 3, compacted
        reported += [stream.next(), stream.next()]
        stream.create(key=b"s1", watch_id=77)
        reported.append(stream.next())
        stream.create(key=b"s1", watch_id=77)
        reported.append(stream.next())
        stream.create(key=b"z", range_end=b"a")  # an empty range
        reported.append(stream.next())
        stream.create(key=b"", range_end=ALL_FROM)
        reported.append(stream.next())
        stream.cancel(1)
        reported.append(stream.next())
        stream.cancel(1)  # an unknown watch: no answer
        stream.cancel(500)
        stream.create(key=b"s9")
        reported.append(stream.next())
    finally:
        stream.close()
    return reported


def test_a_watch_stream_gets_the_same_responses_as_in_etcd(both: tuple[Store, Store]) -> None:
    """The requests include progress, future and compacted revisions, given ids, duplicate ids, and empty ranges."""
    step = LockStep(*both)
    for store in both:  # an earlier test may have changed the revision
        store.call(kv.RangeRequest(key=b"a"))
    step.model.revision = both[0].revision
    for command in (Put(b"s1", b"1"), Put(b"s2", b"1"), Put(b"s1", b"2"), Put(b"s2", b"2")):
        step.execute(command)
    step.execute(Compact(step.model.revision - 2))
    theirs, ours = answers(both[0], step), answers(both[1], step)
    for each in theirs:
        if each.compact_revision:
            # etcd sends no revision here; our headers always have one
            assert not each.header.revision
            each.header.revision = step.model.revision
    assert [str(each) for each in ours] == [str(each) for each in theirs]
