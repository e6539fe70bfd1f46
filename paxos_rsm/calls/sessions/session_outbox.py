"""The queue of everything that a session stream owes its client.

Results that accumulate while the client does not read share a message. A Read is taken only while little waits for the
client.

**Slow clients.** Results of commands cannot be held back. If too many bytes wait for a client, its stream ends with
RESOURCE_EXHAUSTED. The memory budget (net/builtin/memory_budget.py) may end it earlier. Its session survives: the
client reconnects and repeats its requests, which are executed once.

**Large results.** The results of a single frame can exceed that limit, however fast the client reads. So they are sent
in *pieces*, and those beyond the limit are encoded only if the client reads them while the stream ends. A stream that
overflows delivers at least one piece, so each reconnection makes progress.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from paxos_rsm.calls.sessions.session_reads import ReadPause, SessionRead
from paxos_rsm.errors import ResourceExhausted
from paxos_rsm.net.builtin.limits import SMALL_BYTES
from paxos_rsm.net.builtin.memory_budget import BACKLOG_FREE_BYTES
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.util.structs import mutable, record
from paxos_rsm.v1 import session_pb2 as pb

MESSAGE_BYTES_MAX = 1024 * 1024
"""Maximum size of a message with several results. A single result may be larger."""
READS_SHARE = 0.75
"""Share of a stream's limit for waiting data that Reads can use. The rest is for the results of commands."""


@mutable
class _Results:
    first_seq: int
    results: list[bytes]
    size_bytes: int


@mutable
class _Message:
    encoded: bytes
    size_bytes: int


@record
class _StalledRead:
    """A Read that stays unread until less data waits for the client."""

    size_bytes: int
    resume: Callable[[], None]


class SessionOutbox:
    """Sends results, messages and the answers of Reads as fast as the client reads. Implements ReadSink.

    Invariant: ``queued_bytes`` counts each item from its arrival until it has left for the socket.
    """

    def __init__(
        self,
        call: ServerCall,
        bytes_max: int,
        expects_results: Callable[[], bool],
        on_overflow: Callable[[ResourceExhausted], None],
    ) -> None:
        """While ``expects_results`` returns True, writes wait for the next loop iteration to combine more results."""
        self.call = call
        self._memory = call.response_memory
        self._loop = asyncio.get_running_loop()
        self._bytes_max = bytes_max
        self._expects_results = expects_results
        self._on_overflow = on_overflow
        self._on_empty: Callable[[], None] | None = None
        self._queue: deque[_Results | _Message | SessionRead] = deque()
        self._reads: dict[SessionRead, None] = {}
        """Reads that wait for their read index or are postponed, and so are not in the queue."""
        self._stalled: _StalledRead | None = None
        self._piece_bytes_max = min(MESSAGE_BYTES_MAX, bytes_max)
        self._excess: Iterator[_Results] | None = None
        """The remaining pieces of the frame that has overflowed the queue. They are not encoded yet."""
        self._has_overflowed = self._has_sent_results = False
        self._is_writing = False
        self._write_is_due = False
        self._is_closed = False
        self._leaving_bytes = 0  # size of the last sent item
        self.queued_bytes = 0

    def flush(self, on_empty: Callable[[], None]) -> None:
        """Sends queued data. From now on, calls ``on_empty`` whenever all of it has left."""
        if not self._is_closed:
            self._on_empty = on_empty
            self.write()

    def close(self) -> None:
        """Cancels all Reads, drops the queue, and stops sending. After an overflow, first makes sure of progress."""
        self._is_closed, self._excess = True, None
        for item in (*self._queue, *self._reads):
            if isinstance(item, SessionRead):
                item.cancel()
            elif isinstance(item, _Results) and self._has_overflowed and not self._has_sent_results:
                self._send_results(item)
        self._queue.clear()
        self._reads.clear()
        self._on_overflow = lambda error: None  # the callbacks would form a reference cycle with the stream
        self._on_empty = self._stalled = None
        self._count_queued(-self.queued_bytes)

    # ---- reads -------------------------------------------------------------------------------------------

    @property
    def has_waiting_reads(self) -> bool:
        return bool(self._reads)

    @property
    def has_stalled_read(self) -> bool:
        return self._stalled is not None

    def has_capacity_for_read(self, size_bytes: int) -> bool:
        bytes_max = READS_SHARE * self._bytes_max
        return not self.queued_bytes or self.queued_bytes + size_bytes <= bytes_max

    def stall_read(self, size_bytes: int, resume: Callable[[], None]) -> None:
        """Calls ``resume`` when there is capacity for a Read of this size."""
        self._stalled = _StalledRead(size_bytes, resume)

    def begin_read(self, read: SessionRead) -> None:
        self._add_queued(read.size_bytes)
        self._reads[read] = None
        read.begin()

    def enqueue(self, read: SessionRead) -> None:
        del self._reads[read]
        self._queue.append(read)
        # A paced Read runs at once, because the pause after its pass depends on the time that it takes.
        if not read.is_paced and (self._reads or self._expects_results()):
            self._write_soon()
        else:
            self.write()

    # ---- results and other messages ----------------------------------------------------------------------

    def put_results(self, first_seq: int, encoded: Iterable[bytes]) -> None:
        """Queues results in pieces, until the queue overflows."""
        pieces = _in_pieces(first_seq, encoded, self._piece_bytes_max)
        for piece in pieces:
            self._put_piece(piece)
            if self._has_overflowed:
                self._excess = pieces
                return

    def _put_piece(self, piece: _Results) -> None:
        """Queues a piece, in the last queued message if it continues that message and fits."""
        last = self._queue[-1] if self._queue else None
        if (
            isinstance(last, _Results)
            and last.first_seq + len(last.results) == piece.first_seq
            and last.size_bytes + piece.size_bytes <= self._piece_bytes_max
        ):
            last.results += piece.results
            last.size_bytes += piece.size_bytes
            self._add_queued(piece.size_bytes)
        else:
            self._put(piece)

    def put_message(self, **message: Any) -> None:
        self.put_encoded(pb.ServerMessage(**message).SerializeToString())

    def put_encoded(self, data: bytes) -> None:
        self._put(_Message(data, len(data)))

    def put_first(self, data: bytes) -> None:
        """Queues an encoded message before all others."""
        self._queue.appendleft(_Message(data, len(data)))
        self._add_queued(len(data))
        self.write()

    def _put(self, item: _Results | _Message) -> None:
        self._queue.append(item)
        self._add_queued(item.size_bytes)
        if self._reads or self._expects_results():
            self._write_soon()
        else:
            self.write()

    @property
    def exceeds_budget(self) -> bool:
        """Whether the queue is large although the server has no memory left for responses."""
        backlog = self._memory.backlog
        return backlog is not None and backlog.pool.is_exhausted and self.queued_bytes > SMALL_BYTES

    def _add_queued(self, size_bytes: int) -> None:
        """Counts more queued bytes, and reports an overflow if the client has fallen too far behind."""
        self._count_queued(size_bytes)
        if self.queued_bytes > self._bytes_max or self.exceeds_budget:
            self._has_overflowed = True
            waiting = (
                f"{self.queued_bytes} bytes are waiting for a client that does not read them fast enough"
            )
            self._on_overflow(ResourceExhausted(f"{waiting}; open the session again and read its results"))

    def _count_queued(self, size_bytes: int) -> None:
        """Changes the count of queued bytes, and reports a large backlog to the memory budget."""
        self.queued_bytes += size_bytes
        if self.queued_bytes > BACKLOG_FREE_BYTES or self._memory.backlog is not None:
            self._memory.count_backlog(self.queued_bytes)

    # ---- sending -----------------------------------------------------------------------------------------

    def _write_soon(self) -> None:
        if not self._write_is_due:
            self._write_is_due = True
            self._loop.call_soon(self._write_due)

    def _write_due(self) -> None:
        self._write_is_due = False
        self.write()

    def write(self) -> None:
        """Sends queued data while the client reads."""
        if self._is_writing or self._write_is_due or self._is_closed:
            return
        self._is_writing = True
        queue, call = self._queue, self.call
        while not call.has_unsent:
            if self._leaving_bytes:
                self._count_queued(-self._leaving_bytes)
                self._leaving_bytes = 0
            if self._excess is not None and not queue and (piece := next(self._excess, None)):
                queue.append(piece)
                self._count_queued(piece.size_bytes)
            if not queue:
                if self._on_empty is not None:
                    self._on_empty()
                break
            item = queue[0]
            if isinstance(item, SessionRead):
                if not self._continue(item):
                    break
            else:
                self._leaving_bytes = queue.popleft().size_bytes
                if isinstance(item, _Results):
                    self._send_results(item)
                else:
                    call.send(item.encoded)
        self._is_writing = False
        if (stalled := self._stalled) is not None and self.has_capacity_for_read(stalled.size_bytes):
            self._stalled = None
            self._loop.call_soon(stalled.resume)

    def _send_results(self, piece: _Results) -> None:
        self._has_sent_results = True
        results = pb.Results(first_seq=piece.first_seq, results=piece.results)
        self.call.send(pb.ServerMessage(results=results).SerializeToString())

    def _continue(self, read: SessionRead) -> bool:
        """Takes the next step of the Read at the head of the queue. Returns whether it has left the queue."""
        step = next(read.steps)
        if step is ReadPause.NEXT_TURN:
            self._write_soon()
            return False
        if step is ReadPause.UNTIL_READY:
            return False
        self._queue.popleft()
        if step is ReadPause.POSTPONED:
            self._reads[read] = None
        else:
            self._leaving_bytes = read.size_bytes
            if isinstance(step, list):
                self.call.send_in_parts(step)
            else:
                self.call.send(step)
        read.end_steps()
        return True


def _in_pieces(first_seq: int, encoded: Iterable[bytes], bytes_max: int) -> Iterator[_Results]:
    """Groups consecutive results into pieces of at most ``bytes_max``. A larger result is a piece by itself."""
    piece = _Results(first_seq, [], 0)
    for result in encoded:
        size = len(result) + 4  # with its tag and length
        if piece.size_bytes + size > bytes_max and piece.results:
            first_seq += len(piece.results)
            yield piece
            piece = _Results(first_seq, [], 0)
        piece.results.append(result)
        piece.size_bytes += size
    yield piece
