"""Delivers the events of watches from the state that this server has applied.

::

    replica: a turn has applied something
        |
        v
    machine.changes(from the cursor on) --> index: which watches? --> sink.events(watch, revision, events)

**Cohorts.** Watches at the same revision form a cohort: an index of their ranges and a *cursor*, the next revision to
read. One pass over the store's history serves the whole cohort. The *head* is the cohort that has read everything; each
turn of the replica advances it at once. Watches that start in the past wait as *arrivals* until they become a cohort.
It reads the history in slices, in turn with other cohorts, and joins the head when it has caught up. Each watch ignores
revisions before its own next one, so no event is lost or repeated.

**Slices.** Records, deliveries and their bytes in one iteration of the event loop are limited. A large revision takes
several turns: first its records are assigned to their watches, then the watches get them, some in each turn. Each watch
gets all of its events at once. Meanwhile some watches are ahead of the cursor of their cohort. So progress is reported
only when the head has read everything (``is_behind``).

**Gates.** The watches of one stream share a :class:`WatchGate`. While it is full, a watch with new events leaves
its cohort and keeps only its next revision. When the gate opens, it reads the store's history from there. So a slow
reader costs no memory and does not delay other watches.

**Compaction** deletes the history up to a revision. The head first reads everything up to there. The records of the
compacted revision itself are kept, because etcd tells clients to start at that revision. Watches that need older
revisions end. A snapshot lacks the deletions of that revision, so after one was loaded, watches that need it end, too.

**A gap** has the revisions that a restore or a rescue has lost. A watch crosses it, unless it continues from one.
Then its client has seen changes that this cluster lacks, so the watch ends as if they were compacted.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, NamedTuple, Protocol, TypeAlias

from paxos_rsm.calls.methods import BUG
from paxos_rsm.server.etcd.watch.watch_index import Group, WatchIndex
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.records import KEY, MOD, VALUE, VERSION, Record
from paxos_rsm.store.machine.types import COMPACTED

log = logging.getLogger(__name__)

COHORTS_MAX = 16
"""Maximum number of cohorts that are far behind. Later watches wait and then form one cohort."""
DELIVERY_BYTES = 1024
"""Bytes of values that count as one delivery."""


class KeyEvent(NamedTuple):
    record: Record
    """Record of the store. A deletion has version 0."""
    previous: Record | None
    """The version before. None if there was none, if it is compacted, or if the watch does not want it."""


class RevisionEvents(tuple[KeyEvent, ...]):
    """The events of one revision. All watches with the same range and options get the same object."""

    encoded: Any = None
    """The encoded events, which the first receiver caches here for the others."""


class WatchSink(Protocol):
    """Receives the events of a watch. Its methods must not block or raise, but may create and cancel watches."""

    def events(self, watch: "HubWatch", revision: int, events: RevisionEvents) -> None:
        """Takes all events of one revision for the watch, in order. Each revision comes once, in order."""

    def ended(self, watch: "HubWatch", compact_revision: int, resume_revision: int, reason: str) -> None:
        """The hub has ended the watch. Not called after ``cancel``.

        If ``compact_revision`` is above 0, the next events are compacted, and it is the oldest revision to start from.
        Otherwise a new watch from ``resume_revision`` misses nothing.
        """


class WatchGate:
    """Flow control for the watches of one stream. Its owner sets ``full``, and the hub opens it again."""

    __slots__ = ("full", "waiting")

    def __init__(self) -> None:
        self.full = False
        """While it is set, the watches get no events."""
        self.waiting: dict[HubWatch, None] = {}
        """Watches with events that wait for the gate."""


@dataclass(slots=True, eq=False, repr=False)
class HubWatch:
    """A watch, created by :meth:`WatchHub.watch`."""

    _hub: "WatchHub"
    sink: WatchSink
    key: bytes
    range_end: bytes
    own_next: int
    """Next revision to read, unless its cohort is further. Only the hub uses this field and ``cohort``."""
    puts: bool
    deletes: bool
    with_previous: bool
    gate: WatchGate | None
    on_caught_up: "Callable[[HubWatch], None] | None"
    active: bool = True
    cohort: "_Cohort | None" = None

    @property
    def next_revision(self) -> int:
        """Next revision to read for this watch. A new watch from there misses nothing."""
        cohort = self.cohort
        return self.own_next if cohort is None else max(self.own_next, cohort.cursor)

    @property
    def is_caught_up(self) -> bool:
        """Whether it has received everything up to ``WatchHub.seen_revision``."""
        return self.cohort is not None and self.cohort.is_head

    @property
    def starts_later(self) -> bool:
        """Whether its start revision is in the future."""
        return self.own_next > self._hub.seen_revision + 1

    def cancel(self) -> None:
        """Ends the watch without calling its sink. May be called twice, and by the sink."""
        self._hub.remove(self)


@dataclass(slots=True, eq=False)
class _Cohort:
    """Watches at the same revision. ``cursor`` is the next one to read."""

    cursor: int
    is_head: bool = False
    index: WatchIndex[HubWatch] = field(default_factory=WatchIndex)
    large: Iterator[None] | None = None
    """Delivers the large revision at the cursor, one slice for each ``next``."""


RecordsByGroup: TypeAlias = dict[int, tuple[Group[HubWatch], list[Record]]]
"""Groups of watches with their records, by the id of the group."""
EventsByOptions: TypeAlias = dict[tuple[bool, bool, bool], RevisionEvents]
"""Events of a revision for one group, by the options of the watches: puts, deletes, previous versions."""


def _assign_to_groups(records: list[Record], cohort: _Cohort, seen: RecordsByGroup) -> None:
    groups = cohort.index.groups
    for record in records:
        for group in groups(record[KEY]):
            seen.setdefault(id(group), (group, []))[1].append(record)


def _groups_of(records: list[Record], cohort: _Cohort) -> Iterable[tuple[Group[HubWatch], list[Record]]]:
    """Returns the groups of watches that these records concern, each with its records."""
    if len(records) == 1:
        return [(group, records) for group in cohort.index.groups(records[0][KEY])]
    seen: RecordsByGroup = {}
    _assign_to_groups(records, cohort, seen)
    return seen.values()


class WatchHub:
    slice_records = 1_000
    slice_deliveries = 1_000
    """About 1 ms for records without watches, about 2 ms for deliveries."""

    def __init__(self, replica: ReplicaHandle, machine: KeyValueMachine) -> None:
        self._loop = asyncio.get_running_loop()
        self._machine = machine
        self._head = _Cohort(machine.revision + 1, is_head=True)
        self._lagging: deque[_Cohort] = deque()
        # Watches that start in the past: new ones, and those that wait for a free cohort.
        self._arrivals: dict[HubWatch, None] = {}
        self._far: dict[HubWatch, None] = {}
        # Records of the last revision that was compacted while this hub was watching.
        self._compacted_at = 0
        self._compacted_records: list[Record] = []
        self._when_present: dict[Callable[[], None], None] = {}
        self._watches = 0
        self._step_due = False
        self._suspended = False
        replica.watch_applied(self._applied)
        replica.watch_install(self._installing)

    # ---- for services ------------------------------------------------------------------------------------

    def watch(
        self,
        sink: WatchSink,
        key: bytes,
        range_end: bytes = b"",
        start_revision: int = 0,
        puts: bool = True,
        deletes: bool = True,
        with_previous: bool = False,
        *,
        gate: WatchGate | None = None,
        caught_up: Callable[[HubWatch], None] | None = None,
    ) -> HubWatch:
        """Watches a range in etcd's form, from ``start_revision`` on; 0 means new changes only.

        Old events are delivered after this call has returned.
        """
        current_revision = self._machine.revision
        first = start_revision or current_revision + 1
        watch = HubWatch(self, sink, key, range_end, first, puts, deletes, with_previous, gate, caught_up)
        self._watches += 1
        if first > current_revision and not self._suspended:
            self._settle_head()
            self._join(self._head, watch)
        else:
            self._arrivals[watch] = None
            self._schedule_step()
        return watch

    @property
    def seen_revision(self) -> int:
        """Revision up to which watches that have caught up have received everything."""
        self._settle_head()
        return self._head.cursor - 1

    @property
    def is_behind(self) -> bool:
        """Whether watches of the head still have to get something. Some may be ahead of ``seen_revision`` then."""
        return len(self._head.index) > 0 and self._head.cursor <= self._machine.revision

    def when_present(self, done: Callable[[], None]) -> None:
        """Calls ``done`` once, as soon as the hub is no longer behind."""
        self._when_present[done] = None
        self._schedule_step()

    def __len__(self) -> int:
        return self._watches

    def open(self, gate: WatchGate) -> None:
        """Opens a gate. Its waiting watches continue from their next revisions."""
        gate.full = False
        if gate.waiting:
            self._arrivals.update(gate.waiting)
            gate.waiting.clear()
            self._schedule_step()

    # ---- for the machine ---------------------------------------------------------------------------------

    def compacting(self, revision: int) -> None:
        """Reads what the same turn has written, before the store deletes its history up to ``revision``."""
        try:
            while self._head.index and self._head.cursor <= min(revision, self._machine.revision):
                self._advance(self._head)
            if revision > self._machine.compacted_revision:
                records = self._machine.changes(revision, 1)
                self._compacted_records = [record for record in records if record[MOD] == revision]
                self._compacted_at = revision
        except Exception as error:
            self._end_all_after_bug(error)

    def jumped(self) -> None:
        """Ends the watches that wait for a revision which the store has just skipped."""
        for watch in self._in_cohorts():
            self._end_if_lost(watch)

    def _installing(self, begins: bool) -> None:
        """Suspends deliveries while a snapshot replaces the state. Afterwards, all watches join cohorts again."""
        self._suspended = begins
        if begins:
            return
        for watch in self._in_cohorts():
            watch.own_next, watch.cohort = watch.next_revision, None
            self._arrivals[watch] = None
        self._lagging.clear()
        self._compacted_at, self._compacted_records = 0, []
        self._head = _Cohort(self._machine.revision + 1, is_head=True)
        self._schedule_step()

    def _in_cohorts(self) -> list[HubWatch]:
        return [watch for cohort in (self._head, *self._lagging) for watch in cohort.index]

    # ---- turns -------------------------------------------------------------------------------------------

    def _applied(self) -> None:
        """Delivers what the replica has just applied to the watches that have caught up."""
        head = self._head
        # A large revision continues with the next step, so that turns of the replica stay short.
        if self._suspended or not head.index or head.large is not None:
            return
        try:
            self._advance(head)
        except Exception as error:
            self._end_all_after_bug(error)
        if self.is_behind:
            self._schedule_step()

    def _schedule_step(self) -> None:
        if not self._step_due:
            self._step_due = True
            self._loop.call_soon(self._step)

    def _step(self) -> None:
        """Advances the head by a slice if it is behind, and the next cohort by another."""
        self._step_due = False
        if self._suspended:
            return
        try:
            self._settle_head()
            if self.is_behind:
                self._advance(self._head)
            # Watches that are nearly up to date need one slice. Behind them the cohorts take turns.
            if self._admit():
                self._advance_lagging()
            if self._lagging:
                self._advance_lagging()
            if not self.is_behind:
                present, self._when_present = self._when_present, {}
                for done in present:
                    done()
        except Exception as error:
            self._end_all_after_bug(error)
            return
        if self.is_behind or self._lagging or self._arrivals or self._far:
            self._schedule_step()

    def _settle_head(self) -> None:
        """Moves a head without watches to the present."""
        if not self._head.index:
            self._head.cursor, self._head.large = self._machine.revision + 1, None

    def _advance_lagging(self) -> None:
        """Advances the first cohort that is behind by a slice, and moves it to the end of the queue."""
        cohort, head = self._lagging[0], self._head
        self._advance(cohort)
        self._lagging.popleft()
        # A watch that joined the head in the middle of a large revision would miss the first part of it.
        if cohort.cursor > head.cursor or (cohort.cursor == head.cursor and head.large is None):
            self._catch_up(cohort)
        elif cohort.index:  # it still has watches
            self._lagging.append(cohort)

    def _admit(self) -> bool:
        """Forms cohorts from new watches. Returns whether a nearly current cohort was put at the front of the queue."""
        arrivals, self._arrivals = self._arrivals, {}
        near_revision = self._head.cursor - self.slice_records
        near = []
        for watch in arrivals:
            self._end_if_lost(watch)
            if not watch.active:
                continue
            if watch.own_next >= near_revision:
                near.append(watch)
            else:
                self._far[watch] = None
        if near:
            self._lagging.appendleft(self._cohort_of(near))
        if self._far and len(self._lagging) < COHORTS_MAX:
            far, self._far = self._far, {}
            self._lagging.append(self._cohort_of(far))
        return bool(near)

    def _cohort_of(self, watches: Iterable[HubWatch]) -> _Cohort:
        cohort = _Cohort(min(watch.own_next for watch in watches))
        for watch in watches:
            self._join(cohort, watch)
        return cohort

    def _join(self, cohort: _Cohort, watch: HubWatch) -> None:
        watch.cohort = cohort
        cohort.index.add(watch, watch.key, watch.range_end)

    def _catch_up(self, cohort: _Cohort) -> None:
        """Moves the watches of a cohort that has caught up to the head."""
        for watch in list(cohort.index):
            if watch.cohort is not cohort:
                continue  # a callback has cancelled it
            self._take_out(watch)
            self._join(self._head, watch)
            if watch.on_caught_up is not None:
                try:
                    watch.on_caught_up(watch)
                except Exception as error:
                    self._sink_failed(watch, watch.next_revision, error)

    # ---- deliveries --------------------------------------------------------------------------------------

    def _advance(self, cohort: _Cohort) -> None:
        """Delivers the next slice of the history to a cohort."""
        machine = self._machine
        if cohort.cursor <= machine.compacted_revision:
            self._pass_compaction(cohort)
        if cohort.large is None:
            records = machine.changes(cohort.cursor, self.slice_records)
            if len(records) <= self.slice_records:
                self._deliver_revisions(cohort, records)
            else:
                self._begin_large(cohort, records)
        if cohort.large is not None:
            next(cohort.large, None)

    def _deliver_revisions(self, cohort: _Cohort, records: list[Record]) -> None:
        """Delivers whole revisions until the slice is full. Begins a large one if it is next."""
        last_revision = records[-1][MOD] if records else self._machine.revision
        if not cohort.is_head:  # most of the history concerns other watches
            records = [record for record in records if cohort.index.groups(record[KEY])]
        deliveries, start, count = 0, 0, len(records)
        while start < count and deliveries < self.slice_deliveries:
            revision = records[start][MOD]
            end = start + 1
            while end < count and records[end][MOD] == revision:
                end += 1
            groups = _groups_of(records[start:end], cohort)
            cost = sum(len(group) + 1 for group, _ in groups)
            if cost > self.slice_deliveries:
                self._begin_large(cohort, records[start:end])
                return
            for group, wanted in groups:
                self._deliver_to(cohort, tuple(group), revision, wanted, {})
            cohort.cursor = revision + 1
            deliveries += cost
            if groups and end < count:
                deliveries += sum(len(record[VALUE]) for record in records[start:end]) // DELIVERY_BYTES
            start = end
        if start == count:
            cohort.cursor = last_revision + 1

    def _begin_large(self, cohort: _Cohort, records: list[Record]) -> None:
        # The cohort has no events between the old cursor and this revision.
        cohort.cursor, cohort.large = records[0][MOD], self._deliver_large(cohort, records)

    def _deliver_large(self, cohort: _Cohort, records: list[Record]) -> Iterator[None]:
        """Delivers a large revision and advances the cohort. Yields after each slice."""
        revision = records[0][MOD]
        seen: RecordsByGroup = {}
        for start in range(0, len(records), self.slice_records):
            if start:
                yield
            _assign_to_groups(records[start : start + self.slice_records], cohort, seen)
        left = self.slice_deliveries
        for group, wanted in seen.values():
            watches = iter(tuple(group))
            cache: EventsByOptions = {}
            while some := tuple(islice(watches, left)):
                self._deliver_to(cohort, some, revision, wanted, cache)
                left -= len(some)
                if not left:
                    yield
                    left = self.slice_deliveries
        cohort.cursor, cohort.large = revision + 1, None

    def _pass_compaction(self, cohort: _Cohort) -> None:
        """Moves a cohort behind the compacted revision. Watches that need deleted history end."""
        compacted = self._machine.compacted_revision
        cohort.large = None
        oldest = compacted if self._compacted_at == compacted else compacted + 1
        for watch in list(cohort.index):
            if watch.active and watch.next_revision < oldest:
                compact_revision = compacted if watch.next_revision < compacted else compacted + 1
                self._end(watch, compact_revision, 0, COMPACTED.message)
        if oldest == compacted:
            cohort.cursor = compacted
            for group, wanted in _groups_of(self._compacted_records, cohort):
                self._deliver_to(cohort, tuple(group), compacted, wanted, {})
        cohort.cursor = compacted + 1

    def _deliver_to(
        self,
        cohort: _Cohort,
        watches: tuple[HubWatch, ...],
        revision: int,
        records: list[Record],
        cache: EventsByOptions,
    ) -> None:
        """Delivers one revision to watches of a group. ``cache`` shares the events between equal watches."""
        for watch in watches:
            # A sink may have cancelled other watches of the group. Some are ahead of their cohort.
            if watch.cohort is not cohort or watch.own_next > revision:
                continue
            wanted = (watch.puts, watch.deletes, watch.with_previous)
            events = cache.get(wanted)
            if events is None:
                events = cache[wanted] = self._events(records, *wanted)
            if not events:
                continue
            gate = watch.gate
            if gate is not None and gate.full:
                self._take_out(watch)
                watch.own_next = revision
                gate.waiting[watch] = None
                continue
            watch.own_next = revision + 1
            try:
                watch.sink.events(watch, revision, events)
            except Exception as error:
                self._sink_failed(watch, revision, error)

    def _events(
        self, records: list[Record], puts: bool, deletes: bool, with_previous: bool
    ) -> RevisionEvents:
        previous = self._machine.previous
        return RevisionEvents(
            KeyEvent(record, previous(record) if with_previous else None)
            for record in records
            if (puts if record[VERSION] else deletes)  # version 0 marks a deletion
        )

    # ---- ends --------------------------------------------------------------------------------------------

    def _take_out(self, watch: HubWatch) -> None:
        """Removes a watch from its cohort, or from wherever it waits for one. It keeps its next revision."""
        cohort = watch.cohort
        if cohort is not None:
            watch.own_next = watch.next_revision
            watch.cohort = None
            cohort.index.discard(watch, watch.key, watch.range_end)
            return
        self._arrivals.pop(watch, None)
        self._far.pop(watch, None)
        if watch.gate is not None:
            watch.gate.waiting.pop(watch, None)

    def remove(self, watch: HubWatch) -> None:
        if watch.active:
            watch.active = False
            self._watches -= 1
            self._take_out(watch)

    def _end(self, watch: HubWatch, compact_revision: int, resume_revision: int, reason: str) -> None:
        if not watch.active:
            return
        self.remove(watch)
        try:
            watch.sink.ended(watch, compact_revision, resume_revision, reason)
        except Exception as error:
            log.error("bug: the end of a watch could not be reported to it", exc_info=error)

    def _end_if_lost(self, watch: HubWatch) -> None:
        """Ends a watch that follows a skipped revision. It may start at the gap's end, as at a compacted revision."""
        gap = self._machine.gap_around(watch.own_next - 1)
        if gap is not None and watch.own_next < gap.resumed:
            self._end(watch, gap.resumed, 0, COMPACTED.message)

    def _sink_failed(self, watch: HubWatch, revision: int, error: Exception) -> None:
        """Ends the watch of a sink that has raised, because it has lost an event."""
        log.error("bug: the receiver of a watch failed", exc_info=error)
        self._end(watch, 0, revision, BUG)

    def _end_all_after_bug(self, error: Exception) -> None:
        """Ends all watches after a bug in this module, so that the replica can continue."""
        log.error("bug: watches failed", exc_info=error)
        everyone = [*self._in_cohorts(), *self._arrivals, *self._far]
        self._head = _Cohort(self._machine.revision + 1, is_head=True)
        self._lagging.clear()
        for watch in everyone:
            self._end(watch, 0, watch.next_revision, BUG)
