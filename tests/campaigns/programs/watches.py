"""Watchers and servers that are killed, frozen or cut off. Each watcher gets every event once and in order."""

import asyncio
import itertools
import random
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field, replace
from typing import NamedTuple
from unittest.mock import patch

from paxos_rsm import Op
from paxos_rsm.client.watches.watch import AsyncWatch, Leave
from paxos_rsm.errors import InvalidArgument
from paxos_rsm.server.etcd.watch import watch_service
from paxos_rsm.server.etcd.watch.watch_hub import WatchHub
from tests.campaigns.programs.store import client_from, draw_tuning, until

PREFIX = "watched/"
PROGRESS_MS = 200
WRITERS = 2
COMPACT_S = 2.0
KEYS = 20
WRITE_PAUSE_S = 0.04


class Happened(NamedTuple):
    """One event, as writers, the store's history and watchers record it."""

    revision: int
    kind: str
    key: bytes
    value: bytes
    previous: bytes | None = None
    """The previous value. None if there was none, or if it was not requested."""


class Shape(NamedTuple):
    """The options of a watch: keys from ``first`` to ``end``, kinds of events, and the first revision."""

    first: int = 0
    end: int = KEYS
    leave_out: Leave | None = None
    previous: bool = False
    from_the_beginning: bool = True

    def expects(self, event: Happened) -> bool:
        """Whether the watch must get this event."""
        number = int(event.key.removeprefix(PREFIX.encode()))
        return self.first <= number < self.end and event.kind != self.leave_out


SHAPES = (
    Shape(),
    Shape(7, 8),
    Shape(5, 15, previous=True, from_the_beginning=False),
    Shape(leave_out="delete", from_the_beginning=False),
    Shape(leave_out="put", previous=True),
)


def key_of(number):
    return f"{PREFIX}{number:02}"


class Writer:
    """Writes unique values, deletes keys, and uses transactions. Records all results."""

    def __init__(self, number):
        self.stopping = False
        self.acknowledged = []
        self._random = random.Random(number)
        self._values = (b"%d wrote %d" % (number, count) for count in itertools.count())

    async def work(self, client):
        while not self.stopping:
            share = self._random.random()
            one, two, three = (key_of(each) for each in self._random.sample(range(KEYS), 3))
            value = next(self._values)
            if share < 0.7:
                done, written = await client.put(one, value), {one: value}
            elif share < 0.85:
                done = await client.delete(one)
                written = {one: None} if done else {}
            else:
                last = next(self._values)
                done = await client.txn([], [Op.put(one, value), Op.delete(two), Op.put(three, last)])
                written = {one: value, two: None, three: last}
                if not done.responses[1]:
                    del written[two]  # there was nothing to delete
            self.acknowledged += [
                Happened(done.revision, "delete" if value is None else "put", key.encode(), value or b"")
                for key, value in written.items()
            ]
            await asyncio.sleep(WRITE_PAUSE_S)


async def close_the_book(client):
    """Writes every key a last time and then deletes all, so that every watcher gets a last event."""
    keys = [key_of(number) for number in range(KEYS)]
    put = await client.txn([], [Op.put(key, b"the end") for key in keys])
    deleted = await client.delete(prefix=PREFIX)
    assert deleted == KEYS
    return [
        *(Happened(put.revision, "put", key.encode(), b"the end") for key in keys),
        *(Happened(deleted.revision, "delete", key.encode(), b"") for key in keys),
    ]


@dataclass
class Notebook:
    """The events that a watcher has received. It survives the watcher's process."""

    shape: Shape
    start_revision: int
    watch: AsyncWatch | None = None
    seen: list[Happened] = field(default_factory=list)
    progress: list[tuple[int, int]] = field(default_factory=list)
    """Reported progress: a revision, and the number of events received by then."""

    @property
    def resume_revision(self):
        """The revision at which the next process continues, or 0 at the beginning."""
        return self.watch.resume_revision if self.watch else self.start_revision

    async def look(self):
        """Records events until its process is killed."""
        async for event in self.watch:
            if event.kind == "progress":
                self.progress.append((event.revision, len(self.seen)))
            else:
                previous = event.prev_kv.value if self.shape.previous and event.prev_kv else None
                self.seen.append(Happened(event.revision, event.kind, event.key, event.value, previous))

    def check_progress(self):
        """Checks that no event came after progress beyond its revision."""
        for revision, count in self.progress:
            assert count == sum(event.revision <= revision for event in self.seen), (
                f"{self.shape}: an event up to revision {revision} came after progress was reported for it"
            )


def check_seen(watcher, history):
    """Compares the received events with the store's history: each once, in order, and no others."""
    shape = watcher.shape
    expected = [
        event if shape.previous else event._replace(previous=None)
        for event in history
        if event.revision >= watcher.start_revision and shape.expects(event)
    ]
    wrong = next(
        (n for n, (seen, due) in enumerate(zip(watcher.seen, expected, strict=False)) if seen != due),
        min(len(watcher.seen), len(expected)),
    )
    assert watcher.seen == expected, (
        f"{shape} from revision {watcher.start_revision}: {len(watcher.seen)} events seen, {len(expected)} expected; "
        f"the first that differs is number {wrong}:\nseen     {watcher.seen[wrong : wrong + 3]}\n"
        f"expected {expected[wrong : wrong + 3]}"
    )


async def look(cluster, number, notebook):
    """A process that watches. It continues where the previous one was killed."""
    shape = notebook.shape
    async with client_from(cluster, number) as kv:
        resume_revision = notebook.resume_revision
        watch = kv.watch(
            key_of(shape.first),
            key_of(shape.end),
            start_revision=resume_revision,
            prev_kv=shape.previous,
            leave_out=shape.leave_out or (),
            progress=True,
            timeout_s=kv.timeout_s,
        )
        await watch.start()
        notebook.watch = watch
        notebook.start_revision = notebook.start_revision or watch.resume_revision
        # Events of an incomplete revision are sent again.
        notebook.seen = [event for event in notebook.seen if event.revision < resume_revision]
        await notebook.look()


async def compact(kv, notebooks):
    """Compacts revisions that every watcher has received."""
    while True:
        await asyncio.sleep(COMPACT_S)
        seen = min(notebook.resume_revision for notebook in notebooks) - 1
        with suppress(InvalidArgument):  # there is nothing new
            await kv.compact(seen)


def with_previous(events):
    """Returns the events in the order of the store, each with the previous value."""
    state = {}
    history = []
    # Sorting keeps the order within a transaction.
    for event in sorted(events, key=lambda event: event.revision):
        history.append(event._replace(previous=state.pop(event.key, None)))
        if event.kind == "put":
            state[event.key] = event.value
    return history


async def watches(world, work_s):
    """Each watcher is a separate process. Half of them start later."""
    tuning = replace(draw_tuning(world), watch_progress_notify_ms=PROGRESS_MS)
    cluster = await world.cluster(3, tuning=tuning)
    async with AsyncExitStack() as stack:
        # So few watches that faults also come between two slices of a revision.
        stack.enter_context(patch.object(WatchHub, "slice_deliveries", world.random.choice((1, 3, 1_000))))
        stack.enter_context(patch.object(watch_service, "STREAMS_AT_ONCE", world.random.choice((1, 50))))
        clients = [await stack.enter_async_context(client_from(cluster, n)) for n in range(WRITERS)]
        first_revision = (await clients[0].get("now")).revision + 1
        writers = [Writer(world.random.getrandbits(32)) for _ in clients]
        work = [asyncio.create_task(w.work(client)) for w, client in zip(writers, clients, strict=True)]
        notebooks = []
        for number, shape in enumerate(SHAPES * 2):
            notebook = Notebook(shape, first_revision if shape.from_the_beginning else 0)
            notebooks.append(notebook)
            world.process(look, cluster, number, notebook)
            await world.sleep(work_s / 2 / len(SHAPES) if number >= len(SHAPES) else 0)
        compacting = asyncio.create_task(compact(clients[0], notebooks))
        await world.sleep(work_s / 2)
        await world.heal()
        for writer in writers:
            writer.stopping = True
        await asyncio.gather(*work)
        acknowledged = [event for writer in writers for event in writer.acknowledged]
        acknowledged += await close_the_book(clients[0])
        last = acknowledged[-1].revision
        await until(world, lambda: all(notebook.resume_revision > last for notebook in notebooks))
        assert not compacting.done(), compacting
        compacting.cancel()
    history = with_previous(acknowledged)
    for notebook in notebooks:
        check_seen(notebook, history)
        notebook.check_progress()
    assert any(notebook.progress for notebook in notebooks)
