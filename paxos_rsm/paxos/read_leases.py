"""Leases on reads. An option, off by default: it saves most polls, but relies on bounded clock drift.

A confirmed poll (reads.py) also lets the leader serve later reads for a while, the *lease*. The members that confirm it
give a *lease promise*: for ``hold_us``, they promise no other node's ballot. The argument, for a leader L of ballot b
and a configuration K:

1. L serves a read on the lease at time t only if a phase-2 quorum Q of K has confirmed a poll that started at most
   *lease* before t on L's clock, K governs the next slot, and L has neither stepped down nor handed over since.
2. Each member of Q had promised nothing above b when the poll arrived. From then on it promises to no node except L for
   ``hold_us`` = lease x (1 + drift) on its own clock. This also keeps it from becoming a candidate itself.
3. A leader of a higher ballot decides nothing new before a phase-1 quorum P of K has promised it (rule 5). If the
   members change, this follows from rule 10, and L drops the lease when it decides a change itself. P and Q have a
   member in common, which promises only after its lease promise has ended. This is later than t, if during L's *lease*
   no member's clock runs more than (1 + drift) times as fast as L's.
4. So everything that was acknowledged before t was decided by L or before L, and is not above L's watermark at t. A
   read that had arrived by t may be served from that watermark, whenever this happens (rule 8).

**The clock** must continue while a process is paused, which ticks do not. The driver reads it for each Ready, *after*
everything that this Ready answers had arrived. This reading is the t above. A poll counts from the last reading before
it was sent, a lease promise from the first reading after it was given. The latest reading decides whether a lease
promise is over. So all inaccuracies are on the safe side.

docs/adr/0013-leases-on-reads.md has restarts, hand-overs, and the consequences of a wrong clock.
"""

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.core import NodeCore
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, NodeId


class LeaderLease:
    """The leader's side. A lease ends with the leadership, the configuration that gave it, or a hand-over."""

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self._until = 0
        self._begun = 0
        self._configuration: Configuration | None = None
        self._given_up = False

    @property
    def asked_us(self) -> int:
        """Microseconds for which members that confirm a poll are asked for a lease promise. 0 asks for none."""
        return 0 if self._given_up else self._core.settings.read_hold_us

    def is_valid_at(self, clock_us: int) -> bool:
        """Whether reads that had arrived at ``clock_us`` may be served at the watermark."""
        return (
            self._configuration is not None
            and self._configuration is self._core.configurations.current
            and clock_us < self._until
        )

    @property
    def is_old(self) -> bool:
        """Whether half of the lease is over. It is then renewed early, so that later reads need not wait."""
        return 2 * (self._core.clock_us - self._begun) >= self._core.settings.read_lease_us

    def confirmed(self, begun: int, configuration: Configuration) -> None:
        """Starts a lease, once a quorum of ``configuration`` has given its promises to the poll from ``begun``."""
        if self._given_up or not self._core.settings.read_lease_us:
            return
        if configuration is not self._configuration or begun > self._begun:
            self._configuration, self._begun = configuration, begun
            self._until = begun + self._core.settings.read_lease_us

    def give_up(self) -> None:
        """Ends the lease for the rest of this ballot, because the leadership is being handed over."""
        self._given_up = True
        self._configuration = None

    def step_down(self) -> None:
        """Ends the lease with the leadership. The next leadership may have one."""
        self._given_up = False
        self._configuration = None


class LeasePromises:
    """The acceptor's side: its promises to follow no other leader for a while."""

    def __init__(self, core: NodeCore, earlier_hold_us: int) -> None:
        self._core = core
        self._earlier_hold_us = earlier_hold_us
        """The longest lease promise that an earlier process of this member may have given."""
        self.need_clock = bool(earlier_hold_us or core.settings.read_lease_us)
        """Whether there can be lease promises or leases. If not, :meth:`read_clock` need not be called."""
        self._free_at: int | None = None if earlier_hold_us else 0
        """When the lease promises of an earlier process are over. None until the clock was first read."""
        self.given_up = NO_BALLOT
        """The highest ballot whose leader is known to have handed over."""
        self._given: dict[NodeId, tuple[Ballot, int]] = {}
        """By leader: its highest ballot, and the end of the lease promise."""
        self._new: list[tuple[Ballot, int]] = []
        """Lease promises given since the last reading of the clock. They count from the next one."""

    @property
    def are_new(self) -> bool:
        """Whether a lease promise waits for a reading of the clock."""
        return bool(self._new)

    def read_clock(self, clock_us: int | None) -> None:
        """Records a reading of the clock. Raises InvariantViolation if it went back, or is None."""
        core = self._core
        if clock_us is None:
            raise InvariantViolation("leases on reads need a clock, but the driver passed no reading of it")
        if clock_us < core.clock_us:
            raise InvariantViolation(f"the clock went back from {core.clock_us} to {clock_us} microseconds")
        core.clock_us = clock_us
        if self._free_at is None:
            self._free_at = clock_us + self._earlier_hold_us
        for ballot, hold_us in self._new:
            before, until = self._given.get(ballot.node, (NO_BALLOT, 0))
            self._given[ballot.node] = max(ballot, before), max(until, clock_us + hold_us)
        self._new.clear()

    def give(self, ballot: Ballot, hold_us: int) -> bool:
        """Promises to follow the leader of ``ballot``. Returns False if it does not ask, or asks for too long."""
        if not 0 < hold_us <= self._core.settings.read_hold_us:
            return False
        self._new.append((ballot, hold_us))
        return True

    def release(self, ballot: Ballot) -> None:
        """Ends the promises to the leader of ``ballot``, up to that ballot. The leader has given up those leases."""
        self.given_up = max(self.given_up, ballot)
        self._new = [new for new in self._new if new[0].node != ballot.node or new[0] > ballot]
        given = self._given.get(ballot.node)
        if given is not None and given[0] <= ballot:
            del self._given[ballot.node]

    def forbid_promise_to(self, candidate: NodeId) -> bool:
        """Whether a lease promise to another node forbids to promise anything to ``candidate`` now."""
        if self._free_at is None or self._core.clock_us < self._free_at:
            return True
        if any(ballot.node != candidate for ballot, _ in self._new):
            return True
        clock_us = self._core.clock_us
        # A candidate has given up its own leadership, and so its lease, before it prepares again.
        return any(node != candidate and clock_us < until for node, (_, until) in self._given.items())
