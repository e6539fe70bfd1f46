"""The latencies between simulated servers, how they change, and what the servers measure of them.

A link's latency delays every message, in addition to the random delays of the network. Each server evaluates its
measurements by the real rules (``slot_log/transport/round_trips.py``), so servers notice a change late, and not all at
once.
"""

from collections import defaultdict
from collections.abc import Iterable
from itertools import combinations

from paxos_rsm.slot_log.transport.round_trips import RoundTrips
from paxos_rsm.testing.protocol_sim.environment import SimEnvironment
from paxos_rsm.testing.protocol_sim.scenario import ELECTION_TICKS, SPARES, TICK_UNITS, UNIT_US, Scenario

CHANGE_UNITS_MAX = 8 * ELECTION_TICKS * TICK_UNITS
"""Maximum time between two changes."""
STALL_SHARE = 0.1
"""Share of the measurements that a lost packet or a busy server delays."""


class Geography:
    """The one-way latency of each pair of servers, by their numbers."""

    def __init__(self, env: SimEnvironment, scenario: Scenario) -> None:
        self._env = env
        self._random = env.rng_for("geography")
        self._units_max = scenario.distance_units
        self._numbers = range(1, scenario.servers + SPARES * scenario.changes + 1)
        self._units: dict[frozenset[int], int] = {}
        for pair in combinations(self._numbers, 2):
            self._units[frozenset(pair)] = self._draw()
        self._changes_at = self._random.randint(1, CHANGE_UNITS_MAX)
        self._round_trips: defaultdict[tuple[int, int], RoundTrips] = defaultdict(RoundTrips)
        self._measures_at: dict[tuple[int, int], float] = {}

    def one_way_units(self, a: int, b: int) -> int:
        if self._env.now >= self._changes_at and self._units_max:
            self._change()
        return self._units.get(frozenset((a, b)), 0)

    def connect(self, links: Iterable[tuple[int, int]]) -> None:
        """Forgets the measurements of these directed links, which have new streams."""
        for link in links:
            self._round_trips.pop(link, None)
            self._measures_at[link] = self._env.now + 2 * self.one_way_units(*link)

    def rtt_ms(self, server: int, peer: int) -> int:
        """Returns a server's estimate of the round-trip time to a peer. Takes a new measurement if one is due."""
        link, now = (server, peer), self._env.now
        round_trips = self._round_trips[link]
        if now >= self._measures_at[link]:
            units = 2 * self.one_way_units(*link)
            if self._random.random() < STALL_SHARE:
                units += self._random.randint(1, TICK_UNITS)
            round_trips.add(units * UNIT_US / 1e6)
            self._measures_at[link] = now + units + round_trips.pause_s * 1e6 / UNIT_US
        return round_trips.rtt_ms

    def _draw(self) -> int:
        """Draws a latency. One in three is zero, so that near and distant members occur together."""
        return self._random.randint(0, self._units_max) * (self._random.random() > 1 / 3)

    def _change(self) -> None:
        """Changes the links of a random server: draws new latencies for them, or makes them all slower."""
        rnd = self._random
        self._changes_at = self._env.now + rnd.randint(1, CHANGE_UNITS_MAX)
        number, moves = rnd.choice(self._numbers), rnd.random() < 0.5
        for pair, units in self._units.items():
            if number in pair:
                slower = min(units + self._units_max // 4, self._units_max)
                self._units[pair] = self._draw() if moves else slower
        self._env.count("distance")
        self._env.log(f"n{number} moves" if moves else f"the links of n{number} become slower")
