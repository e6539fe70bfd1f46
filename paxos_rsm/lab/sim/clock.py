"""The time of day and the clock for read leases of a simulated server. Its ticks use the clock of its machine.

The clock for read leases behaves like ``CLOCK_BOOTTIME``. It runs while the server is paused and never goes back within
a process. The next process may read any value, because the machine may have rebooted. Its speed changes now and then:
true time or faster, by at most the drift that the servers assume. It depends only on the seed and the time, not on how
often it is read.
"""

from paxos_rsm.core.replica.surroundings import Clock
from paxos_rsm.lab.sim.scenario import ELECTION_TICKS, TICK_UNITS, TICK_US, UNIT_US, Scenario
from paxos_rsm.lab.sim.stage import Stage

BEGINS_MS = 1_800_000_000_000
"""Time of day at which simulations begin, in milliseconds since 1970."""
AHEAD_MS = (0, 0, 30, 3_000, 60_000)
"""Milliseconds by which the clock of a server is ahead. One of them is drawn at each start."""
SPELL_TICKS = (ELECTION_TICKS // 2, 2 * ELECTION_TICKS, 10 * ELECTION_TICKS)
"""Maximum ticks until a clock changes its speed. At each change, one of them is drawn."""


class SimClock(Clock):
    def __init__(self, stage: Stage, number: int, scenario: Scenario) -> None:
        self.tick = TICK_US / 1e6
        self.now = stage.loop.time
        self._stage = stage
        self._day_random = stage.chance(f"time of day {number}")
        self.ahead_ms = 0
        self._random = stage.chance(f"clock {number}")
        self._drift_percent = scenario.drift_percent
        self._begins_at = 0
        self._hundredths = 0
        """Time since the clock was made, in hundredths of a unit."""
        self._at = 0
        self._percent = 100
        self._until = 0

    def restart(self) -> None:
        """Makes the clocks start at random values, for a new process."""
        self._begins_at = self._random.getrandbits(40)
        self.ahead_ms = self._day_random.choice(AHEAD_MS)

    def day_ms(self) -> int:
        """Returns the time of day. The servers' clocks differ."""
        return BEGINS_MS + (self._stage.now * UNIT_US // 1000) + self.ahead_ms

    def read_us(self) -> int:
        """Returns the present reading in microseconds."""
        now = self._stage.now
        while self._until <= now:
            self._pass(self._until)
            between = self._random.randint(0, self._drift_percent)
            self._percent = 100 + self._random.choice(
                (0, 0, self._drift_percent, self._drift_percent, between)
            )
            self._until += self._random.randint(1, self._random.choice(SPELL_TICKS) * TICK_UNITS)
        self._pass(now)
        return self._begins_at + self._hundredths * UNIT_US // 100

    def _pass(self, at: int) -> None:
        self._hundredths += (at - self._at) * self._percent
        self._at = at
