"""The stream of watches: failover without a gap, faulty servers, and slow consumers."""

import asyncio
from functools import partial

import pytest
import pytest_asyncio

from paxos_rsm import AsyncClient, Compacted, InvalidArgument, ResourceExhausted, Unavailable
from paxos_rsm.calls.sessions.session_service import SessionService
from paxos_rsm.client.transport.failure_detector import FailureDetector, ServerTimeouts
from paxos_rsm.client.transport.own_cluster import OwnCluster
from paxos_rsm.client.watches import watch_stream
from paxos_rsm.v1 import watch_pb2
from tests.stage import settle, simulated, staged_cluster, until
from tests.unit.client.calls import LONG_S
from tests.unit.client.watches.cancellations import cancel_all

pytestmark = simulated

QUICK = ServerTimeouts(tick_s=0.02, probe_s=0.1, connect_s=2.0, silent_s=0.5, stuck_s=LONG_S)
PATIENT = ServerTimeouts(connect_s=LONG_S, silent_s=LONG_S, stuck_s=LONG_S, probe_s=LONG_S)


@pytest_asyncio.fixture
async def client_of(monkeypatch):
    """Creates clients whose watches try the given servers in this order."""
    monkeypatch.setattr(watch_stream, "RETRY_S", 0.001)
    made = []

    def make(*servers, timeouts=PATIENT):
        client = AsyncClient([server.endpoint for server in servers], timeout_s=LONG_S)
        client._core.watches._detector = FailureDetector(timeouts)
        client._core.watches.ring._order = [server.endpoint for server in servers]
        made.append(client)
        return client

    yield make
    for client in made:
        await client.close()


async def take(watch, count):
    """Returns the kind, key, value and revision of the next ``count`` events."""
    taken = []
    async with asyncio.timeout(20):
        while len(taken) < count:
            taken += await watch.next_batch(count - len(taken))
    return [(event.kind, event.key, event.value, event.revision) for event in taken]


async def test_many_watches_share_one_stream(server, client_of):
    kv = client_of(server)
    async with kv.watch("a") as first, kv.watch(prefix="b") as second:
        await kv.put("a", "1")
        await kv.put("bb", "2")
        assert await take(first, 1) == [("put", b"a", b"1", 2)]
        assert await take(second, 1) == [("put", b"bb", b"2", 3)]
    assert len(server.calls_of("Watch")) == 1
    assert ("hasleader", "true") in server.calls_of("Watch")[0].invocation_metadata()
    await until(lambda: len(server.cancels) == 2)


async def test_a_watch_fails_in_a_recreated_cluster_with_a_lower_revision(
    start_cluster, start_server, client_of, monkeypatch
):
    monkeypatch.setattr(OwnCluster, "refusal", lambda *_: "")  # as if both had the same id
    # Earlier releases do not name their members.
    monkeypatch.setattr(SessionService, "ping_answer", lambda self, read_id: self.reads.head(read_id))
    server, successor = await start_server(), await start_server(await start_cluster())
    await successor.stop()
    kv = client_of(server, successor)
    async with kv.watch("a") as watch, kv.watch("b", start_revision=100) as future:
        for number in range(5):
            await kv.put("a", str(number))
        await take(watch, 5)

        # The new cluster is at revision 1. A watch that has seen nothing yet keeps waiting.
        await server.stop()
        await successor.start()
        with pytest.raises(
            Compacted, match=r"of a new cluster: their store is at revision 1, .* seen revision 6;"
        ):
            await take(watch, 1)
        assert not future._subscription.ended


async def test_the_stream_is_reused_until_it_has_been_idle_for_linger_s(server, client_of, monkeypatch):
    kv = client_of(server)
    for _ in range(3):
        async with kv.watch("a"):
            pass
    assert len(server.calls_of("Watch")) == 1

    # With a short LINGER_S, the second client needs one stream for each of its two watches.
    monkeypatch.setattr(watch_stream, "LINGER_S", 0.01)
    brief = client_of(server)
    async with brief.watch("a"):
        pass
    runner = brief._core.watches._runner
    await asyncio.wait_for(runner, 20)
    async with brief.watch("a"):
        await kv.put("a", "1")
    assert len(server.calls_of("Watch")) == 3


async def test_a_change_of_server_leaves_no_gap_and_repeats_nothing(start_server, client_of):
    one, two = await start_server(), await start_server()
    kv = client_of(one, two)
    writer = client_of(two)
    async with kv.watch(prefix="k") as watch:
        await writer.put("k1", "a")
        assert await take(watch, 1) == [("put", b"k1", b"a", 2)]
        await one.stop()
        for n in range(2, 6):
            await writer.put(f"k{n}", "b")
        await writer.put("other", "x")
        assert await take(watch, 4) == [("put", b"k%d" % n, b"b", n + 1) for n in range(2, 6)]
        assert two.creates[0].start_revision == 3


async def test_a_watch_fails_over_from_a_silent_server(start_server, client_of):
    one, two = await start_server(), await start_server()
    kv = client_of(one, two, timeouts=QUICK)
    async with kv.watch("k") as watch:
        one.silent = True
        await until(lambda: bool(two.creates))
        assert one.progress_requests >= 1
        await client_of(two).put("k", "v")
        assert await take(watch, 1) == [("put", b"k", b"v", 2)]
        await until(lambda: two.progress_requests >= 5)
    assert len(two.calls_of("Watch")) == 1, "a server that answers is kept"


async def test_progress_advances_a_quiet_watch_so_that_it_survives_a_compaction(start_server, client_of):
    one, two = await start_server(), await start_server()
    kv = client_of(one, two, timeouts=QUICK)
    async with kv.watch("quiet") as watch:
        for n in range(5):
            await kv.put("busy", str(n))
        asked = one.progress_requests
        await until(lambda: one.progress_requests >= asked + 2)  # one of them was answered
        assert watch.resume_revision == 7  # the five puts have the revisions 2 to 6
        await kv.compact(6)
        one.end_streams("Watch")
        await until(lambda: bool(two.creates))
        await kv.put("quiet", "x")
        assert await take(watch, 1) == [("put", b"quiet", b"x", 7)]


@pytest.mark.slow
@pytest.mark.parametrize("neighbour", ["busy", "short", "future", "none"])
async def test_a_quiet_range_advances_whatever_else_is_on_the_stream(server, client_of, neighbour):
    """Another watch on the stream is busy, short-lived, in the future or idle."""
    kv = client_of(server, timeouts=watch_stream.TIMEOUTS)
    start_revision = 1_000 if neighbour == "future" else 0
    async with kv.watch(prefix="quiet/") as quiet, kv.watch("busy", start_revision=start_revision) as busy:
        quiet._subscription.events_max = 1  # full, but it has missed nothing
        await kv.put("quiet/full")
        revisions = []
        for _ in range(10):
            revisions.append((await kv.put("other" if neighbour in ("short", "none") else "busy")).revision)
            if neighbour == "short":
                async with kv.watch("short"):
                    pass
            await asyncio.sleep(0.4)

        # The quiet watch survives this only if it has advanced.
        await kv.compact(revisions[4])
        server.end_streams("Watch")
        await kv.put("quiet/k")
        assert [event[1] for event in await take(quiet, 2)] == [b"quiet/full", b"quiet/k"]
        assert not busy._subscription.ended


@pytest.mark.slow
async def test_events_that_overtake_the_check_after_a_reconnection_end_no_watch(server, client_of):
    """The next server lags, so the client reads the store's revision. A put and a new watch overtake that read."""

    async def overtaken(key):
        found = await read(key)
        later.append(await kv.watch("later").__aenter__())
        await kv.put("k", "during")
        await settle()
        return found

    def lag(response):
        if type(response) is watch_pb2.WatchResponse and response.created:
            response.header.revision = 1
            server.edit = lambda response: None

    kv, later = client_of(server), []
    await kv.put("other")
    async with kv.watch("k") as watch:
        stream = kv._core.watches
        read, stream._read_key = stream._read_key, overtaken
        server.edit = lag
        server.end_streams("Watch")
        await until(lambda: later and stream._revision_check is None)
        await kv.put("k", "after")
        assert [value for _, _, value, _ in await take(watch, 2)] == [b"during", b"after"]
        assert not later[0]._subscription.ended


async def test_the_stream_closes_after_its_last_watch_has_failed(stage, client_of):
    kv = client_of(stage)
    for _ in range(3):
        revision = (await kv.put("k")).revision
    await kv.compact(revision)
    with pytest.raises(Compacted):
        async with kv.watch(prefix="k", start_revision=1) as watch:
            await take(watch, 1)
    await asyncio.sleep(2 * watch_stream.LINGER_S)
    assert not kv._core.watches._is_open


@pytest.mark.slow
@pytest.mark.parametrize("watched", [{"prefix": "quiet/"}, {"key": "quiet/k"}])
@pytest.mark.parametrize("last", ["compaction", "stop"])
async def test_a_quiet_watch_is_current_when_its_server_compacts_or_stops(client_of, watched, last):
    async with staged_cluster() as (first, second, _):
        kv, writer = client_of(second, first), client_of(first)
        async with kv.watch(**watched) as quiet:
            for _ in range(3):
                revision = (await writer.put("other")).revision
            if last == "compaction":
                await writer.compact(revision)
            await settle()
            await (second.crash() if last == "compaction" else second.server.stop())
            await settle()
            assert first.machine.revision == revision
            assert quiet.resume_revision == revision + 1
            await writer.put("quiet/k")
            assert await take(quiet, 1) == [("put", b"quiet/k", b"", revision + 1)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("meanwhile", "leave_out", "continues"),
    [
        ([], (), True),
        (["put"], (), False),
        (["put"], "put", True),
        (["delete"], "put", False),
        (["delete", "put"], "put", False),
    ],
)
async def test_a_watch_of_a_key_outlives_a_compaction_if_it_has_missed_nothing(
    start_server, client_of, meanwhile, leave_out, continues
):
    """``meanwhile`` lists the changes of the key while the client is disconnected."""
    one, two = await start_server(), await start_server()
    kv, writer = client_of(one), client_of(two)
    await kv.put("k")
    async with kv.watch("k", leave_out=leave_out) as watch:
        await one.stop()
        for change in meanwhile:
            await getattr(writer, change)("k")
        await writer.put("other")
        await writer.compact((await writer.put("other")).revision)
        await one.start()
        if continues:
            await asyncio.sleep(5)
            deleted = await writer.delete("k")
            assert await take(watch, 1) == [("delete", b"k", b"", deleted.revision)]
        else:
            with pytest.raises(Compacted):
                await take(watch, 1)


async def test_progress_does_not_move_a_watch_that_the_server_has_not_created_yet(server, client_of):
    kv = client_of(server)
    async with kv.watch("other") as other:
        await kv.put("k", "old")
        server.hold()
        late = kv.watch("k", start_revision=2)
        starting = asyncio.create_task(late.start())
        await until(lambda: len(server.creates) == 2)
        # The reply to a progress request that was sent before the new watch.
        progress = watch_pb2.WatchResponse(watch_id=-1, header={"revision": 2})
        server.calls_of("Watch")[0].send(progress.SerializeToString())
        await until(lambda: other.resume_revision == 3)
        server.release()
        await starting
        assert await take(late, 1) == [("put", b"k", b"old", 2)]


async def test_a_watch_raises_compacted_if_missed_events_were_compacted(start_server, client_of):
    one, two = await start_server(), await start_server()
    kv, writer = client_of(one, two), client_of(two)
    async with kv.watch("k") as watch:
        one.silent = True
        for n in range(5):
            await writer.put("k", str(n))
        await writer.compact(5)
        one.end_streams("Watch")
        with pytest.raises(Compacted, match="from revision 2 on") as caught:
            await take(watch, 1)
    assert (caught.value.compact_revision, caught.value.code) == (5, 11)
    async with kv.watch("k", start_revision=6) as again:
        assert await take(again, 1) == [("put", b"k", b"4", 6)]


async def test_a_cancelled_watch_is_created_again_a_limited_number_of_times(server, client_of, cluster):
    kv = client_of(server)

    def created(times):
        return len(server.creates) == times

    async with kv.watch("k") as watch:
        await kv.put("k", "1")
        cancel_all(cluster, "the client reads too slowly")
        await kv.put("k", "2")
        await until(lambda: len(server.creates) == 2)
        await kv.put("k", "3")
        assert [event[2] for event in await take(watch, 3)] == [b"1", b"2", b"3"]

        # Repeated cancellations without an event in between end the watch.
        for n in range(2, 8):
            await until(partial(created, n))
            cancel_all(cluster, "for a reason")
        with pytest.raises(InvalidArgument, match="for a reason"):
            await take(watch, 1)
    assert len(server.calls_of("Watch")) == 1


async def test_a_refused_watch_raises_the_matching_error(server, client_of):
    kv = client_of(server)
    for reason, error in {
        "mvcc: watcher range is empty": InvalidArgument,
        "paxos_rsm: too many watches at this server": ResourceExhausted,
    }.items():
        refusal = watch_pb2.WatchResponse(watch_id=-1, created=True, canceled=True, cancel_reason=reason)
        server.reply = lambda _, refusal=refusal: refusal
        with pytest.raises(error, match=reason):
            await kv.watch("k").start()
    server.reply = lambda _: None
    async with kv.watch("k"):
        pass


async def test_a_slow_consumer_pauses_its_own_watch_only(server, client_of):
    kv = client_of(server)
    async with kv.watch(prefix="") as slow, kv.watch(prefix="") as quick:
        slow._subscription.events_max = 10
        for n in range(30):
            await kv.put("k", str(n))
        assert [event[3] for event in await take(quick, 30)] == list(range(2, 32))
        await until(lambda: bool(server.cancels))
        assert len(slow._subscription._buffer) < 30
        assert [event[3] for event in await take(slow, 30)] == list(range(2, 32))
    assert len(server.calls_of("Watch")) == 1


async def test_a_watch_skips_servers_of_another_cluster_and_fails_if_there_are_no_others(
    start_server, client_of, cluster, start_cluster
):
    foreign = await start_server(await start_cluster())
    one = await start_server()
    kv = client_of(foreign, one)
    # the first ID that a client sees becomes its cluster
    assert kv._core.session.cluster.refusal(cluster.config.cluster_id) == ""
    async with kv.watch("k") as watch:
        await client_of(one).put("k", "v")
        assert await take(watch, 1) == [("put", b"k", b"v", 2)]

    lost = client_of(foreign)
    lost._core.session.cluster.refusal(cluster.config.cluster_id)
    with pytest.raises(InvalidArgument, match="it is of cluster"):
        async with lost.watch("k"):
            pass


async def test_a_watch_without_a_server_raises_unavailable(server, client_of):
    kv = client_of(server)
    await server.stop()
    with pytest.raises(Unavailable, match=r"not created within 0\.3 s"):
        await kv.watch("k", timeout_s=0.3).start()
    with pytest.raises(Unavailable):
        await kv.watch("k", timeout_s=0.3).next()
