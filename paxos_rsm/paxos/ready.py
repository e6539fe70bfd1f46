"""What the driver must do after a turn of its node. Only this module decides what must be durable before it is sent.

For each :class:`Ready`, the driver

1. sends ``messages`` at any time;
2. appends ``writes`` to the log, in order;
3. sends ``messages_after_writes`` once these writes and those of every earlier Ready are durable (rule 4), even if this
   Ready has none. Messages to the node itself are its own votes: the driver returns them with ``Node.step``;
4. applies ``decided``, in order, without waiting for the writes, because a quorum has these entries;
5. serves each of ``reads`` once it has applied its index;
6. fetches the snapshot that ``fetch_snapshot`` names, installs it durably, and then calls ``Node.install``;
7. passes ``change_replies`` to the callers that asked for the changes.

Modelled on etcd-io/raft's ``Ready`` and ``msgsAfterAppend``.
"""

from dataclasses import field
from typing import NamedTuple, TypeAlias

from paxos_rsm.paxos.messages import Envelope
from paxos_rsm.paxos.types import Ballot, Entry, NodeId, Slot
from paxos_rsm.util.structs import mutable, record


@record
class WritePromise:
    """The acceptor's promise, for the whole log."""

    ballot: Ballot


@record
class WriteAccepted:
    """The acceptor's vote in a slot. It raises the promise to ``ballot`` (rule 3)."""

    slot: Slot
    ballot: Ballot
    entry: Entry


@record
class WriteDecided:
    """A decided entry learned from a peer. It has no ballot (rule 6)."""

    slot: Slot
    entry: Entry


@record
class WriteDecidedThrough:
    """Every slot up to ``slot`` is decided, as the log has it. Only ``Ready.with_watermarks`` waits for this write."""

    slot: Slot


@record
class WriteCompacted:
    """Every slot up to ``slot`` is decided and in a durable snapshot, so the log may drop it.

    This is no log record: the log deletes whole segments, once every earlier write is durable.
    """

    slot: Slot


Write: TypeAlias = WritePromise | WriteAccepted | WriteDecided | WriteDecidedThrough | WriteCompacted


@record
class ReadGranted:
    """The reads of ``read_id`` may be served at ``index``. None: ask again, or refuse them."""

    read_id: int
    index: Slot | None


class ChangeAnswer(NamedTuple):
    """The outcome of a requested change. If decided, this server may not have learned that yet."""

    request_id: int
    refusal: str
    """The message of a refusal. Empty if the change is decided."""
    reason: int
    """A ``configuration_changes.Reason``. 0 if the change is decided."""


@mutable
class Ready:
    """See the module's docstring."""

    writes: list[Write] = field(default_factory=list)
    messages: list[Envelope] = field(default_factory=list)
    messages_after_writes: list[Envelope] = field(default_factory=list)
    with_watermarks: bool = False
    """Whether ``messages_after_writes`` also wait for every ``WriteDecidedThrough`` so far. They tell a removed member
    which slots are decided, and it may stop because of that."""
    decided: list[tuple[Slot, Entry]] = field(default_factory=list)
    reads: list[ReadGranted] = field(default_factory=list)
    change_replies: list[ChangeAnswer] = field(default_factory=list)
    fetch_snapshot: tuple[NodeId, Slot] | None = None
    """The peer to fetch a snapshot from, and the lowest slot that the snapshot must include."""
    dropped_frames: tuple[bytes, ...] = ()
    """Frames of other members that were dropped because the leader's queue was full. The driver may ignore them."""

    def __bool__(self) -> bool:
        return bool(
            self.writes
            or self.messages
            or self.messages_after_writes
            or self.decided
            or self.reads
            or self.change_replies
            or self.fetch_snapshot
        )
