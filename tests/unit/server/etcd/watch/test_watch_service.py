"""The Watch service of a server: transcripts of streams.

The expected messages and numbers were recorded from etcd 3.4.
"""

import asyncio
import itertools
import sys
from contextlib import asynccontextmanager

import pytest

from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.builtin.memory_budget import Allocation
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.etcd.watch import watch_service
from paxos_rsm.store.machine.types import Compact, DeleteRange, Put, Txn
from paxos_rsm.v1 import watch_pb2 as pb
from tests.calls import WatchStream
from tests.stage import settle, simulated, staged, until
from tests.unit.server.fakes import FakeCall, enable_auth

pytestmark = simulated


def line_of(response):
    """Formats a response as ``watch id @revision: events or state``, for example ``0 @3: put k=1, del k``."""
    said = [name for name in ("created", "canceled", "fragment") if getattr(response, name)]
    said += [
        f"{name}={getattr(response, name)}"
        for name in ("compact_revision", "resume_revision", "cancel_reason")
        if getattr(response, name)
    ]
    said += [
        (
            f"del {each.kv.key.decode()}"
            if each.type
            else f"put {each.kv.key.decode()}={each.kv.value.decode()}"
        )
        + (f" was {each.prev_kv.value.decode()}" if each.HasField("prev_kv") else "")
        for each in response.events
    ]
    return f"{response.watch_id} @{response.header.revision}: {', '.join(said)}".rstrip()


class Client(WatchStream):
    """A watch stream. ``line`` returns the next response as formatted by ``line_of``."""

    async def line(self):
        return line_of(await self.receive())


class Served:
    """The watch service of a server, and streams to it."""

    def __init__(self, stage):
        self.stage = stage
        self.put, self.execute = stage.put, stage.execute
        self.budget = stage.server._services.ports.grpc.calls.budget
        self.service = stage.etcd._watches
        self.hub = self.service.hub

    def stream(self, metadata=()):
        return Client(self.stage.channel, metadata=metadata)


@asynccontextmanager
async def served(**tuning):
    """Starts a server with this tuning. Checks at the end that its streams have left nothing behind."""
    async with staged(**tuning) as stage:
        server = Served(stage)
        yield server
        await stage.channel.close()
        # Streams that have ended must leave nothing behind.
        await until(lambda: not server.service.streams)
        assert (len(server.hub), server.budget.events.size_bytes, server.service.watches_bytes) == (0, 0, 0)


@pytest.fixture
async def server():
    """A simulated server with an empty store at revision 1."""
    async with served() as each:
        yield each


# ---- what etcd does ------------------------------------------------------------------------------------------


async def test_created_comes_first_then_events_then_canceled(server):
    server.put(b"k", b"1")
    ids = server.stage.config.cluster_id, server.stage.config.member_id
    stream = server.stream()
    await stream.create(b"k", start_revision=1, prev_kv=True)
    created = await stream.receive()
    assert line_of(created) == "0 @2: created"
    assert (created.header.cluster_id, created.header.member_id, created.header.raft_term) == (*ids, 1)
    assert await stream.line() == "0 @2: put k=1"
    server.put(b"k", b"2")
    event = await stream.receive()
    assert line_of(event) == "0 @3: put k=2 was 1"
    kv = event.events[0].kv
    assert (kv.create_revision, kv.mod_revision, kv.version) == (2, 3, 2)
    assert (event.header.cluster_id, event.header.member_id, event.header.raft_term) == (*ids, 1)
    server.execute(DeleteRange(b"k"))
    assert await stream.line() == "0 @4: del k was 2"
    await stream.cancel(0)
    assert await stream.line() == "0 @4: canceled"
    server.put(b"k", b"3")
    await stream.cancel(0)  # an unknown watch gets no response
    await stream.progress()
    assert await stream.line() == "-1 @5:"  # a progress response for the whole stream has the id -1


async def test_a_watch_without_a_start_revision_skips_writes_acknowledged_before_it(server):
    server.stage.hold()
    stream = server.stream()
    await stream.create(b"k")
    await stream.cancel(0)
    await stream.create(b"k")
    await until(lambda: any(len(each._waiting) == 3 for each in server.service.streams))
    server.put(b"k", b"acknowledged, and only now applied here")
    server.stage.release()
    assert [await stream.line() for _ in range(3)] == ["0 @2: created", "0 @2: canceled", "1 @2: created"]
    server.put(b"k", b"new")
    assert await stream.line() == "1 @3: put k=new"


async def test_a_bug_while_creating_a_watch_ends_the_stream(server, monkeypatch):
    def fail(*_, **__):
        raise RuntimeError("a bug")

    monkeypatch.setattr(server.hub, "watch", fail)
    stream = server.stream()
    await stream.create(b"k")
    assert (await stream.ended())[0] is StatusCode.INTERNAL


async def test_watch_ids_are_assigned_as_in_etcd(server):
    stream = server.stream()
    assert [await stream.created(b"a") for _ in range(2)] == [0, 1]
    assert await stream.created(b"a", watch_id=7) == 7
    await stream.create(b"a", watch_id=7)
    duplicate = "mvcc: duplicate watch ID provided on the WatchStream"
    assert await stream.line() == f"-1 @1: created, canceled, cancel_reason={duplicate}"
    assert await stream.created(b"a", watch_id=2) == 2
    assert [await stream.created(b"a") for _ in range(2)] == [3, 4]
    assert await stream.created(b"a", watch_id=-5) == -5
    await stream.cancel(7)
    assert await stream.line() == "7 @1: canceled"
    assert await stream.created(b"b", watch_id=7) == 7
    server.put(b"b")
    assert await stream.line() == "7 @2: put b="


async def test_key_ranges_are_interpreted_as_in_etcd(server):
    stream = server.stream()
    for range_end in (b"a", b"b"):
        await stream.create(b"b", range_end=range_end, watch_id=9)
        empty = "mvcc: watcher range is empty"
        assert await stream.line() == f"-1 @1: created, canceled, cancel_reason={empty}"
    assert await stream.created(b"", range_end=b"\0") == 0  # all keys
    assert await stream.created(b"") == 1  # only the key \0
    assert await stream.created(b"", range_end=b"b") == 2
    assert await stream.created(b"b", range_end=b"\0") == 3
    for key in (b"a", b"b", b"\0"):
        server.put(key)
    seen = {}
    for _ in range(7):
        response = await stream.receive()
        keys = "".join(event.kv.key.decode() for event in response.events)
        seen[response.watch_id] = seen.get(response.watch_id, "") + keys
        if sum(map(len, seen.values())) == 7:
            break
    assert seen == {0: "ab\0", 1: "\0", 2: "a\0", 3: "b"}


async def test_filters_and_a_start_in_the_past(server):
    stream = server.stream()
    for value in (b"2", b"3"):
        server.put(b"k", value)
    server.execute(DeleteRange(b"k"))
    await stream.created(b"k", filters=["NODELETE"], start_revision=3)
    assert await stream.line() == "0 @4: put k=3"
    await stream.created(b"k", filters=["NOPUT"], start_revision=1)
    assert await stream.line() == "1 @4: del k"
    await stream.created(b"k", filters=["NOPUT", "NODELETE"], start_revision=1)
    await stream.created(b"k", start_revision=6)
    server.put(b"k", b"5")
    server.put(b"k", b"6")
    assert {await stream.line(), await stream.line()} == {"0 @6: put k=5, put k=6", "3 @6: put k=6"}


async def test_a_watch_from_a_compacted_revision_is_created_and_then_canceled(server):
    stream = server.stream()
    for value in (b"2", b"3", b"4", b"5"):
        server.put(b"k", value)
    server.execute(Compact(4))
    await stream.create(b"k", start_revision=3)
    assert [await stream.line() for _ in range(2)] == [
        "0 @5: created",
        "0 @5: canceled, compact_revision=4",
    ]
    await stream.create(b"k", start_revision=4, prev_kv=True)
    assert [await stream.line() for _ in range(2)] == ["1 @5: created", "1 @5: put k=4, put k=5 was 4"]
    # As in etcd since 3.5.24. Such a watch once got the whole history.
    await stream.create(b"k", start_revision=-1)
    compacted = "etcdserver: mvcc: required revision has been compacted"
    assert await stream.line() == f"-1 @5: created, canceled, cancel_reason={compacted}"


async def test_a_half_closed_stream_is_served_until_its_last_watch_ends(server):
    stream = server.stream()
    await stream.created(b"k")
    stream.call.done_writing()
    server.put(b"k", b"1")
    assert await stream.line() == "0 @2: put k=1"
    done = server.stream()
    await done.created(b"k")
    await done.cancel(0)
    done.call.done_writing()
    assert await done.ended() == (StatusCode.OK, "")


# ---- progress ------------------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_progress_is_never_ahead_of_events(server):
    """No event may follow a progress response that has already covered its revision."""
    server.hub.slice_records = 3  # so that the watches need many turns for the history
    for number in range(600):
        server.put(b"ab"[number % 2 :][:1])
    stream = server.stream()
    await stream.created(b"a", start_revision=2)
    (server_stream,) = server.service.streams
    await stream.create(b"a", range_end=b"c", start_revision=100, progress_notify=True)
    await stream.create(b"b", start_revision=700, progress_notify=True)
    progress, last = dict.fromkeys(range(3), 0), 0
    while min(progress.values()) < 700:
        if last < 700:
            last = server.put(b"ab"[last % 2 :][:1])
            await stream.progress()
            server_stream._notify_progress()
            server_stream._notify_progress()  # the first call may only note that there were events
        response = await stream.receive()
        if response.events:
            assert response.events[0].kv.mod_revision > progress[response.watch_id]
        elif not response.created:
            about = progress if response.watch_id < 0 else (response.watch_id,)
            progress.update(dict.fromkeys(about, response.header.revision))


async def test_progress_waits_for_the_slowest_watch(server):
    server.hub.slice_records = 3  # so that a watch needs many turns for the history
    for _ in range(300):
        newest = server.put(b"k")
    stream = server.stream()
    await stream.created(b"idle")
    await stream.create(b"k", start_revision=2)
    await stream.progress()
    revisions = []
    while (response := await stream.receive()).watch_id != -1:
        revisions += [event.kv.mod_revision for event in response.events]
    assert (response.header.revision, revisions) == (newest, list(range(2, newest + 1)))


async def test_all_responses_with_old_events_have_the_newest_revision(server):
    for _ in range(100):
        newest = server.put(b"k", bytes(10_000))
    stream = server.stream()
    await stream.created(b"k", start_revision=2)
    found = []
    while len(found) < 100:
        response = await stream.receive()
        assert response.header.revision == newest
        found += response.events
    server.put(b"k")
    assert (await stream.receive()).header.revision == newest + 1


async def test_progress_waits_until_a_revision_has_reached_all_watches(server):
    """In the middle of it, some watches are ahead of what the others have."""
    server.hub.slice_deliveries = 2
    stream = server.stream()
    for _ in range(6):
        await stream.created(b"k", progress_notify=True)
    (server_stream,) = server.service.streams
    server.put(b"k", b"1")
    assert server.hub.is_behind
    server_stream._notify_progress()
    server_stream._progress_due = True
    server_stream.wake()
    assert [await stream.line() for _ in range(7)] == [*(f"{n} @2: put k=1" for n in range(6)), "-1 @2:"]


async def test_progress_is_sent_only_to_idle_watches_that_asked_for_it(server):
    stream = server.stream()
    await stream.created(b"k")
    await stream.created(b"k", progress_notify=True)
    (server_stream,) = server.service.streams
    server.put(b"x")
    server_stream._notify_progress()
    assert await stream.line() == "1 @2:"
    server.put(b"k", b"1")
    assert {await stream.line() for _ in range(2)} == {"0 @3: put k=1", "1 @3: put k=1"}
    server_stream._notify_progress()  # there were events since the last progress notification
    server.put(b"x")
    server_stream._notify_progress()
    assert await stream.line() == "1 @4:"
    await stream.cancel(1)
    assert await stream.line() == "1 @4: canceled"
    server_stream._notify_progress()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(stream.receive(), 1)


async def test_progress_is_sent_periodically():
    async with served(watch_progress_notify_ms=1_000) as server:
        stream = server.stream()
        await stream.created(b"k", progress_notify=True)
        assert [await stream.line() for _ in range(3)] == ["0 @1:"] * 3


# ---- many watches --------------------------------------------------------------------------------------------


class Reader(FakeCall):
    """A client in this process that has one watch and reads everything at once."""

    def __init__(self, key):
        super().__init__()
        self.received = []
        self.writes = 0
        self._request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, start_revision=2))

    def resume(self, on_message):
        self.on_message = on_message
        on_message(self._request.SerializeToString())

    def send(self, *messages):
        self.writes += 1
        self.received += messages


@asynccontextmanager
async def read_by(server, count):
    """Opens streams with one watch each."""
    readers = [Reader(b"k") for _ in range(count)]
    tasks = [asyncio.create_task(server.service.Watch(None, each)) for each in readers]
    await until(lambda: all(each.received for each in readers))
    yield readers
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)


async def calls_of_an_event(server, watchers):
    """Returns the number of Python's function calls until so many streams have an event."""
    async with read_by(server, watchers) as readers:
        calls = 0

        def count(_frame, event, _argument):
            nonlocal calls
            calls += event == "call"

        before = sys.getprofile()
        sys.setprofile(count)
        try:
            server.put(b"k", b"v")
            while len(readers[-1].received) < 2:  # noqa: ASYNC110
                await asyncio.sleep(0)
        finally:
            sys.setprofile(before)
        assert {len(each.received) for each in readers} == {2}
        assert len({id(each.received[1]) for each in readers}) == 1, "equal responses are encoded once"
    return calls


async def test_an_event_takes_few_calls_for_each_watcher():
    """A task, a future or an encoding for each of them would take more."""
    calls = []
    for watchers in (100, 300):
        async with served() as server:
            calls.append(await calls_of_an_event(server, watchers))
    assert (calls[1] - calls[0]) / 200 < 20  # function calls for each additional watcher


async def test_streams_with_responses_take_turns_with_other_work(server, monkeypatch):
    """At most ten streams are written to in one turn of the event loop."""
    monkeypatch.setattr(watch_service, "STREAMS_AT_ONCE", 10)
    async with read_by(server, 95) as readers:
        server.put(b"k", b"v")
        written = [sum(each.writes for each in readers)]
        while written[-1] < 2 * 95:  # each stream gets "created" and one event
            await asyncio.sleep(0)
            written.append(sum(each.writes for each in readers))
        assert max(after - before for before, after in itertools.pairwise(written)) == 10


async def test_a_stream_whose_send_raises_ends_without_affecting_others(server, monkeypatch):
    async with read_by(server, 3) as readers:
        monkeypatch.setattr(readers[1], "send", lambda *_: 1 // 0)
        server.put(b"k", b"v")
        await until(lambda: len(server.service.streams) == 2)
        server.put(b"k", b"w")
        await until(lambda: len(readers[2].received) == 3)
        assert [len(each.received) for each in readers] == [3, 1, 3]


@pytest.mark.slow
async def test_responses_of_a_stream_share_writes(server, monkeypatch):
    stream = server.stream()
    for _ in range(300):
        await stream.created(b"k")
    writes, send = [], ServerCall.send
    monkeypatch.setattr(ServerCall, "send", lambda call, *sent: writes.append(sent) or send(call, *sent))
    server.put(b"k", b"v")
    assert [await stream.line() for _ in range(300)] == [f"{number} @2: put k=v" for number in range(300)]
    assert len(writes) < 10


# ---- sizes ---------------------------------------------------------------------------------------------------


async def test_a_large_response_is_fragmented_only_for_watches_that_allow_it():
    async with served(watch_fragment_bytes=20_000) as server:
        whole, cut = server.stream(), server.stream()
        await whole.created(b"k", range_end=b"l")
        await cut.created(b"k", range_end=b"l", fragment=True)
        server.execute(Txn(success=tuple(Put(b"k%d" % n, b"v" * 7_000) for n in range(5)), failure=()))
        assert len((await whole.receive()).events) == 5
        fragments = [await cut.receive() for _ in range(3)]
        assert [len(each.events) for each in fragments] == [2, 2, 1]
        assert [each.fragment for each in fragments] == [True, True, False]
        assert [event.kv.key for each in fragments for event in each.events] == [b"k%d" % n for n in range(5)]
        server.put(b"k", b"small")
        assert await cut.line() == "0 @3: put k=small"


@pytest.mark.slow
async def test_queued_revisions_share_responses_and_none_is_split(server):
    stream = server.stream()
    await stream.created(b"k", range_end=b"l")
    for number in range(1_000):
        pair = (Put(b"k1", b"%d" % number + b"x" * 500), Put(b"k2", b""))
        server.execute(Txn(success=pair, failure=()))
    revisions = []
    responses = 0
    while len(revisions) < 2_000:
        response = await stream.receive()
        responses += 1
        found = [event.kv.mod_revision for event in response.events]
        assert found[::2] == found[1::2], "both events of a revision are in one response"
        assert response.header.revision == found[-1]
        revisions += found
    assert revisions == [each for revision in range(2, 1_002) for each in (revision, revision)]
    assert responses < 20


async def test_too_many_watches_are_refused():
    """The limit counts bytes, so one long key nearly uses it up."""
    async with served(watches_bytes_max=66_000) as server:
        stream = server.stream()
        assert await stream.created(b"a") == 0
        assert await stream.created(b"b" * 64_000) == 1
        await stream.create(b"c")
        refused = await stream.receive()
        assert (refused.watch_id, refused.created, refused.canceled) == (-1, True, True)
        assert "too many watches" in refused.cancel_reason
        await stream.cancel(1)
        assert await stream.line() == "1 @1: canceled"
        assert await stream.created(b"c") == 2


# ---- a client that does not read -------------------------------------------------------------------------------


async def test_a_slow_reader_costs_one_buffer_and_misses_nothing():
    async with served(watch_stream_bytes_max=66_000) as server:
        slow, quick = server.stream(), server.stream()
        await slow.created(b"k", range_end=b"l")
        await slow.created(b"k")
        await quick.created(b"k")
        value = b"v" * 5_000
        for number in range(100):
            server.put(b"k", b"%d " % number + value)
            assert server.budget.events.size_bytes < 300_000
            response = await quick.receive()
            assert response.events[-1].kv.value.startswith(b"%d " % number)
        assert len(server.hub) == 3
        seen = {0: [], 1: []}
        while any(len(each) < 100 for each in seen.values()):
            response = await slow.receive()
            assert response.events, response
            seen[response.watch_id] += [event.kv.mod_revision for event in response.events]
        assert seen == {number: list(range(2, 102)) for number in (0, 1)}


@pytest.mark.slow
async def test_a_watch_from_a_future_revision_gets_no_progress_before_it(server):
    """After a reconnection, etcd's clients would ask for events from that revision on."""
    stream = server.stream()
    now, later = await stream.created(b"k"), await stream.created(b"k", start_revision=100)
    await stream.progress()
    assert (await stream.receive()).watch_id == now
    await stream.cancel(later)
    assert (await stream.receive()).canceled
    await stream.progress()
    assert (await stream.receive()).watch_id == -1


@pytest.mark.slow
async def test_a_stream_that_is_not_read_ends_and_its_client_can_resume_without_a_gap():
    async with served(watch_stream_bytes_max=100_000, watch_stall_ms=200) as server:
        stream = server.stream()
        await stream.created(b"k")
        value = b"v" * 10_000
        while len(server.hub):
            server.put(b"k", value)
            await asyncio.sleep(0.001)
        last = server.put(b"k", b"last")
        revisions = []
        cut_off = []
        while revisions[-1:] != [last]:
            try:
                revisions += [event.kv.mod_revision for event in (await stream.receive()).events]
            except RpcError as error:
                # The client continues after the last revision that it has seen, as etcd's clients do.
                cut_off.append(error)
                stream = server.stream()
                await stream.created(b"k", start_revision=revisions[-1] + 1)
        assert cut_off[0].code is StatusCode.UNAVAILABLE
        assert "read nothing" in cut_off[0].details
        assert revisions == list(range(2, last + 1))


async def unread(server):
    """Returns a client that does not read, and its stream at the server, where events wait."""
    client = server.stream()
    await client.created(b"k")
    (stream,) = server.service.streams
    while not stream._gate.waiting:
        server.put(b"k", b"v" * 10_000)
        await asyncio.sleep(0.001)
    return client, stream


async def test_a_stalled_watch_is_canceled_when_its_events_are_compacted():
    async with served(watch_stream_bytes_max=100_000) as server:
        stream, _ = await unread(server)
        for _ in range(10):
            revision = server.put(b"k", b"v" * 10_000)
        server.execute(Compact(revision))
        while not (response := await stream.receive()).canceled:
            assert response.events[-1].kv.mod_revision < revision
        assert line_of(response) == f"0 @{revision}: canceled, compact_revision={revision}"


async def test_the_server_stops_reading_requests_from_a_client_that_reads_no_responses():
    async with served(watch_stream_bytes_max=100_000) as server:
        stream, server_stream = await unread(server)
        waiting = server_stream._queued_bytes
        for _ in range(100):
            await stream.create(b"k")
            await asyncio.sleep(0.001)
        assert len(server.hub) <= 2
        assert server_stream._queued_bytes <= waiting + 1_000
        while len(server.hub) < 101:  # once the client reads, the server handles its requests
            await stream.receive()


async def test_streams_buffer_less_while_the_shared_event_budget_is_under_pressure():
    async with served(watch_stream_bytes_max=1_000_000) as server:
        streams = [server.stream() for _ in range(3)]
        for stream in streams:
            await stream.created(b"k")
        others = Allocation(server.budget.events, "others", print)
        others.count(70_000_000)  # other clients hold 70 MB of events
        while len(server.hub._head.index):  # until no watch is up to date
            server.put(b"k", b"v" * 10_000)
        assert server.budget.events.size_bytes < 70_000_000 + 3 * 100_000
        others.release()
        last = server.put(b"k", b"last")
        for stream in streams:
            while (await stream.receive()).events[-1].kv.mod_revision < last:
                pass


# ---- ends ----------------------------------------------------------------------------------------------------


async def test_a_stream_that_needs_a_leader_ends_without_one(server):
    stage, requiring = server.stage, [("hasleader", "true")]
    patient, needy = server.stream(), server.stream(requiring)
    await patient.created(b"k")
    await needy.created(b"k")
    await stage.set_leader(False)
    await stage.set_leader(True)
    await asyncio.sleep(5)
    server.put(b"k", b"1")
    assert await needy.line() == "0 @2: put k=1", "a short election does not end the watch"
    await stage.set_leader(False)

    # A longer loss of the leader ends the stream, and new ones are refused.
    no_leader = (StatusCode.UNAVAILABLE, "etcdserver: no leader")
    assert await needy.ended() == no_leader
    assert await server.stream(requiring).ended() == no_leader

    # A new stream waits for an election that ends soon.
    waiting = asyncio.create_task(server.stream(requiring).created(b"k"))
    await settle()
    await stage.set_leader(True)
    await waiting
    await stage.set_leader(False)

    # A stream without `hasleader` works throughout.
    assert await patient.line() == "0 @2: put k=1"
    assert await patient.created(b"other") == 1


async def test_a_server_without_a_leader_sends_an_unknown_token_elsewhere(server):
    enable_auth(server.stage.machine)
    await server.stage.set_leader(False)
    stream = server.stream((("token", "issued by another server"),))
    await stream.create(b"k")
    assert (await stream.ended())[0] == StatusCode.UNAVAILABLE


async def test_no_watch_starts_at_the_revision_of_a_state_that_is_being_replaced(server, monkeypatch):
    monkeypatch.setattr(server.service, "when_readable", lambda done: done(None))
    monkeypatch.setattr(type(server.stage.replica), "waits_for_snapshot", True)
    stream = server.stream()
    await stream.create(b"k")
    assert (await stream.ended())[0] == StatusCode.UNAVAILABLE


async def deferred(server, count, **options):
    """Returns a stream whose watch 0 of the keys from ``a`` to ``k`` is deferred."""
    stream = server.stream(**options)
    await stream.created(b"a", range_end=b"l")
    await stream.request(defer_request={"count": count})
    await settle()
    return stream


async def test_deferred_events_wait_for_the_urgent_one_and_later_ones_for_the_next_request(server):
    stream = await deferred(server, 4)
    for command in (Put(b"a", b"1"), Put(b"b", b"2"), DeleteRange(b"a", b"c"), Put(b"c", b"3")):
        server.execute(command)
        await settle()
    assert await stream.line() == "0 @4: put a=1, put b=2, del a, del b"
    await stream.request(defer_request={"revision": 5, "count": 2})
    for key in (b"d", b"e"):
        await settle()
        server.put(key, b"4")
    assert await stream.line() == "0 @7: put c=3, put d=4, put e=4"


async def test_events_that_cross_the_request_count_towards_a_deferral(server):
    stream = await deferred(server, 1)
    server.put(b"k", b"1")
    await settle()
    await stream.request(defer_request={"revision": 1, "count": 2})
    await stream.request(defer_request={"watch_id": 7, "count": 9})  # no such watch
    await settle()
    server.put(b"k", b"2")
    assert [await stream.line(), await stream.line()] == ["0 @2: put k=1", "0 @3: put k=2"]


@pytest.mark.parametrize(
    ("cause", "next_line"),
    [
        ("progress", "-1 @2:"),
        ("stop", "-1 @2:"),
        ("compaction", "-1 @2:"),
        ("cancel", "0 @2: canceled"),
        ("other watch", "1 @3: put z="),
        ("lower number", None),
        ("end", None),
    ],
)
async def test_deferred_events_neither_delay_nor_follow_other_responses(server, cause, next_line):
    stream = await deferred(server, 9, metadata=[("eager-progress", "true")])
    await stream.created(b"z")
    server.put(b"k", b"1")
    await settle()
    match cause:
        case "progress":
            await stream.progress()
        case "stop":
            server.service.stop()
        case "compaction":
            server.execute(Compact(2))
        case "cancel":
            await stream.cancel(0)
        case "other watch":
            server.put(b"z")
        case "lower number":
            await stream.request(defer_request={"count": 1})
        case "end":
            await stream.request(defer_request={"count": 0})
    assert await stream.line() == "0 @2: put k=1"
    assert next_line is None or await stream.line() == next_line


async def test_a_backlog_is_not_deferred(server):
    stream = await deferred(server, 2**31)
    server.put(b"k", bytes(10_000))
    assert len((await stream.receive()).events) == 1


async def test_a_stopping_server_ends_all_streams_with_unavailable(server):
    streams = [server.stream() for _ in range(3)]
    for stream in streams:
        await stream.created(b"k")
    server.service.stop()
    stopped = (StatusCode.UNAVAILABLE, "etcdserver: server stopped")
    assert [await stream.ended() for stream in streams] == [stopped] * 3
    assert await server.stream().ended() == stopped


async def test_watches_whose_server_stops_in_the_middle_of_a_revision_get_it_from_another_one(server):
    server.hub.slice_deliveries = 2
    stream = server.stream()
    for _ in range(6):
        await stream.created(b"k")
    server.put(b"k", b"1")
    assert server.hub.is_behind
    server.service.stop()
    next_revisions = dict.fromkeys(range(6), 2)

    async def read_all():
        while True:
            response = await stream.receive()
            next_revisions[response.watch_id] = response.header.revision + 1

    with pytest.raises(RpcError, match="server stopped"):
        await read_all()
    await until(lambda: not len(server.hub))
    assert not server.hub.is_behind

    # Each watch resumes after the last revision that it received.
    server.put(b"k", b"2")
    server.service._stopping = False  # the other server has the same state
    again = server.stream()
    for number, revision in next_revisions.items():
        await again.create(b"k", watch_id=number + 1, start_revision=revision)
    got = {number: [] for number in next_revisions}
    while not all(revisions[-1:] == [3] for revisions in got.values()):
        response = await again.receive()
        got.get(response.watch_id - 1, []).extend(event.kv.mod_revision for event in response.events)
    assert got == {number: list(range(revision, 4)) for number, revision in next_revisions.items()}


async def test_unknown_requests_and_filters_are_ignored(server):
    stream = server.stream()
    await stream.request()
    await stream.send(b"\x7a\x00")  # a field of a later version
    await stream.create(b"k", filters=[5])
    assert await stream.line() == "0 @1: created"
