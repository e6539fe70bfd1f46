"""The time of day and the clock for read leases of a simulated server. Its ticks use the clock of its machine.

The clock for read leases behaves like ``CLOCK_BOOTTIME``. It runs while the server is paused and never goes back within
a process. The next process may read any value, because the machine may have rebooted. Its speed changes now and then:
true time or faster, by at most the drift that the servers assume. It depends only on the seed and the time, not on how
often it is read.
"""

from paxos_rsm.machines.seeds import SEED_BYTES
from paxos_rsm.slot_log.replica.surroundings import Clock
from paxos_rsm.testing.protocol_sim.environment import SimEnvironment
from paxos_rsm.testing.protocol_sim.scenario import ELECTION_TICKS, TICK_UNITS, TICK_US, UNIT_US, Scenario

BEGINS_MS = 1_800_000_000_000
"""Time of day at which simulations begin, in milliseconds since 1970."""
AHEAD_MS = (0, 0, 30, 3_000, 60_000)
"""Milliseconds by which the clock of a server is ahead. One of them is drawn at each start."""
SPEED_CHANGE_TICKS = (ELECTION_TICKS // 2, 2 * ELECTION_TICKS, 10 * ELECTION_TICKS)
"""Maximum ticks until a clock changes its speed. At each change, one of them is drawn."""


class SimClock(Clock):
    def __init__(self, env: SimEnvironment, number: int, scenario: Scenario) -> None:
        self.tick = TICK_US / 1e6
        self.now = env.loop.time
        self._env = env
        self._day_random = env.rng_for(f"time of day {number}")
        self.ahead_ms = 0
        self.slot_s_max = 0.0
        """Maximum seconds that a raw machine takes for a slot."""
        self._work_random, self._work_s = env.rng_for(f"work {number}"), 0.0
        self._random = env.rng_for(f"clock {number}")
        self._seed_random = env.rng_for(f"seeds {number}")
        self._drift_percent = scenario.drift_percent
        self._base_us = 0
        self._hundredths = 0
        """Time since the clock was made, in hundredths of a unit."""
        self._advanced_to = 0
        self._speed_percent = 100
        self._speed_changes_at = 0

    def restart(self) -> None:
        self._base_us = self._random.getrandbits(40)
        self.ahead_ms = self._day_random.choice(AHEAD_MS)

    def work_s(self) -> float:
        self._work_s += self._work_random.uniform(0, self.slot_s_max)
        return self._work_s

    def pause_s(self) -> float:
        """A step takes no simulated time, so its time passes in the pause, while messages arrive."""
        return super().pause_s() + self._work_random.uniform(0, self.slot_s_max)

    def day_ms(self) -> int:
        return BEGINS_MS + (self._env.now * UNIT_US // 1000) + self.ahead_ms

    def draw_seed(self) -> bytes:
        return self._seed_random.randbytes(SEED_BYTES)

    def read_us(self) -> int:
        """Returns the clock for read leases in microseconds, after catching up on all its changes of speed."""
        now = self._env.now
        while self._speed_changes_at <= now:
            self._advance_to(self._speed_changes_at)
            drift = self._drift_percent
            between = self._random.randint(0, drift)
            self._speed_percent = 100 + self._random.choice((0, 0, drift, drift, between))
            ticks_max = self._random.choice(SPEED_CHANGE_TICKS)
            self._speed_changes_at += self._random.randint(1, ticks_max * TICK_UNITS)
        self._advance_to(now)
        return self._base_us + self._hundredths * UNIT_US // 100

    def _advance_to(self, at: int) -> None:
        self._hundredths += (at - self._advanced_to) * self._speed_percent
        self._advanced_to = at
