"""The faults: a small class for each kind in `kinds.py`.

Faults may overlap. So each undoes only its own changes and assumes nothing about the servers: a paused server may have
been killed meanwhile. If two faults cut the same link, the first that ends restores it. No fault destroys synced data.
"""

import contextlib
import itertools
import random
import signal
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence

from paxos_rsm.errors import PaxosRsmError
from paxos_rsm.testing.chaos.plan import PlannedFault
from paxos_rsm.testing.local.cluster import LocalCluster, LocalServer
from paxos_rsm.testing.local.errors import LocalClusterError
from paxos_rsm.testing.local.links import Held, Mode

HOUR_S = 3_600
FLAPS_MS = ((300, 300), (150, 450), (700, 300))
"""Milliseconds for which a flapping link is up and down."""
BEHIND_S = 1.0
"""Seconds of writes that the hub of a constrained election misses."""
DELAYS_MS = (20, 50, 100, 300)
HELD: tuple[Held, ...] = ("resume", "drop")
MODES: tuple[Mode, ...] = ("hold", "reset")
FULL_DISKS = ("segments", "writes", "start")
"""When the full disk affects the log: at its next segment, at its next write, or at the start of the server."""
SYNC_DELAYS_MS = (100, 300, 700, 1_500)


class FaultImpossible(PaxosRsmError):
    """The fault cannot start now. Nothing was changed."""


class Fault(ABC):
    """A fault that has chosen its victims. ``leader`` is the leader at that time, or None.

    ``begin``, ``step`` and ``end`` block.
    """

    ends_servers = False
    """Whether its victims may stop running during the fault."""

    def __init__(self, cluster: LocalCluster, leader: str | None, role: str, rng: random.Random) -> None:
        self.cluster = cluster
        self.leader = leader
        self.rng = rng
        self.problems: list[str] = []
        """Errors of the victims, each as a message."""
        self.victims: tuple[str, ...] = tuple(self.choose(role))

    def choose(self, role: str) -> Sequence[str]:
        """Returns the names of the victims. Raises FaultImpossible."""
        names = self.cluster.names
        if role == "all":
            return names
        if role == "random":
            return [self.rng.choice(names)]
        if self.leader is None:
            raise FaultImpossible(f"there is no leader, so a {role} cannot be chosen")
        if role == "leader":
            return [self.leader]
        return [self.rng.choice([name for name in names if name != self.leader])]

    @abstractmethod
    def begin(self) -> str:
        """Starts the fault and returns a description."""

    def step(self, elapsed_s: float) -> None:
        """Continues the fault. Called about twenty times a second."""
        return  # most faults have nothing to do here

    @abstractmethod
    def end(self) -> None:
        """Undoes the fault."""

    @property
    def victim(self) -> LocalServer:
        return self.cluster[self.victims[0]]

    @property
    def others(self) -> list[str]:
        return [name for name in self.cluster.names if name != self.victims[0]]

    def label(self) -> str:
        """Returns the names of the victims, as in ``n2 (the leader)`` or ``n1 and n3``."""
        names = [f"{name} (the leader)" if name == self.leader else name for name in self.victims]
        return " and ".join(names) if len(names) < 3 else ", ".join(names)


class Kill(Fault):
    ends_servers = True

    def begin(self) -> str:
        for name in self.victims:
            self.cluster[name].kill()
        return f"killed {self.label()}"

    def end(self) -> None:
        _start_again(self.cluster, self.victims)


class MinorityKill(Kill):
    def choose(self, role: str) -> Sequence[str]:
        first = list(super().choose(role))
        others = [name for name in self.cluster.names if name not in first]
        return first + self.rng.sample(others, (len(self.cluster) - 1) // 2 - 1)


class Pause(Fault):
    def begin(self) -> str:
        self.victim.stop()
        return f"stopped {self.label()}"

    def end(self) -> None:
        if self.victim.running:
            self.victim.cont()


class Restart(Fault):
    ends_servers = True

    def begin(self) -> str:
        self.victim.request_end()
        return f"sent SIGTERM to {self.label()}"

    def end(self) -> None:
        code = self.victim.terminate() if self.victim.running else self.victim.returncode
        if code not in (0, -signal.SIGKILL):  # another fault may have killed it
            self.problems.append(f"{self.victims[0]} {self.victim.describe_end()} after SIGTERM")
        _start_again(self.cluster, self.victims)


def _start_again(cluster: LocalCluster, names: Iterable[str]) -> None:
    for name in names:
        if not cluster[name].running:
            cluster[name].start()


class LinkFault(Fault):
    """A fault of links. Data that was held is delivered or lost at the end, chosen at random for each fault."""

    def __init__(self, cluster: LocalCluster, leader: str | None, role: str, rng: random.Random) -> None:
        super().__init__(cluster, leader, role, rng)
        self.held: Held = rng.choice(HELD)
        self.touched = self.pairs()
        """The directed links to restore at the end."""

    def end(self) -> None:
        for source, target in self.touched:
            self.cluster.links.heal(source, target, held=self.held)

    def boundary_links(self) -> list[tuple[str, str]]:
        """Returns all links between the victims and the others, in both directions."""
        return [pair for pair in self.pairs() if (pair[0] in self.victims) != (pair[1] in self.victims)]

    def pairs(self) -> list[tuple[str, str]]:
        return list(itertools.permutations(self.cluster.names, 2))


class Deaf(LinkFault):
    def begin(self) -> str:
        self.touched = [(other, self.victims[0]) for other in self.others]
        self.cluster.links.deafen(self.victims[0])
        return f"{self.label()} receives nothing"


class Mute(LinkFault):
    def begin(self) -> str:
        self.touched = [(self.victims[0], other) for other in self.others]
        self.cluster.links.mute(self.victims[0])
        return f"no server receives anything from {self.label()}"


class OneWayCuts(LinkFault):
    def choose(self, role: str) -> Sequence[str]:
        return ()

    def begin(self) -> str:
        pairs = self.pairs()
        self.touched = sorted(self.rng.sample(pairs, max(1, len(pairs) // 4)))
        for source, target in self.touched:
            self.cluster.links.cut(source, target)
        return f"cut {', '.join(f'{source}→{target}' for source, target in self.touched)}"


class MinorityCutOff(LinkFault):
    """Cuts off a minority. Its links are silent, like unplugged cables, or closed, as if the servers were down."""

    def choose(self, role: str) -> Sequence[str]:
        first = list(super().choose(role))
        others = [name for name in self.cluster.names if name not in (*first, self.leader)]
        return first + self.rng.sample(others, (len(self.cluster) - 1) // 2 - 1)

    def begin(self) -> str:
        self.touched = self.boundary_links()
        mode = self.rng.choice(MODES)
        self.cluster.links.partition(self.victims, mode=mode)
        return f"cut off {self.label()}" + (", connections closed" if mode == "reset" else "")


class SlowLinks(LinkFault):
    delays: Mapping[tuple[str, str], int] = {}

    def choose(self, role: str) -> Sequence[str]:
        return ()

    def begin(self) -> str:
        pairs = self.pairs()
        drawn = sorted(self.rng.sample(pairs, max(1, len(pairs) // 3)))
        self.delays = {pair: self.rng.choice(DELAYS_MS) for pair in drawn}
        for (source, target), delay_ms in self.delays.items():
            self.cluster.links.delay(source, target, delay_ms, jitter_ms=delay_ms / 4)
        return "delayed " + ", ".join(f"{a}→{b} {delay_ms} ms" for (a, b), delay_ms in self.delays.items())

    def end(self) -> None:
        for source, target in self.delays:
            self.cluster.links.delay(source, target, 0)


class FlappingLink(LinkFault):
    def begin(self) -> str:
        self.touched = self.boundary_links()
        up_ms, down_ms = self.rng.choice(FLAPS_MS)
        self.cluster.links.flap_server(self.victims[0], up_ms=up_ms, down_ms=down_ms)
        return f"the links of {self.label()} flap: up {up_ms} ms, down {down_ms} ms"


class QuorumLoss(LinkFault):
    def begin(self) -> str:
        self.cluster.links.quorum_loss(self.victims[0])
        return f"all servers reach only {self.label()}; the leader was {self.leader}"


class ConstrainedElection(LinkFault):
    """Like quorum loss, but the victim has missed the last writes and the leader is completely isolated."""

    behind = True

    def begin(self) -> str:
        if self.leader is None:
            raise FaultImpossible("there is no leader to cut off")
        self.cluster.links.isolate(self.victims[0])
        return (
            f"{self.label()} misses {BEHIND_S:g} s of writes; then only it has a quorum of links, and the leader "
            f"{self.leader} is cut off"
        )

    def step(self, elapsed_s: float) -> None:
        if self.behind and self.leader is not None and elapsed_s >= BEHIND_S:
            self.behind = False
            self.cluster.links.constrained(self.victims[0], self.leader)


class Chained(LinkFault):
    def begin(self) -> str:
        chain = [*self.victims, *self.rng.sample(self.others, len(self.others))]
        self.cluster.links.chained(*chain)
        return f"linked the servers in a chain: {' – '.join(chain)}; the leader was {self.leader}"


class FullDisk(Fault):
    """Fills the disk with the data directory, while the server runs or before it starts.

    The log can still use the segment that it has allocated, for some seconds, unless the shim also refuses every write.
    """

    ends_servers = True

    def begin(self) -> str:
        self.victim.fill_disk()
        how = self.rng.choice(FULL_DISKS)
        if how == "start":
            self.victim.kill()
            self.victim.start()
            return f"killed {self.label()} and started it on a full disk"
        if how == "writes":
            with contextlib.suppress(LocalClusterError):  # without the shim, the disk is full anyway
                self.victim.faults.no_space(True)
        return f"filled the disk of {self.label()}" + (", and all its writes fail" if how == "writes" else "")

    def end(self) -> None:
        self.victim.free_disk()
        with contextlib.suppress(LocalClusterError):
            self.victim.faults.no_space(False)
        _start_again(self.cluster, self.victims)


class SyncError(Fault):
    """Makes the next sync fail, once. The server must stop and must not try again."""

    ends_servers = True

    def begin(self) -> str:
        self.failed_before = self.victim.faults.syncs_failed
        self.process = self.victim.pid
        self.victim.faults.sync_errors(1)
        return f"the next sync of {self.label()} fails"

    def end(self) -> None:
        self.victim.faults.sync_errors(0)
        has_failed = self.victim.faults.syncs_failed > self.failed_before
        if has_failed and self.victim.running and self.victim.pid == self.process:
            try:
                self.victim.cont()  # another fault may have paused it
                self.victim.wait()
            except LocalClusterError:
                if self.victim.returncode is None:
                    self.problems.append(
                        f"{self.victim.name} is still running after a sync of its log has failed"
                    )
        _start_again(self.cluster, self.victims)


class SlowSync(Fault):
    def begin(self) -> str:
        delay_ms = self.rng.choice(SYNC_DELAYS_MS)
        self.victim.faults.sync_delay_ms(delay_ms)
        return f"every sync of {self.label()} takes {delay_ms} ms longer"

    def end(self) -> None:
        self.victim.faults.sync_delay_ms(0)


class ClockJump(Fault):
    def begin(self) -> str:
        offset_s = self.rng.choice((-HOUR_S, HOUR_S))
        self.victim.faults.clock_offset_s(offset_s)
        return f"the clock of {self.label()} jumps {'forward' if offset_s > 0 else 'back'} by an hour"

    def end(self) -> None:
        self.victim.faults.clock_offset_s(0)


INJECTORS: dict[str, type[Fault]] = {
    "leader-kill": Kill,
    "follower-kill": Kill,
    "minority-kill": MinorityKill,
    "all-kill": Kill,
    "leader-pause": Pause,
    "follower-pause": Pause,
    "leader-deaf": Deaf,
    "leader-mute": Mute,
    "one-way-cuts": OneWayCuts,
    "partition": MinorityCutOff,
    "leader-cut-off": MinorityCutOff,
    "slow-links": SlowLinks,
    "flapping-link": FlappingLink,
    "quorum-loss": QuorumLoss,
    "constrained-election": ConstrainedElection,
    "chained": Chained,
    "full-disk": FullDisk,
    "sync-error": SyncError,
    "slow-sync": SlowSync,
    "clock-jump": ClockJump,
    "restart": Restart,
}


def make_fault(planned: PlannedFault, cluster: LocalCluster, leader: str | None) -> Fault:
    return INJECTORS[planned.kind.name](cluster, leader, planned.role, random.Random(planned.pick))
