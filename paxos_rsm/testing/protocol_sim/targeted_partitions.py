"""Partitions that are aimed at read leases and quorum reads, to provoke stale reads.

A read on a lease can only be stale if another leader is elected before the lease ends. Random faults almost never try
that. So each attack (``Scenario.siege``) has these steps:

1. Cut the leader from the members that it does not need, until their promises for it have ended. Read from it all the
   time, so that the other acceptors keep confirming.
2. Cut it off from all members, or pause it, or let it hand over just before. Confirming acceptors may restart.
3. Let another server start elections until it leads and writes.
4. Read from all servers, including the former leader.
"""

from collections.abc import Callable
from typing import Any

from paxos_rsm.slot_log.codec.frames import register_frame
from paxos_rsm.testing.checks.oracle import Oracle
from paxos_rsm.testing.protocol_sim.losses import FaultInjector
from paxos_rsm.testing.protocol_sim.nemesis import SimNemesis
from paxos_rsm.testing.protocol_sim.network import MessageNetwork
from paxos_rsm.testing.protocol_sim.scenario import ELECTION_TICKS, TICK_UNITS
from paxos_rsm.testing.protocol_sim.server import SimServer


class TargetedPartitions(FaultInjector):
    """Attacks one leader at a time, independently of other faults."""

    def __init__(self, network: MessageNetwork, oracle: Oracle, nemesis: SimNemesis) -> None:
        super().__init__(network, oracle, "siege")
        self._nemesis = nemesis
        self._ticks = self._scenario.hold_ticks or ELECTION_TICKS // 2
        """Ticks for which acceptors hold for a leader, or some other time if there are no leases."""
        self._next_attack_at = 0
        self._retry_share = 0.0
        """Probability that a candidate starts a new election at each opportunity."""

    def begin(self) -> None:
        if self._scenario.siege:
            self._env.schedule(TICK_UNITS, self._tick)

    def _tick(self) -> None:
        if self._nemesis.healed:
            return
        self._env.schedule(TICK_UNITS, self._tick)
        if self._nemesis.is_delayed or self._env.now < self._next_attack_at:
            return
        if self._random.random() < self._scenario.siege and self._begin_attack():
            self._env.count("siege")

    def _begin_attack(self) -> bool:
        """Step 1: cuts a leader off from the members that it does not need. Returns whether there was a leader."""
        running = [s for s in self._servers.values() if s.up and not s.is_paused]
        leaders = [server for server in running if server.leads]
        if not leaders or len(running) < 2:
            return False
        leader = self._random.choice(leaders)
        others = [server for server in running if server is not leader]
        self._random.shuffle(others)
        needed = self._scenario.quorum.phase2 - 1  # followers that the leader needs for a quorum
        self._network.cuts.clear()
        if self._random.random() < 0.8:
            self._network.separate([leader.number], [server.number for server in others[needed:]])
        ticks = self._ticks + self._random.randint(0, 2)
        self._next_attack_at = self._env.now + (ticks + 2 * self._ticks) * TICK_UNITS
        self._schedule_many(2 * ticks, ticks, self._nemesis.read_from, leader)
        holders = others[:needed]
        self._env.schedule(ticks * TICK_UNITS, self._depose, leader, leader.generation, others, holders)
        return True

    def _depose(
        self, leader: SimServer, generation: int, others: list[SimServer], holders: list[SimServer]
    ) -> None:
        """Steps 2 to 4: isolates the leader, has another server elected, and reads from all servers.

        ``holders`` are the followers that step 1 left connected, which still confirm the leader's read lease.
        """
        if not self._nemesis.is_active(leader, generation):
            return
        rnd = self._random
        free = [server for server in others if server not in holders]
        successor = rnd.choice(free if free and rnd.random() < 0.6 else others)
        if rnd.random() < 0.25 and successor.up:
            leader.feed(leader.replica.node.hand_over, successor.node)
            self._env.schedule(rnd.randint(1, 2 * self._scenario.delay_units), self._isolate, leader)
        else:
            self._isolate(leader)
            if rnd.random() < 0.3 and leader.up:
                leader.pause(rnd.randint(1, 2 * self._ticks) * TICK_UNITS)
                delay = leader.paused_until - self._env.now
                self._env.schedule(delay, self._nemesis.read_from, leader, leader.generation)
            if rnd.random() < 0.4:
                for server in holders:
                    self._restart(server)
        ticks = self._ticks + 2
        self._retry_share = rnd.choice((0.1, 0.6))
        self._lead_or_campaign(successor, successor.generation)
        self._schedule_many(4 * ticks, ticks, self._lead_or_campaign, successor)
        self._schedule_many(4 * ticks, ticks, self._nemesis.read_from, leader)
        for server in others:
            self._schedule_many(ticks, ticks, self._nemesis.read_from, server)
        self._env.schedule(ticks * TICK_UNITS, self._reconnect)

    def _isolate(self, leader: SimServer) -> None:
        """Cuts all links to the leader, and most of those from it."""
        if self._nemesis.healed:
            return
        self._network.cut(self._servers, [leader.number])
        self._network.cut([leader.number], self._some_others(leader, 0.8))

    def _restart(self, server: SimServer) -> None:
        for _ in range(self._random.randint(1, 2)):
            if server.up:
                server.kill()
                server.boot()

    def _reconnect(self) -> None:
        if not self._nemesis.healed:
            self._network.cuts.clear()

    def _schedule_many(self, times: int, ticks: int, action: Callable[..., Any], server: SimServer) -> None:
        """Schedules ``times`` calls of ``action`` for a server, at random times within the next ``ticks``."""
        for _ in range(times):
            self._env.schedule(self._random.randint(1, ticks * TICK_UNITS), action, server, server.generation)

    def _lead_or_campaign(self, server: SimServer, generation: int) -> None:
        """Makes a server write if it leads, and otherwise start an election. Then reads from it."""
        if not self._nemesis.is_active(server, generation):
            return
        node = server.replica.node
        if server.leads:
            server.feed(node.propose, [register_frame(self._random.getrandbits(63) | 1, 60_000)])
        elif node.may_lead and (node.role != "candidate" or self._random.random() < self._retry_share):
            server.feed(node.start_election)
        self._nemesis.read_from(server, generation)
