"""What the parts of a node share: its state, and the outbox from which each ``Ready`` is made."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from paxos_rsm.paxos.log import SlotLog
from paxos_rsm.paxos.membership import Configuration, ConfigurationHistory
from paxos_rsm.paxos.messages import Accepted, Envelope, Message
from paxos_rsm.paxos.peer_rtts import PeerRtts
from paxos_rsm.paxos.ready import ReadGranted, Ready, Write
from paxos_rsm.paxos.settings import Settings
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, NodeId, Slot

if TYPE_CHECKING:
    from random import Random

DOUBLINGS_MAX = 4
"""Limits the extra time for large entries to 16 times what Settings.bytes_per_tick allows."""


class Outbox:
    """Collects what a node has to send and write during a turn."""

    def __init__(self) -> None:
        self.ready = Ready()
        """The next result of :meth:`take`, without votes (:meth:`accepted`) and entries to apply."""
        self._accepted: dict[tuple[NodeId, Ballot], list[Slot]] = {}

    @property
    def is_empty(self) -> bool:
        """Whether the Ready would be empty, apart from entries that the log releases."""
        return not (self.ready or self._accepted)

    @property
    def has_only_answers(self) -> bool:
        """Whether the Ready would have nothing but messages and reads that wait for no write."""
        ready = self.ready
        return not (
            ready.writes
            or ready.messages_after_writes
            or ready.change_replies
            or ready.fetch_snapshot
            or self._accepted
        )

    def send(self, to: NodeId, message: Message) -> None:
        """Sends a message, which may leave at once."""
        self.ready.messages.append(Envelope(to, message))

    def send_all(self, to: Iterable[NodeId], message: Message) -> None:
        """Sends a message to several nodes. It is encoded only once."""
        for node in to:
            self.ready.messages.append(Envelope(node, message))

    def send_after_writes(self, to: NodeId, message: Message) -> None:
        """Sends a message once everything written so far is durable (rule 4)."""
        self.ready.messages_after_writes.append(Envelope(to, message))

    def accepted(self, to: NodeId, ballot: Ballot, slot: Slot) -> None:
        """Adds a vote to the Accepted that leaves after the writes, one for each ballot and receiver."""
        self._accepted.setdefault((to, ballot), []).append(slot)

    def write(self, write: Write) -> None:
        self.ready.writes.append(write)

    def grant(self, read_id: int, index: Slot | None) -> None:
        """Lets a read of this server be served at ``index``. None: it must be asked again."""
        self.ready.reads.append(ReadGranted(read_id, index))

    def take(self, log: SlotLog) -> Ready:
        """Returns the Ready and empties the outbox."""
        ready, self.ready = self.ready, Ready()
        if self._accepted:
            for (to, ballot), slots in self._accepted.items():
                ready.messages_after_writes.append(Envelope(to, Accepted(ballot, tuple(slots))))
            self._accepted.clear()
        is_held = log.waits_for_state or log.releases_on_request
        if log.released_through < log.decided_through and not is_held:
            ready.decided = log.release()
        return ready


class Ticks:
    """The clock of a server. All its parts read it, and only the node sets it."""

    def __init__(self) -> None:
        self.now = 0
        """Ticks since the server started."""


class NodeCore(Ticks):
    """The state that the parts of one node share, the clock included."""

    def __init__(self, me: NodeId, settings: Settings, random: "Random") -> None:
        super().__init__()
        self.me = me
        self.settings = settings
        self.rtts = PeerRtts(settings)
        self.random = random
        self.log = SlotLog()
        self.out = Outbox()
        self.configurations = ConfigurationHistory()
        self.withholds_beginning = False
        """New members get a snapshot instead of the log from slot 1, as in a cluster founded from a backup."""
        self.clock_us = 0
        """The last reading of the driver's clock, in microseconds. Only for read_leases.py."""
        self.predecessor = NO_BALLOT
        """The ballot of the last leader that handed over to this node. It has no lease any more (read_leases.py)."""
        self.doublings = 0
        """How many times the extra time for large entries was doubled."""
        self._others: list[NodeId] = []
        self._others_of: Configuration | None = None

    def ticks_for(self, size_bytes: int) -> int:
        """Returns the extra ticks to allow for an entry of this size."""
        return self.settings.ticks_for(size_bytes) << self.doublings

    def took_longer(self, size_bytes: int) -> None:
        """Doubles the time for large entries, so that a slow disk or link does not depose one leader after another."""
        is_large = self.settings.ticks_for(size_bytes) > 0
        self.doublings = min(self.doublings + is_large, DOUBLINGS_MAX)

    @property
    def others(self) -> list[NodeId]:
        """All other members that have joined, learners included, in a stable order. Read-only."""
        configuration = self.configurations.newest
        if configuration is not self._others_of:
            self._others_of = configuration
            members = configuration.members if configuration is not None else ()
            self._others = [m.incarnation for m in members if m.incarnation not in (0, self.me)]
        return self._others
