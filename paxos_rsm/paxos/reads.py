"""Linearizable reads by read-index (Ongaro's thesis, section 6.4; rule 8).

1. The leader starts a *poll* for the reads that have arrived. Their index is its watermark at that moment. Before that,
   it must have decided an entry of its own ballot and everything that phase 1 obliged it to propose. After a change of
   the members, it also needs the promises of a phase-1 quorum of the new ones.
2. A phase-2 quorum of the configuration that governs the next slot must confirm that it has promised no higher ballot.
3. Then no later leader can have decided anything before the reads arrived, because its phase-1 quorum would have
   intersected the quorum that confirmed. Clocks do not matter.

Most polls go only to as many members as a quorum needs: those that were the quickest to confirm an earlier poll, which
went to all. If they take long, the driver sends the poll to all members (:attr:`Reads.unconfirmed`). Whom a poll asks
never matters for safety, because any quorum may confirm it.

A follower sends one request for all reads of a turn to the leader, or to a member that reaches it (one hop). It says
which ballot its sender has promised. So it also confirms the leader, after these reads have arrived. If the sender and
the leader are a quorum, as in a cluster of three, the leader answers without a poll.
"""

from collections.abc import Callable, Sequence

from paxos_rsm.paxos.core import NodeCore
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.messages import HeartbeatReply, ReadReply, ReadRequest
from paxos_rsm.paxos.quorum_reads import QuorumReads
from paxos_rsm.paxos.read_leases import LeaderLease
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, NodeId, Slot
from paxos_rsm.util.structs import mutable, record

NOBODY: NodeId = 0
"""In place of the node that asked: the request comes from this node's own protocol. No node has this id."""
ANSWER_TIMEOUTS = 20
"""Election timeouts for which a late answer to a ReadRequest counts. The driver sends further requests meanwhile."""


@mutable
class _Poll:
    index: Slot
    configuration: Configuration | None
    """The configuration that governs the slot after ``index``. A quorum of it must confirm the poll."""
    askers: list[tuple[NodeId, int]]
    sent_at: int
    begun_us: int
    """The last reading of the clock before the poll was first sent."""
    acks: set[NodeId]
    holders: set[NodeId]
    """The members that have confirmed the poll and hold for this leader (read_leases.py)."""
    is_race: bool
    """Whether all members were asked at the same time, so that the first to confirm it are the quickest."""


@record
class _AskedRead:
    asker: NodeId
    read_id: int
    route: NodeId
    asked_at: int


class Reads:
    """Invariant: an index is granted only on a poll that started after its reads had arrived, or on a lease."""

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self.poll = 0
        """The number of the latest poll. It grows through all ballots of this process."""
        self._begun_at = 0
        """The tick at which the latest poll started."""
        self.arrived: list[tuple[NodeId, int]] = []
        """The reads that wait for the start of a poll: the node that asked, and its number of the read."""
        self.polls: dict[int, _Poll] = {}
        """By number: the polls in progress."""
        self._sent_to_all = 0
        """The latest poll that was sent to all members. That confirms earlier ones, too."""
        self._quickest: Sequence[NodeId] = ()
        """The members that won the last race. With this node, they are a quorum of ``_quickest_of``."""
        self._quickest_of: Configuration | None = None
        self._raced_at = 0
        """The tick at which the last race started."""
        self._asked: dict[int, _AskedRead] = {}
        self._confirming: dict[int, Callable[[bool], None]] = {}
        self._next_id = core.random.randint(1, 1 << 62)
        """Starts at random, so that an answer to the process before a restart is not taken for a later one."""
        self.lease = LeaderLease(core)
        self.quorum = QuorumReads(core)

    @property
    def unconfirmed(self) -> int:
        """The oldest poll in progress that was not sent to all members, or 0. See :meth:`send_to_all`."""
        for number in self.polls:
            if number > self._sent_to_all:
                return number
        return 0

    # ---- at any server ---------------------------------------------------------------------------------------

    def arrive(self, asker: NodeId, read_id: int) -> None:
        """Queues a read at this leader, for itself or for another member."""
        self.arrived.append((asker, read_id))

    def confirm(self, done: Callable[[bool], None]) -> None:
        """Checks, as for a read, that this leader's state is up to date. Calls ``done`` once with the result."""
        self._next_id += 1
        self._confirming[self._next_id] = done
        self.arrived.append((NOBODY, self._next_id))

    def ask(self, route: NodeId, asker: NodeId, read_id: int, hops: int, promised: Ballot) -> None:
        """Sends a read to the leader, or to a member that reaches it. ``promised`` is this node's promise."""
        self._next_id += 1
        self._asked[self._next_id] = _AskedRead(asker, read_id, route, self._core.now)
        self._core.out.send(route, ReadRequest(self._next_id, hops, promised=promised))

    def ask_quorum(self, read_id: int) -> None:
        """Asks the acceptors instead of the leader."""
        self._next_id += 1
        self.quorum.ask(self._next_id, read_id)

    def answered(self, sender: NodeId, message: ReadReply) -> None:
        """Handles the answer of the leader to a read, or that of an acceptor."""
        if self.quorum.answered(sender, message):
            return
        asked = self._asked.pop(message.read_id, None)
        if asked is not None:
            self._grant(asked.asker, asked.read_id, message.index)

    def _grant(self, asker: NodeId, read_id: int, index: Slot) -> None:
        """Passes a read index to whoever asked: this node's protocol, its driver, or a peer. 0 refuses the read."""
        if asker == NOBODY:
            self._confirming.pop(read_id)(index > 0)
        elif asker == self._core.me:
            self._core.out.grant(read_id, index or None)
        else:
            self._core.out.send(asker, ReadReply(read_id, index))

    def forget_asked(self, route: NodeId | None) -> None:
        """Gives up requests that were sent to another node than ``route``, or too long ago (on a tick)."""
        self.quorum.tick()
        if not self._asked:
            return
        latest = self._core.now - ANSWER_TIMEOUTS * self._core.rtts.election_ticks
        gone = [n for n, a in self._asked.items() if a.route != route or a.asked_at <= latest]
        for number in gone:
            asked = self._asked.pop(number)
            self._grant(asked.asker, asked.read_id, 0)

    # ---- at the leader ---------------------------------------------------------------------------------------

    def asked(self, sender: NodeId, message: ReadRequest, ballot: Ballot, ready: bool) -> None:
        """Handles the request of another server. ``ballot`` is that of this leader. ``ready``: see ``begin_poll``."""
        core, configuration = self._core, self._core.configurations.newest
        if (
            ready
            and NO_BALLOT < message.promised <= ballot
            and configuration is not None
            and configuration.is_phase2_quorum({core.me, sender})
        ):
            core.out.send(sender, ReadReply(message.read_id, core.log.decided_through))
        else:
            self.arrive(sender, message.read_id)

    def begin_poll(self, ready: bool) -> Sequence[NodeId]:
        """Starts a poll for the reads that have arrived, or serves them on a lease. Returns the members to ask.

        ``ready``: this node leads, and has decided what phase 1 obliged it to propose.
        """
        if self.polls:
            self._renew()
        if not ready or not self.arrived:
            return ()
        core = self._core
        if self.lease.is_valid_at(core.clock_us):
            arrived, self.arrived = self.arrived, []
            for asker, read_id in arrived:
                self._grant(asker, read_id, core.log.decided_through)
            if self.polls or not self.lease.is_old:
                return ()
        elif self.polls and (len(self.polls) >= core.settings.polls_max or core.now <= self._begun_at):
            return ()  # Each poll costs every member that is asked a message and a reply.
        configuration = core.configurations.newest
        is_race = (
            configuration is not self._quickest_of
            or core.now - self._raced_at >= core.settings.retransmit_ticks
        )
        self.poll += 1
        self._begun_at = core.now
        self.polls[self.poll] = _Poll(  # the leader is the first to confirm, and the first holder
            core.log.decided_through,
            configuration,
            self.arrived,
            core.now,
            core.clock_us,
            {core.me},
            {core.me},
            is_race,
        )
        self.arrived = []
        self._conclude()
        if not self.polls:
            return ()
        if not is_race:
            return self._quickest
        self._raced_at, self._sent_to_all = core.now, self.poll
        return core.others

    def send_to_all(self) -> None:
        """The latest poll is sent to all members, because those that were asked are slow. Later polls avoid them."""
        self._sent_to_all = self.poll
        self._quickest_of = None

    def _renew(self) -> None:
        """Restarts polls after a change of the members, which must confirm them with a later index."""
        configuration = self._core.configurations.newest
        for number in [n for n, r in self.polls.items() if r.configuration is not configuration]:
            self.arrived += self.polls.pop(number).askers

    def repeat(self) -> bool:
        """Whether a poll has waited so long that another heartbeat must be sent for it (on a tick)."""
        core = self._core
        late = [n for n, r in self.polls.items() if core.now - r.sent_at >= core.rtts.retransmit_ticks]
        for number in late:
            self.polls[number].sent_at = core.now
        if late:
            self.send_to_all()
        return bool(late)

    def confirmed(self, sender: NodeId, message: HeartbeatReply) -> None:
        """Handles a confirmation, which counts for the poll of the reply and all earlier ones."""
        for number, waiting in self.polls.items():
            if number <= message.poll:
                waiting.acks.add(sender)
                if message.held:
                    waiting.holders.add(sender)
        self._conclude()

    def _conclude(self) -> None:
        """Grants the reads of every poll that a quorum has confirmed, and renews the lease if a quorum holds."""
        asked = self.polls.items()
        done = [n for n, r in asked if r.configuration and r.configuration.is_phase2_quorum(r.acks)]
        for number in done:
            waiting = self.polls.pop(number)
            if waiting.is_race:
                self._choose(waiting)
            if waiting.configuration and waiting.configuration.is_phase2_quorum(waiting.holders):
                self.lease.confirmed(waiting.begun_us, waiting.configuration)
            for asker, read_id in waiting.askers:
                self._grant(asker, read_id, waiting.index)

    def _choose(self, race: _Poll) -> None:
        """Lets the next polls ask the members that have won a race."""
        # A lease needs members that hold. Some may have other settings.
        winners = race.holders if self.lease.asked_us else race.acks
        if race.configuration and race.configuration.is_phase2_quorum(winners):
            voters = race.configuration.nodes
            self._quickest = [node for node in self._core.others if node in winners and node in voters]
            self._quickest_of = race.configuration

    def step_down(self) -> None:
        """Fails all reads that wait here. They must be asked again."""
        self.lease.step_down()
        askers = [asker for r in self.polls.values() for asker in r.askers] + self.arrived
        self.polls = {}
        self.arrived = []
        for asker, read_id in askers:
            self._grant(asker, read_id, 0)
