"""Executes the queries of all callers: sessions, etcd's clients, and the program that runs the server.

1. A query waits until the local state is new enough, usually for a read index (rule 8).
2. The server checks the caller's rights and executes the query in one step, so both use the same state.
3. A query that has read an old time is executed again when the present time is in the state (``query_time.py``).
4. A query that may wait and has no answer is executed again when the state has changed (``waiting_queries.py``).
5. A large answer is encoded in steps (``large_answers.py``).

:meth:`Queries.execute` is step 2, and :class:`PendingQuery` adds steps 1, 3 and 4. The calls of etcd's clients neither
read the time nor wait for an answer. They take step 1 in batches, with etcd's errors
(``server/etcd/service_calls.py``).
"""

import abc
import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Any

from paxos_rsm.calls.callers.identity import Identities
from paxos_rsm.calls.observers import CallCounter
from paxos_rsm.calls.reads.large_answers import LargeAnswers
from paxos_rsm.calls.reads.stream_lanes import StreamLane
from paxos_rsm.calls.reads.waiting_queries import WaitingQueries
from paxos_rsm.errors import MachineFailed, PaxosRsmError, Unavailable
from paxos_rsm.machines.base import Caller
from paxos_rsm.machines.failures import describe_failure
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.types import Range, Txn
from paxos_rsm.util.futures import settle
from paxos_rsm.util.time_reads import TIME_READS

log = logging.getLogger(__name__)

UNCONFIRMED = "there is no leader to confirm a read; retry, or use another server"
FAILED = "not executed: this server has failed; use another one"
RAISED = "the method raised an exception; see the server log"


async def until_readable(replica: ReplicaHandle) -> None:
    """Awaits ``replica.when_readable``. Raises Unavailable if there is no leader."""
    applied: asyncio.Future[int | None] = asyncio.Future()
    replica.when_readable(partial(settle, applied))
    if await applied is None:
        raise Unavailable(UNCONFIRMED)


class Queries:
    def __init__(
        self, replica: ReplicaHandle, identities: Identities, *, has_store: bool, has_streams: bool
    ) -> None:
        self.loop = asyncio.get_running_loop()
        self.replica = replica
        self.identities = identities
        self.waiting = WaitingQueries(replica)
        self.large = LargeAnswers()
        self.has_store, self.has_streams = has_store, has_streams
        self.of_sessions = 0
        """Number of queries that sessions have executed."""
        self.counts: CallCounter | None = None
        """Set if the state machine is a gRPC service."""
        self.lane_of: Callable[[bytes], StreamLane | None] = lambda _request: None
        """Returns the lane of a paced query. None for a watch."""

    def execute(self, query: Callable[[Any], Any], request: Any, caller: Caller | None) -> Any:
        """Returns ``query(request)``, or the refusal of the caller, which is encoded if the request is.

        Without a caller, no rights are checked. Raises Unavailable while a snapshot replaces the state, and during a
        repair.
        """
        if self.replica.is_repairing:
            raise Unavailable(self.replica.refusal)
        TIME_READS.has_read = False
        if self.has_streams:
            self._require_state_of_service()
            query = partial(self._query_service, query)
        else:
            self.replica.require_state()
        if caller is None:
            return query(request)
        if type(request) is bytes:
            return self.identities.query_refusal(caller, request) or query(request)
        return self.identities.command_refusal(caller, request) or query(request)

    def _require_state_of_service(self) -> None:
        try:
            self.replica.require_state()
        except MachineFailed:  # its text quotes the exception that stops this server
            raise Unavailable(FAILED) from None

    def _query_service(self, query: Callable[[Any], Any], request: Any) -> Any:
        """Callers get the text of our own errors. So one that the user's code has raised must not pass as ours."""
        try:
            return query(request)
        except PaxosRsmError as error:
            raise self.failure(error) from error

    def failure(self, error: Exception, request: bytes = b"") -> PaxosRsmError:
        """Logs an exception of the state machine's ``query``, and returns the error for its caller."""
        state = self.replica.state
        described = describe_failure(state.interfaces.original, "query", state.applied_slot, error)
        log.warning("a query failed: %s", described, exc_info=error)
        if self.has_streams:  # the text may have a secret, and a service's callers are not administrators
            return PaxosRsmError(RAISED)
        text = f"the state machine raised an exception in a query: {type(error).__name__}: {error}"
        if not self.has_store and isinstance(KvCodec().decode(request), Range | Txn):
            text += ". Reading keys needs the key-value store, but this server runs another state machine"
        return PaxosRsmError(text)


class PendingQuery(abc.ABC):
    """One or more queries from their arrival until their answer. Subclasses execute them and deliver the answer."""

    def __init__(self, queries: Queries, request: bytes, serializable: bool, wait_s: float) -> None:
        """``request`` is the first query. ``wait_s``: for how many seconds an empty answer is postponed."""
        self._queries, self._request = queries, request
        self._serializable = serializable
        self._waits_until = queries.loop.time() + wait_s if wait_s else None
        """Time from which an empty answer is final. None if it is final now."""
        self.is_paced = queries.has_streams and wait_s > 0
        """Whether it runs only when the waiting queries give it a turn. Otherwise streams could starve writes."""
        self._has_new_time = False
        """Whether the time in the state was renewed for the next execution."""
        self._is_woken = False
        """Whether a change of the state caused this execution."""
        self._is_cancelled = False

    @abc.abstractmethod
    def _due(self) -> None:
        """Executes the query, now that the state is new enough. May run within a turn, so it must not raise."""

    @abc.abstractmethod
    def _fail(self, error: PaxosRsmError) -> None:
        """Called instead of :meth:`_due` if the state cannot be confirmed."""

    def begin(self) -> None:
        """Waits for a read index. A serializable query only lets the decisions that have arrived take effect."""
        serializable = self._serializable and self._waits_until is None
        self._queries.replica.when_readable(self._confirmed, serializable=serializable)

    def cancel(self) -> None:
        self._is_cancelled = True
        self._queries.waiting.forget([self._woken])

    def _confirmed(self, applied_slot: int | None) -> None:
        if self._is_cancelled:
            return
        replica = self._queries.replica
        if applied_slot is None or replica.is_repairing:
            self._fail(Unavailable(replica.refusal if replica.is_blocked else UNCONFIRMED))
        elif self.is_paced and self._waits_until is not None:
            queries = self._queries
            queries.waiting.add_due(
                self._waits_until - queries.loop.time(), self._woken, queries.lane_of(self._request)
            )
        else:
            self._due()

    def _postpone(self, request: bytes, *, is_empty: bool, has_old_time: bool = False) -> bool:
        """Schedules another execution if this one has read an old time, or is empty and may wait. True if so."""
        queries = self._queries
        # A new time is a change too. If each change asked for one, waiting queries could keep waking each other.
        if has_old_time and not (self._has_new_time or self._serializable or (is_empty and self._is_woken)):
            self._has_new_time = True
            queries.waiting.time.renew(partial(self._confirmed, 0))
        elif is_empty and self._waits_until is not None:
            self._has_new_time = False
            if queries.has_streams and not self._serializable:
                queries.waiting.time.keep_running()
            queries.waiting.add(max(self._waits_until - queries.loop.time(), 0), self._woken, request)
        else:
            return False
        return True

    def _woken(self, has_changed: bool) -> None:
        """Executes a postponed query again, because the state has changed or its waiting time is over."""
        self._is_woken = has_changed
        if not has_changed:
            self._waits_until = None
        if not self._is_cancelled:
            self._due()
