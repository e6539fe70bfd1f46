"""Attacks on read leases and quorum reads, to make reads stale.

A read on a lease can only be stale if another leader is elected before the lease ends. Random faults almost never try
that. So a siege has these steps:

1. Cut the leader from the members that it does not need, until their promises for it have ended. Read from it all the
   time, so that the other acceptors keep confirming.
2. Cut it off from all members, or pause it, or let it hand over just before. Confirming acceptors may restart.
3. Let another server start elections until it leads and writes.
4. Read from all servers, including the former leader.
"""

from collections.abc import Callable
from typing import Any

from paxos_rsm.core.codec.frames import register_frame
from paxos_rsm.lab.checks.oracle import Oracle
from paxos_rsm.lab.sim.losses import Trouble
from paxos_rsm.lab.sim.nemesis import SimNemesis
from paxos_rsm.lab.sim.network import MessageNetwork
from paxos_rsm.lab.sim.scenario import ELECTION_TICKS, TICK_UNITS
from paxos_rsm.lab.sim.server import SimServer


class TargetedPartitions(Trouble):
    """Besieges one leader at a time, independently of other faults."""

    def __init__(self, network: MessageNetwork, oracle: Oracle, nemesis: SimNemesis) -> None:
        super().__init__(network, oracle, "siege")
        self._nemesis = nemesis
        self._ticks = self._scenario.hold_ticks or ELECTION_TICKS // 2
        """Ticks for which acceptors hold for a leader, or some other time if there are no leases."""
        self._free_at = 0
        self._haste = 0.0
        """Probability that a candidate starts a new election at each opportunity."""

    def begin(self) -> None:
        """Starts the sieges, if this scenario has any."""
        if self._scenario.siege:
            self._stage.schedule(TICK_UNITS, self._tick)

    def _tick(self) -> None:
        if self._nemesis.over:
            return
        self._stage.schedule(TICK_UNITS, self._tick)
        if self._nemesis.held_back or self._stage.now < self._free_at:
            return
        if self._random.random() < self._scenario.siege and self._lay():
            self._stage.fire("siege")

    def _lay(self) -> bool:
        """Performs step 1."""
        able = [s for s in self._servers.values() if s.up and not s.is_paused]
        leaders = [server for server in able if server.leads]
        if not leaders or len(able) < 2:
            return False
        leader = self._random.choice(leaders)
        others = [server for server in able if server is not leader]
        self._random.shuffle(others)
        needed = self._scenario.quorum.phase2 - 1
        self._network.cuts.clear()
        if self._random.random() < 0.8:
            self._network.separate([leader.number], [server.number for server in others[needed:]])
        ticks = self._ticks + self._random.randint(0, 2)
        self._free_at = self._stage.now + (ticks + 2 * self._ticks) * TICK_UNITS
        self._often(2 * ticks, ticks, self._nemesis.look, leader)
        self._stage.schedule(ticks * TICK_UNITS, self._storm, leader, leader.life, others, others[:needed])
        return True

    def _storm(self, leader: SimServer, life: int, others: list[SimServer], holders: list[SimServer]) -> None:
        """Performs steps 2 to 4."""
        if not self._nemesis.is_there(leader, life):
            return
        rnd = self._random
        free = [server for server in others if server not in holders]
        successor = rnd.choice(free if free and rnd.random() < 0.6 else others)
        if rnd.random() < 0.25 and successor.up:
            leader.feed(leader.replica.node.hand_over, successor.node)
            self._stage.schedule(rnd.randint(1, 2 * self._scenario.delay_units), self._isolate, leader)
        else:
            self._isolate(leader)
            if rnd.random() < 0.3 and leader.up:
                leader.pause(rnd.randint(1, 2 * self._ticks) * TICK_UNITS)
                self._stage.schedule(
                    leader.paused_until - self._stage.now, self._nemesis.look, leader, leader.life
                )
            if rnd.random() < 0.4:
                for server in holders:
                    self._start_again(server)
        ticks = self._ticks + 2
        self._haste = rnd.choice((0.1, 0.6))
        self._act(successor, successor.life)
        self._often(4 * ticks, ticks, self._act, successor)
        self._often(4 * ticks, ticks, self._nemesis.look, leader)
        for server in others:
            self._often(ticks, ticks, self._nemesis.look, server)
        self._stage.schedule(ticks * TICK_UNITS, self._lift)

    def _isolate(self, leader: SimServer) -> None:
        if self._nemesis.over:
            return
        self._network.cut(self._servers, [leader.number])
        self._network.cut([leader.number], self._some_others(leader, 0.8))

    def _start_again(self, server: SimServer) -> None:
        for _ in range(self._random.randint(1, 2)):
            if server.up:
                server.kill()
                server.boot()

    def _lift(self) -> None:
        if not self._nemesis.over:
            self._network.cuts.clear()

    # ---- actions during a siege --------------------------------------------------------------------------------

    def _often(self, times: int, ticks: int, action: Callable[..., Any], server: SimServer) -> None:
        for _ in range(times):
            self._stage.schedule(self._random.randint(1, ticks * TICK_UNITS), action, server, server.life)

    def _act(self, server: SimServer, life: int) -> None:
        if not self._nemesis.is_there(server, life):
            return
        node = server.replica.node
        if server.leads:
            server.feed(node.propose, [register_frame(self._random.getrandbits(63) | 1, 60_000)])
        elif node.may_lead and (node.role != "candidate" or self._random.random() < self._haste):
            server.feed(node.start_election)
        self._nemesis.look(server, life)
