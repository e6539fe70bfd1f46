"""Changes of the members: requests, at the leader and on their way to it.

The leader queues them, because only one change may be in progress. Before it refuses one, or answers that there is
nothing to do, a quorum must confirm that it still leads (rule 8). If a leader or a message is lost, no answer comes.
The caller then repeats the request *with the same number*, and gets the result of the first attempt.
"""

from collections import deque

from paxos_rsm.errors import MembershipRefused
from paxos_rsm.paxos.configuration_changes import (
    Change,
    JoinMember,
    PromoteMember,
    Reason,
    RemoveMember,
    ReplaceMember,
    changed,
    check_reach,
    check_silent,
)
from paxos_rsm.paxos.core import NodeCore
from paxos_rsm.paxos.election import LeaderElection
from paxos_rsm.paxos.leading import Leading
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.messages import ChangeReply, ChangeRequest, Decide, Heartbeat
from paxos_rsm.paxos.proposer import Proposer
from paxos_rsm.paxos.reads import NOBODY, Reads
from paxos_rsm.paxos.ready import ChangeAnswer
from paxos_rsm.paxos.types import ConfigChange, NodeId, Slot
from paxos_rsm.util.structs import record

CHANGES_WAITING_MAX = 256
"""Maximum number of requests that the leader queues."""
CLOSE_WINDOWS = 4
"""A learner has caught up if it lags by at most this number of windows of slots, like a follower of a busy leader."""
CLOSE_HEARTBEATS = 3
"""Number of consecutive heartbeats that must show this before a learner is promoted automatically."""
NO_LEADER = "there is no known leader, or it has changed: repeat the request with the same number"


@record
class _AskedChange:
    asker: NodeId
    request_id: int
    change: Change


class Reconfiguration:
    """Takes requests for changes, and gives them to the proposer one at a time."""

    def __init__(self, core: NodeCore, proposer: Proposer, election: LeaderElection, reads: Reads) -> None:
        self._core = core
        self._proposer = proposer
        self._election = election
        self._reads = reads
        self._waiting: deque[_AskedChange] = deque()
        self._under_way: _AskedChange | None = None
        self._relayed: dict[int, tuple[NodeId, int]] = {}
        """By number of a relayed request: the node that asked, and the tick at which it was sent."""
        self._close: dict[NodeId, int] = {}
        """By learner: the number of consecutive heartbeats that show that it has caught up."""
        self._recently_decided: deque[tuple[int, Slot]] = deque()
        """The tick and this leader's decided slot at the latest heartbeats of distant learners."""
        self._seen: Configuration | None = None

    # ---- at any server -----------------------------------------------------------------------------------------

    def ask(self, request_id: int, change: Change) -> None:
        """Requests a change of the members. Repeat it with the same number until there is an answer: it is done once.

        It is done when ``request_id`` is among the ``changes`` of a decided configuration. ``Ready.change_replies`` has
        refusals.
        """
        self._take(_AskedChange(self._core.me, request_id, change), 0)

    def joined(self, member: Member) -> int:
        """Requests to bind a process to ``member``, unless another one was first. Returns the request's number."""
        request_id = self._number()
        self.ask(
            request_id,
            JoinMember(
                member.member_id, member.incarnation, member.name, member.client_urls, member.peer_url
            ),
        )
        return request_id

    def requested(self, sender: NodeId, message: ChangeRequest) -> None:
        """Handles a request from another server."""
        self._take(_AskedChange(sender, message.request_id, message.change), message.hops)

    def replied(self, sender: NodeId, message: ChangeReply) -> None:
        """Passes on the answer to a request that was relayed."""
        asker, _ = self._relayed.pop(message.request_id, (NOBODY, 0))
        self._reply(asker, ChangeAnswer(message.request_id, message.refusal, message.reason))

    def _take(self, asked: _AskedChange, hops: int) -> None:
        """Queues a request on the leader. Another node relays it once, or refuses it if that is impossible."""
        core = self._core
        if self._proposer.leading:
            self._queue(asked)
            return
        next_hop = self._election.next_hop()
        if next_hop is None or next_hop == asked.asker or hops > 0:
            self._refuse(asked, Reason.UNAVAILABLE, NO_LEADER)
            return
        self._relayed[asked.request_id] = asked.asker, core.now
        hops = 0 if asked.asker == core.me else 1  # sending its own request is not relaying
        core.out.send(next_hop, ChangeRequest(asked.request_id, asked.change, hops))

    def _refuse(self, asked: _AskedChange, reason: int, message: str) -> None:
        self._reply(asked.asker, ChangeAnswer(asked.request_id, message, int(reason)))

    def _reply(self, asker: NodeId, answer: ChangeAnswer) -> None:
        if asker == self._core.me:
            self._core.out.ready.change_replies.append(answer)
        elif asker != NOBODY:
            self._core.out.send(asker, ChangeReply(*answer))

    def forget(self) -> None:
        """Forgets requests that were relayed too long ago (on a tick)."""
        latest = self._core.now - 4 * self._core.rtts.election_ticks
        for request_id in [n for n, (_, at) in self._relayed.items() if at < latest]:
            del self._relayed[request_id]

    # ---- removed members -----------------------------------------------------------------------------------------

    def is_removed(self, node: NodeId) -> bool:
        """Whether a decided change has removed ``node``. Always False at a node that was removed itself."""
        configuration = self._core.configurations.current
        if configuration is None or not configuration.removed:
            return False
        return node in configuration.removed and self._core.me not in configuration.removed

    @property
    def done(self) -> bool:
        """Whether this node was removed, and a phase-2 quorum of the remaining members has told it that it knows."""
        configuration = self._core.configurations.current
        if configuration is None or self._core.me not in configuration.removed:
            return False
        changed_in = self._core.configurations.changed_in
        peers = self._election.peers.items()
        return configuration.is_phase2_quorum([n for n, p in peers if p.decided_through >= changed_in])

    # ---- at the leader -------------------------------------------------------------------------------------------

    def heard(self, node: NodeId, heartbeat: Heartbeat) -> None:
        """Records whether a learner has caught up. One that cannot write its log may keep up in memory only."""
        configuration = self._core.configurations.current
        if configuration is None or node in configuration.nodes:
            return
        behind = self._expected_of(node) - heartbeat.decided_through
        is_close = self._proposer.leading and behind <= CLOSE_WINDOWS * self._core.settings.window_slots
        keeps_up = not heartbeat.disk_is_stuck and heartbeat.unapplied_slots <= self._core.log.unapplied_slots
        self._close[node] = self._close.get(node, 0) + 1 if is_close and keeps_up else 0

    def _expected_of(self, learner: NodeId) -> Slot:
        """Returns the slot that a learner reports if it keeps up. Its heartbeat shows the log of a round trip ago."""
        core, recent = self._core, self._recently_decided
        round_trip_ticks = core.rtts.ticks_to(learner)
        if not round_trip_ticks or not self._proposer.leading:
            return core.log.decided_through
        recent.append((core.now, core.log.decided_through))
        since = core.now - core.settings.led_heartbeat_ticks
        while recent[0][0] < since - core.rtts.farthest_ticks:
            recent.popleft()
        return next(slot for tick, slot in recent if tick >= since - round_trip_ticks)

    def turn(self) -> None:
        """Proposes the next change, if one is allowed now. Called once a turn, before frames are proposed."""
        configuration = self._core.configurations.current
        if configuration is None:
            return
        if configuration is not self._seen:
            self._notice(configuration)
        leading = self._proposer.leading
        if leading is None:
            return
        if self._close:
            self._promote(configuration)
        while self._waiting and leading.may_change:
            self._propose(leading, configuration, self._waiting.popleft())

    def _notice(self, configuration: Configuration) -> None:
        """Handles a new configuration. A leader informs removed members at once."""
        core, before = self._core, self._seen
        self._seen = configuration
        done, self._under_way = self._under_way, None
        if done is not None:
            self._reply(done.asker, ChangeAnswer(done.request_id, "", Reason.DONE))
        self._close = {n: count for n, count in self._close.items() if n in configuration.everybody}
        if before is not None and self._proposer.leading:
            gone = sorted(before.everybody - configuration.everybody - {core.me})
            core.out.send_all(gone, Decide(self._proposer.ballot, core.log.decided_through))

    def _promote(self, configuration: Configuration) -> None:
        for member in configuration.members:
            if member.promote and self._close.get(member.incarnation, 0) >= CLOSE_HEARTBEATS:
                self._queue(_AskedChange(NOBODY, self._number(), PromoteMember(member.member_id)))

    def _queue(self, asked: _AskedChange) -> None:
        """Queues a request, unless it duplicates an unanswered one. Refuses it if the queue is full."""
        for other in self._unanswered():
            if other.request_id == asked.request_id or (
                other.change == asked.change and asked.asker == NOBODY
            ):
                return
        if len(self._waiting) >= CHANGES_WAITING_MAX:
            self._refuse(
                asked, Reason.UNAVAILABLE, "too many changes of the members are queued: try again later"
            )
            return
        self._waiting.append(asked)

    def _unanswered(self) -> list[_AskedChange]:
        return [asked for asked in (self._under_way, *self._waiting) if asked is not None]

    def _number(self) -> int:
        return self._core.random.randint(1, (1 << 63) - 1)

    def _propose(self, leading: Leading, configuration: Configuration, asked: _AskedChange) -> None:
        """Gives a change to the proposer, or answers that it is refused or that there is nothing to do."""
        try:
            following = changed(configuration, asked.change, asked.request_id)
            if type(asked.change) is RemoveMember:
                check_reach(configuration, following, self._election.reach())
            if type(asked.change) is ReplaceMember:
                check_silent(configuration, asked.change.member_id, self._election.reach())
            if type(asked.change) is PromoteMember and following is not configuration:
                self._check_close(configuration, asked.change.member_id)
        except MembershipRefused as refusal:
            self._reply_once_confirmed(
                asked, ChangeAnswer(asked.request_id, str(refusal), int(refusal.reason))
            )
            return
        if following is configuration:
            self._reply_once_confirmed(asked, ChangeAnswer(asked.request_id, "", Reason.DONE))
            return
        self._under_way = asked
        leading.offer_change(ConfigChange(following))

    def _reply_once_confirmed(self, asked: _AskedChange, answer: ChangeAnswer) -> None:
        """Answers from this leader's state, once it is certain that it was still the leader."""

        def confirmed(has_led: bool) -> None:
            if has_led:
                self._reply(asked.asker, answer)
            else:
                self._refuse(asked, Reason.UNAVAILABLE, NO_LEADER)

        configuration = self._core.configurations.current
        if configuration is not None and asked.request_id in configuration.changes:
            self._reply(asked.asker, answer)  # The change is decided, whichever node leads.
        elif asked.asker != NOBODY:
            self._reads.confirm(confirmed)

    def _check_close(self, configuration: Configuration, member_id: int) -> None:
        member = configuration.by_member_id(member_id)
        node = member.incarnation if member is not None else NOBODY
        if not self._close.get(node) or not self._election.fresh(node):
            raise MembershipRefused(
                f"member {member_id:x} is not in sync with the leader yet: try again when it has caught up",
                Reason.LEARNER_NOT_READY,
            )

    def step_down(self) -> None:
        """Refuses all requests that wait here. Callers repeat them."""
        waiting = self._unanswered()
        self._waiting.clear()
        self._under_way = None
        self._close = {}
        self._recently_decided.clear()
        for asked in waiting:
            self._refuse(asked, Reason.UNAVAILABLE, NO_LEADER)
