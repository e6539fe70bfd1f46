"""Checks transactions and ranges over many keys by replaying revisions.

If a store returns a revision with every answer, the order of the operations is known: writes are ordered by revision,
and reads come after the write whose revision they return. So no search is needed. A history is linearizable if and only
if

1. every revision was made by exactly one write;
2. an operation that was called after another one returned has no lower revision, and a higher one if it writes;
3. a replay in this order on a simple store (``replayed_store.py``) gives every operation its recorded answer.

Serializable reads (``"serializable": true`` in the input) are exempt from rule 2.

A revision without an acknowledged write is a *gap*. It must have been made by an operation of unknown outcome that was
called before any client knew a revision that high, and that writes what reads show at this revision. The replay tries
these candidates, and backtracks after a contradiction. If none fits, that is a violation: a write took effect twice, a
failed write took effect, or a value appeared that was never written.

This requires a **complete** history with all writes since the first revision of the store, including the deletions by
expired leases. Otherwise use ``complete=False``. Then such a gap makes the verdict unknown.
"""

import time
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import accumulate
from math import inf
from operator import attrgetter, itemgetter

from paxos_rsm.checker.attribution import Observation, Stretch, candidates, contradiction, overlap, touched
from paxos_rsm.checker.history import Operation, named, validate
from paxos_rsm.checker.replayed_store import Store, comparable, created_revision, differs
from paxos_rsm.checker.result import Result, Verdict
from paxos_rsm.errors import HistoryError

OPERATIONS = ("put", "get", "delete", "range", "delete_range", "txn")
READS = ("get", "range")
CLOCK_CHECK_STEPS = 1000


@dataclass(slots=True)
class _Gap:
    """A revision without an acknowledged write, and the state of the search for the write that made it."""

    candidates: list[Operation]
    keys: frozenset[Hashable]
    """All keys that a candidate may read or write."""
    needs: Mapping[Hashable, Stretch]
    """By key: how many writes of unknown outcome the key still needs, and up to which revision."""
    tried: int = 0
    mark: int = 0
    blamed: frozenset[Hashable] = frozenset()
    """Keys of the contradictions that followed from choices for this gap."""


class _Contradiction(Exception):
    """The history is not linearizable, or at least not with the present choices."""

    def __init__(self, reason: str, *ops: Operation, keys: Iterable[Hashable] = ()) -> None:
        super().__init__(reason)
        self.ops = ops
        self.keys = frozenset(keys)


class _Undecided(Exception):
    """A limit was reached, or a gap may have been made by a write that is not in the history."""


def check_revisions(
    history: Iterable[Operation],
    *,
    complete: bool = True,
    initial_revision: int = 1,
    timeout_s: float = 60.0,
    steps_max: int | None = None,
    clock: Callable[[], float] = time.monotonic,
) -> Result:
    """Checks a history of a store that was empty at ``initial_revision``. An empty etcd is at revision 1.

    ``clock`` returns seconds. Raises HistoryError if an operation is invalid or is not a key-value operation.
    """
    started_s = clock()
    replay: _RevisionReplay | None = None
    verdict, reason = Verdict.LINEARIZABLE, "a replay of all revisions explains every answer"
    unplaced: tuple[Operation, ...] = ()
    answers, unknown = _split_by_outcome(history)
    try:
        floor = _Floor(answers)
        _check_order(answers, floor)
        replay = _RevisionReplay(answers, initial_revision, inf if steps_max is None else steps_max)
        replay.find_gaps(answers, unknown, floor, complete)
        replay.run(lambda: clock() >= started_s + timeout_s)
    except _Contradiction as error:
        verdict, reason, unplaced = Verdict.VIOLATION, str(error), error.ops
    except _Undecided as limit:
        verdict, reason = Verdict.UNKNOWN, str(limit)
    order = tuple(replay.longest) if replay else ()
    return Result(
        verdict=verdict,
        reason=reason,
        operations=len(answers) + len(unknown),
        partitions=1,
        steps=replay.steps if replay else 0,
        elapsed_s=clock() - started_s,
        prefix=order if verdict is Verdict.VIOLATION else (),
        unplaced=unplaced,
        # The whole store is one partition, with the key None.
        undecided=(None,) if verdict is Verdict.UNKNOWN else (),
        orders={None: order} if verdict is Verdict.LINEARIZABLE else {},
    )


def _split_by_outcome(history: Iterable[Operation]) -> tuple[list[Observation], list[Operation]]:
    """Returns the answered operations and the writes of unknown outcome, each sorted by call."""
    answers: list[Observation] = []
    unknown: list[Operation] = []
    for op in history:
        validate(op)
        if op.op not in OPERATIONS:
            raise HistoryError(
                f"{named(op)} is not an operation of a store with revisions: use {', '.join(OPERATIONS)}"
            )
        if op.status == "unknown" and op.op not in READS:
            unknown.append(op)
        elif op.status == "ok":
            try:
                revision = op.output["revision"]
                writes = created_revision(op.op, op.input, op.output)
                # A read may ask for an older revision than that of its header.
                at = (op.input.get("revision") if op.op in READS and op.input else None) or revision
                if not isinstance(revision, int) or not isinstance(at, int):
                    raise TypeError(f"the revision {revision!r} is not an integer")
            except (KeyError, TypeError, AttributeError, ValueError) as error:
                what = f"no {error}" if isinstance(error, KeyError) else str(error)
                raise HistoryError(
                    f"{named(op)}: its input or output is invalid ({what}); see checker.replayed_store"
                ) from None
            answers.append(Observation(op, revision, writes, at))
    answers.sort(key=lambda each: each.op.call)
    unknown.sort(key=attrgetter("call"))
    return answers, unknown


def _is_serializable_read(op: Operation) -> bool:
    return op.op in READS and isinstance(op.input, Mapping) and bool(op.input.get("serializable"))


class _Floor:
    """Finds the highest revision that any client knew before a given time."""

    def __init__(self, answers: list[Observation]) -> None:
        fresh = [each for each in answers if not _is_serializable_read(each.op)]
        fresh.sort(key=lambda each: each.op.return_)  # type: ignore[arg-type, return-value]
        self.times: list[float] = [each.op.return_ for each in fresh]  # type: ignore[misc]
        self.highest = list(accumulate(fresh, partial(max, key=attrgetter("revision"))))

    def before(self, call: float) -> Observation | None:
        """Returns the answer with the highest revision of those that returned strictly before the time ``call``."""
        number = bisect_left(self.times, call)
        return self.highest[number - 1] if number else None

    def revision(self, call: float) -> int:
        answers = self.before(call)
        return 0 if answers is None else answers.revision


def _check_order(answers: list[Observation], floor: _Floor) -> None:
    """Checks rule 2, that no revision has two writes, and that answers do not contradict each other."""
    authors: dict[int, Operation] = {}
    for each in answers:
        op = each.op
        if each.writes and (other := authors.setdefault(each.revision, op)) is not op:
            raise _Contradiction(
                f"{named(op)} and {named(other)} both made revision {each.revision}", op, other
            )
        earlier = floor.before(op.call)
        if earlier is None or _is_serializable_read(op):
            continue
        if each.revision < earlier.revision or (each.writes and each.revision == earlier.revision):
            verb = "made" if each.writes else "was answered from"
            raise _Contradiction(
                f"{named(op)}, {verb} revision {each.revision}, after {named(earlier.op)} had returned at"
                f" {earlier.op.return_:g} with revision {earlier.revision}",
                op,
                earlier.op,
            )
    if conflict := contradiction(answers):
        raise _Contradiction(*conflict)


class _RevisionReplay:
    """Checks rule 3 and finds writes for the gaps."""

    def __init__(self, answers: list[Observation], initial: int, steps_max: float) -> None:
        self.steps = 0
        self.steps_max = steps_max
        self.store = Store()
        self.initial = initial
        self.writes = {each.revision: each.op for each in answers if each.writes}
        self.shown: defaultdict[int, list[Operation]] = defaultdict(list)
        """Operations that read the state of each revision, sorted by call."""
        for each in answers:
            if not each.writes:
                self.shown[each.at].append(each.op)
        self.last = max([initial, *self.writes, *self.shown, *(each.revision for each in answers)])
        for revision in (*self.writes, *self.shown):
            if revision < initial or (revision == initial and revision in self.writes):
                op = self.writes.get(revision) or self.shown[revision][0]
                raise _Contradiction(
                    f"{named(op)} has revision {revision}, but the store was empty at revision {initial}: if that is"
                    " wrong, set initial_revision",
                    op,
                )
        self.gaps: dict[int, _Gap] = {}
        self.chained = False  # whether a transaction is a candidate, so that keys may depend on each other
        self.used: set[int] = set()  # the id() of each operation that fills a gap
        self.choices: list[tuple[int, Operation]] = []  # the filled gaps, as (revision, operation)
        self.longest: list[Operation] = []  # the order that reached the highest revision
        self.order: list[Operation] = []
        self.deepest: _Contradiction | None = None  # the contradiction at the highest revision
        self.deepest_revision = -1

    def find_gaps(
        self, answers: list[Observation], unknown: list[Operation], floor: _Floor, complete: bool
    ) -> None:
        """Finds the candidates for each gap. Raises _Contradiction or _Undecided if they cannot fill all gaps."""
        gap_count = self.last - self.initial - len(self.writes)
        missing: list[int] = []
        if gap_count <= len(unknown):
            missing = [at for at in range(self.initial + 1, self.last + 1) if at not in self.writes]
        by_gap, needs = candidates(answers, unknown, missing, floor.revision)
        unfillable = next((gap for gap, ops in by_gap.items() if not ops), None)
        if gap_count > len(unknown) or unfillable is not None:
            first_gap = next(at for at in range(self.initial + 1, self.last + 1) if at not in self.writes)
            at = first_gap if unfillable is None else unfillable
            reason = f"{gap_count} revisions up to {self.last}, including {at}, have no acknowledged write"
            if not complete:
                raise _Undecided(f"{reason}, and writes that are not in the history may have made them")
            raise _Contradiction(
                f"{reason}, and no operation of unknown outcome can have made"
                f" {f'revision {at}' if unfillable is not None else f'more than {len(unknown)} of them'}: a write took"
                " effect twice, a failed write took effect, or the history is not complete. If the store was restored,"
                " check only later operations, and set initial_revision",
                *self._evidence(at),
            )
        for at, ops in by_gap.items():
            self.gaps[at] = _Gap(ops, frozenset().union(*map(touched, ops)), needs.get(at, {}))
        self.chained = any(op.op == "txn" for ops in by_gap.values() for op in ops)

    def run(self, is_late: Callable[[], bool]) -> None:
        """Returns if every answer is explained. Otherwise raises _Contradiction or _Undecided."""
        self.is_late = is_late
        revision = self.initial
        while revision <= self.last:
            try:
                if revision in self.gaps:
                    self._fill_gap(revision)
                elif revision > self.initial:
                    self._write(revision)
                self._read(revision)
            except _Contradiction as error:
                if revision > self.deepest_revision:
                    self.deepest, self.deepest_revision = error, revision
                    self.longest = list(self.order)
                revision = self._backtrack(error)
            else:
                revision += 1
        self.longest = self.order

    def _step(self) -> None:
        self.steps += 1
        if self.steps > self.steps_max:
            raise _Undecided(f"no verdict within {self.steps_max} steps")
        if self.steps % CLOCK_CHECK_STEPS == 0 and self.is_late():
            raise _Undecided("no verdict within the time limit")

    def _write(self, revision: int) -> None:
        """Replays the acknowledged write of a revision. Raises _Contradiction if its answer differs."""
        op = self.writes[revision]
        self._step()
        if problem := differs(op.output, self.store.apply(op.op, op.key, op.input, revision)):
            reason = f"{named(op)}, revision {revision}, returned {problem}"
            raise _Contradiction(reason, op, keys=touched(op))
        self.order.append(op)

    def _read(self, revision: int) -> None:
        """Replays the operations that saw this revision without writing. Raises _Contradiction if an answer differs."""
        for op in self.shown.get(revision, ()):
            self._step()
            mark = self.store.mark()
            replayed = self.store.apply(op.op, op.key, op.input, revision)
            changed = self.store.mark() != mark
            self.store.undo(mark)
            problem = differs(op.output, replayed)
            if changed and not problem:
                problem = "no change, although it would have made one"
            if problem:
                reason = f"{named(op)}, at revision {revision}, returned {problem}"
                raise _Contradiction(reason, op, keys=touched(op))
            self.order.append(op)

    def _fill_gap(self, revision: int) -> None:
        """Applies the next untried candidate for a gap. Raises _Contradiction if none is left.

        Of equal operations, only the first is tried.
        """
        gap = self.gaps[revision]
        gap.mark = self.store.mark()
        alike: set[Hashable] = set()
        for number, op in enumerate(self._by_urgency(gap)):
            if id(op) in self.used:
                continue
            kind = (op.op, comparable(op.key), repr(op.input))
            is_new = number >= gap.tried and kind not in alike
            alike.add(kind)
            if not is_new:
                continue
            self._step()
            gap.tried = number + 1
            self.store.apply(op.op, op.key, op.input, revision)
            if self.store.mark() == gap.mark:  # it changes nothing here, so it made no revision
                gap.blamed |= touched(op)
                continue
            self.used.add(id(op))
            self._adjust_need(gap, op, -1)
            self.choices.append((revision, op))
            self.order.append(op)
            return
        keys = gap.keys | gap.blamed
        self._forget(gap)
        reason = f"revision {revision} exists, but no operation of the history can have made it"
        raise _Contradiction(reason, *self._evidence(revision), keys=keys)

    def _by_urgency(self, gap: _Gap) -> list[Operation]:
        """Returns the candidates, sorted by the revision up to which their key needs a write.

        Earliest deadline first meets all deadlines if any order does. A candidate whose key needs no more writes is
        left out, and its key is added to ``gap.blamed``.
        """
        ranked: list[tuple[float, int, Operation]] = []
        for number, op in enumerate(gap.candidates):
            need = None if op.op == "txn" or op.key is None else gap.needs.get(comparable(op.key))
            if need is None:
                ranked.append((inf, number, op))
            elif need.need > 0:
                ranked.append((need.high, number, op))
            else:
                gap.blamed |= touched(op)
        return [op for *_, op in sorted(ranked, key=itemgetter(0, 1))]

    @staticmethod
    def _adjust_need(gap: _Gap, op: Operation, change: int) -> None:
        """Adjusts the number of puts that a key still needs, when a candidate is chosen (-1) or undone (+1)."""
        for key in touched(op):
            if key in gap.needs and op.op == "put":
                gap.needs[key].need += change

    def _evidence(self, revision: int) -> list[Operation]:
        """Returns an operation at or after this revision, which proves that it exists. The list may be empty."""
        later = sorted(
            at for at in {*self.shown, *self.writes} if at >= revision
        )  # a restore skips trillions
        seen = next((op for at in later for op in self.shown.get(at, ())), None)
        seen = seen or next((self.writes[at] for at in later if at in self.writes), None)
        return [] if seen is None else [seen]

    def _backtrack(self, error: _Contradiction) -> int:
        """Undoes choices back to the last gap that can have caused the contradiction. Returns its revision.

        That is a gap with one of its keys, or any gap if transactions are candidates, because they can make keys depend
        on each other.
        """
        keys = error.keys
        while self.choices:
            revision, op = self.choices.pop()
            gap = self.gaps[revision]
            self.used.discard(id(op))
            self._adjust_need(gap, op, 1)
            self.store.undo(gap.mark)
            while self.order.pop() is not op:
                pass
            if self.chained or overlap(gap.keys, keys):
                gap.blamed |= keys
                return revision
            self._forget(gap)
        raise self.deepest or error

    @staticmethod
    def _forget(gap: _Gap) -> None:
        gap.tried = 0
        gap.blamed = frozenset()
