"""A call at the server, and what all calls of a server share.

An :class:`RpcMethod` begins its calls by a function, which returns at once. It answers by callbacks, or does the rest
in the call's task (:meth:`ServerCall.run`). Calls of all kinds, with and without streams, have the same class.

With a memory budget (memory_budget.py), a large request waits at its client, by HTTP/2's flow control::

    client -- the first 64 KiB --> server       the length of the request is known
           <-- a larger window ---              as soon as memory is reserved for the whole request
           -- the rest ---------->              the request is executed, and its answer ends the reservation

A call creates each of these parts when it first needs it, so a typical unary call pays for none of them::

    unread_requests    the memory of streamed requests that the method has not taken yet
    request_unpacker   when a compressed request is unpacked
    response_memory    the reservation for a large response, and the backlog of a stream
"""

import asyncio
import logging
import math
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import field

from paxos_rsm.net.builtin.call_headers import (
    HEAD,
    TRAILERS_OK,
    RequestHeaders,
    encode_http_refusal,
    encode_status,
    interpret_headers,
)
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.builtin.header_blocks import Field, Head, encode_fields
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.http2_streams import StreamGone
from paxos_rsm.net.builtin.limits import KIB, SMALL_BYTES
from paxos_rsm.net.builtin.memory_budget import METHOD_TOO_SLOW, TOO_SLOW, Allocation, MemoryBudget
from paxos_rsm.net.builtin.metadata import Metadata, decode_metadata
from paxos_rsm.net.builtin.request_unpacker import RequestUnpacker
from paxos_rsm.net.builtin.response_memory import ResponseMemory, continue_reads
from paxos_rsm.net.builtin.rpc_stream import PREFIX_BYTES, RpcStream, prefixed
from paxos_rsm.net.builtin.unread_requests import UnreadRequests
from paxos_rsm.util.histogram import Histogram
from paxos_rsm.util.loop_clock import clock_of
from paxos_rsm.util.structs import mutable
from paxos_rsm.util.tasks import start_task

SPARE_BYTES = 16 << 20
"""Bytes that a server needs after a call has failed for lack of memory."""

log = logging.getLogger(__name__)

STREAM_WINDOW_BYTES = 256 * KIB
"""Bytes that a client may send on a stream before its large messages need a reservation."""
TIMER_DELAY_S = 0.1
"""Maximum seconds until a call with a distant deadline gets its timer."""
CALL_SECONDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)
"""Buckets for the durations of calls, as in other gRPC servers."""


@mutable
class RpcMethod:
    """A method of a service, with counters of its calls."""

    begin: "Callable[[ServerCall], None]"
    """Gets each call when its request is complete, or when the call begins if the method takes a stream."""
    takes_stream: bool = False
    """Whether requests come by ``on_message`` or ``read``, and not as ``request``."""
    gives_stream: bool = False
    started: int = field(init=False, default_factory=int)
    """Number of calls, including those in progress."""
    seconds: Histogram = field(init=False, default_factory=lambda: Histogram(CALL_SECONDS))
    """Durations of ended calls."""
    failed: Counter[StatusCode] = field(init=False, default_factory=Counter)
    """Number of failed calls by status. CANCELLED if the client left first."""

    @property
    def ended(self) -> Counter[StatusCode]:
        """Number of ended calls by status."""
        return self.failed + Counter({StatusCode.OK: sum(self.seconds.counts) - self.failed.total()})


def check_memory() -> None:
    """Tests whether the process can still allocate ``SPARE_BYTES`` after a call has run out of memory.

    The test runs as a callback, so its MemoryError reaches the event loop, where it stops a standalone server.
    """
    asyncio.get_running_loop().call_soon(bytes, SPARE_BYTES)


def status_of_error(error: Exception) -> tuple[StatusCode, str]:
    """Returns the status of a call whose method has raised ``error``. Logs an unexpected one."""
    if isinstance(error, RpcError):
        return error.code, error.details
    if isinstance(error, MemoryError):
        check_memory()
        log.error("out of memory for a call", exc_info=error)
        return StatusCode.RESOURCE_EXHAUSTED, "the server has no memory for this call"
    log.error("a call failed with an unexpected error", exc_info=error)
    return StatusCode.UNKNOWN, f"Unexpected {type(error)}: {error}"


@mutable
class ServerCalls:
    """What all calls of one server share: the method table, the limit on concurrent calls, and the memory budget."""

    methods: Mapping[str, RpcMethod]
    """By path, ``/package.Service/Method``."""
    count_max: int = 65_536
    budget: MemoryBudget | None = None
    """Limits the bytes that clients make the server hold. Needs small ``Limits.first_window_bytes``."""
    status_of: Callable[[Exception], tuple[StatusCode, str]] = status_of_error
    """Returns the status for an exception of a method."""
    no_method: str = ""
    """The error message for calls of unknown methods. If it is empty, the message names the method."""
    count: int = 0
    """Number of calls in progress."""
    on_ended: "Callable[[ServerCall, StatusCode, float], Callable[[], None]] | None" = None
    """Called with a unary call, its status and its seconds, if it took at least ``report_from_s`` or the client has
    not read the whole response yet. It returns a function to call when the response was sent."""
    report_from_s: float = math.inf
    loop: asyncio.AbstractEventLoop = field(default_factory=asyncio.get_running_loop)
    now: Callable[[], float] = field(init=False)
    untimed: "dict[ServerCall, None]" = field(init=False, default_factory=dict)
    """The calls in progress that have a deadline, but no timer yet."""
    _are_timers_due: bool = field(init=False, default_factory=bool)

    def __post_init__(self) -> None:
        self.now = clock_of(self.loop)

    def accept(self, connection: Connection, stream_id: int) -> "ServerCall":
        """Returns the stream for a new request."""
        return ServerCall(self, connection, stream_id)

    def start_timer_later(self, call: "ServerCall") -> None:
        """Starts the timer of a call within ``TIMER_DELAY_S``. Most calls end before, and never pay for one."""
        self.untimed[call] = None
        if not self._are_timers_due:
            self._are_timers_due = True
            self.loop.call_later(TIMER_DELAY_S, self._start_timers)

    def _start_timers(self) -> None:
        untimed, self.untimed, self._are_timers_due = self.untimed, {}, False
        for call in untimed:
            call.start_timer()


class ServerCall(RpcStream):
    """The server's side of one gRPC call. The method's handler reads the requests from it and responds through it.

    The handler, the client, the deadline and the memory budget can each end a call at any time. Invariants:

    - A call ends once, in :meth:`_mark_over`, which records its metrics and releases its reservations.
    - Afterwards, ``answer``, ``send``, ``finish`` and ``fail`` do nothing, so a handler need not check first.
    - The handler of a unary method runs only after exactly one request and the end of the client's stream.
    - Once that request has arrived, the client's window is at least 1 byte, and is never opened again.
    """

    __slots__ = (
        "_has_request",
        "_is_method_working",
        "_response_memory",
        "_unpacker",
        "_unread_requests",
        "began_at",
        "calls",
        "deadline",
        "head",
        "initial_sent",
        "is_over",
        "method",
        "on_cancelled",
        "on_end",
        "on_waiting",
        "path",
        "ready_at",
        "request",
        "task",
        "timer",
        "waits_for_change",
    )

    def __init__(self, calls: ServerCalls, connection: Connection, stream_id: int) -> None:
        super().__init__(connection, stream_id)
        self.calls = calls
        self.method: RpcMethod | None = None
        self.head: Head | None = None
        self.path = ""
        """The requested method, as ``/package.Service/Method``. Empty until the headers have arrived."""
        self.request = b""
        """The request. Empty if the method takes a stream, or if the client has left before it was complete."""
        self._has_request = False
        self._is_method_working = False
        self._unread_requests: UnreadRequests | None = None
        self._unpacker: RequestUnpacker | None = None
        self._response_memory: ResponseMemory | None = None
        self.task: asyncio.Task[None] | None = None
        self.timer: asyncio.TimerHandle | None = None
        self.began_at = 0.0
        self.ready_at = 0.0
        """Event loop time at which the handler began to build a response in steps. The slow request log reads it."""
        self.waits_for_change = False
        """Whether the call has waited for other clients. Its duration then counts as 0, so that it is never slow."""
        self.deadline: float | None = None
        self.initial_sent = False
        """Whether :meth:`send_first_head` has sent the response headers."""
        self.is_over = False
        """Whether the call has ended, or the client has left."""
        self.on_cancelled: Callable[[], None] | None = None
        """Called if the client has cancelled the call or left, or its deadline has passed."""
        self.on_waiting: Callable[[], None] | None = None
        """Called when a large message of the client has to wait for memory."""
        self.on_end: Callable[[], None] | None = None
        """Called once when no more requests come: the client has sent them all or has left, or the call has ended."""

    # ---- from the client -----------------------------------------------------------------------------------

    def head_received(self, head: Head, ended: bool) -> None:
        """Starts or refuses the call, given the request's headers. Requests that are not gRPC go to ``serve_http``."""
        if self.head is not None:
            if ended and not self.is_over:
                self.data_received(b"", ended)  # trailers of a client have no meaning in gRPC
            return
        self.head = head
        headers = head.note
        if headers is None:
            headers = head.note = interpret_headers(head)
        if not headers.http_status:
            self.start(headers, ended)
            return
        self.is_over = True  # not a gRPC request
        if self.connection.serve_http is None:
            self.send_whole(*encode_http_refusal(headers.http_status))
        else:
            self.connection.serve_http(self, head, ended)

    def start(self, headers: RequestHeaders, ended: bool) -> None:
        """Admits or refuses the call. Every call begins here, whether it has come by gRPC or by HTTP."""
        calls, self.path = self.calls, headers.path
        calls.count += 1
        method = self.method = calls.methods.get(headers.path)
        if method is not None:
            method.started += 1
            self.began_at = calls.now()
        if headers.refusal is not None:
            self._finish(*headers.refusal)
        elif method is None:
            details = calls.no_method or f"there is no method {headers.path[:200]} here"
            self.fail(StatusCode.UNIMPLEMENTED, details)
        elif calls.count > calls.count_max:
            self.fail(
                StatusCode.RESOURCE_EXHAUSTED, f"{calls.count} calls are in progress at this server already"
            )
        else:
            self.encoding = headers.encoding
            if headers.timeout_s is not None:
                self.deadline = self.began_at + headers.timeout_s
                if headers.timeout_s < 2 * TIMER_DELAY_S:
                    self.start_timer()
                else:
                    calls.start_timer_later(self)
            if method.takes_stream:
                self._begin(method)
            if ended:
                self.all_received()

    def message_received(self, message: bytes) -> None:
        """Stores the request of a unary call, or passes a streamed request to the handler.

        A large streamed request keeps its memory reservation for as long as it is queued for the handler.
        """
        if self.method is None or self.method.takes_stream:
            if not self.is_over:
                super().message_received(message)
            if (reservation := self.incoming) is not None and reservation.is_reserved:
                self.incoming = None
                reservation.arrived()
                if self._messages:
                    self._unread_requests = self._unread_requests or UnreadRequests()
                    self._unread_requests.keep(reservation)
                    if self._is_method_working:
                        reservation.protect()
                    self.unread -= len(message)  # the reservation counts it
                    self.connection.unread_bytes -= len(message)
                else:
                    reservation.release()
        elif not self._has_request:
            self._has_request, self.request = True, message
            if not self.peer_ended:
                self.kept_bytes = len(message)
                # An empty END_STREAM frame needs no window (RFC 9113, 6.9.1), but grpc-js, tonic, grpc-go and nginx
                # wait for one. A single byte is enough, and lets no second request bypass the memory budget.
                self.widen_window(1)
        else:
            self.fail(StatusCode.INTERNAL, "a second request came for a method that takes one")

    def all_received(self) -> None:
        """Handles the end of the client's stream. A unary method begins now."""
        method = self.method
        if method is None or method.takes_stream:
            super().all_received()
            self._notify_end()
        elif self.is_over:
            pass
        elif not self._has_request:
            self.fail(StatusCode.INTERNAL, "the call ended without a request")
        else:
            if self.incoming is not None:
                self.incoming.arrived()
            self._begin(method)

    def open_window(self) -> None:
        """Allows the client to send more. The rest of a large message must first get a memory reservation."""
        budget, partial = self.connection.budget, self._partial
        if budget is None:
            super().open_window()
            return
        if self.is_held or self.is_over or self._has_request:
            return
        size = missing = 0  # bytes of the incomplete message: in total, and still to come
        if partial is not None and len(partial) >= PREFIX_BYTES:
            size = PREFIX_BYTES + int.from_bytes(partial[1:PREFIX_BYTES], "big")
            missing = size - len(partial)
        if missing <= self.receive_window:
            is_stream = self.method is None or self.method.takes_stream
            if is_stream and self.receive_window < STREAM_WINDOW_BYTES // 2 and size <= SMALL_BYTES:
                self.widen_window(STREAM_WINDOW_BYTES)
            return
        allocation = self._incoming(budget)
        if allocation.waiter is not None:
            return
        if allocation.is_reserved or allocation.ask(
            size, self.open_window, size - missing + self.receive_window
        ):
            allocation.wait_for_client()
            self.widen_window(missing)
        elif self.on_waiting is not None:
            self.on_waiting()

    def _incoming(self, budget: MemoryBudget) -> Allocation:
        """Returns this call's allocation in the request pool, creating it on first use."""
        if self.incoming is None:
            self.incoming = Allocation(budget.requests, self.connection.peer, self.evict)
        return self.incoming

    def put_back(self, message: bytes, *, waits_for_server: bool) -> None:
        """Requeues the message that ``on_message`` is handling, and pauses the delivery until ``resume``.

        Queued messages count in the memory budget. Set ``waits_for_server`` if the server causes the delay. Otherwise
        the budget may end the call because its client is too slow.
        """
        self.on_message = None
        if self._messages is None:
            self._messages = deque()
        self._messages.appendleft(message)
        self._unread_requests = self._unread_requests or UnreadRequests()
        self._unread_requests.put_back(waits_for_server=waits_for_server)
        if self.incoming is not None:
            self.count_unread()

    def take_large(self) -> Allocation | None:
        """Returns the reservation of the message that ``on_message`` is handling, or None. The caller releases it."""
        large = None if self._unread_requests is None else self._unread_requests.take()
        if large is None:
            large = self.incoming
            if large is None or not large.is_reserved:
                return None
            self.incoming = None
        large.arrived()
        return large

    def unpack(self, message: bytes) -> bytes | None:
        """Decompresses a message. With a memory budget, it may hold the message back and return None."""
        budget = self.connection.budget
        if budget is None:
            return super().unpack(message)
        if self._unpacker is None:
            self._unpacker = RequestUnpacker(self.connection, budget)
        return self._unpacker.unpack(self, message, self.incoming)

    def wait_for_memory(self, budget: MemoryBudget, size_bytes: int, resume: Callable[[], None]) -> None:
        """Requests ``size_bytes`` of memory to decompress a large request. Calls ``resume`` once they are reserved."""
        kept_bytes = self.arriving_bytes + (0 if self.peer_ended else self.receive_window)
        self._incoming(budget).queue(size_bytes, resume, kept_bytes)
        if self.on_waiting is not None:
            self.on_waiting()

    def all_taken(self) -> None:
        """Releases the memory of the messages that the method has read, and resumes a message that was held back."""
        if self._unread_requests is not None:
            self._unread_requests.release()
            self._unread_requests = None
        if self._unpacker is not None:
            self._unpacker.all_taken(self)
        if self.incoming is not None:
            self.incoming.reset_protection()
        self.taken(0 if self._partial is None else len(self._partial))

    def evict(self, reason: str) -> None:
        """Ends the call to free its memory.

        The status is RESOURCE_EXHAUSTED if the handler has not started, and otherwise UNAVAILABLE, because the call may
        have had an effect. If the status would have to wait behind unsent data, the stream is reset instead.
        """
        if reason == TOO_SLOW and self.waits_for_method:
            reason = METHOD_TOO_SLOW
        is_stream = self.method is not None and self.method.takes_stream
        has_begun = is_stream or (self._has_request and self.peer_ended)
        if self.has_unsent or self.is_over:
            super().evict(reason)
            return
        self.fail(StatusCode.UNAVAILABLE if has_begun else StatusCode.RESOURCE_EXHAUSTED, reason)
        self._notify_cancelled()

    @property
    def waits_for_server(self) -> bool:
        """Whether requests stay unread because of the server, so that the client must not count as slow."""
        if self._unread_requests is not None and self._unread_requests.waits_for_server:
            return True
        return self.is_held and self._unpacker is not None and self._unpacker.waits_for_server

    @property
    def waits_for_method(self) -> bool:
        """Whether a working method has a complete request: its only one, or one of a stream that it has not read."""
        return self._is_method_working and (self._has_request or bool(self._messages))

    def set_method_working(self, is_working: bool) -> None:
        """Says whether a method's thread works, or waits for a client. While it works, its requests are protected."""
        self._is_method_working = is_working
        if self.is_over:
            return
        for allocation in self._complete_requests():
            if is_working:
                allocation.protect()
            else:
                allocation.unprotect()

    def _complete_requests(self) -> list[Allocation]:
        """Returns the allocations of the requests that have arrived, and are still in memory."""
        allocations = []
        if self._unread_requests is not None and self._unread_requests.reservation is not None:
            allocations.append(self._unread_requests.reservation)
        incoming = self.incoming
        if incoming is not None and incoming.waiter is None:
            # In a stream, a reservation here belongs to a large request that is still arriving.
            counts_small_requests = bool(self._messages) and not incoming.is_reserved
            if self._has_request or counts_small_requests:
                allocations.append(incoming)
        return allocations

    @property
    def request_bytes(self) -> int:
        """Bytes of the headers and the unary request, which stay in memory until the stream ends."""
        return self.head_bytes + len(self.request)

    def _begin(self, method: RpcMethod) -> None:
        """Calls the method's handler. An exception fails the call with the corresponding status."""
        try:
            method.begin(self)
        except Exception as error:
            self.fail(*self.calls.status_of(error))

    def run(self, work: "Callable[[ServerCall], Awaitable[None]]") -> None:
        """Continues the call in a task, which is cancelled if the call ends first. An exception fails the call."""
        self.task = start_task(self._run(work), loop=self.calls.loop)
        if self.incoming is not None:
            self.incoming.wait_for_client()  # a task may run for long, for example to wait for a lock

    async def _run(self, work: "Callable[[ServerCall], Awaitable[None]]") -> None:
        try:
            await work(self)
        except asyncio.CancelledError:
            self.fail(StatusCode.CANCELLED, "the call was cancelled at the server")
            raise
        except Exception as error:
            self.fail(*self.calls.status_of(error))
        finally:
            self.task = None  # the exception of a cancelled task refers to this call: only gc could free both

    def _notify_cancelled(self) -> None:
        on_cancelled, self.on_cancelled = self.on_cancelled, None
        if on_cancelled is not None:
            on_cancelled()

    def _notify_end(self) -> None:
        on_end, self.on_end = self.on_end, None
        if on_end is not None:
            on_end()

    def end_with(self, error: RpcError) -> None:
        """Cancels the call, because its stream was reset or its connection is lost."""
        if not self.is_over:
            self.error = error
            self._report(StatusCode.CANCELLED, self._mark_over(StatusCode.CANCELLED))
            self._notify_cancelled()
        super().end_with(error)  # last, because `on_drained` would send on a call that is not yet over
        self._cancel_task()

    def start_timer(self) -> None:
        if self.deadline is not None:
            self.timer = self.calls.loop.call_at(self.deadline, self._time_out)

    def _time_out(self) -> None:
        self.timer = None
        self.fail(StatusCode.DEADLINE_EXCEEDED, "the deadline has passed")
        self._notify_cancelled()

    def _cancel_task(self) -> None:
        """Cancels the handler's task, unless that task is itself ending the call."""
        if self.task is not None and not self.task.done() and self.task is not asyncio.current_task():
            self.task.cancel()
            self.task = None  # if the task has not started yet, `_run` cannot do this

    def _mark_over(self, code: StatusCode = StatusCode.OK) -> float:
        """Marks the call as ended, records its metrics and releases its memory. Returns its duration in seconds."""
        self.is_over = True
        self.on_message = self.on_waiting = None  # their owner refers to this call
        method, seconds = self.method, 0.0
        if method is not None:
            if self.waits_for_change:
                self.began_at = self.calls.now()
            seconds = self.calls.now() - self.began_at
            method.seconds.add(seconds)
            if code:
                method.failed[code] += 1
        self.calls.count -= 1
        if self.incoming is not None:
            self.incoming.release()
            self.incoming = None
        if self._unread_requests is not None:
            self._unread_requests.release()
        if self._response_memory is not None:
            self._response_memory.release()
            self._response_memory = None
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None
        elif self.deadline is not None:
            self.calls.untimed.pop(self, None)
        if self.on_end is not None:
            self._notify_end()
        return seconds

    def _report(self, code: StatusCode, seconds: float) -> None:
        """Reports a unary call that was slow, or whose response still waits for the client."""
        calls, method = self.calls, self.method
        if calls.on_ended is None or method is None or method.takes_stream or method.gives_stream:
            return
        if seconds < calls.report_from_s and not self.has_unsent:
            return
        on_sent = calls.on_ended(self, code, seconds)
        if self.has_unsent:
            self.on_drained = on_sent
        else:
            on_sent()

    # ---- to the client -------------------------------------------------------------------------------------

    def answer(self, response: bytes) -> None:
        """Ends a unary call with a response. Does nothing if the call is over.

        Resets the stream instead if the response pool is exhausted, the client is behind with reading, and this
        response has no reservation.
        """
        is_reserved = self._response_memory is not None and self._response_memory.has_reservation
        if not self.is_over and not (
            self.connection.unsent_bytes > SMALL_BYTES and not is_reserved and self._evict_if_exhausted()
        ):
            seconds = self._mark_over()
            self.send_whole(HEAD, prefixed(response), TRAILERS_OK)
            if is_reserved:
                self.count_unsent_as_reserved()
            if seconds >= self.calls.report_from_s or self.unsent is not None:
                self._report(StatusCode.OK, seconds)

    def answer_with_trailers(self, response: bytes, trailing: Iterable[Field]) -> None:
        """Like ``answer``, but slower. It may follow :meth:`send_first_head`."""
        if self.is_over or (self.connection.unsent_bytes > SMALL_BYTES and self._evict_if_exhausted()):
            return
        self.send(response)
        self.finish(trailing)

    def answer_in_parts(self, parts: Sequence[bytes]) -> None:
        """Like ``answer`` for a large response, without joining its parts."""
        is_reserved = self._response_memory is not None and self._response_memory.has_reservation
        if self.is_over or (
            self.connection.unsent_bytes > SMALL_BYTES and not is_reserved and self._evict_if_exhausted()
        ):
            return
        seconds = self._mark_over()
        try:
            self.send_head(HEAD)
            self._write_parts(parts)
            self.send_head(TRAILERS_OK, end=True)
        except StreamGone:
            pass  # the client has left
        if is_reserved:
            self.count_unsent_as_reserved()
        self._report(StatusCode.OK, seconds)

    def _write_parts(self, parts: Sequence[bytes]) -> None:
        """Sends the parts as one uncompressed gRPC message, without copying them into one buffer."""
        size = sum(map(len, parts))
        for part in (b"\0" + size.to_bytes(4, "big"), *parts):
            self.send_data(part)

    @property
    def response_memory(self) -> ResponseMemory:
        """The object that accounts for this call's responses in the memory budget. It is created on first use."""
        memory = self._response_memory or ResponseMemory(self, self.connection)
        if not self.is_over:  # the end of the call breaks this reference cycle
            self._response_memory = memory
        return memory

    def mark_request_idle(self) -> None:
        """Lets other large requests begin while the response to this unary request waits for memory."""
        if self.incoming is not None and self.request:
            self.incoming.wait_for_client()

    def all_sent(self) -> None:
        """Wakes this call's writer, and the connection's other calls that waited for the client to read."""
        super().all_sent()
        if self.is_over:
            self.on_drained = None
        if self.connection.waiting:
            self.calls.loop.call_soon(continue_reads, self.connection)

    def _evict_if_exhausted(self) -> bool:
        """Ends the call if unread responses exceed their limit. Returns whether it did."""
        budget = self.connection.budget
        if budget is None or not budget.answers.is_exhausted:
            return False
        super().evict(TOO_SLOW)
        return True

    def send(self, *responses: bytes) -> None:
        """Sends responses on a stream, in one piece. Does nothing if the call is over."""
        if not self._is_open():
            return
        if len(responses) == 1:
            self.write_nowait(*responses)
        else:
            self.send_data(b"".join(map(prefixed, responses)))

    async def write(self, message: bytes) -> None:
        """Sends a response on a stream and waits until it has left for the socket. Raises RpcError after the end."""
        self._is_open()
        try:
            self.write_nowait(message)
        except StreamGone as gone:
            raise (self.error or RpcError(StatusCode.INTERNAL, str(gone))).copy() from None
        if self._response_memory is not None:
            self._response_memory.end_reservation()
        await self.drained()

    def send_in_parts(self, parts: Sequence[bytes]) -> None:
        """Like ``send`` for a large response, without joining its parts."""
        if self._is_open():
            self._write_parts(parts)

    def _is_open(self) -> bool:
        """Sends the headers if necessary. Returns whether responses can follow."""
        if not self.is_over:
            self.send_first_head()  # may close the connection
        return not self.is_over

    def send_first_head(self, more: bytes = b"") -> None:
        """Sends the response headers, unless they were already sent. ``more`` holds additional encoded fields."""
        if not self.initial_sent:
            self.initial_sent = True
            self.send_head(HEAD + more)

    def finish(self, trailing: Iterable[Field] = ()) -> None:
        """Ends a stream after its last response."""
        self._finish(StatusCode.OK, "", trailing)

    def fail(self, code: StatusCode, details: str, trailing: Iterable[Field] = ()) -> None:
        """Ends the call with an error. Does nothing if the call is over."""
        self._finish(code, details, trailing)

    def _finish(self, code: StatusCode, details: str, trailing: Iterable[Field] = ()) -> None:
        """Ends the call with a status in its trailers. Does nothing if the call is over."""
        if self.is_over:
            return
        seconds = self._mark_over(code)
        head = b"" if self.initial_sent else HEAD
        try:
            self.send_head(head + encode_status(code, details) + encode_fields(trailing), end=True)
        except StreamGone:
            pass  # the client has left
        if code is not StatusCode.OK:
            super().end_with(RpcError(code, details))
            self._cancel_task()
        elif not self.has_unsent:
            self.on_drained = None
        self._report(code, seconds)

    # ---- about the call ------------------------------------------------------------------------------------

    def time_remaining(self) -> float | None:
        """Seconds until the client's deadline; None if there is none."""
        return None if self.deadline is None else max(0.0, self.deadline - self.calls.now())

    def invocation_metadata(self) -> Metadata:
        """Returns the metadata in the request's headers. Raises RpcError if a binary value is not base64."""
        try:
            return decode_metadata(self.head.rest if self.head is not None else ())
        except ValueError as error:
            raise RpcError(StatusCode.INTERNAL, str(error)) from None

    def user_agent(self) -> str | None:
        """Returns the header ``user-agent``. :meth:`invocation_metadata` omits it, because few calls need it."""
        value = None if self.head is None else self.head.get(b"user-agent")
        return None if value is None else value.decode("latin-1")

    def peer(self) -> str:
        """The client's address, as gRPC writes it."""
        return self.connection.peer
