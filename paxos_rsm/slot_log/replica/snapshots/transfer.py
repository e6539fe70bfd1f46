"""Transfers snapshots between servers.

A server that needs slots which its peers have compacted fetches a snapshot from one of them. It gets the file
unchanged, in parts: it requests each part by its offset, as many ahead as the link needs (``FetchWindow``). So an
interrupted fetch can continue, with the same peer or after a restart. The peer answers at a limited rate that leaves
capacity for its clients. If it is silent altogether, the fetch ends after the first wait without progress, so that
another peer can be asked.

Parts are sent unchecked. If the file turns out damaged, the next fetch asks another peer (``failed_peer``). The sender
checks its file after the last part, and replaces a damaged one.

**The file decides where a fetch continues.** A part is written only if it starts at the end of the file, which may be
that of an earlier fetch or of another snapshot. Therefore each report of a write names the end of the file. Unless a
part that has arrived or is expected next starts exactly there, the transfer requests parts from there on.

The driver performs :data:`SnapshotTask` objects in order, and reports their results in the same order.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import field
from typing import TypeAlias

from paxos_rsm.paxos.core import Ticks
from paxos_rsm.paxos.fetch_window import WINDOW_PARTS, WINDOW_PARTS_MAX, FetchWindow
from paxos_rsm.paxos.messages import Envelope, FetchSnapshot, SnapshotChunk
from paxos_rsm.paxos.types import NodeId, Slot
from paxos_rsm.util.structs import mutable, record

PART_BYTES = 256 << 10
PEER_REQUESTS_MAX = WINDOW_PARTS_MAX + WINDOW_PARTS
"""Maximum waiting requests of one peer. A peer that sends more is repeating lost ones."""
TRIES_MAX = 5
SILENT_TRIES_MAX = 2
"""Tries with a peer that has not sent a part yet. Nothing is lost by trying another one."""
PART_ROUND_TRIPS = 6
"""Round trips to allow for a part. TCP needs five after a pause, in which its window has shrunk (RFC 5681, 4.1)."""
TIMEOUT_FACTOR_MAX = 10
"""Maximum factor by which a long or slow link lengthens the wait for a part."""
SNAPSHOT_BYTES_MAX = 1 << 40
"""Maximum size of a snapshot, more than a state in memory can have. Guards against creating a file of a wrong size."""


@record
class ReadPart:
    """Task: read a part of the snapshot of ``slot`` for the peer ``to``, then call :meth:`Transfer.send_part`."""

    to: NodeId
    slot: Slot
    offset: int


@record
class WritePart:
    """Task: write a part of a snapshot that is being fetched, then call :meth:`Transfer.written`."""

    slot: Slot
    size: int
    offset: int
    data: bytes


@record
class FinishFetch:
    """Task: check the complete snapshot, make it durable, install it, and always call :meth:`Transfer.finished`."""

    slot: Slot
    size: int


@record
class DropSnapshots:
    """Task: set all snapshots aside, because the state is wrong and they may be, too. Stop all queries of the state."""


SnapshotTask: TypeAlias = ReadPart | WritePart | FinishFetch | DropSnapshots


@record
class _SentPart:
    slot: Slot
    tick: int


@mutable
class _Fetch:
    """The progress of fetching one snapshot. Invariant: ``written <= received <= asked``, all offsets in the file."""

    peer: NodeId
    progress_at: int
    window: FetchWindow
    slot: Slot = 0
    size: int = 0
    asked: int = 0
    received: int = 0
    written: int = 0
    unwritten: list[int] = field(default_factory=list)
    """Offsets of the parts that have arrived and wait to be written."""
    early: dict[int, bytes] = field(default_factory=dict)
    """Parts that have overtaken the one at ``received`` on another connection, by offset."""
    tries: int = 0
    heard: bool = False
    """Whether this peer has sent a part."""


class Transfer:
    """The protocol for fetching snapshots from peers and serving them. It emits messages and tasks, and does no I/O.

    Invariants:

    - At most one fetch runs at a time, from one peer.
    - Parts are passed on for writing in file order, even if they arrive out of order.
    - Only durable snapshots are offered to peers, and all peers share one rate limit.
    """

    def __init__(
        self,
        ticks: Ticks,
        rate_bytes_per_tick: int,
        timeout_ticks: int,
        part_bytes: int = PART_BYTES,
        is_alive: Callable[[NodeId], bool] = lambda node: True,
        round_trip_ticks: Callable[[NodeId], int] = lambda node: 0,
    ) -> None:
        """``rate_bytes_per_tick`` limits the sending. ``timeout_ticks`` is the shortest wait before a retry.

        ``is_alive`` returns whether a peer was heard recently. ``round_trip_ticks`` lengthens the wait for a distant
        peer.
        """
        self.ticks = ticks
        self._rate = rate_bytes_per_tick
        self._part_bytes = part_bytes
        self._timeout_ticks = timeout_ticks
        self._is_alive = is_alive
        self._round_trip_ticks = round_trip_ticks
        self._ticked_at = ticks.now
        # receiving
        self._fetch: _Fetch | None = None
        self._window: FetchWindow | None = None
        """Kept for the next fetch from the same peer, because parts that were requested earlier may still arrive."""
        self.begun = 0
        """Number of fetches started so far. The replica uses it to rotate among the peers."""
        self.failed_peer: NodeId | None = None
        """The peer of the last fetch, if it has sent a damaged snapshot or none."""
        self._at_least: Slot = 0
        self._partial: tuple[Slot, int, int] | None = None
        """Slot, size and written bytes of an unfinished fetch."""
        # sending
        self._requests: dict[NodeId, deque[ReadPart]] = {}
        self._budget = 0
        """Bytes that the rate limit allows to send now."""
        self.newest: Slot = 0
        """Slot of the newest durable snapshot on this server; 0 if there is none."""
        self.wanted_from: Slot = 0
        """The last request of a peer for a snapshot that does not exist yet: of this slot or a later one."""
        self._early_requests: dict[NodeId, FetchSnapshot] = {}
        """Such requests by peer. A paused service waits for them, so they are answered as soon as possible."""
        self._sent: dict[NodeId, _SentPart] = {}
        """The last part that each peer got."""

        self._messages: list[Envelope] = []
        self._tasks: list[SnapshotTask] = []

    def take(self) -> tuple[list[Envelope], list[SnapshotTask]]:
        """Removes and returns the queued messages to send and file tasks to perform."""
        messages, tasks = self._messages, self._tasks
        self._messages, self._tasks = [], []
        return messages, tasks

    @property
    def has_output(self) -> bool:
        return bool(self._messages or self._tasks)

    def tick(self) -> None:
        """Retries or abandons a stalled fetch, and sends requested parts as the rate limit allows.

        A fetch is abandoned after too many tries, or at the first timeout if its peer sends no messages at all.
        """
        now = self.ticks.now
        ticks, self._ticked_at = now - self._ticked_at, now
        fetch = self._fetch
        if fetch is not None and fetch.size and fetch.written == fetch.size:
            fetch.progress_at = now  # it is being checked and installed
        if fetch is not None and self._has_vanished(fetch):
            self._give_up()
        # The timeout doubles with each try.
        elif fetch is not None and now - fetch.progress_at >= self._timeout_for(fetch) << fetch.tries:
            fetch.tries += 1
            tries_max = TRIES_MAX if fetch.heard else SILENT_TRIES_MAX
            if fetch.tries >= tries_max:
                self.failed_peer = fetch.peer
                self._give_up()
            else:
                # Parts on their way may be lost. A part that arrives twice is written once.
                fetch.asked = fetch.received
                fetch.progress_at = now
                fetch.window.timed_out()
                self._request_parts()
        # Refill the token bucket. Its limit keeps an idle period from causing a large burst.
        budget_max = max(self._rate, WINDOW_PARTS * self._part_bytes)
        self._budget = min(self._budget + ticks * self._rate, budget_max)
        self._serve()
        # Forget peers that stopped fetching long ago, so that the log is no longer kept for them (`keep_above`).
        for node in [n for n, sent in self._sent.items() if now - sent.tick > 20 * self._timeout_ticks]:
            del self._sent[node]

    @property
    def fetching(self) -> bool:
        return self._fetch is not None

    def resume(self, slot: Slot, size: int, written: int) -> None:
        """Notes at the start that an earlier process has fetched ``written`` bytes of the snapshot of ``slot``."""
        self._partial = (slot, size, written) if written else None

    def want(self, peer: NodeId, at_least: Slot) -> None:
        """Fetches a snapshot of slot ``at_least`` or later from ``peer``, unless a fetch is running."""
        if self._fetch is not None:
            return
        self._at_least = at_least
        self.begun += 1
        self.failed_peer = None
        if self._window is None or self._window.peer != peer:
            self._window = FetchWindow(peer)
        fetch = self._fetch = _Fetch(peer, self.ticks.now, self._window)
        if self._partial is not None and self._partial[0] >= at_least:
            fetch.slot, fetch.size, fetch.written = self._partial
            fetch.received = fetch.asked = fetch.written
            if fetch.received == fetch.size:
                self._tasks.append(FinishFetch(fetch.slot, fetch.size))
                return
        self._request_parts()

    def abandon_older(self, peer: NodeId, at_least: Slot) -> None:
        """Ends another peer's transfer of a snapshot before ``at_least``, which would probably need a second fetch.

        Only a fetch in its first quarter ends, so that changing leaders waste little. One whose size is still unknown
        stays, so that each peer gets time to answer.
        """
        fetch = self._fetch
        if (
            fetch is not None
            and fetch.peer != peer
            and fetch.slot < at_least
            and 4 * fetch.written < fetch.size
        ):
            self._give_up()

    def _request_parts(self) -> None:
        """Requests as many further parts as the window allows. A new fetch requests only the first part."""
        fetch = self._fetch
        if fetch is None:
            return
        if not fetch.received:
            # A peer answers a request for the first part with its newest snapshot, whichever that is.
            self._request(fetch, self._at_least, 0)
            return
        end = min(fetch.size, fetch.written + fetch.window.parts * self._part_bytes)
        while fetch.asked < end:
            if fetch.asked not in fetch.early:
                self._request(fetch, fetch.slot, fetch.asked)
            fetch.asked = min(fetch.asked + self._part_bytes, fetch.size)

    def _request(self, fetch: _Fetch, slot: Slot, offset: int) -> None:
        fetch.window.requested(offset, self.ticks.now)
        self._send(fetch.peer, FetchSnapshot(slot, offset))

    def _timeout_for(self, fetch: _Fetch) -> int:
        """Returns the ticks without progress after which requests are first repeated."""
        measured_ticks = fetch.window.round_trip_ticks or 0
        link_ticks = max(2 * measured_ticks, PART_ROUND_TRIPS * self._round_trip_ticks(fetch.peer))
        return min(self._timeout_ticks + link_ticks, TIMEOUT_FACTOR_MAX * self._timeout_ticks)

    def chunk(self, sender: NodeId, message: SnapshotChunk) -> None:
        """Handles a part from the peer, or its answer that the snapshot is gone. Parts are written in order."""
        fetch = self._fetch
        if fetch is None or sender != fetch.peer:
            return
        if not message.data:  # the snapshot is gone
            self._restart_fetch(fetch, message)
            return
        if message.size > SNAPSHOT_BYTES_MAX:
            return
        # The first part tells which snapshot the peer has chosen, and its size.
        if not fetch.received and message.offset == 0 and message.slot >= self._at_least:
            fetch.slot, fetch.size = message.slot, message.size
            fetch.asked = len(message.data)
        if message.slot == fetch.slot and message.size != fetch.size:
            # The earlier parts came from another peer, whose file of that slot is different: equal states may have
            # different bytes.
            self._restart_fetch(fetch, message)
            return
        is_expected = message.offset == fetch.received or fetch.received < message.offset < fetch.asked
        if message.slot == fetch.slot and is_expected:
            # Counts now, and not in its order: the link is busy with it, even if an earlier part is late.
            fetch.window.arrived(message.offset, self.ticks.now)
            fetch.progress_at = self.ticks.now
            fetch.early[message.offset] = message.data
        while (data := fetch.early.pop(fetch.received, None)) is not None:
            self._take_next(fetch, data)

    def _take_next(self, fetch: _Fetch, data: bytes) -> None:
        """Passes the part at ``fetch.received`` to the driver, which writes it."""
        self._tasks.append(WritePart(fetch.slot, fetch.size, fetch.received, data))
        fetch.unwritten.append(fetch.received)
        fetch.received += len(data)
        fetch.asked = max(
            fetch.asked, fetch.received
        )  # after a timeout, parts may arrive that were only late
        fetch.tries, fetch.heard = 0, True

    def _restart_fetch(self, fetch: _Fetch, message: SnapshotChunk) -> None:
        """Fetches another snapshot from the start, because the peer no longer has the current one."""
        if message.slot == fetch.slot:
            self._partial = None
            self._fetch = _Fetch(fetch.peer, self.ticks.now, fetch.window)
            self._request_parts()

    def written(self, slot: Slot, through: int) -> None:
        """Continues the fetch after a write. The file of the snapshot of ``slot`` now ends at ``through``.

        If the part did not fit there, the fetch continues from the end of the file.
        """
        fetch = self._fetch
        if fetch is None or fetch.slot != slot or fetch.written == fetch.size:
            return
        if through in fetch.unwritten:
            del fetch.unwritten[: fetch.unwritten.index(through)]
        else:
            fetch.unwritten.clear()
            if through != fetch.received:
                fetch.received = fetch.asked = through
                fetch.early.clear()
        fetch.written = through
        fetch.progress_at = self.ticks.now
        if through == fetch.size:
            self._tasks.append(FinishFetch(slot, fetch.size))
        else:
            self._request_parts()

    def finished(self) -> None:
        """Ends the fetch of an installed or unusable snapshot. The next fetch starts from the beginning."""
        self._fetch = self._partial = self._window = None

    def damaged(self) -> None:
        """Notes that the fetched snapshot is damaged, so that the next fetch asks another peer."""
        self.failed_peer = self._fetch.peer if self._fetch is not None else None

    def drop(self) -> None:
        """Forgets all snapshots of this server, even partial ones. They may be wrong, so peers must not get them."""
        self.finished()
        self._requests.clear()
        self._early_requests.clear()
        self._sent.clear()
        self.newest = self.wanted_from = 0
        self._tasks.append(DropSnapshots())

    def lost(self, node: NodeId) -> None:
        """Ends the transfers with a disconnected peer. Keeps fetched parts, in case a peer still has that snapshot."""
        self._requests.pop(node, None)
        self._early_requests.pop(node, None)
        fetch = self._fetch
        if fetch is not None and fetch.peer == node:
            self.interrupt()

    def interrupt(self) -> None:
        """Ends the fetch, unless its file is complete and is being installed."""
        fetch = self._fetch
        if fetch is not None and not (fetch.size and fetch.written == fetch.size):
            self._give_up()

    def _has_vanished(self, fetch: _Fetch) -> bool:
        """Whether the fetch has stalled, and its peer sends no other messages either."""
        # Received parts are written first, because they may complete the snapshot.
        is_overdue = self.ticks.now - fetch.progress_at >= self._timeout_ticks
        return fetch.written >= fetch.received and is_overdue and not self._is_alive(fetch.peer)

    def _give_up(self) -> None:
        """Abandons the fetch, but remembers its progress for the next one."""
        fetch, self._fetch = self._fetch, None
        if fetch is not None and fetch.written:
            self._partial = fetch.slot, fetch.size, fetch.written

    @property
    def sending(self) -> bool:
        """Whether a peer has recently requested a part of a snapshot."""
        since = self.ticks.now - 2 * self._timeout_ticks
        return bool(self._requests) or any(sent.tick > since for sent in self._sent.values())

    def offer(self, durable_slot: Slot) -> None:
        """Makes a durable snapshot available to peers, unless there is a newer one."""
        self.newest = max(self.newest, durable_slot)
        early_requests, self._early_requests = self._early_requests, {}
        for sender, message in early_requests.items():
            self.asked(sender, message)

    def fall_back_to(self, older_slot: Slot) -> None:
        """Offers peers an older snapshot, or none for 0, because the newest one is lost."""
        self.newest = older_slot

    def asked(self, sender: NodeId, message: FetchSnapshot) -> None:
        """Queues a peer's request for a part, unless it is a duplicate or the peer has too many queued.

        Offset 0 begins a fetch, and asks for the newest snapshot if that covers at least ``message.slot``.
        """
        slot = message.slot
        if message.offset == 0 and slot <= self.newest:
            slot = self.newest
        elif message.offset == 0:
            self.wanted_from = slot
            self._early_requests[sender] = message
            return
        requests, part = self._requests.setdefault(sender, deque()), ReadPart(sender, slot, message.offset)
        if len(requests) < PEER_REQUESTS_MAX and part not in requests:
            requests.append(part)
            self._serve()

    def _serve(self) -> None:
        """Schedules the reading of requested parts, one peer after the other, as far as the rate limit allows."""
        while self._budget > 0 and self._requests:
            to = next(iter(self._requests))
            requests = self._requests.pop(to)
            part = requests.popleft()
            if requests:
                self._requests[to] = requests
            self._budget -= self._part_bytes
            self._sent[to] = _SentPart(part.slot, self.ticks.now)
            self._tasks.append(part)

    def send_part(self, to: NodeId, slot: Slot, size: int, offset: int, data: bytes) -> None:
        """Sends a part that was read. It is empty if there is no such snapshot any more."""
        self._send(to, SnapshotChunk(slot, size, offset, data))

    def keep_above(self) -> Slot | None:
        """Returns the slot of the oldest snapshot recently sent to a peer, or None. The peer needs the later log."""
        return min((sent.slot for sent in self._sent.values()), default=None)

    def _send(self, to: NodeId, message: FetchSnapshot | SnapshotChunk) -> None:
        self._messages.append(Envelope(to, message))
