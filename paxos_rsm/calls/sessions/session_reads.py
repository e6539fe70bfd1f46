"""The Read messages of the Session service.

A Read is executed when its client has taken everything before it. So for a slow client the server keeps its requests
and not their results. A Read of one query with ``wait_ms`` is postponed while the result is empty.
"""

import asyncio
import math
from collections.abc import Generator, Iterable, Iterator
from enum import Enum, auto
from typing import Any, NamedTuple, Protocol, TypeAlias

from paxos_rsm.calls.methods import failure_of
from paxos_rsm.calls.observers import LatencyObserver
from paxos_rsm.calls.reads.large_answers import Reading, Recipient
from paxos_rsm.calls.reads.queries import PendingQuery, Queries
from paxos_rsm.calls.sessions.session_access import SessionAccess
from paxos_rsm.errors import DeadlineExceeded, PaxosRsmError, Unavailable
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.store.machine.large_range import LARGE_BYTES
from paxos_rsm.util.structs import mutable
from paxos_rsm.util.varint import length_prefix
from paxos_rsm.v1 import session_pb2 as pb

QUERIES_PER_SLICE = 256
"""Number of queries after which other callbacks get a turn, so that reads do not delay heartbeats."""
WAIT_MS_MAX = 60_000
"""Maximum time of a Read that waits for an answer."""

Encoded: TypeAlias = bytes | list[bytes]
"""An encoded message; a large one in parts."""


class ReadPause(Enum):
    """Why a Read has no answer yet."""

    NEXT_TURN = auto()
    """Other callbacks run first."""
    UNTIL_READY = auto()
    """A large result is being encoded, or waits for memory. Then the Read calls ``write``."""
    POSTPONED = auto()
    """The Read leaves the queue, and calls ``enqueue`` again later."""


NO_STEPS: Iterator[ReadPause] = iter(())
"""An empty iterator that replaces the finished steps of a Read. This breaks a reference cycle that holds results."""


class ReadSink(Protocol):
    """The outbox of the stream that a Read came on."""

    call: ServerCall

    def enqueue(self, read: "SessionRead") -> None:
        """Queues a Read. Its ``steps`` run when the client has received everything before it."""

    def write(self) -> None:
        """Continues to send queued data, which runs the next steps of the Read."""


class _LargeResult(NamedTuple):
    applied_slot: int
    result: bytes
    has_old_time: bool

    def repeat(self, _request: bytes) -> bytes:
        """Stands in for the query, and returns the kept result."""
        return self.result


@mutable
class SessionReads:
    """What the Reads of all streams share."""

    queries: Queries
    slow: LatencyObserver
    cluster_id: int
    recent: dict[bytes, _LargeResult]
    """Large results that a state machine has made in one piece in this iteration of the event loop, by query."""

    def keep(self, request: bytes, result: bytes, has_old_time: bool) -> None:
        """Keeps a large result for equal queries that are due now."""
        if not self.recent:
            asyncio.get_running_loop().call_soon(self.recent.clear)
        self.recent[request] = _LargeResult(self.queries.replica.state.applied_slot, result, has_old_time)

    def head(self, read_id: int) -> pb.ReadResults:
        """Returns ReadResults with the applied slot and the leader's age filled in, but no results yet."""
        replica = self.queries.replica
        return pb.ReadResults(
            id=read_id,
            applied_slot=replica.state.applied_slot,
            leader_age_ms=min(replica.leader_age_ms, 2**32 - 1),
            cluster_id=self.cluster_id,
        )

    def failure(self, read_id: int, error: PaxosRsmError) -> bytes:
        answer = pb.ReadResults(id=read_id, failure=failure_of(error), cluster_id=self.cluster_id)
        return pb.ServerMessage(read_results=answer).SerializeToString()


class SessionRead(PendingQuery):
    """A Read with at least one query."""

    steps: Iterator[Encoded | ReadPause]
    """Executes the queries and yields the ServerMessage. Pauses may come before that."""

    def __init__(
        self, shared: SessionReads, sink: ReadSink, access: SessionAccess, message: pb.Read, size_bytes: int
    ) -> None:
        wait_s = min(message.wait_ms, WAIT_MS_MAX) / 1000
        super().__init__(shared.queries, message.requests[0], message.serializable, wait_s)
        self.size_bytes = size_bytes
        self._has_reservation = False
        """Whether it may hold a reservation in the server's memory budget, which :meth:`end_steps` ends."""
        self._shared = shared
        self._sink = sink
        self._access = access
        self._message = message
        self._came_at = self._ready_at = shared.queries.loop.time()
        self._deadline = self._came_at + (message.timeout_ms or math.inf) / 1000

    def cancel(self) -> None:
        super().cancel()
        self.steps = NO_STEPS

    def end_steps(self) -> None:
        """Releases the memory of an execution, after its answer was sent or the Read was postponed."""
        self.steps = NO_STEPS
        if self._has_reservation:
            self._has_reservation = False
            self._sink.call.response_memory.end_reservation()

    def _due(self) -> None:
        self._ready_at = self._queries.loop.time()
        self.steps = self._answer()
        self._sink.enqueue(self)

    def _fail(self, error: PaxosRsmError) -> None:
        self.steps = iter([self._shared.failure(self._message.id, error)])
        self._sink.enqueue(self)

    def _answer(self) -> Iterator[Encoded | ReadPause]:
        """Yields the pauses of the execution and then the message. An error becomes a failure message."""
        shared, message, begun_at = self._shared, self._message, self._queries.loop.time()
        try:
            answer = yield from self._execute()
        except PaxosRsmError as error:
            answer = shared.failure(message.id, error)
        except Exception as error:
            # Queries change nothing, so an error in one fails only its caller.
            answer = shared.failure(message.id, self._queries.failure(error, message.requests[0]))
        if answer is not ReadPause.POSTPONED and not message.wait_ms:
            shared.slow.read(self._sink.call.peer(), message, self._came_at, self._ready_at, begun_at)
        yield answer

    def _execute(self) -> Generator[ReadPause, None, Encoded | ReadPause]:
        """Executes the queries, yielding pauses. Returns the encoded ServerMessage, or POSTPONED."""
        shared, requests = self._shared, self._message.requests
        answer = shared.head(self._message.id)
        results: list[Any] = []
        is_large = has_old_time = False
        size_bytes = paused_at_bytes = 0
        for index, request in enumerate(requests):
            is_expensive = size_bytes - paused_at_bytes > LARGE_BYTES and request not in shared.recent
            if is_expensive or (index and not index % QUERIES_PER_SLICE):
                paused_at_bytes = size_bytes
                yield ReadPause.NEXT_TURN
            result, is_old = self._execute_one(request)
            while type(result) is not bytes and isinstance(result, Iterator):
                is_large, result = True, self._await_large_result(request, result)
                result = yield from result
                if result is None:
                    result, is_old = self._execute_one(request)
            size_bytes += len(result) if type(result) is bytes else 0
            has_old_time |= is_old
            results.append(result)
        is_empty = len(results) == 1 and not results[0]
        may_repeat = is_empty or has_old_time
        if may_repeat and self._postpone(requests[0], is_empty=is_empty, has_old_time=has_old_time):
            return ReadPause.POSTPONED
        if size_bytes > LARGE_BYTES:
            is_large = self._has_reservation = True
            while not self._sink.call.response_memory.try_reserve(size_bytes, self._sink.write):
                yield ReadPause.UNTIL_READY
        if (counts := self._queries.counts) is not None:
            seconds = 0 if self._message.wait_ms else self._queries.loop.time() - self._came_at
            for request, result in zip(requests, results, strict=True):
                counts.add_query(request, result, seconds)
        if is_large:
            return _in_parts(answer.SerializeToString(), results)
        answer.results.extend(results)
        return pb.ServerMessage(read_results=answer).SerializeToString()

    def _execute_one(self, request: bytes) -> tuple[Any, bool]:
        """Returns the result of a query, as bytes or an iterator of parts, and whether it has read an old time."""
        queries, caller = self._queries, None
        if queries.loop.time() > self._deadline:
            raise DeadlineExceeded("not executed: the timeout of the read passed while it waited")
        replica, identities = queries.replica, queries.identities
        if identities.is_on:
            if identities.has_ended(self._access.login):
                # The client repeats the query on a new stream, for which it has to log in again.
                raise Unavailable("the user of this stream has got another password or was deleted")
            caller = identities.renewed(self._access.login.caller)
        kept = self._shared.recent.get(request)
        if kept is not None and kept.applied_slot == replica.state.applied_slot:
            return queries.execute(kept.repeat, request, caller), kept.has_old_time
        queries.of_sessions += 1
        result = queries.execute(replica.state.begin_query, request, caller)
        has_old_time = queries.waiting.time.is_kept and queries.waiting.time.was_old()
        if type(result) is bytes and len(result) > LARGE_BYTES:
            self._shared.keep(request, result, has_old_time)
        return result, has_old_time

    def _await_large_result(
        self, request: bytes, parts: Iterator[bytes]
    ) -> Generator[ReadPause, None, list[bytes] | None]:
        """Pauses until a large result is encoded, and returns its parts. None: the query must be repeated."""
        outcomes: list[list[bytes] | Exception | None] = []

        def resume(outcome: list[bytes] | Exception | None = None) -> None:
            outcomes.append(outcome)
            self._sink.write()

        # A Read with a reservation must not wait for another reader, which may be waiting for that memory.
        version = self._queries.replica.state.applied_slot
        reading = None if self._has_reservation else Reading(request, version, resume)
        self._queries.large.encode(parts, Recipient(self._sink.call, resume, resume), reading)
        del parts  # if another reader's parts are used, these must not keep a view of the store
        while not outcomes:
            yield ReadPause.UNTIL_READY
        self._has_reservation |= outcomes[0] is not None
        if isinstance(outcomes[0], Exception):
            raise outcomes[0]
        return outcomes[0]


def _in_parts(answer: bytes, results: Iterable[Encoded]) -> list[bytes]:
    """Encodes a ServerMessage with an answer and its results as parts, without copying them."""
    parts = [answer]
    for result in results:
        pieces = result if isinstance(result, list) else [result]
        parts += (length_prefix(pb.ReadResults.RESULTS_FIELD_NUMBER, sum(map(len, pieces))), *pieces)
    return [length_prefix(pb.ServerMessage.READ_RESULTS_FIELD_NUMBER, sum(map(len, parts))), *parts]
