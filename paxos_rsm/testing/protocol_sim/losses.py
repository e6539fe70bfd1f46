"""Permanent losses of servers: bits on disks, whole directories, snapshots, their newest data, and memory errors.

Losses never affect more servers than the quorums tolerate, because no protocol survives that. If the members do not
change, up to ``Scenario.losable`` servers may lose data. Otherwise each configuration that may count (the newest chosen
one and those proposed since) must have a quorum of servers without losses. A change that was requested before a loss
and made after it can still leave too few. Such a *stranded* cluster cannot recover, but it must do nothing wrong.

Only one state at a time *goes wrong* (marks.py), and only if there are at least three voters without losses. Otherwise
the servers could not find out which state is right.
"""

from paxos_rsm.paxos.configuration_changes import AddMember, Change, RemoveMember, ReplaceMember, resized
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.testing.checks.oracle import Oracle
from paxos_rsm.testing.protocol_sim.host import SNAPSHOTS
from paxos_rsm.testing.protocol_sim.network import MessageNetwork
from paxos_rsm.testing.protocol_sim.scenario import TICK_UNITS
from paxos_rsm.testing.protocol_sim.server import SimServer, number_of


class FaultInjector:
    """The base of all sources of faults. ``purpose`` names their stream of random numbers."""

    def __init__(self, network: MessageNetwork, oracle: Oracle, purpose: str) -> None:
        self._env = network.env
        self._scenario = network.scenario
        self._network = network
        self._servers = network.peers
        self._oracle = oracle
        self._random = self._env.rng_for(purpose)

    def _some_others(self, server: SimServer, share: float) -> list[int]:
        """Draws the numbers of other servers, each with the probability ``share``."""
        return [other for other in self._servers if other != server.number and self._random.random() < share]


class Losses(FaultInjector):
    """Injects the faults that destroy data. A method that injects a fault returns whether it was possible."""

    healed = False
    """Whether all faults have ended."""

    def _up(self) -> list[SimServer]:
        return [server for server in self._servers.values() if server.up]

    def _leaders(self) -> list[SimServer]:
        return [server for server in self._servers.values() if server.leads]

    def _draw_running(self) -> SimServer | None:
        """Draws a running server, with a preference for leaders. Returns None if all are down."""
        up, leaders = self._up(), self._leaders()
        if leaders and self._random.random() < 0.4:
            return self._random.choice(leaders)
        return self._random.choice(up) if up else None

    def _draw_stopped(self) -> SimServer | None:
        """Draws a server that has run before, is down, and can start again."""
        down = [s for s in self._servers.values() if not s.up and not s.fatal_error and s.node]
        return self._random.choice(down) if down else None

    def _shuffled(self) -> list[int]:
        numbers = list(self._servers)
        self._random.shuffle(numbers)
        return numbers

    def _ticks(self, most: int) -> int:
        """Draws a delay of 1 to ``most`` ticks, in units."""
        return self._random.randint(1, most) * TICK_UNITS

    def _may_lose(self, server: SimServer) -> bool:
        """Whether the cluster survives the loss of this disk: the others keep a quorum, the members and the state."""
        if server.corrupted:
            return True
        if any(other.diverged for other in self._servers.values()):
            return False  # finding the right state takes a majority without losses
        intact = [other for other in self._servers.values() if other is not server and not other.corrupted]
        if self._scenario.changes:
            enough = all(
                # A learner may become a voter before its loss is noticed.
                _has_quorum(each.nodes | ({server.node} & each.everybody), each, intact)
                for each in self._relevant_configurations(intact)
            )
        else:
            enough = len(self._servers) - len(intact) <= self._scenario.losable
        members_are_known = any(other.knows_genesis for other in intact)
        return enough and members_are_known and self._state_survives_without(server)

    def _relevant_configurations(self, intact: list[SimServer]) -> list[Configuration]:
        """Returns the configurations that may govern slots which no intact server knows to be decided."""
        config = self._oracle.configuration
        if config is None:
            return []
        known = [each.decided_on_disk for each in intact if each.node in config.everybody]
        return self._oracle.configurations_above(max(known, default=0))

    def _state_survives_without(self, server: SimServer) -> bool:
        """Whether the compacted slots are still available without the snapshots of this server."""
        servers = list(self._servers.values())
        if self._scenario.changes:
            config = self._oracle.configuration
            servers = [each for each in servers if config is not None and each.node in config.everybody]
        unsure = [each for each in servers if each is server or each.lacks_snapshot or each.diverged]
        through = max((each.forgotten_through for each in unsure), default=0)
        return any(s is not server and s.is_healthy and s.decided_on_disk >= through for s in servers)

    def _is_safe_change(self, configuration: Configuration, change: Change) -> bool:
        """Whether a careful operator would request this: the intact servers keep a quorum and the state."""
        if isinstance(change, AddMember) or all(each.is_healthy for each in self._servers.values()):
            return True
        nodes = configuration.nodes
        if isinstance(change, RemoveMember | ReplaceMember):
            gone = configuration.by_member_id(change.member_id)
            server = self._servers[number_of(change.member_id)]
            if gone is None or (not server.corrupted and not self._state_survives_without(server)):
                return False
            nodes = nodes - {gone.incarnation}
            if len(nodes) < 3 and any(each.diverged for each in self._servers.values()):
                return False
        return _has_quorum(nodes, configuration, self._intact())

    def _intact(self) -> list[SimServer]:
        return [server for server in self._servers.values() if not server.corrupted]

    def stranded(self) -> bool:
        """Whether the cluster cannot recover, because too few servers without losses remain."""
        config = self._oracle.configuration
        if not self._scenario.changes or config is None:
            return False
        intact = self._intact()
        if not all(_has_quorum(each.nodes, each, intact) for each in self._relevant_configurations(intact)):
            return True
        # A quorum remains, but some member must also have the slots that those without a snapshot forgot.
        servers = [each for each in self._servers.values() if each.node in config.everybody]
        through = max((each.forgotten_through for each in servers if each.lacks_snapshot), default=0)
        return all(s.corrupted or s.lacks_snapshot or s.decided_on_disk < through for s in servers)

    def _flip(self) -> bool:
        server = self._draw_stopped()
        if server is None or not self._may_lose(server) or not server.disk.flip_bit():
            return False
        server.corrupted = True
        return True

    def _wipe(self, server: SimServer) -> bool:
        if not self._may_lose(server):
            return False
        if self._scenario.servers == 1 and not server.joins:
            # With an empty directory, it would found another cluster, so operators must not start it.
            return False
        server.corrupted = True
        server.kill()
        server.disk.wipe()
        return True

    def _rot(self) -> bool:
        """Damages or deletes a snapshot of a server that is down."""
        server = self._draw_stopped()
        if server is None or not self._state_survives_without(server):
            return False
        if sum(each.diverged for each in self._servers.values()) > 1:
            return False  # a wrong state has spread, so the server with the right one may give it up
        rnd, paths = self._random, server.files.paths(SNAPSHOTS)
        if not paths:
            return False
        path = paths[-1] if rnd.random() < 0.7 else rnd.choice(paths)
        if rnd.random() < 0.3:
            server.files.delete(path)
        else:
            server.disk.flip_bit(path)
        server.lacks_snapshot = True
        return True

    def _diverge(self, server: SimServer) -> bool:
        """Corrupts the state in a server's memory, if at least three voters exist and all of them are healthy."""
        config = self._oracle.configuration
        if config is None or server.node not in config.everybody or not server.loop.can_corrupt_state:
            return False
        healthy = {each.node for each in self._servers.values() if each.is_healthy}
        if len(config.nodes) < 3 or not config.nodes <= healthy or not self._state_survives_without(server):
            return False
        server.loop.corrupt_state(self._random.getrandbits(31) | 1)
        return True


def _has_quorum(nodes: frozenset[NodeId], config: Configuration, intact: list[SimServer]) -> bool:
    """Whether the ``intact`` servers among ``nodes`` form a quorum in both phases."""
    sizes = resized(config.quorum, len(nodes))
    return len(nodes & {server.node for server in intact}) >= max(sizes.phase1, sizes.phase2)
