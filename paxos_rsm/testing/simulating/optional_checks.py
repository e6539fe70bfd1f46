"""Checks the optional interfaces of a raw state machine: timers, waiting queries and the running digest.

A simulated cluster runs for seconds, so it never reaches a long timer. Here the time jumps to each deadline instead.
"""

from collections.abc import Iterable, Sequence
from contextlib import nullcontext, suppress
from math import ceil
from random import Random
from typing import Any, NamedTuple

from paxos_rsm.lab.engine.another_day import another_day
from paxos_rsm.machines import base
from paxos_rsm.machines.base import CLOCK, OneShot, Position, StateMachine, Timeout
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.testing.breach import Breach, short

NOTICE_MS = 1_700_000_000_123
"""The first time that a machine gets without a cluster, in milliseconds since 1970."""
HORIZON_MS = NOTICE_MS + 400 * 86_400_000
"""Later deadlines never expire. They may stand for "never", and a correct machine need not handle such a time."""
DELAYS_MS = (0, 0, 1_000, 60_000, 3_600_000, 0, 0, 0)
"""How late each round of timeouts after the last command is. A delay reaches the work behind a periodic deadline."""
CHECKED_INTERFACES = frozenset({"timed", "checked", "observable"})


class _Arming(NamedTuple):
    timeout: Timeout
    due_ms: float
    was_armed: bool
    """What ``is_armed`` returned right after ``take_timers``."""


class DrivenMachine:
    """A machine, with what a server remembers about it: its timers, and the queries that wait for an answer."""

    def __init__(self, machine: StateMachine, queries: Sequence[bytes] = ()) -> None:
        self.machine: Any = machine
        self.now_ms = NOTICE_MS
        self.timers: dict[int, _Arming] = {}
        self._queries = queries
        self._waiting: dict[bytes, object] = {}
        """The result of ``part_of`` for each query whose answer is empty."""
        interfaces = self._interfaces = interfaces_of(machine)
        self._is_timed = interfaces.timed is not None
        self._is_observable = interfaces.observable is not None
        self._is_divided = interfaces.divided is not None

    def observe(self, at: Position) -> None:
        """Calls the methods that a server calls after it has applied a slot or a snapshot. Raises Breach."""
        if self._is_timed:
            self._take_timers(at)
        if self._is_observable:
            self._repeat_queries(at)

    def restore_from(self, other: "DrivenMachine", at: Position) -> None:
        """Restores a snapshot of ``other``. Forgets the timers, as a restarted server does."""
        self.machine.restore(filter(None, other.machine.snapshot()))
        self.now_ms, self.timers = other.now_ms, {}
        self.observe(at)

    def _take_timers(self, at: Position) -> None:
        machine = self.machine
        digest = machine.digest() if isinstance(machine, base.SimpleTimedMachine) else None
        for each in machine.take_timers():
            due_ms = each.due_ms if isinstance(each, OneShot) else self.now_ms + each.duration_ms
            timeout = Timeout(each.timer, each.armed)
            self.timers[each.timer] = _Arming(timeout, due_ms, machine.is_armed(each.timer))
        if digest is not None and machine.digest() != digest:
            raise Breach("query changed the state", "next_deadline_ms changed the digest", at)

    def _repeat_queries(self, at: Position) -> None:
        """Checks that the machine wakes each waiting query that now has an answer."""
        has_changed, waiting, self._waiting = self.machine.has_changed(), self._waiting, {}
        for request in self._queries or [b""]:
            answer = None
            with suppress(Exception):  # the machine may refuse b"", and other checks cover the rest
                answer = self.machine.query(request)
            is_valid = self._queries or answer == b"" or request in waiting
            part = self.machine.part_of(request) if self._is_divided and is_valid else object()
            if answer == b"":
                self._waiting[request] = part
            elif answer and request in waiting and (not has_changed or part == waiting[request]):
                cause = "part_of stayed the same" if has_changed else "has_changed returned False"
                raise Breach("a query is not woken", f"{short(request)} got an answer, but {cause}", at)

    def running(self) -> dict[int, _Arming]:
        return {timer: each for timer, each in self.timers.items() if self.machine.is_armed(timer)}

    def time_out(self, ended: Sequence[_Arming], timeouts: Sequence[Timeout], at: Position) -> None:
        """Delivers the time, and timeouts. Those of ``ended`` timers lost a race with a command, and are outdated."""
        machine = self.machine
        if self._interfaces.versions:
            machine.time_out([Timeout(CLOCK, self.now_ms)], at)
        for timeout, _, was_armed in ended:
            self.timers.pop(timeout.timer, None)
            digest = None if was_armed else machine.digest()
            machine.time_out([timeout], at)
            if digest is not None and machine.digest() != digest:
                raise Breach("a timer never expires", f"is_armed is False for new timer {timeout.timer}", at)
        for _ in range(2 if timeouts else 0):  # a leader may propose a timeout again
            machine.time_out(timeouts, at)
        self.observe(at)


def expire(members: Sequence[DrivenMachine], at: Position, rnd: Random, delay_ms: int | None = None) -> None:
    """Advances the time to a random deadline, or to ``delay_ms`` after the last one, and delivers the timeouts.

    A member gets a timeout only if it has reported the timer, so a lost timer shows as a different state.
    """
    first = members[0]
    running = {timer: each for member in reversed(members) for timer, each in member.running().items()}
    ended = [each for timer, each in first.timers.items() if timer not in running]
    awaited = _due([*running.values(), *(each for each in ended if not each.was_armed)], HORIZON_MS)
    if not awaited:
        return
    due_ms = (rnd.choice(awaited) if delay_ms is None else awaited[-1]).due_ms
    now_ms = max(first.now_ms, ceil(due_ms)) + (delay_ms or 0)
    expired = [each.timeout.timer for each in _due(running.values(), now_ms)]
    for member in members:
        member.now_ms, own = now_ms, member.running()
        leaders = rnd.choice((running, own))  # any member may lead, and propose its own arming numbers
        timeouts = [leaders[timer].timeout for timer in expired if timer in own]
        with nullcontext() if member is first else another_day():
            member.time_out(_due(ended, now_ms), timeouts, at)


def _due(armings: Iterable[_Arming], now_ms: int) -> list[_Arming]:
    """Returns the armings that are due, in an order that does not depend on the order of ``take_timers``."""
    return sorted((each for each in armings if each.due_ms <= now_ms), key=lambda each: (each.due_ms, each))


def expire_all(members: Sequence[DrivenMachine], last: Position) -> None:
    """Expires all timers after the ``last`` command, and those that their timeouts set. Raises Breach."""
    for member in members:
        member.observe(last)
    for slot, delay_ms in enumerate(DELAYS_MS, last.slot + 1):
        expire(members, Position(slot, 0), Random(slot), delay_ms)
        compare(members, Position(slot, 0))


def compare(members: Sequence[DrivenMachine], at: Position) -> None:
    """Raises Breach unless the members have the same digest and the same running digest."""
    for method, advice in (
        ("digest", "restore all timers and deadlines, and keep time_out and on_deadline deterministic"),
        ("running_digest", "compute running_digest deterministically, from values that the snapshot has"),
    ):
        if len({bytes(getattr(each.machine, method, bytes)()) for each in members}) > 1:
            detail = f"as time passed, {method} differed in a machine that had restored a snapshot"
            raise Breach("a restored machine is another", detail, at, advice)
