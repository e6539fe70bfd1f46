"""The messages between servers. They name no sender or receiver: ``Hello`` binds each stream to two incarnations."""

from dataclasses import fields
from operator import attrgetter
from typing import TypeAlias

from paxos_rsm.paxos.configuration_changes import Change
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Entry, NodeId, Slot
from paxos_rsm.util.structs import record

BULK_BYTES = 4096
"""Size above which data is too expensive to repeat just because its answer is late (docs/internals/overload.md)."""


@record
class Prepare:
    """Phase 1a: asks for a promise of ``ballot``, and for votes and decided entries from slot ``first`` on, in chunks.

    The candidate sends it only once its own promise is durable (rule 2).
    """

    ballot: Ballot
    first: Slot
    given_up: Ballot = NO_BALLOT
    """The ballot of a leader that has handed over to the candidate, and serves no more reads on a lease."""


@record
class Promise:
    """Phase 1b, one chunk: covers the slots ``first..last``, or every slot from ``first`` on if ``last`` is None.

    The sender's promise is durable. Slots without an entry are empty at the sender, except those up to
    ``compacted_through`` and in ``unreadable``, which are *not* covered (rule 5).
    """

    ballot: Ballot
    first: Slot
    last: Slot | None
    accepted: tuple[tuple[Slot, Ballot, Entry], ...]
    decided: tuple[tuple[Slot, Entry], ...]
    compacted_through: Slot = 0
    unreadable: tuple[Slot, ...] = ()


@record
class Accept:
    """Phase 2a: asks the receiver to accept ``entry`` in ``slot``."""

    ballot: Ballot
    slot: Slot
    entry: Entry
    decided_through: Slot
    """The leader's watermark. It names slots, not values, and applies only to votes in ``ballot`` (rule 6)."""


@record
class Accepted:
    """Phase 2b: the sender has durably accepted the entries that ``ballot`` proposed in ``slots``."""

    ballot: Ballot
    slots: tuple[Slot, ...]


@record
class Nack:
    """Refuses the ballot ``refused``, because the sender has promised the higher ballot ``promised``."""

    refused: Ballot
    promised: Ballot


@record
class Decide:
    """The leader's watermark, when no Accept carries it. It applies only to votes in ``ballot`` (rule 6)."""

    ballot: Ballot
    decided_through: Slot


@record
class Heartbeat:
    """The state of the sender. Every member sends it to every other member."""

    ballot: Ballot
    """The ballot that the sender leads or follows."""
    leading: bool
    leader_alive: bool
    """The pre-vote: whether an election would disturb a leader or candidate that the sender knows."""
    decided_through: Slot
    """The sender's watermark. Only that of a leader says which votes are decided (rule 6)."""
    poll: int
    """The number of a poll (reads.py), which asks for a reply. 0: none."""
    reach: frozenset[NodeId]
    """The nodes that the sender has heard within an election timeout, and the sender itself."""
    promised: Ballot
    """The highest ballot that the sender has promised."""
    hold_us: int = 0
    """Microseconds for which confirming nodes should promise no other node's ballot (read_leases.py)."""
    disk_is_slow: bool = False
    """Whether the sender's votes have lately waited long for its disk."""
    disk_is_stuck: bool = False
    """Whether the sender's log cannot be written at present."""
    doublings: int = 0
    """How often a leader doubles its wait for congested links, because the sender has given way (congestion.py)."""
    has_backlog: bool = False
    """Whether frames queue up for a follower's link to the leader, or a leader remembers a stall (congestion.py)."""
    unapplied_slots: int = 0
    """Number of slots up to the watermark that wait for the sender's raw state machine."""
    day_ms: int = 0
    """The sender's wall clock, or 0. Only the driver sets and reads it (slot_log/replica/timing/voter_clocks.py)."""

    def repeats(self, earlier: "Heartbeat | None") -> bool:
        """Whether it says nothing new about its sender. It may ask for another poll."""
        return earlier is not None and _news(self) == _news(earlier)


_news = attrgetter(
    *(each.name for each in fields(Heartbeat) if each.name not in ("poll", "hold_us", "day_ms"))
)


@record
class HeartbeatReply:
    """Confirms the leader for reads: the sender had promised nothing above ``ballot`` when the poll arrived."""

    ballot: Ballot
    poll: int
    held: bool = False
    """Whether the sender holds for the time that the heartbeat asked for (read_leases.py)."""


@record
class CatchUp:
    """Asks any server for the decided entries of the slots ``first..last``."""

    first: Slot
    last: Slot


@record
class CatchUpReply:
    """Decided entries, to be stored without a ballot (rule 6). Also answers an Accept for a compacted slot."""

    promised: Ballot
    entries: tuple[tuple[Slot, Entry], ...]
    decided_through: Slot
    compacted_through: Slot = 0


@record
class Forward:
    """Client frames for the leader. ``hops`` is the number of servers that have relayed them, at most 1."""

    frames: tuple[bytes, ...]
    hops: int = 0


@record
class ReadRequest:
    """Asks the leader for a read index, for all reads that wait at the sender."""

    read_id: int
    hops: int = 0
    accepted: bool = False
    """Asks for the highest slot in which the receiver holds anything instead (quorum_reads.py)."""
    promised: Ballot = NO_BALLOT
    """The highest ballot that the sender has promised. NO_BALLOT: it does not say."""


@record
class ReadReply:
    """The read index: a state that has applied ``index`` may serve the reads. 0: ask again."""

    read_id: int
    index: Slot


@record
class ChangeRequest:
    """Asks the leader for a change of the members. Requests with the same ``request_id`` are carried out once."""

    request_id: int
    change: Change
    hops: int = 0


@record
class ChangeReply:
    """The outcome of a ChangeRequest: the message and reason of a refusal, or "" and 0 if the change is done."""

    request_id: int
    refusal: str
    reason: int


@record
class HandOver:
    """Asks the receiver to start an election. From now on the sender serves no read on a lease of ``ballot``."""

    ballot: Ballot


@record
class FetchSnapshot:
    """Asks for the content of a snapshot file from ``offset`` on. ``slot`` 0 asks for the newest snapshot."""

    slot: Slot
    offset: int


@record
class SnapshotChunk:
    """Part of a snapshot file of ``size`` bytes, from ``offset`` on. No data: the sender has no such snapshot."""

    slot: Slot
    size: int
    offset: int
    data: bytes


@record
class StateDigest:
    """Digests of the sender's state at some slots, ascending. Servers with the same log have the same digests."""

    pairs: tuple[tuple[Slot, bytes], ...]


@record
class MarkDigest:
    """The hash of the sender's whole state at a digest point (slot_log/replica/checks/state_check.py)."""

    code: str
    slot: Slot
    digest: bytes
    is_resting: bool
    sits_out: bool


@record
class Prepared:
    """The sender has a state with which its new code could begin (services/upgrade/preparations.py)."""

    slot: Slot
    conversion: bytes
    source: bytes


@record
class Stopping:
    """Asks whether a member of a service may leave, or says that it may (services/upgrade/departures.py)."""

    is_reply: bool


@record
class ResultRecords:
    """The sender's checksums of the results of the slots from ``first`` on (slot_log/replica/replays/)."""

    first: Slot
    records: tuple[int, ...]
    applied_slot: Slot
    """0 while the sender has no usable state."""
    wants_reply: bool


@record
class TimerRequest:
    """Asks the leader for the remaining time of timers of the state machine (timer_requests.py)."""

    request_id: int
    timers: tuple[int, ...]
    restarts: bool
    """Whether the leader restarts the timers first."""
    hops: int = 0


@record
class TimerReply:
    """The answer of the leader, for a state that has applied ``index``. 0: the sender does not lead any more."""

    request_id: int
    index: Slot
    remaining_ms: tuple[int, ...]
    """For each timer; -1 if it was not restarted."""
    is_final: bool = False
    """Whether the restarted timers still run at ``index`` and need no rights, so that the receiver need not check."""


Message: TypeAlias = (
    Prepare
    | Promise
    | Accept
    | Accepted
    | Nack
    | Decide
    | Heartbeat
    | HeartbeatReply
    | CatchUp
    | CatchUpReply
    | Forward
    | ReadRequest
    | ReadReply
    | ChangeRequest
    | ChangeReply
    | HandOver
    | FetchSnapshot
    | SnapshotChunk
    | StateDigest
    | MarkDigest
    | Prepared
    | Stopping
    | ResultRecords
    | TimerRequest
    | TimerReply
)


@record
class Envelope:
    """A message and the node that receives it."""

    to: NodeId
    message: Message
