"""The protocol of one server: connects its parts, and decides which part handles a message.

A :class:`Node` is deterministic. Its inputs are messages, ticks, frames, reads and the driver's random numbers. After
each turn it returns a :class:`~paxos_rsm.paxos.ready.Ready`.

A leadership has two phases. The :class:`~paxos_rsm.paxos.proposer.Proposer` makes an object for each::

    follower
       |  Node.start_election: a quorum misses a leader (election.py), or the leader hands over (succession.py)
       v
    candidate, with proposer.preparing (preparing.py): sends Prepare, collects the votes in each Promise
       |  Proposer.promised: a phase-1 quorum has reported all slots
       v
    leader, with proposer.leading (leading.py): proposes the reported entries again, then new ones
       |  Node._step_down, also for a candidate: a higher ballot, too few or congested links, no progress, or removal
       v
    follower

A candidate or leader starts over in a new ballot if the members have changed and its promises are not enough. So does
a leader that a member keeps refusing.

The role of a node decides what it does with a message::

    message         part             leader                  candidate               follower
    --------------  ---------------  ----------------------  ----------------------  ----------------------
    Prepare         acceptor         promises or refuses     promises or refuses     promises or refuses
    Promise         proposer         -                       covers slots, may lead  -
    Accept          acceptor         votes or refuses        votes or refuses        votes or refuses
                    decisions        -                       takes the watermark     takes the watermark
    Accepted        proposer         counts votes            -                       -
    Nack            proposer         may step down           may step down           -
    Decide          decisions        -                       takes the watermark     takes the watermark
    Heartbeat       election         records the sender      records the sender      records the sender
      of a leader   acceptor         confirms or refuses     confirms or refuses     confirms or refuses
                    decisions        -                       takes the watermark     takes the watermark
    HeartbeatReply  reads            confirms the leader     -                       -
    CatchUp         decisions        sends entries           sends entries           sends entries
    CatchUpReply    decisions        may step down           stores entries          stores entries
    Forward         proposer         queues frames           relays them             relays them
    ReadRequest     reads            queues the read         relays it               relays it
      accepted      quorum_reads     names its highest slot  names its highest slot  names its highest slot
    ReadReply       reads            serves or passes it on  serves or passes it on  serves or passes it on
    ChangeRequest   reconfiguration  queues the change       relays it               relays it
    ChangeReply     reconfiguration  passes it on            passes it on            passes it on
    HandOver        proposer         starts an election      starts an election      starts an election

A leader or candidate steps down when it learns of a higher ballot (:meth:`Node._overtaken`). Forward, ReadRequest and
ChangeRequest are relayed once at most. The driver handles FetchSnapshot, SnapshotChunk, StateDigest, MarkDigest,
Prepared, Stopping, ResultRecords, TimerRequest and TimerReply.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence, Set
from typing import TYPE_CHECKING, Any

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos import messages as m
from paxos_rsm.paxos.acceptor import Acceptor
from paxos_rsm.paxos.configuration_changes import Change
from paxos_rsm.paxos.congestion import SUCCESSOR_TIMEOUTS, Congestion, LinkLoad
from paxos_rsm.paxos.core import NodeCore, Ticks
from paxos_rsm.paxos.decisions import Decisions
from paxos_rsm.paxos.election import LeaderElection
from paxos_rsm.paxos.leading import LeaderView, Leading
from paxos_rsm.paxos.log import SlotState
from paxos_rsm.paxos.membership import Base, Configuration, Member
from paxos_rsm.paxos.preparing import Preparing
from paxos_rsm.paxos.proposer import Phase, Proposer
from paxos_rsm.paxos.reads import Reads
from paxos_rsm.paxos.ready import Ready, WriteCompacted
from paxos_rsm.paxos.reconfiguration import Reconfiguration
from paxos_rsm.paxos.settings import Settings
from paxos_rsm.paxos.succession import Succession
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Entry, NodeId, Route, Slot

if TYPE_CHECKING:
    from random import Random

FORWARD_FRAMES_MAX = 1 << 16
"""Maximum number of frames in a Forward. Receivers reject more."""
HELD_UP_TIMEOUTS_MAX = 64
"""Election timeouts without a decision after which slow members are no reason to keep a leader or a candidate."""


class Node:
    """The proposer, acceptor and learner of one server, behind a single interface without I/O.

    The driver, ``slot_log/replica``, passes inputs to the methods, calls :meth:`ready`, and carries out the result. It
    never touches a part such as ``acceptor`` or ``log``, so this class lists every way in which the protocol's state
    can change. Only the simulator and the tests inspect the parts.

    Invariants, which :meth:`check` verifies together with those of the parts:

    - A candidate or leader proposes in the ballot that its acceptor has promised. It steps down on a higher promise.
    - No vote in the log has a higher ballot than the promise (rule 3).

    The keyword arguments describe the state after a restart. The first five come from the log on disk.

    - ``votes``: a vote without a ballot is a decision learned from others.
    - ``base``: the position of the state machine's snapshot. If the log was compacted further, the node releases
      nothing before :meth:`install`.
    - ``restored``: the cluster was founded from a backup. ``missing``: this server has lost that first state, and
      releases nothing before :meth:`install`.
    - ``earlier_hold_us``: the longest hold that an earlier process may have given (read_leases.py).
    """

    def __init__(
        self,
        me: NodeId,
        settings: Settings,
        random: "Random",
        *,
        promised: Ballot = NO_BALLOT,
        votes: Mapping[Slot, tuple[Ballot | None, Entry]] | None = None,
        decided_through: Slot = 0,
        compacted_through: Slot = 0,
        unreadable: Collection[Slot] = (),
        base: Base | None = None,
        restored: bool = False,
        missing: bool = False,
        earlier_hold_us: int = 0,
    ) -> None:
        settings.validate()
        core = NodeCore(me, settings, random)
        self._core = core
        self.ticks: Ticks = core
        self.me = me
        self.settings = settings
        self.rtts = core.rtts
        self.log = core.log
        core.withholds_beginning = restored
        for slot, (ballot, entry) in (votes or {}).items():
            decided = ballot is None or slot <= decided_through
            core.log.put(slot, SlotState(NO_BALLOT if decided else ballot or NO_BALLOT, entry, decided))
        core.log.lose(unreadable)
        self.acceptor = Acceptor(core, promised, earlier_hold_us)
        self.decisions = Decisions(core, decided_through)
        self._start_from(base, decided_through, compacted_through, missing)
        self.decisions.advance()
        if core.log.decided_through < decided_through and not core.log.unreadable:
            raise InvariantViolation(
                f"the log says that slots up to {decided_through} are decided, but does not hold slot "
                f"{core.log.decided_through + 1}"
            )
        self.proposer = Proposer(core, self.acceptor, self.decisions)
        self.election = LeaderElection(core)
        self.election.note_round(promised)
        self.congestion = Congestion(core, self.election, self.proposer)
        self.reads = Reads(core)
        self.reconfiguration = Reconfiguration(core, self.proposer, self.election, self.reads)
        self.succession = Succession(core, self.election, self.reads.lease)
        self._route: Route | None = None
        """The last result of :attr:`route`. Making a new one at each turn would take longer."""
        self._sent_news: object = None
        """The result of :meth:`_news` at the last heartbeat."""
        self._held_up_since: tuple[Ballot, bool, Slot, int] = NO_BALLOT, False, 0, 0
        """The ballot and the watermark with which this node waits for slow members, and since which tick."""
        self._ticked_at = 0
        """The tick of the last call of :meth:`tick`."""
        self._has_sent_heartbeat = False
        """Whether a heartbeat to all was sent since the last turn. The driver's timer then waits for the next one."""
        self._behind: tuple[NodeId, Slot] = me, 0
        """A member that already compacted slots that this leader proposes, and the last such slot."""
        self._handlers: dict[type, Callable[[NodeId, Any], None]] = {
            m.Prepare: self._prepare,
            m.Promise: self._promise,
            m.Accept: self._accept,
            m.Accepted: self._accepted,
            m.Nack: self._nack,
            m.Decide: self._decide,
            m.Heartbeat: self._heartbeat,
            m.HeartbeatReply: self._heartbeat_reply,
            m.CatchUp: self._catch_up,
            m.CatchUpReply: self._catch_up_reply,
            m.Forward: self._forward,
            m.ReadRequest: self._read_request,
            m.ReadReply: self.reads.answered,
            m.ChangeRequest: self.reconfiguration.requested,
            m.ChangeReply: self.reconfiguration.replied,
            m.HandOver: self._hand_over,
        }

    def _start_from(
        self, base: Base | None, decided_through: Slot, compacted_through: Slot, missing: bool
    ) -> None:
        """Sets the watermarks and the configuration after a restart, or notes that the state must be fetched."""
        log = self._core.log
        if base is not None and base.slot >= compacted_through:
            if base.slot > decided_through or any(slot <= base.slot for slot in log.unreadable):
                # The log has outdated votes or unreadable slots there, which the snapshot replaces.
                log.install(base.slot)
                self.decisions.installed(base.slot)
            else:
                log.start(base.slot, compacted_through)
            self._core.configurations.install(base)
        elif compacted_through:
            log.start(compacted_through, compacted_through)
            log.waits_for_state = True
        else:
            log.waits_for_state = missing

    # ---- state, for the driver and for monitoring ----------------------------------------------------------

    @property
    def decided_through(self) -> Slot:
        """The watermark: every slot up to here is decided."""
        return self._core.log.decided_through

    @property
    def compacted_through(self) -> Slot:
        """The log has deleted the slots up to here."""
        return self._core.log.compacted_through

    @property
    def released_through(self) -> Slot:
        """The slots up to here have been passed to the driver to be applied."""
        return self.log.released_through

    @property
    def max_slot(self) -> Slot:
        """The highest slot with a vote or a decision."""
        return self.log.max_slot

    @property
    def waits_for_state(self) -> bool:
        """Whether the state machine's state is missing or being replaced. See :meth:`wait_for_state`."""
        return self.log.waits_for_state

    def has_decision(self, slot: Slot) -> bool:
        """Whether the log holds the decided entry of ``slot``."""
        state = self.log.slots.get(slot)
        return state is not None and state.decided

    def entry_at(self, slot: Slot) -> Entry:
        """Returns the accepted or decided entry. Raises KeyError if the log has none in ``slot``."""
        return self.log.slots[slot].entry

    def entries_after(self, slot: Slot) -> list[Entry]:
        """Returns the accepted or decided entries of all later slots, in order. Empty slots are left out."""
        slots = self.log.slots
        return [slots[each].entry for each in sorted(slots) if each > slot]

    def ballot_at(self, slot: Slot) -> Ballot:
        """Returns the ballot in which this node voted for :meth:`entry_at`, or NO_BALLOT if it only learned it."""
        return self.log.slots[slot].ballot

    @property
    def promised(self) -> Ballot:
        """The highest ballot that this node has promised. The promise may not be durable yet."""
        return self.acceptor.promised

    @property
    def handed_over_ballot(self) -> Ballot:
        """The highest ballot whose leader is known to have handed over."""
        return self.acceptor.lease_promises.given_up

    @property
    def leadership(self) -> LeaderView | None:
        """A read-only view of this leader, or None unless it leads. Each ballot has a different object."""
        return self.proposer.leading

    @property
    def needs_clock(self) -> bool:
        """Whether :meth:`ready` needs the time, because there may be read leases."""
        return self.acceptor.lease_promises.need_clock

    @property
    def uses_quorum_reads(self) -> bool:
        """Whether :meth:`read` can get a read index without a leader."""
        return self.reads.quorum.are_on

    @property
    def unconfirmed_poll(self) -> int:
        """The number of the oldest open poll that was sent to only some members, or 0. See :meth:`poll_all`."""
        return self.reads.unconfirmed if self.reads.polls else 0

    @property
    def configuration(self) -> Configuration | None:
        """The newest decided configuration. None before the genesis entry."""
        return self._core.configurations.current

    @property
    def role(self) -> str:
        """``leader``, ``candidate``, ``follower``, or ``forming`` before the genesis entry."""
        return "forming" if self.configuration is None else self.proposer.phase.value

    @property
    def may_lead(self) -> bool:
        """Whether there is a configuration, and this node is a voter in it."""
        configuration = self._core.configurations.newest
        return configuration is not None and self.me in configuration.nodes

    @property
    def removed(self) -> bool:
        """Whether this node was removed and is not needed any more. Its driver should stop the server."""
        return self.reconfiguration.done

    @property
    def leader(self) -> tuple[NodeId, Ballot] | None:
        """The leader that this node knows, and its ballot."""
        route = self.route
        return None if route is None else (route.leader, route.ballot)

    @property
    def route(self) -> Route | None:
        """The way to the leader, or None if this node knows no leader."""
        if self.proposer.leading:
            found = self.me, self.proposer.ballot, self.me
        elif (direct := self.election.leader()) is not None:
            found = *direct, direct[0]
        elif (next_hop := self.election.next_hop()) is not None:
            follows = self.election.peers[next_hop].follows
            found = follows.node, follows, next_hop
        else:
            return None
        if found != self._route:
            self._route = Route(*found)
        return self._route

    @property
    def is_held_up(self) -> bool:
        """Whether decisions wait for members with slow disks, so that other members could decide no sooner."""
        configuration = self._core.configurations.newest
        return configuration is not None and self._is_held_up(configuration, leading=False)

    @property
    def leader_age_ticks(self) -> int | None:
        """Ticks since the leader or its relay was last heard, or None. At the leader: since it last heard a quorum."""
        if self.proposer.leading:
            return self.election.quorum_age_ticks()
        next_hop = self.election.next_hop()
        return None if next_hop is None else self._core.now - self.election.peers[next_hop].heard_at

    def draw_nonce(self) -> int:
        """Returns a random number from 1 that identifies a request."""
        return self._core.random.getrandbits(63) or 1

    # ---- what this node knows about its peers --------------------------------------------------------------

    @property
    def reachable(self) -> frozenset[NodeId]:
        """The nodes that this node hears, itself included."""
        return self.election.reach()

    @property
    def links(self) -> set[NodeId]:
        """The nodes that this node hears and that hear it, itself included."""
        return self.election.links()

    @property
    def congested_peers(self) -> Set[NodeId]:
        """The congested peers that the driver last passed to :meth:`note_congestion`."""
        return self.congestion.load.congested

    @property
    def has_slow_links(self) -> bool:
        """Whether bulk data to or from a peer has lately been slow."""
        return bool(self.congestion.load.slow)

    @property
    def is_bottleneck(self) -> bool:
        """Whether frames have long queued up for this follower's link, although the leader is quick."""
        return self.congestion.is_bottleneck

    @property
    def peer_watermarks(self) -> dict[NodeId, Slot]:
        """The last watermark that each peer has reported, including peers that are now absent."""
        return {node: peer.decided_through for node, peer in self.election.peers.items()}

    @property
    def is_lagging(self) -> bool:
        """Whether this node applies decisions more than an election timeout later than a peer."""
        return self.election.is_lagging

    @property
    def election_ticks(self) -> int:
        """The election timeout, extended for the round-trip time to the farthest member."""
        return self.rtts.election_ticks

    @property
    def farthest_ticks(self) -> int:
        """The longest round-trip time to a member. 0 if all members are near."""
        return self.rtts.farthest_ticks

    def round_trip_ticks(self, node: NodeId) -> int:
        """Returns the round-trip time to a member. 0 if it is near, or not connected."""
        return self.rtts.ticks_to(node)

    def hears(self, node: NodeId) -> bool:
        """Whether a peer has sent a message or a keepalive recently enough to count as alive."""
        return self.election.fresh(node)

    def is_peer_busy(self, node: NodeId) -> bool:
        """Whether a peer has sent only keepalives since its last message."""
        return self.election.is_busy(node)

    def was_peer_busy(self, node: NodeId, within_ticks: int) -> bool:
        """Whether a peer is busy, and its last keepalive is at most that old."""
        return self.election.was_busy(node, within_ticks)

    # ---- inputs ----------------------------------------------------------------------------------------------

    def set_genesis(self, forming: Configuration) -> None:
        """Lets slot 1 be proposed to the initial members, which have all connected (rule 9)."""
        forming.validate()
        configurations = self._core.configurations
        if self.configuration is not None or configurations.forming == forming:
            return
        if self.decided_through:
            return  # This node is a member of a cluster that has formed, and will get its state.
        if self.proposer.phase is not Phase.IDLE:
            # The members have changed, so they must be asked again.
            self._step_down()
        configurations.set_genesis(forming)
        self.election.wait()

    def step(self, sender: NodeId, message: m.Message) -> None:
        """Handles a message from a peer, or one of this node's own votes once it is durable."""
        if sender != self.me:
            self.election.heard(sender)
        self._handlers[type(message)](sender, message)

    def peer_up(self, node: NodeId) -> None:
        """Repeats at once what a peer has not answered, because the streams to it are open again."""
        if self.proposer.leading:
            self.proposer.leading.resend_to(node)
        elif self.proposer.preparing:
            self.proposer.preparing.ask_again([node])

    def peer_alive(self, node: NodeId) -> None:
        """Records that a peer is alive, but too busy to send messages."""
        self.election.alive(node)

    def peer_sending(self, node: NodeId) -> None:
        """Records that a piece of a large message has arrived. For failure detection, it counts as a message."""
        self.election.heard(node)

    def peer_down(self, node: NodeId) -> None:
        """Counts a peer as absent until its next message, because the streams to it have broken."""
        self.election.lost(node)
        self.decisions.lost(node)

    def note_round_trips(self, ticks: Mapping[NodeId, int]) -> None:
        """Adapts the timeouts to the round-trip times of all connected members that are not near."""
        self.rtts.update(ticks)

    def note_congestion(self, load: LinkLoad) -> None:
        """Sets the peers whose links are loaded. Call it before a tick."""
        self.congestion.load, self.rtts.slow_peers = load, load.slow

    def note_disk(self, *, is_slow: bool, is_stuck: bool) -> None:
        """Sets the condition of this server's disk, which heartbeats report to the peers."""
        self.election.note_disk(is_slow=is_slow, is_stuck=is_stuck)

    def write_watermark(self) -> None:
        """Adds the watermark to the writes of the next Ready, if it has moved since it was last written."""
        self.decisions.write_watermark()

    def propose(self, frames: Sequence[bytes]) -> int:
        """Proposes frames in order, or sends them to the leader. Returns how many it took.

        This guarantees nothing: the caller must send frames again until they are applied.
        """
        if self.proposer.leading:
            return self.proposer.leading.offer(frames)
        next_hop = self.election.next_hop()
        if next_hop is None:
            return 0
        for part in _parts(frames, self._core.settings.entry_bytes_max):
            self._core.out.send(next_hop, m.Forward(part))
        return len(frames)

    def propose_first(self, make_entry: Callable[[Slot], Entry]) -> None:
        """Makes this leader propose an entry before all queued frames. ``make_entry`` gets its slot."""
        if self.proposer.leading:
            self.proposer.leading.make_first = make_entry

    def defer_bulk(self, defers: bool) -> None:
        """Sets whether this leader keeps bulk data in its queue. Recovered entries are exempt."""
        if self.proposer.leading:
            self.proposer.leading.defers_bulk = defers

    def hold_frames(self, holds: bool) -> None:
        """Sets whether this leader keeps all frames in its queue. Recovered entries are exempt."""
        if self.proposer.leading:
            self.proposer.leading.holds_frames = holds

    def read(self, read_id: int, *, by_leader: bool = False) -> None:
        """Asks for a read index. The answer is a ``ReadGranted`` in a later Ready. ``by_leader``: no quorum read."""
        if self.proposer.leading:
            self.reads.arrive(self.me, read_id)
        elif self.reads.quorum.are_on and not by_leader:
            self.reads.ask_quorum(read_id)
        elif (next_hop := self.election.next_hop()) is None:
            self._core.out.grant(read_id, None)
        else:
            self.reads.ask(next_hop, self.me, read_id, 0, self.acceptor.promised)

    def poll_all(self) -> None:
        """Asks all members to confirm the reads that wait, because those that were asked are slow.

        The driver calls this a few milliseconds after :attr:`unconfirmed_poll` has named a poll, if it still does.
        """
        self.reads.send_to_all()
        self._core.out.send_all(self._core.others, self._make_heartbeat())

    def ready(self, clock_us: int | None = None) -> Ready:
        """Ends a turn and returns what the driver must do. The driver reads its clock *after* stepping all inputs."""
        proposer, core = self.proposer, self._core
        self._has_sent_heartbeat = self.election.has_news = False
        if self.acceptor.lease_promises.need_clock:
            self.acceptor.lease_promises.read_clock(clock_us)
        self.reconfiguration.turn()
        if core.settings.quorum_reads:
            self.reads.quorum.turn()
        if proposer.leading:
            self._propose_and_confirm(proposer.leading)
        elif proposer.preparing and proposer.preparing.has_missed_a_change:
            self._start_over()
        if core.out.ready.writes:
            self.decisions.write_watermark()
        return core.out.take(core.log)

    def _propose_and_confirm(self, leading: Leading) -> None:
        """Does a leader's work in a turn: proposes, polls for reads, announces decisions, and hands over if due."""
        leading.pump()
        if leading.is_outgrown:
            leading.announce()
            self._start_over()
            if self.proposer.leading is None:
                return
        reads = self.reads
        if (reads.arrived or reads.polls) and (asked := reads.begin_poll(leading.may_serve_reads)):
            self._core.out.send_all(asked, self._make_heartbeat())
        leading.announce()
        if leading.is_paused:
            self.succession.turn(leading)
        if not self.may_lead:
            self.succession.leave(leading)
            self._step_down()

    def _start_over(self) -> None:
        """Leaves a ballot whose promises are no quorum of the changed members (configuration_changes.py)."""
        if self.may_lead:
            self.start_election()
        else:
            self._step_down()

    @property
    def needs_turn(self) -> bool:
        """Whether the votes, heartbeats and read messages since the last turn need a full turn.

        If not, the driver may perform :meth:`answers` at once. All other messages always need a turn.
        """
        core, reads = self._core, self.reads
        promises = self.acceptor.lease_promises
        leading = self.proposer.leading
        return (
            core.log.released_through < core.log.decided_through
            or self.election.has_news
            or bool(reads.arrived)
            or reads.quorum.has_news
            or (promises.need_clock and promises.are_new)
            or self._has_sent_heartbeat
            or (leading is not None and leading.is_paused)
            or not core.out.has_only_answers
        )

    @property
    def has_output(self) -> bool:
        """Whether the next Ready has something to do, apart from entries to apply."""
        return not self._core.out.is_empty

    def answers(self) -> Ready | None:
        """Returns messages and reads that wait for nothing, if any. Only for a node that is not :attr:`needs_turn`."""
        out = self._core.out
        return out.take(self._core.log) if out.ready.messages or out.ready.reads else None

    def release_on_request(self) -> None:
        """Keeps decided entries out of every Ready. The driver takes them with :meth:`release_next`."""
        self.log.releases_on_request = True

    def release_next(self) -> tuple[Slot, Entry]:
        """Returns the next decided entry, which the driver must apply before any other input (rule 7)."""
        return self.log.release_next()

    def note_unapplied(self) -> None:
        """Counts the decided slots that the driver has not taken as lag, which heartbeats report to the peers."""
        self.log.unapplied_slots = self.decided_through - self.released_through

    # ---- members and leadership ------------------------------------------------------------------------------

    def request_change(self, request_id: int, change: Change) -> None:
        """Requests a membership change. Repeat the call until it is answered: see :meth:`Reconfiguration.ask`."""
        self.reconfiguration.ask(request_id, change)

    def request_join(self, member: Member) -> None:
        """Asks the leader to record the incarnation of an added member whose process has connected."""
        self.reconfiguration.joined(member)

    def hand_over(self, to: NodeId | None = None) -> NodeId | None:
        """Hands the leadership over to ``to``, or to the best voter. Returns the successor, or None."""
        leading = self.proposer.leading
        return self.succession.begin(leading, to) if leading else None

    # ---- snapshots -------------------------------------------------------------------------------------------

    def base(self, slot: Slot) -> Base:
        """Returns the position of a snapshot of ``slot`` in the log. The slot must have been released."""
        change = self._core.configurations.changed_by(slot)
        if change is None:
            raise InvariantViolation(f"a snapshot of slot {slot} was requested before the genesis entry")
        return Base(slot, *change)

    def withhold_beginning(self) -> None:
        """Gives new members a snapshot instead of the log from slot 1. Members that are only behind get entries."""
        self._core.withholds_beginning = True

    def compact(self, through: Slot) -> None:
        """Deletes the slots up to ``through`` from the log. A durable snapshot must have all of them."""
        if through > self._core.log.compacted_through:
            self._core.log.compact(through)
            self._core.out.write(WriteCompacted(through))
            leading = self.proposer.leading  # may still have to pass slots that are decided
            self._core.configurations.forget(min(through, leading.next_slot - 1) if leading else through)

    def wait_for_state(self, waits: bool) -> None:
        """Sets whether to release no entries and start no election until :meth:`install` gives a new state (rule 6)."""
        if waits and self.proposer.phase is not Phase.IDLE:
            self._step_down()
        self._core.log.waits_for_state = waits

    def may_install(self, slot: Slot) -> bool:
        """Whether this node does not lead (rule 6), and a snapshot of ``slot`` is newer than its state."""
        log = self._core.log
        return not self.proposer.leading and (slot > log.released_through - log.waits_for_state)

    def install(self, base: Base) -> None:
        """Continues from a durable snapshot (rule 7). Raises InvariantViolation unless :meth:`may_install`."""
        if not self.may_install(base.slot):
            raise InvariantViolation(
                f"a snapshot of slot {base.slot} cannot be installed at a {self.role} that has released slot "
                f"{self._core.log.released_through}"
            )
        self._core.log.install(base.slot)
        self._core.configurations.install(base)
        self.decisions.installed(base.slot)
        if self.proposer.preparing:
            # Acceptors without the slots up to there may now cover all others.
            self.proposer.preparing.ask_again(self._core.others)

    # ---- time ------------------------------------------------------------------------------------------------

    def pass_ticks(self, ticks: int) -> None:
        """Tells the node that this many ticks have passed since the last :meth:`tick`, whose work follows later."""
        self.ticks.now = self._ticked_at + ticks

    def tick(self, ticks: int = 1) -> None:
        """Advances the time. Work that was due before the last of several ticks is late (see :attr:`idle_ticks`)."""
        self.ticks.now = self._ticked_at = self._ticked_at + ticks
        configuration = self._core.configurations.newest
        self.election.measure_lag()
        if configuration is not None:
            if self.proposer.leading:
                self.succession.tick(self.proposer.leading)
            if self.congestion.tick(ticks, configuration):
                self._give_way()
            if self.proposer.leading:
                self._tick_leading(self.proposer.leading, configuration)
            elif self.proposer.preparing:
                self._tick_preparing(self.proposer.preparing, configuration)
            else:
                self._tick_idle(configuration)
        self.reconfiguration.forget()
        self.reads.forget_asked(None if self.proposer.leading else self.election.next_hop())
        news = self._news()
        ballot = news[1]  # of the leader that this node is or follows
        if (
            self.election.heartbeat_due(ballot.node if ballot != NO_BALLOT else None)
            or news != self._sent_news
        ):
            self._send_heartbeat(news)

    @property
    def idle_ticks(self) -> int:
        """Number of ticks that may pass at once if no message arrives. Nothing is due before the last of them."""
        proposer, leading, election = self.proposer, self.proposer.leading, self.election
        if leading and (leading.in_flight or leading.is_paused or proposer.is_refused or self.reads.polls):
            return 1
        if proposer.preparing or self._news() != self._sent_news:
            return 1
        if leading:
            is_safe = election.is_linked and not election.outranked(proposer.ballot)
            return election.idle_ticks(self.me) if is_safe else 1
        leader = election.leader()
        return 1 if leader is None else election.idle_ticks(leader[0])

    def _give_way(self) -> None:
        """Lets another member try, because this leader or candidate has waited too long for its links."""
        self.congestion.give_way()
        if leading := self.proposer.leading:
            leading.announce()  # Otherwise the successor would propose the last decided entry again.
            self.succession.leave(leading)
            self.election.support(self.me, SUCCESSOR_TIMEOUTS)  # Its pre-vote would let a rival start.
        self.election.attempts += 1
        self._step_down()

    def _tick_leading(self, leading: Leading, configuration: Configuration) -> None:
        """Steps down or starts a higher ballot if the leadership is failing. Otherwise repeats unanswered messages."""
        core, proposer, election = self._core, self.proposer, self.election
        if leading.in_flight and self._is_held_up(configuration, leading=True):
            leading.restart_time_out()
        if election.has_lost_links(configuration, True) or election.outranked(proposer.ballot):
            self._step_down()
        elif proposer.is_refused_for_long:
            # A member has promised to a candidate that never led. It needs a higher ballot to accept anything again.
            self.start_election()
        elif leading.is_stalled:
            # Its disk or links are too slow, or its proposals were decided earlier. Lets others lead first.
            election.attempts += 1
            core.took_longer(leading.in_flight_bytes)
            self._step_down()
            self.decisions.compacted(*self._behind)
        else:
            election.note_leader()
            leading.retransmit(election.is_slow)
            if self.reads.repeat():
                core.out.send_all(core.others, self._make_heartbeat())

    def _tick_preparing(self, preparing: Preparing, configuration: Configuration) -> None:
        core, proposer, election = self._core, self.proposer, self.election
        if self._is_held_up(configuration, leading=False):
            preparing.restart_time_out()
        # An answer may hold an entry of the maximum size. If none is due, others should soon be able to try.
        awaited_bytes = core.settings.frame_bytes_max if preparing.awaits(election.links()) else 0
        if (
            election.outranked(proposer.ballot)
            or election.has_lost_links(configuration, False)  # False: not leading
            or proposer.is_refused_for_long
        ):
            self._step_down()
        elif preparing.is_stalled(awaited_bytes):
            core.took_longer(awaited_bytes)
            self._step_down()
        else:
            preparing.retransmit()

    def _is_held_up(self, configuration: Configuration, *, leading: bool) -> bool:
        """Whether to wait for slow members. The wait is limited, because this node's messages may get lost."""
        core, proposer = self._core, self.proposer
        now_at = proposer.ballot, proposer.leading is not None, core.log.decided_through
        if self._held_up_since[:3] != now_at:
            self._held_up_since = *now_at, core.now
        waited = core.now - self._held_up_since[3]
        return waited <= HELD_UP_TIMEOUTS_MAX * core.settings.election_ticks and self.election.is_held_up(
            configuration, leading
        )

    def _tick_idle(self, configuration: Configuration) -> None:
        if self.election.leader() is not None:
            self.election.note_leader()
            return
        self.election.note_no_leader()
        if (candidate := self.acceptor.promised.node) in self.congested_peers:
            self.election.extend_support(candidate)  # The promise may still be on its way.
        if self.election.should_start(configuration):
            self.start_election()

    def start_election(self) -> None:
        """Starts an election now, even if it is not time. Its ballot is first promised durably (rule 2)."""
        # A node cannot propose unreadable entries again (rule 5). It votes, and learns them from others.
        if self._core.log.waits_for_state or self._core.log.unreadable:
            return
        if self.acceptor.lease_promises.forbid_promise_to(self.me):
            return  # Another leader may serve reads on a lease that this node has confirmed (read_leases.py).
        self._fail_queued()
        ballot = self.election.next_ballot(self.acceptor.promised)
        self.acceptor.promise(ballot)
        self.election.linked()
        self.proposer.prepare(ballot)

    def resign(self, *, unless_held_up: bool = False) -> None:
        """Gives up the leadership for a reason that the protocol does not see, such as a failing disk.

        ``unless_held_up``: only if another leader could decide more (:meth:`LeaderElection.is_held_up`).
        """
        configuration = self._core.configurations.newest
        if unless_held_up and configuration is not None and self.election.is_held_up(configuration):
            return
        if self.proposer.leading:
            self.election.attempts += 1
            self._step_down()

    def _step_down(self) -> None:
        self.proposer.give_up()
        self._fail_queued()
        self.election.give_way()

    def _fail_queued(self) -> None:
        """Fails everything queued for this leadership. Callers retry."""
        self.reads.step_down()
        self.reconfiguration.step_down()
        self.succession.step_down()

    def _catch_up_from_peers(self) -> None:
        """Requests a snapshot if the state is missing, or missed entries from a peer if there is no leader."""
        peers = self.election.peers.items()
        known = [(n, p.decided_through) for n, p in peers if self.election.fresh(n)]
        if self._core.log.waits_for_state:
            at_least = max(1, self.compacted_through)
            ahead = sorted([n for n, through in known if through >= at_least])
            if ahead:
                # Chooses at random: one of them may also lack its state, and ask this node.
                chosen = self._core.random.randint(0, len(ahead) - 1)
                self._core.out.ready.fetch_snapshot = ahead[chosen], at_least
        elif self.election.leader() is None and self.proposer.phase is Phase.IDLE:
            self.decisions.ask(known)

    def _alive(self) -> bool:
        """The pre-vote: whether there is a leader or a candidate that an election would disturb."""
        return (
            self.proposer.phase is not Phase.IDLE
            or self.election.supports
            or self.election.leader() is not None
        )

    def _news(self) -> tuple[bool, Ballot, frozenset[NodeId], bool]:
        """Returns the content that makes a heartbeat due at the next tick if it has changed."""
        return self._alive(), self._followed(), self.election.reach(), self.election.disk_is_slow

    def _followed(self) -> Ballot:
        """Returns the ballot of the leader that this node is or follows, or NO_BALLOT."""
        if self.proposer.leading:
            return self.proposer.ballot
        leader = self.election.leader()
        # Does not name a silent leader: members that cannot hear the leader rely on this node for it.
        return leader[1] if leader and not self.election.is_silent(leader[0]) else NO_BALLOT

    def _send_heartbeat(self, news: object) -> None:
        """Sends a heartbeat, and does other work with the same interval."""
        self._sent_news = news
        self._has_sent_heartbeat = True
        self.election.beat_at = self._core.now
        self._core.out.send_all(self._core.others, self._make_heartbeat())
        self.decisions.write_watermark()
        self._catch_up_from_peers()

    def _make_heartbeat(self) -> m.Heartbeat:
        leading = self.proposer.leading is not None
        is_polling = leading and bool(self.reads.polls)
        return m.Heartbeat(
            ballot=self._followed(),
            leading=leading,
            leader_alive=self._alive(),
            decided_through=self._core.log.decided_through,
            poll=self.reads.poll if is_polling else 0,
            reach=self.election.reach(),
            promised=self.acceptor.promised,
            hold_us=self.reads.lease.asked_us if is_polling else 0,
            disk_is_slow=self.election.disk_is_slow,
            disk_is_stuck=self.election.disk_is_stuck,
            doublings=self.congestion.doublings,
            has_backlog=self.congestion.has_backlog,
            unapplied_slots=self.log.unapplied_slots,
        )

    # ---- phase 1 and 2 ---------------------------------------------------------------------------------------

    def _overtaken(self, ballot: Ballot) -> None:
        if self.proposer.phase is not Phase.IDLE and ballot > self.proposer.ballot:
            self._step_down()

    def _prepare(self, sender: NodeId, message: m.Prepare) -> None:
        if message.ballot.node != sender:
            return
        if self.reconfiguration.is_removed(sender):
            self._notify_removed(sender)
            return
        self.election.note_round(message.ballot)
        if self.acceptor.prepare(sender, message):
            self._overtaken(message.ballot)
            self.election.support(sender)

    def _promise(self, sender: NodeId, message: m.Promise) -> None:
        if self.proposer.promised(sender, message):
            self.congestion.restart()
            self.election.linked()
            self._core.out.send_all(self._core.others, self._make_heartbeat())

    def _accept(self, sender: NodeId, message: m.Accept) -> None:
        if message.ballot.node != sender:
            return
        if message.slot > 1 and self._core.configurations.current is None:
            # Rule 9: no vote beyond slot 1 before this server knows that the genesis entry is decided. If only a
            # minority knew it and were lost, slot 1 would need every member to be decided again.
            self._follow(sender, message.ballot, message.decided_through)
            if self.configuration is None:
                return
        if not self.acceptor.accept(sender, message):
            return
        self._overtaken(message.ballot)
        self.decisions.voted(message.slot, message.ballot)
        self._follow(sender, message.ballot, message.decided_through)

    def _accepted(self, sender: NodeId, message: m.Accepted) -> None:
        if self.proposer.leading:
            self.proposer.leading.accepted(sender, message)

    def _nack(self, sender: NodeId, message: m.Nack) -> None:
        self.election.note_round(message.promised)
        is_mine = self.proposer.phase is not Phase.IDLE and message.refused == self.proposer.ballot
        if is_mine and message.promised > message.refused:
            self._refused(sender)

    def _refused(self, sender: NodeId) -> None:
        """Steps down if the members that have not promised a higher ballot are no quorum."""
        proposer, configuration = self.proposer, self._core.configurations.newest
        if configuration is None or sender not in configuration.everybody:
            return
        proposer.note_refusal(sender)
        if not proposer.can_reach_quorum(configuration):
            self._step_down()

    def _decide(self, sender: NodeId, message: m.Decide) -> None:
        if message.ballot.node == sender:
            self._follow(sender, message.ballot, message.decided_through)

    def _follow(self, leader: NodeId, ballot: Ballot, decided_through: Slot) -> None:
        """Handles a message of a leader: it is alive, and slots up to its watermark are decided (rule 6)."""
        self.election.heard_leader(leader, ballot)
        if self.proposer.phase is not Phase.IDLE:
            self._overtaken(ballot)
            if self.proposer.leading:
                return  # The sender was deposed. This leader decides by its own count only (rule 6).
        if self.decisions.watermark(ballot, decided_through):
            self.decisions.ask([(leader, decided_through)])

    # ---- heartbeats and reads --------------------------------------------------------------------------------

    def _heartbeat(self, sender: NodeId, message: m.Heartbeat) -> None:
        """Records a member's heartbeat. If it is a leader's, also refuses its ballot or confirms its poll."""
        if self.reconfiguration.is_removed(sender):
            self._notify_removed(sender)
            return
        self.election.heartbeat(sender, message)
        self.reconfiguration.heard(sender, message)
        if not message.leading or message.ballot.node != sender:
            return
        if message.ballot < self.acceptor.promised:
            self.acceptor.refuse(sender, message.ballot)
        else:
            self._overtaken(message.ballot)
            if message.poll:
                held = self.acceptor.lease_promises.give(message.ballot, message.hold_us)
                self._core.out.send(sender, m.HeartbeatReply(message.ballot, message.poll, held))
        self._follow(sender, message.ballot, message.decided_through)
        if self.proposer.phase is Phase.IDLE and self.election.answer_due():
            self._send_heartbeat(self._news())

    def _notify_removed(self, node: NodeId) -> None:
        """Tells a removed member what this node durably knows. It may then stop."""
        self.decisions.write_watermark()
        self._core.out.send_after_writes(node, self._make_heartbeat())
        self._core.out.ready.with_watermarks = True

    def _hand_over(self, sender: NodeId, message: m.HandOver) -> None:
        if message.ballot.node == sender:
            self.acceptor.lease_promises.release(message.ballot)
            self._core.predecessor = message.ballot
            if message.ballot >= self.acceptor.promised and self.may_lead:
                self.start_election()

    def _heartbeat_reply(self, sender: NodeId, message: m.HeartbeatReply) -> None:
        is_mine = self.proposer.leading and message.ballot == self.proposer.ballot
        if is_mine and 0 < message.poll <= self.reads.poll:
            self.reads.confirmed(sender, message)

    def _forward(self, sender: NodeId, message: m.Forward) -> None:
        if self.proposer.leading:
            taken = self.proposer.leading.offer(message.frames)
            if taken < len(message.frames):
                self._core.out.ready.dropped_frames += tuple(message.frames[taken:])
            return
        next_hop = self.election.next_hop()
        if message.hops == 0 and next_hop is not None and next_hop != sender:  # relay at most once
            self._core.out.send(next_hop, m.Forward(message.frames, 1))

    def _read_request(self, sender: NodeId, message: m.ReadRequest) -> None:
        leading = self.proposer.leading
        if message.accepted:
            self.reads.quorum.asked(sender, message)
        elif leading:
            self.reads.asked(sender, message, self.proposer.ballot, leading.may_serve_reads)
        elif message.hops == 0 and (next_hop := self.election.next_hop()) is not None and next_hop != sender:
            self.reads.ask(next_hop, sender, message.read_id, 1, self.acceptor.promised)  # relay with hops=1
        else:
            self._core.out.send(sender, m.ReadReply(message.read_id, 0))  # index 0: ask again

    # ---- catching up -----------------------------------------------------------------------------------------

    def _catch_up(self, sender: NodeId, message: m.CatchUp) -> None:
        self.decisions.answer(sender, message, self.acceptor.promised)

    def _catch_up_reply(self, sender: NodeId, message: m.CatchUpReply) -> None:
        self.election.note_round(message.promised)
        if self.proposer.preparing:
            self.decisions.lost(sender)  # Asks for no more, because the promises bring the same entries.
        if not self.proposer.leading:
            self.decisions.caught(sender, message)
        elif message.promised > self.proposer.ballot:
            # A leader takes no decisions from others. Its watermark would name a slot that it lost to a higher
            # ballot, and a follower that voted there in this ballot would take its own vote as decided (rule 6).
            self._refused(sender)
        elif message.compacted_through > self.decided_through:
            self._behind = sender, message.compacted_through

    # ---- invariants ------------------------------------------------------------------------------------------

    def check(self) -> None:
        """Raises InvariantViolation if an invariant does not hold. For tests and the simulator."""
        self._core.log.check()
        self.decisions.check()
        if self.proposer.leading:
            self.proposer.leading.check()
        if self.proposer.phase is not Phase.IDLE and self.acceptor.promised != self.proposer.ballot:
            raise InvariantViolation(
                f"the node proposes in {self.proposer.ballot}, but has promised {self.acceptor.promised}"
            )
        for slot, state in self._core.log.slots.items():
            if state.ballot > self.acceptor.promised:
                raise InvariantViolation(
                    f"slot {slot} has a vote in {state.ballot}, above the promise {self.acceptor.promised}"
                )


def _parts(frames: Sequence[bytes], bytes_max: int) -> Iterator[tuple[bytes, ...]]:
    """Splits frames into groups that fit into an entry each, because peers reject larger messages."""
    start = size = 0
    for at, frame in enumerate(frames):
        size += len(frame) + 4  # with its length prefix
        if at > start and (size > bytes_max or at - start == FORWARD_FRAMES_MAX):
            yield tuple(frames[start:at])
            start, size = at, len(frame) + 4
    if start < len(frames):
        yield tuple(frames[start:])
