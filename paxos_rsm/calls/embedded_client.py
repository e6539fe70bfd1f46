"""Calls of the program that runs the server: ``Server.submit``, ``query`` and ``object``."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Iterable
from itertools import islice
from typing import TypeAlias

from paxos_rsm.calls.callers.identity import SERVER
from paxos_rsm.calls.methods import status_of_error
from paxos_rsm.calls.reads.queries import PendingQuery, Queries
from paxos_rsm.calls.sessions.own_sessions import (
    COMMAND_OVERHEAD_BYTES,
    FRAME_HEAD_BYTES,
    OwnSessions,
    Waiter,
    fail,
)
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.errors import (
    ClientError,
    DeadlineExceeded,
    MachineFailed,
    PaxosRsmError,
    RequestTooLarge,
    Unavailable,
    UnknownOutcome,
)
from paxos_rsm.net.failures import error_of
from paxos_rsm.net.paused import NOT_EXECUTED_YET, PAUSED, CommandDeferred
from paxos_rsm.slot_log.codec.frames import CALLER_BYTES_MAX
from paxos_rsm.util.arguments import checked_bytes, checked_flag, checked_timeout, checked_wait_ms

TIMEOUT_S = 5.0
"""Default seconds to wait for a result."""
IN_FLIGHT_MAX = 4096
"""Maximum number of commands that are sent and not answered. Further ones wait."""
FRAMING_BYTES = FRAME_HEAD_BYTES + CALLER_BYTES_MAX + COMMAND_OVERHEAD_BYTES
"""Maximum bytes that a frame adds to a command."""
STEP_S = 0.05
"""Seconds between two checks of the deadlines, and between two attempts of a query."""
STOPPED = "not executed: this server is stopping or has stopped; use another one"

UnsentCommands: TypeAlias = OrderedDict[Waiter, bytes]


class _EmbeddedQuery(PendingQuery):
    """A query that outlasts elections and snapshots.

    The future ``answer`` gets its result, or the error that a network client would get.
    """

    def __init__(self, queries: Queries, request: bytes, serializable: bool, wait_s: float) -> None:
        super().__init__(queries, request, serializable, wait_s)
        self.answer: asyncio.Future[bytes] = queries.loop.create_future()

    def _due(self) -> None:
        """Executes the query, and delivers the answer unless the query has to be repeated."""
        queries, request = self._queries, self._request
        try:
            result = queries.execute(queries.replica.state.query, request, None)
            has_old_time = queries.waiting.time.was_old()
        except Exception as error:
            # A query that may wait does so while a snapshot replaces the state.
            if not (isinstance(error, Unavailable) and self._postpone(request, is_empty=True)):
                self._fail(error)
            return
        if self.answer.done():
            return
        if not self._postpone(request, is_empty=not result, has_old_time=has_old_time):
            self.answer.set_result(result)

    def _fail(self, error: Exception) -> None:
        may_pass = isinstance(
            error, Unavailable | MachineFailed
        )  # a failed server stops, which ends the query
        if may_pass and not self._queries.replica.is_blocked:
            self._queries.loop.call_later(STEP_S, self.begin)
            return
        failure = error if isinstance(error, PaxosRsmError) else self._queries.failure(error)
        wrapped = error_of(*status_of_error(failure))
        wrapped.__cause__ = error
        fail(self.answer, wrapped)


class _SentCommand:
    """Waits for the result of a service's command, and passes it on unless it says "not executed yet".

    A service gives that result in a pause, and after it has undone the same method in the same slot.
    """

    __slots__ = ("_command", "_send_again", "_waiter")

    def __init__(self, command: bytes, waiter: Waiter, send_again: Callable[[bytes, Waiter], None]) -> None:
        self._command = command
        self._waiter = waiter
        self._send_again = send_again

    def done(self) -> bool:
        return self._waiter.done()

    def set_result(self, result: bytes) -> None:
        if result == NOT_EXECUTED_YET:
            self._send_again(self._command, self._waiter)
        else:
            self._waiter.set_result(result)

    def set_exception(self, error: BaseException) -> None:
        self._waiter.set_exception(error)


class EmbeddedClient:
    """Gives a program the arguments, back-pressure and errors of ``AsyncClient`` at its own member.

    :class:`OwnSessions` executes the commands exactly once, but refuses them when the server is busy, and cannot take
    them back. So a command waits here until there is a leader, an open session and capacity. It also waits here
    while an upgrade keeps this member from executing commands.

    Invariant: a command in ``_unsent`` has not left this object. If it fails there, it is never executed.
    """

    def __init__(self, queries: Queries, tuning: Tuning) -> None:
        replica = self._replica = queries.replica
        self._queries, self._loop, self._tuning = queries, queries.loop, tuning
        self._request_bytes_max = tuning.frame_bytes_max - FRAMING_BYTES
        self._own = OwnSessions(replica, tuning, session_count=1, encode=replica.state.encode_results)
        self._unsent: UnsentCommands = OrderedDict()
        self._command_deadlines: dict[Waiter, float] = {}
        self._query_deadlines: dict[Waiter, float] = {}
        self._is_ticking = self._is_sending = self._has_leader = False
        self._is_service = replica.state.interfaces.pausing is not None
        self._is_closed = False
        self._may_defer = True
        """False once the server stops, because it would not see the end of a pause."""
        self.choose_ready: Callable[[UnsentCommands], Iterable[tuple[Waiter, bytes]]] = OrderedDict.items
        """Returns the unsent commands that may leave now, in their order. A service holds some back."""
        replica.watch_leader(self._leader_changed)
        replica.watch_applied(self._send_soon)

    async def submit(self, command: bytes, timeout_s: float | None) -> bytes:
        result: asyncio.Future[bytes] = self._loop.create_future()
        self.send(command, result, timeout_s)
        came_at, counts = self._loop.time(), self._queries.counts
        try:
            answer = await result
        finally:
            self.forget(result)
        if counts is not None:
            counts.add(counts.method_of(command), answer, self._loop.time() - came_at)
        return answer

    def send(self, command: bytes, waiter: Waiter, timeout_s: float | None) -> None:
        """Like :meth:`submit`, without a coroutine. Call :meth:`forget` when the waiter is done."""
        self._command_deadlines[waiter] = self._begin_call(command, timeout_s)
        self._unsent[waiter] = command
        self._send_soon()

    def stop_deferring(self) -> None:
        """From now on, fails the commands that would wait for an upgrade. Call it when the server begins to stop."""
        self._may_defer = False
        self._send_soon()

    def lacks_leader(self, waiter: Waiter) -> bool:
        """Whether a command has not been sent, and there is no leader to send it to."""
        return not self._has_leader and waiter in self._unsent

    def forget(self, waiter: Waiter) -> None:
        """Stops watching the deadline of a command, and drops the command if it has not been sent."""
        self._command_deadlines.pop(waiter, None)
        self._unsent.pop(waiter, None)

    async def query(
        self, request: bytes, serializable: bool, wait_s: float, timeout_s: float | None
    ) -> bytes:
        wait_s = checked_wait_ms(wait_s) / 1000
        query = _EmbeddedQuery(self._queries, request, checked_flag("serializable", serializable), wait_s)
        self._query_deadlines[query.answer] = self._begin_call(request, timeout_s) + wait_s
        came_at, counts = self._loop.time(), self._queries.counts
        self._loop.call_soon(query.begin)  # never at once, or a program that polls would starve its server
        try:
            answer: object = await query.answer
        finally:
            del self._query_deadlines[query.answer]
            query.cancel()
        if not isinstance(answer, bytes):
            raise ClientError(f"the state machine answered a query with {type(answer).__name__}, not bytes")
        if counts is not None:
            counts.add_query(request, answer, 0 if wait_s else self._loop.time() - came_at)
        return answer

    async def drain(self, grace_s: float) -> None:
        """Waits up to ``grace_s`` seconds for the sent commands, then fails all calls. No new call may follow."""
        self._is_closed = True
        await self._own.drain(grace_s)
        self._own.close()
        for call in (*self._unsent, *self._query_deadlines):
            fail(call, Unavailable(STOPPED))

    def _begin_call(self, request: bytes, timeout_s: float | None) -> float:
        """Checks the arguments, makes sure that deadlines are watched, and returns the deadline of the call."""
        if len(checked_bytes(request)) > self._request_bytes_max:
            raise RequestTooLarge(
                f"not executed: {len(request)} bytes are more than --max-request-bytes allows"
            )
        if not self._is_ticking:
            self._is_ticking = True
            self._loop.call_later(STEP_S, self._tick)
        return self._loop.time() + (TIMEOUT_S if timeout_s is None else checked_timeout(timeout_s))

    def _leader_changed(self, has_leader: bool) -> None:
        self._has_leader = has_leader
        self._send_soon()

    def _send_again(self, command: bytes, waiter: Waiter) -> None:
        """Queues a refused command with its old deadline. It leaves in the next turn, or after the pause."""
        if self._is_closed:
            fail(waiter, Unavailable(STOPPED))
            return
        self._unsent[waiter] = command
        self._send_soon()

    def _send_soon(self) -> None:
        if self._unsent and not self._is_sending:
            self._is_sending = True
            self._replica.before_turn(self._send)

    def _send(self) -> None:
        """Sends as many of the oldest commands as the server accepts now."""
        self._is_sending = False
        own, unsent, tuning = self._own, self._unsent, self._tuning
        if self._replica.is_repairing or (self._is_service and not self._replica.executes_commands):
            self._defer_or_refuse()
            return
        if not (self._has_leader and own.is_open):
            return
        caller = SERVER if self._queries.identities.access.is_enabled else None
        pending_bytes = self._replica.frames.pending_bytes
        capacity = min(IN_FLIGHT_MAX, tuning.unary_in_flight_max) - own.in_flight
        for result, command in list(islice(self.choose_ready(unsent), capacity)):
            size_bytes = len(command) + FRAMING_BYTES
            if pending_bytes and pending_bytes + size_bytes > tuning.pending_bytes_max:
                break
            pending_bytes += size_bytes
            del unsent[result]
            if self._is_service:
                own.send(command, _SentCommand(command, result, self._send_again), caller)
            else:
                own.send(command, result, caller)
        own.flush()

    def _defer_or_refuse(self) -> None:
        """Lets the unsent commands wait for the end of an upgrade, unless their callers should use another member."""
        if self._replica.is_blocked:
            reason = self._replica.refusal
        elif not self._may_defer:
            reason = STOPPED
        else:
            return
        for waiter in list(self._unsent):
            self._unsent.pop(waiter, None)
            fail(waiter, Unavailable(reason))

    def _tick(self) -> None:
        """Fails the calls whose deadline has passed. One timer for all is cheaper than one for each."""
        now = self._loop.time()
        for deadlines in (self._command_deadlines, self._query_deadlines):
            for call in [call for call, deadline in deadlines.items() if deadline <= now]:
                fail(call, self._deadline_error(call))
        self._send_soon()  # capacity can also become free without an applied slot
        self._is_ticking = bool(self._command_deadlines or self._query_deadlines)
        if self._is_ticking:
            self._loop.call_later(STEP_S, self._tick)

    def _deadline_error(self, call: Waiter) -> ClientError:
        if call in self._command_deadlines and call not in self._unsent:
            return UnknownOutcome("there was no result in time; the command may still be executed")
        if not self._has_leader:
            return Unavailable("not executed: this server found no leader before the deadline")
        if call in self._command_deadlines and not self._replica.executes_commands:
            return CommandDeferred(PAUSED)
        return DeadlineExceeded(
            "not executed: the cluster has not answered in time; retry, or give it more time"
        )
