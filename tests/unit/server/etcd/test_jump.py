"""What clients see of a store that has jumped over lost revisions."""

import asyncio

import pytest

from paxos_rsm import Compacted
from paxos_rsm.store.machine.types import Compact, Put
from tests.stage import settle, staged, staged_cluster
from tests.unit.server.etcd.watch.watched_store import Store, settled

NOW_MS = 1_800_000_000_000
NOW = NOW_MS * 1000


class Sink:
    def __init__(self):
        self.seen = []

    def events(self, watch, revision, events):
        self.seen.append(revision)

    def ended(self, watch, compact_revision, resume_revision, reason):
        self.seen.append(("compacted", compact_revision))


@pytest.mark.parametrize("when", ["before the jump", "before a snapshot", "after the jump"])
@pytest.mark.parametrize(
    ("start", "expected"),
    [
        (2, [2, NOW + 1]),
        (3, [NOW + 1]),
        (4, [("compacted", NOW)]),
        (NOW - 1, [("compacted", NOW)]),
        (NOW, [NOW + 1]),
        (NOW + 1, [NOW + 1]),
    ],
)
async def test_a_watch_crosses_a_gap_unless_it_has_seen_a_revision_in_it(when, start, expected):
    store, sink = Store(), Sink()
    store.put(b"k")
    hub = store.hub()
    if when != "after the jump":
        hub.watch(sink, b"k", start_revision=start)
        await settled(hub)
    if when == "before a snapshot":
        leader = Store()
        leader.put(b"k")
        leader.kv.jump(NOW_MS)
        store.installing(True)
        store.kv.restore(leader.kv.snapshot())
        store.installing(False)
    else:
        store.kv.jump(NOW_MS)
    store.put(b"k")
    if when == "after the jump":
        hub.watch(sink, b"k", start_revision=start)
    await settled(hub)
    assert sink.seen == expected


async def test_a_linearizable_read_waits_for_the_jump_which_the_next_session_causes(stage):
    stage.machine.bump_revision(None)
    reading = asyncio.ensure_future(stage.call("KV/Range key: 'k'"))
    await settle()
    assert not reading.done()
    async with stage.client() as kv:
        written = await kv.put("k")
    assert written.revision - 1 == (await reading).header.revision > 10**15


@pytest.mark.slow
@pytest.mark.parametrize("size", [2, 3])
async def test_one_fast_clock_does_not_move_the_jump_of_a_restored_store(simulated_loop, size):
    async with staged_cluster(size) as stages:
        right_s = stages[0].host.wall(simulated_loop.now)
        stages[0].host.wall_offset_s += 3 * 365 * 86_400
        for each in stages:
            each.loop.directory.change_identity(restored_from="a backup")
        await asyncio.sleep(2)  # for heartbeats
        for each in stages:
            each.machine.bump_revision(None)
        async with stages[0].client() as kv:
            assert (await kv.put("k")).revision / 1e6 == pytest.approx(right_s, abs=60)


@pytest.mark.parametrize("is_compacted", [False, True])
@pytest.mark.parametrize("earlier_jumps", [0, 1])
async def test_a_watch_of_one_key_does_not_skip_the_lost_revisions(stage, earlier_jumps, is_compacted):
    machine = stage.machine
    if earlier_jumps:
        machine.jump(NOW_MS - 500)
    saved = machine.execute(Put(b"k", b"saved")).revision
    machine.jump(NOW_MS)
    machine.execute(Put(b"other", b""))
    if is_compacted:
        machine.execute(Compact(machine.revision))
    async with stage.client() as kv:
        with pytest.raises(Compacted):
            async with kv.watch("k", start_revision=saved + 2) as watch:
                await watch.next(5)
        async with kv.watch("k", start_revision=saved + 1) as watch:
            await settle()
            written = await kv.put("k")
            assert (await watch.next(5)).revision == written.revision


@pytest.mark.slow
async def test_a_retention_by_count_does_not_count_the_skipped_revisions(simulated_loop):
    async with staged(auto_compaction_mode="revision", auto_compaction_retention="3") as stage:
        for _ in range(5):
            stage.put(b"k")
        stage.machine.jump(NOW_MS)
        stage.put(b"k")
        await asyncio.sleep(301)
        assert stage.machine.compacted_revision == 4
