"""Keeps the pending calls of a state sorted by their times, so that no command has to look at all of them."""

from collections import Counter
from collections.abc import Hashable, Iterator, Mapping
from math import inf
from operator import itemgetter
from typing import Any, NamedTuple, TypeAlias
from uuid import UUID

from sortedcontainers import SortedKeyList, SortedList

from paxos_rsm.services.machine.scheduling.decorators import NEVER_MS, ScheduledMethod
from paxos_rsm.services.machine.scheduling.timeouts import duration_ms_of, tolerance_ms

COMMANDS = ""
"""The name of the queue that all scheduled commands share. Each task has a queue with its own name."""
FAILING_ATTEMPTS = 5
"""Failed attempts from which monitoring reports a call of a task. A scheduled command is reported at once."""
INTERRUPTED = "Interrupted"
"""The error of an attempt whose outcome has never arrived."""

CallEntry: TypeAlias = dict[str, Any]
"""One pending call, with the keys that ``state/declared/marked_methods.py`` lists."""


class QueuedCall(NamedTuple):
    """The place of a call in its queue. It has no object of the state, so it stays valid across an undo."""

    due_ms: int
    turn: int
    method: str
    key: Hashable


class CallQueues:
    """An index of the attributes that hold pending calls. Every change to those goes through it.

    Invariant: the queues have exactly the calls of the state, ordered by time and turn. So a machine that has loaded
    this state gets the same order. An entry does not change while it is in the state.
    """

    def __init__(self, methods: Mapping[str, ScheduledMethod[Any]], attributes: Mapping[str, Any]) -> None:
        self.calls: dict[str, dict[Hashable, CallEntry]] = {name: attributes[name] for name in methods}
        """The attributes themselves, by the name of their method."""
        self.failing: Counter[str] = Counter()
        """By method, the number of calls that monitoring reports."""
        self.latest_errors: dict[str, str] = {}
        """By method, the error of one of those calls. It may differ between members."""
        self.suspects: dict[str, set[Hashable]] = {name: set() for name in methods}
        """By task, the keys of the calls that were interrupted, and whose next attempt has no outcome either."""
        self._methods = methods
        self._durations_ms = SortedList()
        """Those of the timeouts."""
        self._begun_keys: dict[tuple[str, UUID], Hashable] = {}
        self._queues = {COMMANDS: SortedKeyList(key=itemgetter(0, 1))}
        for name, method in methods.items():
            self._queues[name] = (
                SortedKeyList(key=itemgetter(0, 1)) if method.is_task else self._queues[COMMANDS]
            )
            self._queues[name].update(_place_of(name, key, entry) for key, entry in self.calls[name].items())
            for key, entry in self.calls[name].items():
                self._add_to_indexes(name, key, entry)

    def insert(self, method: str, key: Hashable, entry: CallEntry) -> None:
        """Adds a call under a free key, behind those that have the same time."""
        queue = self._queues[method]
        due_ms = entry["due_ms"] = min(entry["due_ms"], NEVER_MS)
        entry.pop("turn", None)
        same_time = queue.irange_key((due_ms, -inf), (due_ms, inf), reverse=True)
        previous = next(same_time, None)
        if previous is not None:
            entry["turn"] = previous.turn + 1
        self.calls[method][key] = entry
        queue.add(_place_of(method, key, entry))
        self._add_to_indexes(method, key, entry)

    def remove(self, method: str, key: Hashable) -> CallEntry | None:
        entry = self.calls[method].pop(key, None)
        if entry is None:
            return None
        self._queues[method].remove(_place_of(method, key, entry))
        if duration_ms := duration_ms_of(entry):
            self._durations_ms.remove(duration_ms)
        if has_begun(entry):
            self._begun_keys.pop((method, entry["id"]), None)
            self.suspects[method].discard(key)
        if self._is_failing(method, entry):
            self.failing[method] -= 1
        return entry

    def _add_to_indexes(self, method: str, key: Hashable, entry: CallEntry) -> None:
        if duration_ms := duration_ms_of(entry):
            self._durations_ms.add(duration_ms)
        if has_begun(entry):
            self._begun_keys[method, entry["id"]] = key
            if entry.get("running") and entry.get("error") == INTERRUPTED and not entry.get("cancelled"):
                self.suspects[method].add(key)
        if self._is_failing(method, entry):
            self.failing[method] += 1
            self.latest_errors[method] = entry.get("error", "")

    def _is_failing(self, method: str, entry: CallEntry) -> bool:
        failures: int = entry.get("attempts", 0)
        if not failures or entry.get("cancelled"):
            return False
        if not self._methods[method].is_task:
            return True
        if entry.get("running"):
            failures -= 1
        return failures >= FAILING_ATTEMPTS

    def shortest_tolerance_ms(self) -> int | None:
        """Returns the longest outage that restarts no timeout, or None if no timeout is pending."""
        return tolerance_ms(self._durations_ms[0]) if self._durations_ms else None

    def has(self, call: QueuedCall) -> bool:
        """Whether this call is still pending, and has not moved."""
        entry = self.calls[call.method].get(call.key)
        return entry is not None and _place_of(call.method, call.key, entry) == call

    def key_of_begun(self, task: str, call_id: UUID) -> Hashable:
        """Raises KeyError if no such call is pending."""
        return self._begun_keys[task, call_id]

    def in_order(self, queue: str) -> Iterator[QueuedCall]:
        """The queues must not change during the iteration."""
        return iter(self._queues[queue])

    def due(self, queue: str, time_ms: int) -> Iterator[QueuedCall]:
        """Like :meth:`in_order`, up to that time."""
        calls: Iterator[QueuedCall] = self._queues[queue].irange_key(max_key=(time_ms, inf))
        return calls

    def all_due(self, time_ms: int) -> list[QueuedCall]:
        """Like :meth:`due`, for one queue after the other."""
        tasks = [name for name, method in self._methods.items() if method.is_task]
        return [call for queue in (COMMANDS, *tasks) for call in self.due(queue, time_ms)]


def has_begun(entry: CallEntry) -> bool:
    """Whether this is the call of a task that has had an attempt."""
    return "attempts" in entry and "id" in entry


def _place_of(method: str, key: Hashable, entry: CallEntry) -> QueuedCall:
    return QueuedCall(entry["due_ms"], entry.get("turn", 0), method, key)
