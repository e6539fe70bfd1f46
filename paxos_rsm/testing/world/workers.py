"""Replaces the threads of a service's tasks, so that attempts take simulated time and meet faults.

::

    local_state_of(machine).new_workers = lambda: SimulatedWorkers(random, calls_methods=False)
"""

import asyncio
from collections.abc import Callable
from enum import Enum
from random import Random

from paxos_rsm.services.tasks.attempt import TaskAttempt
from paxos_rsm.services.tasks.workers import Ended

USUAL_S = 0.2
"""Maximum seconds of a usual attempt, unless its timeout is shorter."""
SLOW_SHARE = 0.2
"""Fraction of the timely attempts that may take up to ``TIMELY_MAX`` instead."""
TIMELY_MAX = 0.9
LATE_MAX = 3.0
"""Maximum durations of a timely and a late attempt, as multiples of the timeout."""


class AttemptFate(Enum):
    RETURNS = "returns"
    FAILS = "fails"
    RETURNS_LATE = "returns after its timeout"
    FAILS_LATE = "fails after its timeout"
    HANGS = "never returns"


FATE_WEIGHTS = {
    AttemptFate.RETURNS: 12,
    AttemptFate.FAILS: 4,
    AttemptFate.RETURNS_LATE: 2,
    AttemptFate.FAILS_LATE: 1,
    AttemptFate.HANGS: 1,
}


class SimulatedWorkers:
    """The ``TaskWorkers`` of one task at one member. Its attempts die with that member's process.

    :param calls_methods: whether an attempt that returns calls the task's method, at its end. Otherwise it succeeds
        without scheduling anything.
    :param has_faults: while this returns False, each new attempt returns in time.
    """

    def __init__(
        self, random: Random, *, calls_methods: bool, has_faults: Callable[[], bool] = lambda: True
    ) -> None:
        self._random = random
        self._calls_methods = calls_methods
        self._has_faults = has_faults

    def run(self, attempt: TaskAttempt, ended: Ended) -> None:
        fate = self.draw_fate(attempt)
        if fate is AttemptFate.HANGS:
            return
        duration_s = self._draw_duration_s(fate, attempt.task.method.timeout_ms / 1000)
        asyncio.get_running_loop().call_later(duration_s, self._end, attempt, fate, ended)

    def close(self) -> None:
        pass

    def draw_fate(self, attempt: TaskAttempt) -> AttemptFate:
        """Is called once, as the attempt begins."""
        if not self._has_faults():
            return AttemptFate.RETURNS
        return self._random.choices(list(FATE_WEIGHTS), list(FATE_WEIGHTS.values()))[0]

    def _draw_duration_s(self, fate: AttemptFate, timeout_s: float) -> float:
        if fate in (AttemptFate.RETURNS_LATE, AttemptFate.FAILS_LATE):
            return timeout_s * self._random.uniform(1, LATE_MAX)
        longest_s = TIMELY_MAX * timeout_s
        if self._random.random() >= SLOW_SHARE:
            longest_s = min(longest_s, USUAL_S)
        return self._random.uniform(0, longest_s)

    def _end(self, attempt: TaskAttempt, fate: AttemptFate, ended: Ended) -> None:
        if fate in (AttemptFate.FAILS, AttemptFate.FAILS_LATE):
            outcome = attempt.failure(ConnectionError("a simulated fault"))
        elif self._calls_methods:
            outcome = attempt.run()
        else:
            outcome = attempt.success()
        ended(attempt, outcome)
