"""The methods of a watch. test_watch_stream.py tests the stream."""

import asyncio

import pytest

from paxos_rsm import DeadlineExceeded, InvalidArgument
from paxos_rsm.client.watches.watch import filters_of
from paxos_rsm.v1 import watch_pb2 as pb
from tests.stage import settle, simulated

pytestmark = simulated


async def test_a_watch_from_a_past_revision_replays_events_with_previous_values(kv):
    await kv.put("k", "1")
    await kv.put("k", "2")
    await kv.delete("k")
    async with kv.watch("k", start_revision=2, prev_kv=True) as watch:
        events = [await watch.next() for _ in range(3)]
    seen = [(e.kind, e.value, e.prev_kv.value if e.prev_kv else None, e.revision) for e in events if e]
    assert seen == [("put", b"1", None, 2), ("put", b"2", b"1", 3), ("delete", b"", b"2", 4)]

    watch = kv.watch("k", start_revision=2)
    assert watch.resume_revision == 2
    assert (await anext(watch)).value == b"1", "the first event starts the watch"
    await watch.close()


@pytest.mark.parametrize("use", ["next", "next_batch", "request_progress", "__anext__"])
async def test_a_watch_that_may_have_missed_changes_refuses_to_start_implicitly(kv, use):
    watch = kv.watch("k")
    await kv.put("k", "missed")
    with pytest.raises(InvalidArgument, match="async with"):
        await getattr(watch, use)()


async def test_a_watch_that_is_read_at_once_or_has_a_start_revision_starts_implicitly(kv):
    async def first_event():
        return await anext(kv.watch("k"))

    positioned = kv.watch("k", start_revision=1)
    readers = [asyncio.create_task(first_event()), asyncio.create_task(kv.watch("k").next())]
    await settle()
    await kv.put("k", "new")
    events = [*await asyncio.gather(*readers), await positioned.next()]
    assert [event.text for event in events] == ["new"] * 3


async def test_leave_out_filters_events_by_kind_and_invalid_arguments_are_refused(kv):
    async with kv.watch("k", leave_out="put") as gone, kv.watch("k", leave_out=["delete"]) as written:
        await kv.put("k", "1")
        await kv.delete("k")
        await kv.put("k", "2")
        first = await gone.next()
        assert (first.kind, first.revision) == ("delete", 3)
        assert [e.value for e in (await written.next(), await written.next()) if e] == [b"1", b"2"]

    assert filters_of(()) == []
    assert filters_of("put") == [pb.WatchCreateRequest.NOPUT]
    with pytest.raises(InvalidArgument, match="leave_out"):
        kv.watch("k", leave_out="puts")
    with pytest.raises(InvalidArgument, match="start_revision"):
        kv.watch("k", start_revision=-1)


async def test_next_times_out_and_close_ends_the_iteration(kv):
    async def consume():
        return len([event async for event in watch])

    async with kv.watch("k") as watch:
        with pytest.raises(DeadlineExceeded, match=r"no event within 0\.05 s"):
            await watch.next(timeout_s=0.05)
        consumer = asyncio.create_task(consume())
        await kv.put("k", "v")
        while not consumer.done():
            await watch.close()
            await asyncio.sleep(0)
    assert await consumer <= 1  # the event may or may not arrive before the close
    assert await watch.next() is None
    await watch.close()


async def test_a_watch_with_progress_gets_progress_events(kv, server):
    async with kv.watch("k", progress=True) as watch:
        await kv.put("other", "v")
        # After some time without a message, the client requests progress.
        event = await watch.next(timeout_s=20)
        assert (event.kind, event.revision) == ("progress", 2)
    assert server.creates[0].progress_notify
    assert server.creates[0].fragment, "large responses come in fragments"


async def test_a_watch_sees_only_keys_of_its_namespace_without_the_prefix(kv):
    view = kv.namespace("app/")
    async with view.watch(prefix="") as everything, view.watch("k") as one, view.watch("b", b"\0") as tail:
        await kv.put("app0", "outside")
        await kv.put("app/a", "1")
        await kv.put("app/k", "2")
        assert [event.key for event in (await anext(everything), await anext(everything))] == [b"a", b"k"]
        event = await one.next()
        assert (event.key, event.value) == (b"k", b"2")
        event = await tail.next()
        assert event.key == b"k"
