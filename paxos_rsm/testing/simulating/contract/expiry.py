"""Lets the timers of several machines expire together, and checks that the machines still agree.

A simulated cluster runs for seconds, so it never reaches a long timer. Here the time jumps to the deadlines instead.
"""

from collections.abc import Iterable, Sequence
from contextlib import nullcontext
from math import ceil
from random import Random

from paxos_rsm.machines.base import Position
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.engine.another_day import another_day
from paxos_rsm.testing.simulating.contract.dump_record import dump_to_compare, dumps_remark
from paxos_rsm.testing.simulating.contract.guarded import NOTICE_MS
from paxos_rsm.testing.simulating.contract.member_stand_in import MemberStandIn, ReportedTimer
from paxos_rsm.testing.simulating.contract.pending_calls import (
    attempt_tasks,
    call_times,
    forget_undos,
    hide_jump,
)

HORIZON_MS = NOTICE_MS + 400 * 86_400_000
"""Later deadlines never expire. They may stand for "never", and a correct machine need not handle such a time."""
DELAYS_MS = (0, 0, 1_000, 60_000, 3_600_000, 0, 0, 0)
"""How late each round of :func:`expire_all` is. A long delay reaches work that a periodic deadline does only rarely."""
DIGEST_ADVICE = {
    "digest": "restore all timers and deadlines, and keep time_out and on_deadline deterministic",
    "running_digest": "compute running_digest deterministically, from values that the snapshot has",
}
"""The methods whose results must agree, and what to do if they do not."""


def expire_all(members: Sequence[MemberStandIn], last: Position) -> None:
    """Expires all timers after the ``last`` command, and then the timers that their timeouts set. Raises Breach."""
    for member in members:
        member.observe(last)
    for slot, delay_ms in enumerate(DELAYS_MS, last.slot + 1):
        at = Position(slot, 0)
        expire(members, at, Random(slot), delay_ms)
        compare_digests(members, at)


def expire(members: Sequence[MemberStandIn], at: Position, rnd: Random, delay_ms: int | None = None) -> None:
    """Advances the time to a random deadline, or to ``delay_ms`` after the last deadline, and delivers the timeouts.

    A member gets a timeout only if its machine has reported the timer. So a lost timer shows as a different state.
    """
    # 1. Collect the timers. If members report a timer differently, the earlier member's report counts.
    first = members[0]
    running: dict[int, ReportedTimer] = {}
    for member in reversed(members):
        running.update(member.running_timers())
    stopped = [timer for number, timer in first.timers.items() if number not in running]
    never_armed = [timer for timer in stopped if not timer.was_armed]

    # 2. Choose the new time.
    times_ms = [timer.due_ms for timer in [*running.values(), *never_armed]] + call_times(first.machine)
    candidates = sorted(each for each in times_ms if each <= HORIZON_MS)
    if not candidates:
        return
    if delay_ms is None:
        now_ms = max(first.now_ms, ceil(rnd.choice(candidates)))
    else:
        now_ms = max(first.now_ms, ceil(candidates[-1])) + delay_ms

    # 3. Deliver the timeouts. All members but the first run on another day, to expose a use of the real clock.
    expired = [timer.timeout.timer for timer in _due_by(now_ms, running.values())]
    for member in members:
        member.now_ms = now_ms
        forget_undos(member.machine)
        own = member.running_timers()
        # Any member may be the leader, and propose the timeouts as its own machine has reported them.
        of_leader = rnd.choice((running, own))
        timeouts = [of_leader[number].timeout for number in expired if number in own]
        hide_jump(member.machine, now_ms)
        day = nullcontext() if member is first else another_day()
        with day:
            member.time_out(_due_by(now_ms, stopped), timeouts, at)

    # 4. Run the tasks that are due by now.
    attempt_tasks([member.machine for member in members], at, rnd)


def compare_digests(members: Sequence[MemberStandIn], at: Position) -> None:
    """Raises Breach unless the members have the same digest and the same running digest."""
    for method, advice in DIGEST_ADVICE.items():
        digests = {_digest_of(member, method) for member in members}
        if len(digests) > 1:
            detail = f"as time passed, {method} differed in a machine that had restored a snapshot"
            raise Breach("a restored machine is another", detail + where_members_differ(members), at, advice)


def where_members_differ(members: Sequence[MemberStandIn]) -> str:
    """Returns the end of a breach's detail."""
    first, *others = [dump_to_compare(member.machine) for member in members]
    return next((dumps_remark(first, other) for other in others if other != first), "")


def _digest_of(member: MemberStandIn, method: str) -> bytes:
    if not hasattr(member.machine, method):
        return b""
    return bytes(getattr(member.machine, method)())


def _due_by(now_ms: int, timers: Iterable[ReportedTimer]) -> list[ReportedTimer]:
    """Returns the timers that are due, in an order that does not depend on the order of ``take_timers``."""
    due = [timer for timer in timers if timer.due_ms <= now_ms]
    return sorted(due, key=lambda timer: (timer.due_ms, timer))
