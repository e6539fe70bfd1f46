"""Which members are reachable, which one leads, and when to start an election.

A node derives its *links*, the *leader* and the *pre-vote* from the latest heartbeat of each member.
They cover the three cases of partial connectivity in the OmniPaxos paper (Ng, Haridi, Carbone, EuroSys 2023, sec. 2):

- *Quorum loss.* The old leader reports that it does not hear a quorum. So the one server that all others reach counts
  it as missing, and is elected.
- *Constrained election.* That server starts an election although its log is behind. Phase 1 brings its log up to date.
- *Chained.* The far end of the chain finds no quorum that lost the leader. If the middle leaves a leader at one end,
  that leader learns the higher ballot from the members that follow its successor, and steps down.
"""

from paxos_rsm.paxos.core import NodeCore
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.messages import Heartbeat
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, NodeId, Slot
from paxos_rsm.util.structs import mutable

BACKOFF_DOUBLINGS_MAX = 2
"""Limits the wait after failed attempts to four election timeouts, so that a healed cluster soon has a leader."""
NEVER = -(1 << 60)


@mutable
class Peer:
    """The latest information from another member."""

    heard_at: int = NEVER
    """The tick of its last message."""
    alive_at: int = NEVER
    """The tick of its last message, or of its last keepalive while it was busy."""
    said: Heartbeat | None = None
    leads: Ballot | None = None
    follows: Ballot = NO_BALLOT
    leader_alive: bool = False
    decided_through: Slot = 0
    unapplied_slots: int = 0
    reach: frozenset[NodeId] = frozenset()


class LeaderElection:
    """Failure detection, and the decision to start an election. Safety never depends on it."""

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self.peers: dict[NodeId, Peer] = {}
        self.attempts = 0
        self.start_at = core.random.randint(1, core.settings.election_ticks)
        """The first tick at which this node may start an election."""
        self.supports_until = 0
        self.beat_at = NEVER
        """The tick of this node's last heartbeat to all members."""
        self._linked_at = 0
        self.max_round = 0
        """The highest round of any known ballot."""
        self.disk_is_slow = False
        """Whether this node's votes have lately waited long for its disk."""
        self.disk_is_stuck = False
        """Whether this node's log cannot be written at present."""
        self._led_since: int | None = None
        self.is_lagging = False
        """Whether this node applies decisions more than an election timeout later than a peer."""
        self._awaited: Slot = 0
        """The highest applied slot of a peer at the tick ``_awaited_at``."""
        self._awaited_at = 0
        self.has_news = False
        """Whether a heartbeat brought new information since the last turn. The next turn resets this."""
        self._leader: tuple[NodeId, Ballot] | None = None
        self._reach: frozenset[NodeId] = frozenset()
        self._known_of: Configuration | None = None
        self._known_at = NEVER
        """The tick at which ``_leader`` and ``_reach`` were found, among the members of ``_known_of``. NEVER: find them
        again."""

    # ---- what is heard ---------------------------------------------------------------------------------------

    def heard(self, sender: NodeId) -> Peer:
        """Records a message, whatever it says, as proof that its sender is alive."""
        peer = self.peers.get(sender)
        if peer is None:
            peer = self.peers[sender] = Peer()
        core = self._core
        if peer.heard_at != core.now:
            if core.now - peer.alive_at > core.rtts.silence_ticks(sender):
                self.has_news, self._known_at = True, NEVER
            peer.heard_at = peer.alive_at = core.now
        return peer

    def alive(self, sender: NodeId) -> None:
        """Records that a peer is too busy to send messages. Its last heartbeat stays valid."""
        core = self._core
        if sender not in core.others:
            return
        peer = self.peers.get(sender)
        if peer is None:
            # Its streams broke because one of the two servers was busy. They open again once it continues.
            peer = self.peers[sender] = Peer()
            peer.reach = frozenset([core.me, sender])
            peer.leader_alive = True  # A keepalive is not a pre-vote.
        peer.alive_at = core.now
        self._known_at = NEVER

    def heard_leader(self, sender: NodeId, ballot: Ballot) -> None:
        """Records the sender of an Accept or Decide as the leader of ``ballot``, whatever its last heartbeat said."""
        peer = self.peers.get(sender) or self.heard(sender)
        if peer.leads is None or peer.leads < ballot:
            peer.leads, peer.said = ballot, None
            self._known_at = NEVER
            self.note_round(ballot)

    def heartbeat(self, sender: NodeId, message: Heartbeat) -> None:
        """Records the heartbeat of a member."""
        peer = self.heard(sender)
        if message.repeats(peer.said):
            return
        peer.said = message
        self.has_news = True
        self._known_at = NEVER
        peer.leads = message.ballot if message.leading else None
        peer.follows = message.ballot
        peer.leader_alive = message.leader_alive
        peer.decided_through = message.decided_through
        peer.unapplied_slots = message.unapplied_slots
        peer.reach = message.reach
        self.note_round(message.ballot)
        self.note_round(message.promised)

    def lost(self, node: NodeId) -> None:
        """Counts ``node`` as absent until its next message, unless it is busy and thus answers no pings."""
        peer = self.peers.get(node)
        if peer is not None and peer.alive_at == peer.heard_at:
            del self.peers[node]
        self._known_at = NEVER

    def note_disk(self, *, is_slow: bool, is_stuck: bool) -> None:
        self.disk_is_slow, self.disk_is_stuck = is_slow, is_stuck

    def note_round(self, ballot: Ballot) -> None:
        """Makes the next candidacy use a higher round than ``ballot``."""
        self.max_round = max(self.max_round, ballot.round)

    # ---- links and leader ------------------------------------------------------------------------------------

    def fresh(self, node: NodeId) -> bool:
        """Whether ``node`` has sent a message or a keepalive within one election timeout."""
        peer = self.peers.get(node)
        return peer is not None and self._core.now - peer.alive_at <= self._core.rtts.silence_ticks(node)

    def reach(self) -> frozenset[NodeId]:
        """The nodes that this node hears, itself included."""
        if self._known_at != self._core.now or self._known_of is not self._core.configurations.newest:
            self._find_reach_and_leader()
        return self._reach

    def links(self) -> set[NodeId]:
        """The nodes that this node hears and that hear it, itself included."""
        me = self._core.me
        return {node for node in self.reach() if node == me or me in self.peers[node].reach}

    def leader(self) -> tuple[NodeId, Ballot] | None:
        """Returns the live leader that this node hears, with its ballot, or None."""
        if self._known_at != self._core.now or self._known_of is not self._core.configurations.newest:
            self._find_reach_and_leader()
        return self._leader

    def _find_reach_and_leader(self) -> None:
        core = self._core
        configuration = core.configurations.newest
        self._known_at, self._known_of = core.now, configuration
        heard = list(filter(self.fresh, core.others))
        self._reach = frozenset([core.me, *heard])
        self._leader = None if configuration is None else self._find_leader(configuration, heard)

    def _find_leader(self, configuration: Configuration, heard: list[NodeId]) -> tuple[NodeId, Ballot] | None:
        """Returns the node and ballot of the highest leader among ``heard`` that reaches a phase 2 quorum, or None."""
        ballots = [
            peer.leads
            for node in heard
            if (peer := self.peers[node]).leads is not None
            and peer.leads.node == node
            and configuration.is_phase2_quorum(peer.reach)
        ]
        best = max(ballots, default=None)
        return None if best is None else (best.node, best)

    def next_hop(self) -> NodeId | None:
        """Returns where to send frames and reads: the leader, or else a member that hears it (one hop)."""
        leader = self.leader()
        if leader is not None:
            return leader[0]
        core = self._core
        relays = [
            (self.peers[node].follows, node)
            for node in core.others
            if self.fresh(node)
            and self.peers[node].follows.node not in (NO_BALLOT.node, core.me, node)
            and not self._has_resigned(self.peers[node].follows)
        ]
        return max(relays)[1] if relays else None  # the member that follows the highest ballot

    def _has_resigned(self, ballot: Ballot) -> bool:
        """Whether the owner of a ballot says that it does not lead. Its followers may not know that yet."""
        said = self.peers[ballot.node].said if self.fresh(ballot.node) else None
        return said is not None and not said.leading and said.promised >= ballot

    def outranked(self, ballot: Ballot) -> bool:
        """Whether a member that this node hears follows the leader of a ballot above ``ballot``."""
        return any(peer.follows > ballot and node in self.reach() for node, peer in self.peers.items())

    def quorum_age_ticks(self) -> int | None:
        """At a voter: ticks since it last heard a phase-2 quorum, itself included. None if it never did."""
        configuration = self._core.configurations.newest
        if configuration is None:
            return None
        voters = [peer for node, peer in self.peers.items() if node in configuration.nodes]
        ages = sorted([0, *(self._core.now - peer.heard_at for peer in voters)])
        enough = configuration.quorum.phase2
        return ages[enough - 1] if len(ages) >= enough else None

    def measure_lag(self) -> None:
        """Notes the peers' highest applied slot, once this node has reached the last one that it noted (on a tick)."""
        core = self._core
        highest = max(
            [peer.decided_through - peer.unapplied_slots for peer in self.peers.values()], default=0
        )
        is_late = core.now - self._awaited_at > core.settings.election_ticks + core.rtts.farthest_ticks
        self.is_lagging |= is_late
        if core.log.decided_through - core.log.unapplied_slots >= min(self._awaited, highest):
            self._awaited, self._awaited_at, self.is_lagging = highest, core.now, is_late

    # ---- when to start an election ---------------------------------------------------------------------------

    def note_leader(self) -> None:
        """Records that there is a leader. After an election timeout with one, failed attempts no longer count."""
        if self._led_since is None:
            self._led_since = self._core.now
        elif self._core.now - self._led_since >= self._core.settings.election_ticks:
            self.attempts = 0

    def note_no_leader(self) -> None:
        """Records that there is no leader. If there was one until now, starts a random wait."""
        if self._led_since is not None:
            self._led_since = None
            self.wait()
            if self.is_lagging:  # It would first have to fetch or apply its backlog, so others go first.
                self.start_at += self._core.settings.election_ticks

    def wait(self) -> None:
        """Delays the next election by a random time, up to the election timeout that is set.

        Long round trips do not lengthen it: of two candidates that start together, the one with the higher ballot wins.
        """
        self.start_at = self._core.now + self._core.random.randint(1, self._core.settings.election_ticks)

    def give_way(self) -> None:
        """Waits a random time after a failed attempt or leadership, longer after each attempt."""
        most = self._core.settings.election_ticks << min(self.attempts, BACKOFF_DOUBLINGS_MAX)
        # Another member learns of this and sends its Prepare, which takes a round trip.
        nearest = min(map(self._core.rtts.ticks_to, self._core.others), default=0)
        self.start_at = self._core.now + nearest + self._core.random.randint(most // 2 + 1, most + 1)
        self._led_since = None

    def support(self, candidate: NodeId, timeouts: int = 1) -> None:
        """Waits for phase 1 of a candidate to which this node has promised."""
        ticks = self._core.settings.election_ticks
        self.supports_until = self._core.now + timeouts * ticks + self._core.rtts.ticks_to(candidate)
        self.start_at = max(self.start_at, self.supports_until + self._core.random.randint(1, ticks))

    def extend_support(self, candidate: NodeId) -> None:
        """Keeps waiting for a candidate, unless it is silent or has given up."""
        if self.supports and self.fresh(candidate) and self.peers[candidate].leader_alive:
            self.support(candidate)

    @property
    def supports(self) -> bool:
        """Whether this node supports a candidate, which an election would disturb."""
        return self._core.now < self.supports_until

    def should_start(self, configuration: Configuration) -> bool:
        """Whether the wait is over, the links are a quorum, and a quorum of them has no leader (pre-vote)."""
        has_no_rival = not self.attempts and configuration.nodes == {self._core.me}
        waits = self._core.now < self.start_at and not has_no_rival
        if waits or self.supports or self._core.me not in configuration.nodes:
            return False
        links = self.links()
        if not configuration.is_phase2_quorum(links):
            return False
        leaderless = {n for n in links if n == self._core.me or not self.peers[n].leader_alive}
        return configuration.is_phase1_quorum(leaderless)

    def next_ballot(self, promised: Ballot) -> Ballot:
        """Returns a ballot above all known ones. It was never used, because ``promised`` is durable (rule 2)."""
        self.attempts += 1
        self.max_round = max(self.max_round, promised.round) + 1
        return Ballot(self.max_round, self._core.me)

    def has_lost_links(self, configuration: Configuration, leading: bool) -> bool:
        """Whether this node has had too few links to decide, or to be elected, for one election timeout."""
        links = self.links()
        enough = configuration.is_phase2_quorum if leading else configuration.is_phase1_quorum
        if enough(links):
            self._linked_at = self._core.now
        return self._core.now - self._linked_at > self._core.settings.election_ticks

    def is_busy(self, node: NodeId) -> bool:
        """Whether a peer is too busy to send messages: since its last one, it has only sent keepalives."""
        peer = self.peers.get(node)
        return peer is not None and peer.alive_at != peer.heard_at

    def was_busy(self, node: NodeId, within_ticks: int) -> bool:
        """Whether a peer is busy, and its last keepalive is at most that old."""
        peer = self.peers.get(node)
        return peer is not None and self.is_busy(node) and self._core.now - peer.alive_at <= within_ticks

    def is_silent(self, node: NodeId) -> bool:
        """Whether a peer has sent no message for an election timeout. It may be busy."""
        return self._core.now - self.peers[node].heard_at > self._core.rtts.silence_ticks(node)

    def is_held_up(self, configuration: Configuration, leading: bool = True) -> bool:
        """Whether no leader could decide anything soon, or be elected, because too many live members are slow.

        Slow members are busy or wait for their disks. Returns False if a quick voter has a quorum without them.
        """
        alive = self.reach()
        slow = {node for node in alive if self.is_slow(node)}
        is_quorum = configuration.is_phase2_quorum if leading else configuration.is_phase1_quorum
        if not is_quorum(alive) or is_quorum(alive - slow):
            return False
        others = [(node, self.peers[node]) for node in alive if node != self._core.me]
        if leading and any(peer.decided_through > self._core.log.decided_through for _, peer in others):
            return False  # This leader lacks decisions, which it can only fetch after stepping down (rule 6).
        quick = [peer for node, peer in others if node in configuration.nodes and node not in slow]
        return not any(is_quorum(peer.reach - slow) for peer in quick)

    def is_slow(self, node: NodeId) -> bool:
        """Whether a member is busy or waits for its disk."""
        if node == self._core.me:
            return self.disk_is_slow
        heartbeat = self.peers[node].said if node in self.peers else None
        return self.is_busy(node) or (heartbeat is not None and heartbeat.disk_is_slow)

    def linked(self) -> None:
        """Restarts the timeout of :meth:`has_lost_links`."""
        self._linked_at = self._core.now

    # ---- heartbeats ------------------------------------------------------------------------------------------

    def heartbeat_due(self, leader: NodeId | None) -> bool:
        """Whether the next heartbeat is due. ``leader`` may be this node, or None."""
        return self._core.now >= self.beat_at + self._heartbeat_ticks(leader)

    def answer_due(self) -> bool:
        """Whether to answer the leader's heartbeat with our own, so that members wake up together. Once a tick."""
        return self._core.now >= self.beat_at + max(1, self._core.settings.led_heartbeat_ticks - 1)

    def _heartbeat_ticks(self, leader: NodeId | None) -> int:
        settings = self._core.settings
        if leader is None:
            return settings.heartbeat_ticks
        # Followers wait a tick longer: they answer the leader's heartbeat when it arrives.
        return settings.led_heartbeat_ticks + (leader != self._core.me)

    def idle_ticks(self, leader: NodeId) -> int:
        """Ticks until the next heartbeat is due, or until ``leader`` has been silent for too long."""
        due = self.beat_at + self._heartbeat_ticks(leader)
        if leader != self._core.me:
            due = min(due, self.peers[leader].alive_at + self._core.rtts.silence_ticks(leader) + 1)
        return max(1, due - self._core.now)

    @property
    def is_linked(self) -> bool:
        """Whether the last tick found the links that a leader needs."""
        return self._linked_at == self._core.now
