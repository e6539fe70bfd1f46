"""Random writes, compactions, watches and full gates, compared with a simple model.

A watch gets every revision of its keys once and in order, from its start on. At the end it is either up to date, or
was told that the next revision is compacted.
"""

import asyncio
import random
from dataclasses import dataclass, field

import pytest

from paxos_rsm.server.etcd.watch.watch_hub import HubWatch, KeyEvent, WatchGate, WatchHub
from paxos_rsm.store.machine.records import Record
from paxos_rsm.store.machine.types import Compact, DeleteRange, Put, Txn
from tests.support.forms import short_or_long
from tests.unit.server.etcd.watch.watched_store import Store, settled

KEYS = [b"a", b"ab", b"b", b"ba"]
RANGES = [(key, b"") for key in KEYS] + [
    (b"a", b"b"),
    (b"b", b"c"),
    (b"\0", b"\0"),
    (b"ab", b"ba"),
    (b"ab", b"\0"),
]
GATES = 2


@dataclass(eq=False)
class Model:
    """A watch, and the events that it was given."""

    key: bytes
    range_end: bytes
    start: int
    puts: bool
    deletes: bool
    given: list[tuple[int, list[KeyEvent]]] = field(default_factory=list)
    compact_revision: int | None = None
    watch: HubWatch | None = None
    cancelled: bool = False
    progress: int = 0
    """Revision up to which it was said to have everything."""

    def events(self, watch, revision, events):
        assert revision > self.progress
        assert watch is self.watch
        assert not self.cancelled
        assert self.compact_revision is None
        assert not watch.gate.full
        self.given.append((revision, list(events)))

    def ended(self, watch, compact_revision, resume_revision, reason):
        assert watch is self.watch
        assert not self.cancelled
        assert (resume_revision, "compacted" in reason) == (0, True)
        assert compact_revision <= watch._hub._machine.compacted_revision + 1
        self.compact_revision = compact_revision

    @property
    def is_live(self):
        """Whether it is up to date and its gate is open."""
        watch = self.watch
        return watch.active and watch.is_caught_up and not watch.gate.full

    def concerns(self, record):
        key, version = record[0], record[3]
        within = key == self.key if not self.range_end else self.key <= key
        if self.range_end not in (b"", b"\0"):
            within = within and key < self.range_end
        return within and (self.puts if version else self.deletes)


@dataclass
class World:
    """The store, the hub, and everything that was ever written."""

    store: Store
    hub: WatchHub
    gates: list[WatchGate]
    history: list[Record] = field(default_factory=list)
    models: list[Model] = field(default_factory=list)

    def turn(self, commands):
        machine = self.store.kv
        live = [each for each in self.models if each.is_live]
        for command in commands:
            before = machine.revision
            machine.execute(command)
            if machine.revision > before:
                self.history += machine.changes(before + 1, 1)
        self.store.notify()
        # A turn that writes and compacts must not end a watch that is up to date.
        assert all(each.compact_revision is None for each in live)

    def watch(self, draw):
        key, range_end = draw.choice(RANGES)
        now = self.store.kv.revision
        start = draw.randint(0, now + 3)
        model = Model(key, range_end, start or now + 1, draw.random() < 0.8, draw.random() < 0.8)
        gate = draw.choice(self.gates)
        model.watch = self.hub.watch(model, key, range_end, start, model.puts, model.deletes, True, gate=gate)
        self.models.append(model)

    def report_progress(self):
        """Reports progress to all watches that are up to date, as the Watch service does."""
        if self.hub.is_behind:
            return
        for model in self.models:
            if model.is_live and not model.watch.starts_later:
                model.progress = self.hub.seen_revision
                assert all(revision <= model.progress for revision, _ in model.given)

    def check(self, model):
        """Compares the events of a watch with the model, after the hub has finished."""
        wanted = {}
        for record in self.history:
            if record[2] >= model.start and model.concerns(record):
                wanted.setdefault(record[2], []).append(record)
        whole = list(wanted.items())
        given = [(revision, [event.record for event in events]) for revision, events in model.given]
        assert given == whole[: len(given)], "events are missing, repeated or out of order"
        for _, events in model.given:
            for event in events:
                older = [r for r in self.history if r[0] == event.record[0] and r[2] < event.record[2]]
                replaced = older[-1] if older and older[-1][3] else None
                assert event.previous in (replaced, None)
        missing = whole[len(given) :]
        told = model.compact_revision
        if told is not None:
            assert not missing or missing[0][0] < told or model.start < told
        elif not model.cancelled:
            assert not missing
            assert model.watch.is_caught_up


def command(draw, revision):
    """Returns a random put, deletion, transaction or compaction."""
    kind = draw.randrange(10)
    if kind < 6:
        return Put(draw.choice(KEYS), draw.choice([b"1", b"2"]))
    if kind < 7:
        return DeleteRange(draw.choice(KEYS))
    if kind < 8:
        return DeleteRange(b"\0", b"\0")
    if kind < 9:
        return Txn(success=(Put(b"a", b"3"), Put(b"ba", b"4"), DeleteRange(b"ab")), failure=())
    return Compact(draw.randint(1, revision + 2))


@pytest.mark.slow
@pytest.mark.parametrize("block", range(short_or_long(1, 4)))
async def test_every_watch_gets_the_events_that_the_model_predicts(block):
    for seed in range(block * 40, block * 40 + 40):
        try:
            await one_run(random.Random(seed))
        except BaseException as error:
            error.add_note(f"with seed {seed}")
            raise


async def one_run(draw):
    """Plays 60 random steps, then opens all gates and lets the hub finish."""
    store = Store()
    hub = store.hub(slice_records=draw.randint(1, 5), slice_deliveries=draw.randint(1, 5))
    world = World(store, hub, [WatchGate() for _ in range(GATES)])
    for _ in range(60):
        act(draw, world)
        world.report_progress()
        if draw.random() < 0.5:
            await asyncio.sleep(0)
    for gate in world.gates:
        hub.open(gate)
    await settled(hub)
    for model in world.models:
        world.check(model)
    assert len(hub) == sum(each.compact_revision is None and not each.cancelled for each in world.models)


def act(draw, world):
    """Plays one random step."""
    kind = draw.randrange(16)
    gate = draw.choice(world.gates)
    if kind < 7:
        world.turn([command(draw, world.store.kv.revision) for _ in range(draw.randint(1, 6))])
    elif kind < 11:
        world.watch(draw)
    elif kind < 13:
        gate.full = True
    elif kind < 14:
        world.hub.open(gate)
    elif kind < 15:
        world.store.installing(True)
        world.store.installing(False)
    elif world.models:
        model = draw.choice(world.models)
        model.cancelled = model.compact_revision is None
        model.watch.cancel()
