"""Calls a machine's optional methods as a member would, and checks each call."""

from collections.abc import Sequence
from typing import Any, NamedTuple

from paxos_rsm.machines.base import CLOCK, OneShot, Position, SimpleTimedMachine, StateMachine, Timeout
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.simulating.contract.guarded import NOTICE_MS
from paxos_rsm.testing.value_text import short


class ReportedTimer(NamedTuple):
    """A timer that the machine has reported through ``take_timers``."""

    timeout: Timeout
    """What the machine gets when the timer expires."""
    due_ms: float
    was_armed: bool
    """What ``is_armed`` returned right after ``take_timers``."""


class MemberStandIn:
    """A machine, with what a member remembers about it: its timers, and the queries that wait for an answer.

    Like a member, it learns of both only in :meth:`observe`, which must follow each change of the machine.
    """

    def __init__(self, machine: StateMachine, queries: Sequence[bytes] = ()) -> None:
        self.machine: Any = machine
        self.now_ms = NOTICE_MS
        self.timers: dict[int, ReportedTimer] = {}
        """The latest report for each timer number. The machine may have stopped the timer since."""
        self._interfaces = interfaces_of(machine)
        self._queries = queries
        self._waiting: dict[bytes, object] = {}
        """The result of ``part_of`` for each query whose latest answer was empty."""

    def observe(self, at: Position) -> None:
        """Calls the methods that a member calls after it has applied a slot or a snapshot. Raises Breach."""
        if self._interfaces.timed is not None:
            self._take_timers(at)
        if self._interfaces.observable is not None:
            self._repeat_queries(at)

    def restore_from(self, other: "MemberStandIn", at: Position) -> None:
        """Restores a snapshot of ``other``. Forgets the timers, as a restarted member does."""
        self.machine.restore(filter(None, other.machine.snapshot()))
        self.now_ms = other.now_ms
        self.timers = {}
        self.observe(at)

    # ---- timers ----------------------------------------------------------------------------------------------

    def running_timers(self) -> dict[int, ReportedTimer]:
        return {number: timer for number, timer in self.timers.items() if self.machine.is_armed(number)}

    def time_out(self, stopped: Sequence[ReportedTimer], timeouts: Sequence[Timeout], at: Position) -> None:
        """Delivers the current time, the outdated timeouts of ``stopped`` timers, and then ``timeouts``."""
        if self._interfaces.versions:
            self.machine.time_out([Timeout(CLOCK, self.now_ms)], at)
        for timer in stopped:
            self._deliver_outdated(timer, at)
        if timeouts:
            self.machine.time_out(timeouts, at)
            self.machine.time_out(timeouts, at)  # a leader may propose a timeout twice
        self.observe(at)

    def _deliver_outdated(self, timer: ReportedTimer, at: Position) -> None:
        """Delivers the timeout of a stopped timer, as happens when it loses a race with a command.

        A member forgets a timer that was never armed. If the timeout of such a timer changes the state, the machine
        relies on a timeout that it would never get.
        """
        number = timer.timeout.timer
        self.timers.pop(number, None)
        digest = None if timer.was_armed else self.machine.digest()
        self.machine.time_out([timer.timeout], at)
        if digest is not None and self.machine.digest() != digest:
            raise Breach("a timer never expires", f"is_armed is False for new timer {number}", at)

    def _take_timers(self, at: Position) -> None:
        # A SimpleTimedMachine calls the user's next_deadline_ms here, which must only read the state.
        digest = self.machine.digest() if isinstance(self.machine, SimpleTimedMachine) else None
        for each in self.machine.take_timers():
            due_ms = each.due_ms if isinstance(each, OneShot) else self.now_ms + each.duration_ms
            timeout = Timeout(each.timer, each.armed)
            self.timers[each.timer] = ReportedTimer(timeout, due_ms, self.machine.is_armed(each.timer))
        if digest is not None and self.machine.digest() != digest:
            raise Breach("query changed the state", "next_deadline_ms changed the digest", at)

    # ---- waiting queries -------------------------------------------------------------------------------------

    def _repeat_queries(self, at: Position) -> None:
        """Checks that a member would wake each waiting query that now has an answer."""
        has_changed = self.machine.has_changed()
        waited = self._waiting
        self._waiting = {}
        for request in self._queries or [b""]:
            answer = self._try_query(request)
            # Without queries from the workload, b"" is only a guess. It counts as valid once it has waited.
            is_valid = bool(self._queries) or answer == b"" or request in waited
            part = self._part_of(request) if is_valid else object()
            if answer == b"":
                self._waiting[request] = part
            elif answer and request in waited:
                if not has_changed:
                    raise _not_woken(request, "has_changed returned False", at)
                if part == waited[request]:
                    raise _not_woken(request, "part_of stayed the same", at)

    def _try_query(self, request: bytes) -> bytes | None:
        """Returns None if the query raises. The machine may refuse b"", and other phases check all other queries."""
        try:
            answer: bytes = self.machine.query(request)
        except Exception:
            return None
        return answer

    def _part_of(self, request: bytes) -> object:
        """Without ``part_of``, every change wakes every query. A new object says that, as it equals no other."""
        if self._interfaces.divided is None:
            return object()
        return self.machine.part_of(request)


def _not_woken(request: bytes, cause: str, at: Position) -> Breach:
    return Breach("a query is not woken", f"{short(request)} got an answer, but {cause}", at)
