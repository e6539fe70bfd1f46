"""A simulated computer."""

from random import Random

from paxos_rsm.testing.engine.disk import Disk
from paxos_rsm.testing.engine.memory import MemoryFiles

EPOCH_S = 1_767_225_600.0
"""Time of the wall clocks at the start of a seed: 1 January 2026, UTC."""


class Machine:
    def __init__(self, name: str, address: str, random: Random) -> None:
        self.name = name
        self.address = address
        self.is_up = True
        self.disk = Disk(random)
        self.cluster: list[Machine] | None = None
        """The machines of all servers of its cluster. None if it has no server."""
        self.wall_offset_s = 0.0
        """Error of the wall clock in seconds."""
        self.clock_rate = 1.0
        self._changed_at, self._reading = 0.0, 0.0
        """True time and reading of the monotonic clock when it got its present speed."""
        self._earlier_rates: list[tuple[float, float, float]] = []
        """The same for its earlier speeds: true time, reading, speed."""

    @property
    def files(self) -> MemoryFiles:
        return self.disk.files

    def set_clock_rate(self, rate: float, now: float) -> None:
        """Changes the speed of the clocks at the true time ``now``. See SimulatedLoop.set_clock_rate."""
        self._earlier_rates.append((self._changed_at, self._reading, self.clock_rate))
        self._changed_at, self._reading, self.clock_rate = now, self.monotonic(now), rate

    def monotonic(self, now: float) -> float:
        return self._reading + (now - self._changed_at) * self.clock_rate

    def true_time(self, monotonic: float) -> float:
        """Returns the true time at which the monotonic clock reads ``monotonic``."""
        changed_at, reading, rate = self._changed_at, self._reading, self.clock_rate
        for earlier in reversed(self._earlier_rates):
            if monotonic >= reading:
                break
            changed_at, reading, rate = earlier
        return changed_at + (monotonic - reading) / rate

    def wall(self, now: float) -> float:
        """Returns the reading of the wall clock at the true time ``now``, in seconds since 1970."""
        return EPOCH_S + self.monotonic(now) + self.wall_offset_s
