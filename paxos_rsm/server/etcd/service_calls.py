"""Executes calls of the etcd-compatible services: changes through the log, reads from the local state.

A change goes through one of the server's own sessions, so it is executed at most once. A read waits for a read index.

Errors have etcd's codes and messages, which clients compare. If the outcome of a change is unknown, the call ends with
UNAVAILABLE "request timed out", or with DEADLINE_EXCEEDED if the client's deadline came first.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, NamedTuple, TypeAlias, cast

from paxos_rsm.calls.callers.identity import Login, claim_of, status_of
from paxos_rsm.calls.deadlines import Deadlines
from paxos_rsm.calls.leadership import NO_LEADER, TIMED_OUT, Leadership, requires_leader
from paxos_rsm.calls.methods import status_code_of, status_of_error
from paxos_rsm.calls.observers import RequestSampler
from paxos_rsm.calls.reads.large_answers import Reading, Recipient
from paxos_rsm.calls.reads.queries import UNCONFIRMED, Queries, until_readable
from paxos_rsm.calls.sessions.own_sessions import OwnSessions
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.errors import InvalidArgument, PaxosRsmError, ResourceExhausted, Unavailable, UnknownOutcome
from paxos_rsm.machines.base import Caller
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.etcd.leader_streams import LeaderStreams
from paxos_rsm.server.etcd.response_headers import Headers
from paxos_rsm.store.codec import (
    Response,
    encode_large,
    encode_puts_response,
    encode_response,
    result_to_pb,
)
from paxos_rsm.store.machine.large_range import Large, is_large
from paxos_rsm.store.machine.types import REQUEST_TOO_LARGE, KvError, KvPutResult, KvRangeResult, KvTxnResult
from paxos_rsm.util.tasks import start_task

# etcd's messages for errors that do not come from the store.
STOPPED = KvError(StatusCode.UNAVAILABLE, "etcdserver: server stopped")
# Not etcd's message: its Go client would end a watch.
NOT_CAUGHT_UP = KvError(
    StatusCode.UNAVAILABLE,
    "paxos_rsm: this server has found no leader since its start; use another one, or wait",
)
# Without "not executed", because a membership change may have taken effect.
LEADER_FAILED = KvError(
    StatusCode.UNAVAILABLE, "etcdserver: request timed out, possibly due to previous leader failure"
)
TOO_MANY_REQUESTS = KvError(StatusCode.RESOURCE_EXHAUSTED, "etcdserver: too many requests")

TRY_ANOTHER = KvError(StatusCode.UNAVAILABLE, "there is no connection available")
"""Tells etcd's Go client that a call was never sent, so it must not end a call that was submitted."""
GO_HEADER = "client-api-version"
GO_WRITES = ("/Put", "/DeleteRange", "/Txn", "/Compact", "/Authenticate")
"""Methods that this client retries at another server only after TRY_ANOTHER."""
TRY_ANOTHER_S = 0.2
"""Seconds to wait for a leader first. The client makes only 100 attempts, and the whole cluster may be starting."""

Read: TypeAlias = tuple[Callable[[Any], Any], Any, ServerCall]
"""A query, its request, and the call to answer."""
Responder: TypeAlias = Callable[[ServerCall, Any], None]
"""Ends a call with the result of its command. Must not raise."""


class Streamed(NamedTuple):
    """The result of a query that answers with a stream."""

    send: Callable[[ServerCall], Awaitable[None]]
    """Writes the responses and ends the call."""


class _Change:
    """A call that waits for the result of its command. Implements Waiter and Expiring."""

    __slots__ = ("_call", "_calls", "_has_timed_out", "_respond")

    def __init__(self, call: ServerCall, calls: "EtcdCalls", respond: Responder) -> None:
        self._call = call
        self._calls = calls
        self._respond = respond
        self._has_timed_out = False

    def done(self) -> bool:
        return self._has_timed_out

    def set_result(self, result: Any) -> None:
        self._calls.deadlines.discard(self)
        self._respond(self._call, result)

    def set_exception(self, error: BaseException) -> None:
        self._calls.deadlines.discard(self)
        self._calls.fail(self._call, error)

    def expire(self) -> None:
        if self._calls.replica.status().is_held_up:  # a retry would wait just as long
            self._calls.deadlines.add(self)
            return
        self._has_timed_out = True
        self._calls.fail(self._call, TimeoutError())


class _Reads:
    """The reads of one turn, which share a read index and a deadline. Implements Expiring."""

    __slots__ = ("_calls", "waiting")

    def __init__(self, calls: "EtcdCalls") -> None:
        self._calls = calls
        self.waiting: list[Read] = []

    def granted(self, applied_slot: int | None) -> None:
        if self._calls.deadlines.discard(self):
            self._calls.query(self.waiting, applied_slot)

    def expire(self) -> None:
        self._calls.refuse_reads(self.waiting, TimeoutError())


class EtcdCalls:
    """Executes calls for all services of a server. Without ``own_sessions`` only reads are possible."""

    def __init__(
        self,
        queries: Queries,
        own_sessions: OwnSessions | None,
        headers: Headers,
        tuning: Tuning,
        busiest: RequestSampler,
    ) -> None:
        self._queries = queries
        self.identities = queries.identities
        self.busiest = busiest
        replica = self.replica = queries.replica
        self._own = cast(OwnSessions, own_sessions)
        self._leadership = Leadership(replica, tuning)
        self.need_leader = self._leadership.require
        self.leader_streams = LeaderStreams(replica, tuning)
        self.headers = headers
        self.large = queries.large
        self.request_bytes_max = tuning.command_bytes_max
        self._timeout_s = tuning.request_timeout_ms / 1000
        self.loop = asyncio.get_running_loop()
        self.deadlines = Deadlines(self._timeout_s)
        self._leaderless: set[asyncio.Task[None]] = set()
        self._reads: _Reads | None = None
        self.stopping = False

    def refuse(self, error: KvError | None, size_bytes: int = 0) -> None:
        """Raises StatusError for ``error``, for a request that is too large, and if the server is stopping."""
        if error is None and size_bytes > self.request_bytes_max:
            error = REQUEST_TOO_LARGE
        if error is None and self.stopping:
            error = STOPPED
        if error is not None:
            raise status_of(error)

    # ---- unary calls without tasks: these methods do not raise -------------------------------------------------

    def change(
        self, command: bytes, call: ServerCall, respond: Responder | None = None, *, has_waited: bool = False
    ) -> None:
        """Sends a KvCommand through the log and answers ``call``. An unknown token first waits for one read index."""
        if not self._leadership.has_leader:
            self._when_leader_known(call, partial(self.change, command, call, respond))
            return
        has_callers = self.identities.is_on
        if has_callers and not has_waited and self.identities.is_unknown(claim_of(call)):
            self.replica.when_readable(partial(self._change_after_read, command, call, respond))
            return
        waiter = _Change(call, self, respond or self.answer)
        try:
            self._own.send(command, waiter, self.identities.caller(call) if has_callers else None)
        except (PaxosRsmError, StatusError) as error:
            self.fail(call, error)
        else:
            self.deadlines.add(waiter)

    def _change_after_read(
        self, command: bytes, call: ServerCall, respond: Responder | None, applied_slot: int | None
    ) -> None:
        if applied_slot is None:  # so its token may be valid, although it is unknown here
            self.fail(call, Unavailable(UNCONFIRMED))
        else:
            self.change(command, call, respond, has_waited=True)

    def read(self, read: Read) -> None:
        """Answers a call from the local state after a read index."""
        if not self._leadership.has_leader:
            self._when_leader_known(read[2], partial(self.read, read))
            return
        if self._reads is None:
            self._reads = _Reads(self)
            self.deadlines.add(self._reads)
            self.replica.before_turn(self._ask_for_reads)
        self._reads.waiting.append(read)

    def read_stale(self, read: Read) -> None:
        """Answers a call from the local state.

        Decisions that arrived before the call take effect first. If its token is unknown here, or if this server has
        not caught up since its start, the call waits for a read index.
        """
        if not self.replica.has_caught_up or (
            self.identities.is_on and self.identities.is_unknown(claim_of(read[2]))  # read[2] is the call
        ):
            self.read(read)
        else:
            self.replica.when_readable(partial(self.query, (read,)), serializable=True)

    def _ask_for_reads(self) -> None:
        reads, self._reads = self._reads, None
        if reads is not None:
            self.replica.when_readable(reads.granted)

    def query(self, reads: Iterable[Read], applied_slot: int | None = 0) -> None:
        """Answers reads from the local state. Refuses them if ``applied_slot`` is None: their read index has failed."""
        if applied_slot is None:
            self.refuse_reads(reads, Unavailable(UNCONFIRMED))
            return
        has_leader, has_access_control = self._leadership.has_leader, self.identities.is_on
        for read in reads:
            query, request, call = read
            if call.is_over or call.time_remaining() == 0:  # its timer cannot run during a long batch
                continue
            has_unsent = call.connection.unsent_bytes > 0
            if has_unsent and call.response_memory.waits_for_client(partial(self.query, (read,))):
                continue
            if not has_leader and requires_leader(call):
                self.fail(call, status_of(NO_LEADER))
                continue
            try:
                caller = self.identities.caller(call) if has_access_control else None
                result = self._queries.execute(query, request, caller)
            except Exception as error:
                self.fail(call, error)
            else:
                self.answer(call, result, read)

    def refuse_reads(self, reads: Iterable[Read], error: Exception) -> None:
        for _, _, call in reads:
            self.fail(call, error)

    def answer(self, call: ServerCall, result: Any, read: Read | None = None) -> None:
        """Ends ``call`` with a result, which may be an error. ``read`` is the query that produced it, if any."""
        try:
            if type(result) is KvPutResult and result.prev_kv is None:
                call.answer(self.headers.encode(result.revision))
            elif type(result) is KvTxnResult and (body := encode_puts_response(result)):
                call.answer(self.headers.encode(result.revision) + body)
            elif is_large(result):
                self._answer_in_steps(call, result, read)
            elif type(result) is KvRangeResult:
                call.answer(encode_response(result, self.headers.encode(result.revision)))
            elif type(result) is Streamed:
                if not call.is_over:
                    call.run(result.send)
            else:
                call.answer(self.response(result).SerializeToString())
        except Exception as error:
            self.fail(call, error)

    def _answer_in_steps(self, call: ServerCall, result: Large, read: Read | None) -> None:
        """Encodes and sends a large result over several iterations of the event loop."""
        call.ready_at = self.loop.time()
        header = self.headers.encode(result.revision)
        self.large.encode(
            encode_large(result),
            Recipient(call, lambda parts: call.answer_in_parts([header, *parts]), partial(self.fail, call)),
            None if read is None else Reading(read[1], result.revision, partial(self.query, (read,))),
        )

    def fail(self, call: ServerCall, error: BaseException) -> None:
        call.fail(*status_of_error(self._translated(error)))

    def _when_leader_known(self, call: ServerCall, resume: Callable[[], None]) -> None:
        """Calls ``resume`` when there is a leader. Only this case needs a task."""

        async def wait() -> None:
            try:
                await self.redirect_go_client(call)
                await self.need_leader(call)
                resume()
            except Exception as error:
                self.fail(call, error)

        task = start_task(wait(), loop=self.loop)
        self._leaderless.add(task)
        task.add_done_callback(self._leaderless.discard)
        call.on_cancelled = task.cancel  # type: ignore[assignment]  # its result is ignored

    # ---- coroutines --------------------------------------------------------------------------------------------

    async def submit(self, command: bytes, call: ServerCall) -> Any:
        """Sends a KvCommand of the caller through the log and returns its result. Raises StatusError."""
        await self.need_leader(call)
        return await self.submit_as(await self.caller(call), command)

    async def caller(self, call: ServerCall) -> Caller | None:
        """Returns the caller. None if access control is off. Raises StatusError for a bad token."""
        return (await self.login(call)).caller

    async def login(self, call: ServerCall) -> Login:
        """Like :meth:`caller`, but returns a Login, with which a long call can check its rights again."""
        if self.identities.is_on and self.identities.is_unknown(claim_of(call)):
            await self.read_index(call)
        return self.identities.login(call)

    async def require(self, call: ServerCall, *, is_root: bool = False, needs_leader: bool = True) -> None:
        """Raises StatusError unless the caller is a user, or has the role ``root``, in a state as new as this call.

        ``rights.py`` has only checked the local state, which may be from before access control was enabled.
        """
        await (self.read_index(call) if needs_leader else self.refresh())
        error = self.identities.refusal(self.identities.caller(call), is_root=is_root)
        if error is not None:
            raise status_of(error)

    async def submit_as(self, caller: Caller | None, command: bytes) -> Any:
        """Like :meth:`submit`, for this caller and without waiting for a leader."""
        async with self.in_etcds_words():
            return await self._own.submit(command, caller)

    async def catch_up(self, call: ServerCall) -> None:
        """Waits until this server has caught up with the others since its start. Raises StatusError."""
        if self.replica.has_caught_up:
            return
        await self.redirect_go_client(call)
        try:
            await self.need_leader(call, waits=True)
            await self.read_index(call)
        except StatusError:
            raise status_of(self._blocked() if self.replica.is_blocked else NOT_CAUGHT_UP) from None

    async def redirect_go_client(self, call: ServerCall) -> None:
        """Raises TRY_ANOTHER if this server has had no leader since its start, or for longer than an election takes."""
        leadership, wait_s = self._leadership, TRY_ANOTHER_S
        if leadership.has_leader or GO_HEADER not in dict(call.invocation_metadata()):
            return
        if self.replica.has_caught_up:
            if requires_leader(call):
                return
            wait_s = leadership.bounded_s(call, max(wait_s, leadership.election_left_s))
        if call.path.endswith(GO_WRITES) and not await leadership.wait(wait_s):
            raise status_of(TRY_ANOTHER)

    async def read_index(self, call: ServerCall) -> None:
        """Waits until the local state has everything that was acknowledged before. Raises StatusError."""
        await self.need_leader(call)
        async with self.in_etcds_words():
            await until_readable(self.replica)

    async def refresh(self) -> None:
        """Like :meth:`read_index`, but does nothing without a leader."""
        if self._leadership.has_leader:
            async with self.in_etcds_words():
                await until_readable(self.replica)

    # ---- shared parts ------------------------------------------------------------------------------------------

    def require_state(self) -> None:
        """Raises StatusError while the local state must not be read."""
        try:
            self.replica.require_state()
        except PaxosRsmError as error:
            raise self._translated(error) from error

    def response(self, result: Any) -> Response:
        """Converts a result to a response with its header. Raises StatusError if it is an error."""
        response: Response | KvError = result_to_pb(result)
        if isinstance(response, KvError):
            raise status_of(response)
        self.headers.fill(response.header)
        return response

    @asynccontextmanager
    async def in_etcds_words(self) -> AsyncIterator[None]:
        """Limits the block to the request timeout, and converts our errors to StatusError with etcd's messages."""
        try:
            async with asyncio.timeout(self._timeout_s):
                yield
        except (PaxosRsmError, TimeoutError) as error:
            raise self._translated(error) from error

    def _blocked(self) -> KvError:
        return KvError(StatusCode.UNAVAILABLE, f"paxos_rsm: {self.replica.why_blocked}")

    def _translated(self, error: BaseException) -> BaseException:
        """Returns the StatusError with etcd's code and message for one of our errors. Others stay as they are."""
        if isinstance(error, TimeoutError):
            return status_of(TIMED_OUT)
        if not isinstance(error, PaxosRsmError):
            return error
        if isinstance(error, UnknownOutcome):
            return status_of(LEADER_FAILED)
        if isinstance(error, ResourceExhausted):
            return status_of(TOO_MANY_REQUESTS)
        if isinstance(error, InvalidArgument):
            return status_of(REQUEST_TOO_LARGE)  # the only limit that is checked on the way to the log
        if isinstance(error, Unavailable):
            if self.stopping:
                return status_of(STOPPED)
            if self.replica.is_blocked:
                return status_of(self._blocked())
            return status_of(TIMED_OUT if self._leadership.has_leader else NO_LEADER)
        return StatusError(status_code_of(error), f"paxos_rsm: {error}")
