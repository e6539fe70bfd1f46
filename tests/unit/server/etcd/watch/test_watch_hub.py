"""Watches over a real key-value machine: transcripts of the writes and of the events that each watch gets."""

import asyncio

import pytest

from paxos_rsm.server.etcd.watch.watch_hub import WatchGate
from paxos_rsm.store.machine.types import Compact, DeleteRange, Put, Txn
from tests.unit.server.etcd.watch.watched_store import Store, settled

COMPACTED = "etcdserver: mvcc: required revision has been compacted"


class Watcher:
    """A sink that writes a transcript: ``2: put a=1``, ``5: del a``, ``ended compact=4``."""

    def __init__(self):
        self.lines = []
        self.tuples = []
        self.on_events = lambda watch: None

    def events(self, watch, revision, events):
        assert all(event.record[2] == revision for event in events)
        self.tuples.append(events)
        self.lines.append(f"{revision}: " + ", ".join(map(_line, events)))
        self.on_events(watch)

    def ended(self, watch, compact_revision, resume_revision, reason):
        self.lines.append(f"ended compact={compact_revision} resume={resume_revision} {reason}")


def _line(event):
    key, _, _, version, value, _ = event.record
    line = f"put {key.decode()}={value.decode()}" if version else f"del {key.decode()}"
    return line if event.previous is None else f"{line} was {event.previous[4].decode()}"


@pytest.fixture
async def store():
    """An empty store at revision 1, so the first write has revision 2."""
    return Store()


# ---- the past ------------------------------------------------------------------------------------------------


async def test_catching_up_runs_in_slices_and_does_not_delay_live_watches(store):
    hub, late, live = store.hub(slice_records=10), Watcher(), Watcher()
    for number in range(1_000):
        store.put(b"k", b"%d" % number)
    hub.watch(late, b"k", start_revision=1)
    hub.watch(live, b"now")
    turns = 0
    while hub._step_due:
        before = len(late.lines)
        await asyncio.sleep(0)
        turns += 1
        assert len(late.lines) - before <= 20
        store.put(b"now", b"")
        assert len(live.lines) == turns, "new events do not wait for the watches that are behind"
    assert len(late.lines) == 1_000
    assert turns >= 50


async def test_late_watches_share_passes_over_the_history(store, monkeypatch):
    hub = store.hub(slice_records=10)
    for number in range(500):
        store.put(b"%d" % (number % 10))
    records_read = 0
    changes = store.kv.changes

    def counted(first_revision, records_max):
        nonlocal records_read
        found = changes(first_revision, records_max)
        records_read += len(found)
        return found

    monkeypatch.setattr(store.kv, "changes", counted)
    watchers = []
    for number in range(400):
        watchers.append(Watcher())
        hub.watch(watchers[-1], b"%d" % (number % 10), start_revision=1)
        await asyncio.sleep(0)
    await settled(hub)
    assert {len(each.lines) for each in watchers} == {50}
    assert records_read < 400 * 500 / 4  # a pass for each watch would read 400 * 500 records


async def test_changes_are_not_read_while_there_are_no_watches(store, monkeypatch):
    hub, watcher = store.hub(), Watcher()

    def never(*_):
        raise AssertionError("there are no watches")

    with monkeypatch.context() as patched:
        patched.setattr(store.kv, "changes", never)
        for _ in range(10):
            store.put(b"k")
    hub.watch(watcher, b"k").cancel()
    with monkeypatch.context() as patched:
        patched.setattr(store.kv, "changes", never)
        store.put(b"k")
    hub.watch(watcher, b"k")
    store.put(b"k")
    assert watcher.lines == ["13: put k="]  # the twelfth write
    assert len(hub) == 1


async def test_a_turn_with_many_events_is_delivered_in_slices(store):
    hub, watcher = store.hub(slice_records=5), Watcher()
    hub.watch(watcher, b"k")
    store.turn(*(Put(b"k", b"%d" % number) for number in range(12)))
    assert len(watcher.lines) == 5
    assert hub.seen_revision == 6
    newer = Watcher()
    hub.watch(newer, b"k")  # from the next revision, 14, though the hub has not processed all earlier ones
    store.put(b"k", b"12")
    await settled(hub)
    assert watcher.lines == [f"{number + 2}: put k={number}" for number in range(13)]
    assert newer.lines == ["14: put k=12"]


async def test_a_large_revision_is_processed_in_slices_and_delivered_whole(store):
    """The deletion of a million keys must not block the server, and new watches must not miss events."""
    hub, all_keys, one_key, late = store.hub(slice_records=5), Watcher(), Watcher(), Watcher()
    for number in range(50):
        store.put(b"k%02d" % number)
    hub.watch(all_keys, b"k", b"l")
    hub.watch(one_key, b"k33")
    deleted = store.delete(b"k", b"l")
    store.put(b"k33", b"new")
    expected = f"{deleted}: " + ", ".join(f"del k{number:02}" for number in range(50))
    assert all_keys.lines == []
    assert hub.seen_revision == deleted - 1
    hub.watch(late, b"k", b"l", start_revision=deleted)
    turns = 0
    while hub._step_due:
        await asyncio.sleep(0)
        turns += 1
    assert turns >= 10
    for watcher in all_keys, late:
        assert watcher.lines == [expected, f"{deleted + 1}: put k33=new"]
    assert one_key.lines == [f"{deleted}: del k33", f"{deleted + 1}: put k33=new"]


def delivered(watchers):
    """Returns the total number of transcript lines of these watchers."""
    return sum(len(each.lines) for each in watchers)


async def test_a_write_for_many_watches_is_delivered_in_slices_to_all_of_them(store):
    """Between its slices the server does other work, and watches come and go."""
    hub, watchers = store.hub(slice_deliveries=10), [Watcher() for _ in range(100)]
    watches = [hub.watch(each, b"k") for each in watchers]
    store.put(b"k", b"1")
    store.put(b"k", b"2")
    assert delivered(watchers) == 10, "further turns of the replica do not deliver more of it"

    # In the middle of the delivery, two watches begin and two are cancelled.
    new, late = Watcher(), Watcher()
    hub.watch(new, b"k")
    hub.watch(late, b"k", start_revision=2)
    watches[5].cancel()
    watches[50].cancel()
    present = []
    hub.when_present(lambda: present.append((hub.seen_revision, delivered(watchers))))
    while hub._step_due:
        before = delivered(watchers)
        await asyncio.sleep(0)
        assert delivered(watchers) - before <= 10
    store.put(b"k", b"3")
    await settled(hub)
    wanted = ["2: put k=1", "3: put k=2", "4: put k=3"]
    for number, watcher in enumerate(watchers):
        assert watcher.lines == {5: wanted[:1], 50: []}.get(number, wanted)
    assert (new.lines, late.lines) == (wanted[2:], wanted)
    assert present == [(3, 2 * 98 + 1)], "progress is known when everybody has both revisions"


@pytest.mark.parametrize("between", ["compaction", "snapshot", "full gate"])
async def test_whatever_happens_between_two_slices_each_watch_gets_the_write_once(store, between):
    hub, watchers, gate = store.hub(slice_deliveries=10), [Watcher() for _ in range(35)], WatchGate()
    store.put(b"k", b"1")
    for watcher in watchers:
        hub.watch(watcher, b"k", with_previous=True, gate=gate)
    store.put(b"k", b"2")
    assert delivered(watchers) == 10
    if between == "compaction":
        store.turn(Compact(3))
    elif between == "snapshot":
        state = store.kv.snapshot()
        store.installing(True)
        await asyncio.sleep(0)
        store.kv.restore(state)
        store.installing(False)
    else:
        gate.full = True
        await settled(hub)
        assert delivered(watchers) == 10
        hub.open(gate)
    store.put(b"k", b"3")
    await settled(hub)
    assert [each.lines for each in watchers] == [["3: put k=2 was 1", "4: put k=3 was 2"]] * 35


async def test_a_large_revision_after_the_start_of_a_watch_comes_once(store):
    """An empty store has revision 1, at which nothing was written."""
    hub, watcher = store.hub(slice_records=1), Watcher()
    store.turn(Txn((), (Put(b"a"), Put(b"b"))))
    hub.watch(watcher, b"a", b"c", start_revision=1)
    await settled(hub)
    assert watcher.lines == ["2: put a=, put b="]


# ---- cancelled -----------------------------------------------------------------------------------------------


async def test_a_cancelled_watch_gets_no_more_events(store):
    hub, live, late, twice = store.hub(), Watcher(), Watcher(), Watcher()
    store.put(b"k", b"1")
    for watch in (hub.watch(live, b"k"), hub.watch(late, b"k", start_revision=1)):
        watch.cancel()
        watch.cancel()

    def cancel_both(_):  # one watch cancels the other while the hub delivers events
        for each in both:
            each.cancel()

    twice.on_events = live.on_events = cancel_both
    both = [hub.watch(twice, b"k"), hub.watch(live, b"k")]
    store.put(b"k", b"2")
    store.put(b"k", b"3")
    await settled(hub)
    assert (live.lines, late.lines, twice.lines) == ([], [], ["3: put k=2"])
    assert len(hub) == 0
    assert not hub._head.index


async def test_an_event_callback_may_create_a_watch(store):
    hub, outer, inner = store.hub(), Watcher(), Watcher()

    def watch_more(watch):
        watch.cancel()
        hub.watch(inner, b"k", start_revision=2)

    outer.on_events = watch_more
    hub.watch(outer, b"k")
    store.put(b"k", b"1")
    await settled(hub)
    store.put(b"k", b"2")
    assert (outer.lines, inner.lines) == (["2: put k=1"], ["2: put k=1", "3: put k=2"])


async def test_a_sink_that_raises_ends_only_its_own_watch(store):
    hub, bad, good = store.hub(), Watcher(), Watcher()

    def fail(_):
        raise RuntimeError("a bug")

    bad.on_events = fail
    hub.watch(bad, b"k")
    hub.watch(good, b"k")
    store.put(b"k", b"1")
    store.put(b"k", b"2")
    assert bad.lines == [
        "2: put k=1",
        "ended compact=0 resume=2 internal server error; see the server log",
    ]
    assert good.lines == ["2: put k=1", "3: put k=2"]


async def test_a_bug_in_the_hub_ends_the_watches_but_not_the_replica(store, monkeypatch):
    hub, watcher, later = store.hub(), Watcher(), Watcher()
    hub.watch(watcher, b"k")
    with monkeypatch.context() as patched:
        patched.setattr(store.kv, "changes", lambda *_: 1 // 0)
        store.put(b"k", b"1")
    assert watcher.lines == ["ended compact=0 resume=2 internal server error; see the server log"]
    hub.watch(later, b"k")
    store.put(b"k", b"2")
    assert later.lines == ["3: put k=2"]


# ---- compaction ----------------------------------------------------------------------------------------------


async def test_a_watch_from_the_compacted_revision_gets_its_deletion(store):
    hub, watcher = store.hub(), Watcher()
    store.put(b"k", b"2")
    store.turn(DeleteRange(b"k"), Compact(3))
    hub.watch(watcher, b"k", start_revision=3)
    await settled(hub)
    assert watcher.lines == ["3: del k"]


@pytest.mark.parametrize(("start", "compact_revision"), [(2, 3), (3, 4)])
async def test_after_a_restart_no_watch_gets_half_of_the_compacted_revision(store, start, compact_revision):
    store.put(b"waiting", b"1")
    store.turn(Txn((), (DeleteRange(b"waiting"), Put(b"running", b"1")), ()))
    store.turn(Compact(3))  # before the hub exists
    hub, watcher = store.hub(), Watcher()
    hub.watch(watcher, b"a", b"z", start_revision=start)
    await settled(hub)
    assert watcher.lines == [f"ended compact={compact_revision} resume=0 {COMPACTED}"]


async def test_where_the_compacted_revision_was_not_kept_the_next_one_is_named(store):
    """A client that restarts its watch at the given revision must not be refused again."""
    store.put(b"k", b"2")
    store.turn(DeleteRange(b"k"))
    store.turn(Compact(3))  # before the hub exists; the deletion is compacted, too
    hub, watcher, again = store.hub(), Watcher(), Watcher()
    hub.watch(watcher, b"k", start_revision=3)
    hub.watch(again, b"k", start_revision=4)
    await settled(hub)
    store.put(b"k", b"4")
    assert watcher.lines == [f"ended compact=4 resume=0 {COMPACTED}"]
    assert again.lines == ["4: put k=4"]


async def test_an_empty_store_can_be_compacted_and_watched_from_its_start(store):
    hub, watcher = store.hub(), Watcher()
    store.turn(Compact(1))
    store.put(b"k", b"2")
    hub.watch(watcher, b"k", start_revision=1)
    await settled(hub)
    assert watcher.lines == ["2: put k=2"]


# ---- gates ---------------------------------------------------------------------------------------------------


async def test_a_watch_without_matching_events_does_not_wait_at_a_full_gate(store):
    hub, watcher, gate = store.hub(), Watcher(), WatchGate()
    gate.full = True
    watch = hub.watch(watcher, b"k", deletes=False, gate=gate)
    store.put(b"x")
    store.delete(b"k")
    assert watch.is_caught_up
    assert not gate.waiting


# ---- a new state ---------------------------------------------------------------------------------------------


async def test_after_a_snapshot_install_watches_continue_or_end_as_compacted(store):
    hub, early, late = store.hub(), Watcher(), Watcher()
    gate = WatchGate()
    store.put(b"k", b"2")
    hub.watch(early, b"k", gate=gate)
    gate.full = True
    store.put(b"k", b"3")  # the gate of `early` is full
    hub.watch(late, b"k")

    # Install a state at revision 8 that is compacted at 3. No events are delivered meanwhile.
    newer = Store()
    for value in range(2, 9):
        newer.put(b"k", b"%d" % value)
    newer.turn(Compact(3))
    store.installing(True)
    store.kv.restore(newer.kv.snapshot())
    hub.open(gate)
    newest = Watcher()
    hub.watch(newest, b"k")
    await settled(hub)
    assert late.lines == newest.lines == []

    # `early` still needs revision 3, so it ends. The others continue.
    store.installing(False)
    await settled(hub)
    store.put(b"k", b"9")
    assert early.lines == [f"ended compact=4 resume=0 {COMPACTED}"]
    assert late.lines == [f"{value}: put k={value}" for value in range(4, 10)]
    assert newest.lines == ["9: put k=9"]
