"""The durability barrier: a vote is synced before it is sent (rule 4)."""

from collections import deque

from paxos_rsm.paxos.messages import Envelope
from paxos_rsm.paxos.ready import Ready, WriteCompacted, WriteDecidedThrough
from paxos_rsm.paxos.types import Ballot
from paxos_rsm.util.structs import record

_UNSYNCED = frozenset([WriteDecidedThrough, WriteCompacted])
"""Writes that need no sync, unless ``Ready.with_watermarks`` is set."""


@record
class _DeferredMessages:
    batch: int
    since_tick: int
    messages: list[Envelope]


class DurabilityBarrier:
    """Defers promises and votes until they are on disk, so that a crash cannot undo what a peer was told.

    The writes of one turn form a numbered *batch*.

    Invariant: deferred messages leave in order, and only once every earlier batch that needs a sync is durable.
    """

    def __init__(self, promised: Ballot) -> None:
        """``promised`` is the acceptor's promise at startup, which is already on disk."""
        self.last_batch = self.durable_batch = self._must_be_durable = 0
        self.deferred: deque[_DeferredMessages] = deque()
        self.durable_promise = self._written_promise = promised
        """The acceptor's promise on disk. The one in memory may be newer."""
        self._promise_by_batch: dict[int, Ballot] = {}

    def add_batch(self, ready: Ready, promised: Ballot) -> bool:
        """Assigns the next batch number (``last_batch``) to the writes of ``ready``. Returns whether they need a sync.

        ``promised`` is the acceptor's current promise. It becomes ``durable_promise`` once the batch is synced.
        """
        self.last_batch += 1
        needs_sync = ready.with_watermarks or not _UNSYNCED.issuperset(map(type, ready.writes))
        if needs_sync:
            self._must_be_durable = self.last_batch
            if promised != self._written_promise:
                self._promise_by_batch[self.last_batch] = self._written_promise = promised
        return needs_sync

    def defer(self, messages: list[Envelope], now: int) -> bool:
        """Defers messages until all earlier writes that need a sync are durable. ``now`` is the current tick.

        Returns True if they already are. The caller must then call :meth:`release` to get the messages.
        """
        self.deferred.append(_DeferredMessages(self._must_be_durable, now, messages))
        return self._must_be_durable <= self.durable_batch

    def release(self, batch: int) -> list[Envelope]:
        """Notes that all batches up to ``batch`` are durable. Returns the messages that waited for them."""
        self.durable_batch = batch if batch > self.durable_batch else self.durable_batch
        while self._promise_by_batch and (oldest := min(self._promise_by_batch)) <= batch:
            self.durable_promise = self._promise_by_batch.pop(oldest)
        messages: list[Envelope] = []
        while self.deferred and self.deferred[0].batch <= self.durable_batch:
            messages += self.deferred.popleft().messages
        return messages
