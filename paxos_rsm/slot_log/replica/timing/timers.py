"""Timers of the state machine. Every server measures them, and the leader proposes their timeouts in the log.

A timer runs out when its full duration has passed since this server applied its arming, and since it began to follow
the present leader (or to lead). So a new leader gives every timer its full time again, without visiting each one. Only
a ``OneShot`` and a long lease (``lease_ages.py``) run on when the leader changes. Proposals may be lost, so they are
repeated. The state machine ignores those for timers that were armed again.

The leader can also *restart* a timer without the log, in its memory. That must not fail after the timeout was decided,
and a timeout that an earlier leader has proposed may still be decided much later: the next leader finds it in the log
of a member that was cut off. So a leader only restarts timers whose arming is its own, which no earlier leader can have
named in a timeout or a checkpoint, and which it has not named itself (docs/internals/protocol.md, "Timers and leases").

Each timer has one valid entry in a heap, at or before the time at which it runs out. Arming it again only changes a
dictionary entry. When its old heap entry comes up, the timer gets a new one. The state machine does not report
timers that end early, so each tick also checks a few in turn.
"""

from collections.abc import Callable, Sequence
from dataclasses import field
from heapq import heapify, heappop, heappush

from paxos_rsm.machines.base import CLOCK, OneShot, Timeout, Timer
from paxos_rsm.machines.frames import Frame
from paxos_rsm.machines.internal import COLLIDING_LEASE, ENDS_LEASE, ENDS_OBJECT_TIMER
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.paxos.core import Ticks
from paxos_rsm.paxos.types import Ballot
from paxos_rsm.slot_log.codec.frames import encode_frame, timeouts_frame
from paxos_rsm.slot_log.replica.timing.lease_ages import AgeRules, LeaseAges
from paxos_rsm.util.structs import mutable

TIMEOUTS_MAX = 1_000
CHECKS_MAX = 4_000
"""Maximum numbers of timers that run out, and that are checked, in one tick. The next tick continues."""
SWEEP_MIN = 25
"""Number of timers that each tick checks for an early end, in addition to two for each arming."""
SPARE_TICKS = 2
"""Extra ticks of each timer: the one in which it was armed, and one that makes up for a late tick (loop.py)."""
REPEAT_MS = 1_000
"""Milliseconds after which a timeout that has not been applied is proposed again."""
CLOCKS_MS = 5_000
"""Maximum difference between the servers' clocks for which a timeout makes up. Commands see the time of any server."""
NOT_RESTARTED = -1
"""In place of the remaining time of a timer that must be armed again in the log."""


@mutable
class _Queue:
    """Timers in the order in which they run out, by ticks or by the time of day in milliseconds."""

    now: int = 0
    """The time at the last tick."""
    heap: list[tuple[int, int, int]] = field(default_factory=list)
    """(time, abs(timer), timer): when to check which timer. Those of objects count down, and older ones come first."""


@mutable
class _Watched:
    """This server's measurement of one timer: its arming number, its starting tick, and its duration in ticks."""

    queue: _Queue
    armed: int = 0
    since: int = 0
    ticks: int = 0
    duration_ms: int = 0
    """Not rounded to ticks, whose length may differ between servers."""
    once: OneShot | None = None
    """None for a timer that can be renewed."""
    check_at: int = 0
    """Time of its valid entry in the heap. Its other entries are ignored. 0: it has none."""
    restartable_in: Ballot | None = None
    """The ballot in which this server has proposed the arming, until it names it in a timeout or a checkpoint."""
    is_long: bool = False
    """Whether it is a lease that keeps its age."""


class Timers:
    """Measures the timers of the state machine, which has no clock, and produces their timeouts at the leader.

    Invariants:

    - A renewable timer gets its full duration after each arming and restart. It also does after each change of the
      leader, unless a checkpoint names its arming.
    - A leader restarts a timer in memory only if it proposed the arming itself, and has not named it in a timeout or
      a checkpoint.
    """

    def __init__(
        self,
        ticks: Ticks,
        tick_ms: int,
        read_day_ms: Callable[[], int] | None = None,
        with_seed: Callable[[list[Timeout]], list[Timeout]] = list,
    ) -> None:
        """``read_day_ms`` returns the milliseconds since 1970, for a VersionedStateMachine.

        ``with_seed`` completes the notice before timeouts, because a deadline may draw random values.
        """
        self.ticks = ticks
        self._tick_ms = tick_ms
        self._watched: dict[int, _Watched] = {}
        self._repeat_ticks = max(1, REPEAT_MS // tick_ms)
        self._by_ticks = _Queue()
        self._by_day = _Queue()
        self._read_day_ms = read_day_ms
        self._with_seed = with_seed
        self._ballot: Ballot | None = None
        self._leader_since = 0
        self._has_led = False
        """Whether this server led at the last :meth:`note_leader`, so that the armings since then are its own."""
        self._restarted: list[_Watched] = []
        """Timers that were armed or restarted since the last tick. Their time begins with the next one."""
        self._unswept: list[int] = []
        """Timers that the present round of :meth:`_sweep` has not checked yet."""
        self.age_rules: AgeRules | None = None
        """None unless the state machine is a store. It must be set before the first timer is measured."""
        self._ages: LeaseAges | None = None
        """Exists while this server leads a store, from the end of its recovery."""
        self._unaged: list[int] = []
        """Timers whose next check was scheduled without ``_ages``, and may be too late."""
        self._checkpointed_at = 0

    def note_leader(self, ballot: Ballot | None, leading: bool, machine: SessionMachine) -> None:
        """Records the current leader's ballot, and starts to measure the timers armed since the last call.

        ``leading`` means that this server leads and has applied all entries that it recovered at its election. Only
        timers armed after that can be restarted in memory, because earlier ones may come from another leader.
        """
        if ballot != self._ballot:
            self._ballot = ballot
            self._leader_since = self.ticks.now
            self._has_led = False
            self._ages = None
        self._take_armed(machine)
        self._has_led = leading
        if leading and self._ages is None and self.age_rules is not None:
            self._ages = LeaseAges(machine.checkpoint, self.ticks.now, self._tick_ms)
            self._unaged = list(self._watched)
            self._checkpointed_at = self.ticks.now

    def tick(self, ballot: Ballot | None, leading: bool, machine: SessionMachine) -> list[bytes]:
        """Checks the timers that are due. At the leader, returns frames with the timeouts of those that have expired.

        A timeout is returned again every ``REPEAT_MS`` until it is applied. See :meth:`note_leader` for the arguments.
        """
        self._by_ticks.now = self.ticks.now
        if self._read_day_ms is not None:
            self._by_day.now = self._read_day_ms()
        self.note_leader(ballot, leading, machine)
        for restarted in self._restarted:
            restarted.since = self.ticks.now
        self._sweep(min(SWEEP_MIN + 2 * len(self._restarted), CHECKS_MAX), machine)
        self._restarted.clear()
        if self._unaged:
            self._schedule_by_age()
        expired: list[Timeout] = []
        day_ms = self._by_day.now
        for queue in (self._by_ticks, self._by_day):
            heap, now = queue.heap, queue.now
            for _ in range(CHECKS_MAX):
                if not heap or heap[0][0] > now or len(expired) == TIMEOUTS_MAX:
                    break
                check_at, _, number = heappop(heap)
                watched = self._watched.get(number)
                if watched is None or watched.check_at != check_at:
                    continue
                if not machine.is_armed(number):
                    del self._watched[number]
                    continue
                due, next_queue = self._due(watched), watched.queue
                if due <= next_queue.now:
                    # The time of day may be set back, so the next check is scheduled in ticks.
                    next_queue, ticks_now = self._by_ticks, self.ticks.now
                    due = ticks_now + self._repeat_ticks
                    if leading:
                        expired.append(self._timeout(number, watched.armed))
                        watched.restartable_in = None
                        if watched.once is not None:
                            day_ms = max(day_ms, min(watched.once.due_ms, self._by_day.now + CLOCKS_MS))
                    elif watched.once is not None:
                        due = ticks_now + 1  # a one-shot timer ends as soon as this server leads
                    else:
                        # The next leader will give it its whole time. Until then, only the present one knows of
                        # restarts.
                        due = max(due, ticks_now + watched.ticks)
                watched.check_at = due
                heappush(next_queue.heap, (due, abs(number), number))
        if not expired:
            return []
        if self._read_day_ms is None:
            return [timeouts_frame(expired)]
        notice = self._with_seed([Timeout(CLOCK, day_ms)])
        return [timeouts_frame(notice), timeouts_frame(expired)]

    def take_checkpoint(self, machine: SessionMachine) -> list[bytes]:
        """Returns the frame of a checkpoint in a list, if one is due. Call it right after :meth:`tick`.

        The leases in it can no longer be restarted in memory, whether or not the frame is ever decided.
        """
        ages, rules, now = self._ages, self.age_rules, self.ticks.now
        if not (ages and rules and self._has_led):
            return []
        if (now - self._checkpointed_at) * self._tick_ms < rules.checkpoint_ms:
            return []
        self._checkpointed_at = now
        leases = {number: watched for number, watched in self._watched.items() if watched.is_long}
        if not any(map(machine.is_armed, leases)):
            return []
        for watched in leases.values():
            watched.restartable_in = None
        ages.sample((watched.armed for watched in leases.values()), now)
        return [encode_frame(Frame(checkpoint=ages.checkpoint(now - SPARE_TICKS)))]

    def _schedule_by_age(self) -> None:
        """Moves the checks of some long leases forward, after a new leader has learned their ages."""
        for number in self._unaged[-CHECKS_MAX:]:
            if (watched := self._watched.get(number)) and watched.is_long:
                self._schedule(number, watched)
        del self._unaged[-CHECKS_MAX:]

    def _sweep(self, count: int, machine: SessionMachine) -> None:
        """Checks the next ``count`` timers and forgets those that have ended. Rebuilds a mostly outdated heap."""
        watched = self._watched
        if len(watched) < SWEEP_MIN:  # too few to matter
            return
        unswept = self._unswept = self._unswept or list(watched)
        for number in unswept[-count:]:
            if not machine.is_armed(number):
                watched.pop(number, None)
        del unswept[-count:]
        for queue in (self._by_ticks, self._by_day):
            if len(queue.heap) > 2 * len(watched):
                queue.heap = [
                    (at, age, n) for at, age, n in queue.heap if n in watched and watched[n].check_at == at
                ]
                heapify(queue.heap)

    def _timeout(self, number: int, armed: int) -> Timeout:
        """Returns the timeout to propose for an expired timer.

        A lease may have the same number as an object's timer. The timeout is then marked with the kind that it ends.
        """
        if number >= COLLIDING_LEASE // 2:
            return Timeout(number - COLLIDING_LEASE, armed + ENDS_LEASE)  # the log has only the number
        collides = number + COLLIDING_LEASE in self._watched
        return Timeout(number, armed + ENDS_OBJECT_TIMER if collides else armed)

    def restart(self, timer: int, ballot: Ballot) -> int:
        """Restarts a timer in the leader's memory, without a log entry. Returns its duration in milliseconds.

        Returns NOT_RESTARTED if this server did not arm it as the leader of ``ballot``, or has named the arming in a
        timeout or a checkpoint.
        """
        # Clients name the timer, and a negative number may be that of an object's.
        watched = self._watched.get(timer) if timer >= 0 else None
        if watched is None or watched.restartable_in != ballot:
            return NOT_RESTARTED
        watched.since = self.ticks.now
        self._restarted.append(watched)
        return watched.duration_ms

    def recheck(self, timers: Sequence[int], restarted: Sequence[int], machine: SessionMachine) -> list[int]:
        """Returns the results of :meth:`restart`, with NOT_RESTARTED for timers that have since ended or changed."""
        self._take_armed(machine)
        running = [self._watched.get(timer) if machine.is_armed(timer) else None for timer in timers]
        return [
            duration_ms if watched and watched.duration_ms == duration_ms else NOT_RESTARTED
            for watched, duration_ms in zip(running, restarted, strict=True)
        ]

    def remaining_ms(self, timer: int, machine: SessionMachine) -> int:
        """Returns the milliseconds left on a timer by this server's clock; 0 for an unknown or one-shot timer."""
        self._take_armed(machine)
        watched = self._watched.get(timer + COLLIDING_LEASE) or self._watched.get(timer)
        if watched is None:
            return 0
        return 0 if watched.once else max(0, self._due(watched) - self.ticks.now) * self._tick_ms

    def _take_armed(self, machine: SessionMachine) -> None:
        """Starts to measure the timers that the state machine has armed since the last call."""
        for timer in machine.take_timers():
            self._arm(timer)

    def _due(self, watched: _Watched) -> int:
        """Returns when the timer expires: a tick, or milliseconds since 1970 if it is set to a time of day."""
        once = watched.once
        if once is None:
            since = max(watched.since, self._leader_since)
            if watched.is_long and self._ages is not None:
                since = self._ages.began_at(watched.armed, since)
            return max(1, since + watched.ticks + SPARE_TICKS)  # a lease may be older than this process
        return once.due_ms if once.duration_ms is None else watched.since + watched.ticks + SPARE_TICKS

    def _arm(self, timer: Timer | OneShot) -> None:
        """Starts to measure a timer, or measures it again from now."""
        queue = self._by_ticks if timer.duration_ms is not None else self._by_day
        watched = self._watched.get(timer.timer)
        if watched is None or watched.queue is not queue:
            watched = self._watched[timer.timer] = _Watched(queue)
        watched.armed, watched.since = timer.armed, self.ticks.now
        watched.once = timer if isinstance(timer, OneShot) else None
        watched.restartable_in = self._ballot if self._has_led else None
        self._restarted.append(watched)
        watched.duration_ms = timer.duration_ms or 0
        watched.ticks = -(-watched.duration_ms // self._tick_ms)  # rounded up
        rules = self.age_rules
        watched.is_long = rules is not None and rules.is_long(timer.timer, watched.duration_ms)
        self._schedule(timer.timer, watched)

    def _schedule(self, number: int, watched: _Watched) -> None:
        """Schedules the first check of a timer, or an earlier one if it now has less time."""
        due = self._due(watched)
        if not watched.check_at or due < watched.check_at:
            watched.check_at = due
            heappush(watched.queue.heap, (due, abs(number), number))
