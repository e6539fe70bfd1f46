"""Checks the history of the service in ``errands_service.py``, and the attempts of its task.

These are its rules:

- Each scheduled command takes effect once, in the order of the times, and never early. A failed step leaves no
  change.
- A repeating method runs at most once per period, and never stops.
- Each task's result counts once, and comes from an attempt that has returned. A call keeps its ID, also across a
  restore.
- If ``cancel`` returns True, the call has not begun and never runs. A begun task gets no further attempt.
- No attempt begins under a hold, and a pause grants none. No member exceeds ``concurrency``.
- Once the faults have ended, every pending call ends, and new code retries the commands that have raised.
- The rollout with clean stops repeats no attempt.
"""

import asyncio
from dataclasses import dataclass, field
from math import inf

from paxos_rsm.services.machine.service_machine import upgrades_of
from paxos_rsm.testing.world.workers import TIMELY_MAX, SimulatedWorkers
from tests.campaigns.programs.errands_service import (
    CONCURRENCY,
    DEBRIS,
    FAILS_ONCE,
    NEEDS_FIX,
    PERIODS_MS,
    RING,
    SEND,
    TIMEOUT_S,
    pending_calls,
)

CALM_SLOW_SHARE = 0.5


@dataclass
class ModelCall:
    name: str
    method: str
    key: str
    due_ms: int
    habit: str
    is_timeout: bool
    """Whether an outage may delay it."""
    has_run: bool = False
    """Whether it has rung, or its result has counted."""
    is_prevented: bool = False
    """Whether ``cancel`` has returned True."""
    attempts_max: float = inf
    """Finite once it was cancelled after its first attempt."""
    attempts: set[int] = field(default_factory=set)
    """The numbers of those that have begun."""
    safe_attempt: float = inf
    """The number of one that has begun without faults, so that its result cannot be lost."""

    @property
    def is_open(self):
        """Whether it must still run."""
        if self.has_run or self.is_prevented:
            return False
        return self.attempts_max == inf or self.safe_attempt < inf

    @property
    def may_fail(self):
        return self.habit in (FAILS_ONCE, NEEDS_FIX)


class ErrandsModel:
    """The only correct history of one cluster. The first member to have an entry adds it, and the others must agree."""

    def __init__(self, fail, reached):
        """``fail`` gets the error for each broken rule. An exception would only stop one member."""
        self._fail, self._reached = fail, reached
        self.history = []
        self.calls = {}
        """By name."""
        self.holds_tasks = False
        self.is_calm = False
        """Whether the faults have ended, the clocks agree, and members only stop cleanly."""
        self.periods = {}
        """By repeating method, the number of the period in which it last ran."""
        self._holders = {}
        """By method and key, the latest call that has taken the key."""
        self._ids = {}
        """By name."""
        self._returned = set()
        """The name, ID and number of each attempt that has returned."""
        self._pauses = {}
        """By machine, its latest slot and its work then, if it was paused."""

    def require(self, condition, rule, detail):
        if not condition:
            self._fail(AssertionError(f"{rule}: {detail}"))

    def restored(self, history, *, holds_tasks):
        """Returns the model of a cluster that starts with this part of the history. Its calls keep their IDs."""
        model = ErrandsModel(self._fail, self._reached)
        model.holds_tasks, model._returned = holds_tasks, self._returned
        model._follow(history)
        model._ids = {name: self._ids[name] for name in model.calls if name in self._ids}
        return model

    def open_calls(self):
        return [call for call in self.calls.values() if call.is_open]

    # ---- the members' states -------------------------------------------------------------------------------

    def look_at(self, service):
        """Must run between two steps."""
        common = min(len(service.history), len(self.history))
        is_same = service.history[:common] == self.history[:common]
        self.require(is_same, "all members have one history", f"within {common} entries")
        self._follow(service.history[common:])

    def look_after_slot(self, service, slot):
        if not upgrades_of(service).is_paused:
            return
        attempts = {key: entry.get("attempts") for key, entry in pending_calls(service, SEND).items()}
        work = len(service.history), attempts
        earlier_slot, earlier_work = self._pauses.get(id(service), (None, None))
        if earlier_slot == slot - 1:
            self.require(work == earlier_work, "a pause runs and grants nothing", f"slot {slot}")
        self._pauses[id(service)] = slot, work
        if attempts:
            self._reached("a pause with pending tasks")

    def _follow(self, entries):
        for entry in entries:
            self.history.append(entry)
            kind, *arguments = entry
            getattr(self, f"_note_{kind}")(*arguments)

    # ---- the entries of the history ------------------------------------------------------------------------

    def _note_debris(self, time_ms):
        self.require(False, "a failed step changes nothing", time_ms)

    def _note_plan(self, time_ms, method, name, key, after_ms, habit):
        self.require(name not in self.calls, "a command takes effect once", name)
        self.calls[name] = ModelCall(name, method, key, time_ms + after_ms, habit, bool(key and after_ms))
        if key:
            self.require(not self._must_hold(method, key), "a key names one call", name)
            self._holders[method, key] = self.calls[name]

    def _note_refuse(self, time_ms, method, key):
        self.require((method, key) in self._holders, "only a pending call holds a key", key)

    def _note_move(self, time_ms, method, key, after_ms, attempts):
        call = self._holders[method, key]
        if method == SEND and attempts:
            self._reached("a begun task that stays")
            return
        call.due_ms, call.is_timeout = time_ms + after_ms, bool(after_ms)
        self._ids.pop(call.name, None)  # only an earlier cluster can have used it

    def _note_cancel(self, time_ms, method, key, has_prevented, attempts):
        must_hold = self._must_hold(method, key)
        call = self._holders.pop((method, key), None)
        if has_prevented:
            self.require(call and not call.attempts, "cancel returns True only if nothing has begun", key)
            call.is_prevented = True
            self._reached(f"a prevented {method}")
        elif method == SEND and attempts:
            call.attempts_max = attempts
            self._reached("a task that is cancelled too late")
        else:
            self.require(not must_hold, "cancel prevents a pending call", key)

    def _must_hold(self, method, key):
        """A task frees its key a step before its result counts, so this is False once an attempt has returned."""
        call = self._holders.get((method, key))
        return call is not None and not any(name == call.name for name, _, _ in self._returned)

    def _note_ring(self, time_ms, name):
        call = self._run(name)
        self.require(time_ms >= call.due_ms, "no call is early", name)
        if call.habit == FAILS_ONCE and time_ms >= call.due_ms + 5000:
            self._reached("a retried command")
        for other in self.open_calls():
            if other.method == RING and not other.may_fail and not other.is_timeout:
                self.require(other.due_ms >= call.due_ms, "commands run in the order of their times", name)

    def _note_count(self, time_ms, name, call_id, attempt):
        call = self._run(name)
        self.require((name, call_id, attempt) in self._returned, "only an attempt gives a result", name)
        if attempt < max(call.attempts, default=0):
            self._reached("a late result that counts")

    def _run(self, name):
        self.require(name != DEBRIS, "a failed step schedules nothing", name)
        call = self.calls[name]
        self.require(not call.has_run, "a call takes effect once", name)
        self.require(not call.is_prevented, "a call never runs after cancel has returned True", name)
        call.has_run = True
        if self._holders.get((call.method, call.key)) is call:
            del self._holders[call.method, call.key]
        return call

    def _note_repeat(self, time_ms, method):
        period = time_ms // PERIODS_MS[method]
        self.require(period > self.periods.get(method, 0), "a repetition runs once in each period", method)
        self.periods[method] = period
        self._reached(f"a {method}")

    # ---- the attempts --------------------------------------------------------------------------------------

    def note_begun(self, service, attempt):
        self.look_at(service)
        name, call_id, number = attempt.args["name"], attempt.call.id, attempt.call.attempt
        require, detail = self.require, f"attempt {number} of {name}"
        require(name != DEBRIS, "a failed step schedules nothing", detail)
        call = self.calls[name]
        require(not self.holds_tasks, "no attempt begins under a hold", detail)
        require(not call.is_prevented, "a call never runs after cancel has returned True", detail)
        require(number <= call.attempts_max, "a cancelled task gets no further attempt", detail)
        require(service.time_ms >= call.due_ms, "no call is early", detail)
        require(number not in call.attempts, "the log grants each attempt once", detail)
        require(self._ids.setdefault(name, call_id) == call_id, "an ID never changes", detail)
        require(list(self._ids.values()).count(call_id) == 1, "an ID names one call", detail)
        require(number < call.safe_attempt, "without faults, no attempt is repeated", detail)
        call.attempts.add(number)
        if self.is_calm:
            require(not upgrades_of(service).is_paused, "no attempt begins during a pause", detail)
            call.safe_attempt = number
        if attempt.call.error:
            self._reached(f"an attempt after {attempt.call.error}")

    def note_returned(self, attempt):
        self._returned.add((attempt.args["name"], attempt.call.id, attempt.call.attempt))


class WatchedWorkers(SimulatedWorkers):
    """Shows the model the attempts of one start of a member."""

    def __init__(self, random, model, service, has_faults):
        super().__init__(random, calls_methods=True, has_faults=has_faults)
        self._model, self._service = model, service
        self._timeouts_s = {}
        """By attempt that has not ended, the time at which it frees its place."""

    def run(self, attempt, ended):
        self._model.note_begun(self._service, attempt)
        now_s = asyncio.get_running_loop().time()
        running = sum(now_s < timeout_s for timeout_s in self._timeouts_s.values())
        self._model.require(
            running < CONCURRENCY, "concurrency is bounded", f"{running} attempts are running"
        )
        self._timeouts_s[attempt] = now_s + TIMEOUT_S - 0.001

        def end(attempt, outcome):
            del self._timeouts_s[attempt]
            if outcome == attempt.success():
                self._model.note_returned(attempt)
            ended(attempt, outcome)

        super().run(attempt, end)

    def _draw_duration_s(self, fate, timeout_s):
        """A rollout can only lose an attempt that is running."""
        if self._model.is_calm and self._random.random() < CALM_SLOW_SHARE:
            return TIMELY_MAX * timeout_s
        return super()._draw_duration_s(fate, timeout_s)
