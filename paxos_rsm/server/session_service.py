"""The Session service: pipelined commands and reads for any state machine, on one stream per client.

A stream needs no task. Each step is a callback of the one before::

    client --> message --> handle.submit(frame)              into the log, as bytes
                   |
                   +-----> replica.when_readable --done--+   one read index for each Read message
                                                         v
    client <-- send <------------------------------ [ queue ] <--- sink.results(...)   after this server has applied it

Results that accumulate while the client does not read share a message. A read is executed just before its results are
sent. So for a slow client the server keeps its requests and not their results.

**Limits.** Data that waits for its client to read is counted in bytes. A stream above the limit ends with
RESOURCE_EXHAUSTED. The server's account (wire/account.py) may end it earlier. Its session lives on: the client
reconnects and repeats its requests, which are executed once.

**Order.** A refused frame leaves a gap that only the client can fill. So all later frames are refused, too, until the
client has sent everything again from there.

**Large frames** may wait for others in :class:`Attachment`. Meanwhile the server repeats ``Opened`` to their clients.
Otherwise they would try another server and send everything again there. Clients whose frames were refused get
``Opened`` when there is room, in order of arrival.

**Waiting.** A Read of one query with ``wait_ms`` leaves the queue if the result is empty. It is executed again when
the state machine has changed.

**Access control.** The server adds the user to each frame, and checks each query right before it is executed. Only a
user can register a session, and no other user can open it again. Its stream ends when the user gets another password or
is deleted.

**Failover.** After three election time-outs without a leader, or when it stops, a server ends the streams that wait for
something with UNAVAILABLE. Their sessions continue at another server.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from enum import Enum, auto
from functools import partial
from typing import Any, TypeAlias, cast

from paxos_rsm._proto import session_pb2 as pb
from paxos_rsm.codec.frames import CALLER_BYTES_MAX, caller_field
from paxos_rsm.config import ServerConfig
from paxos_rsm.errors import (
    InvalidArgument,
    PaxosRsmError,
    RefusedByCluster,
    ResourceExhausted,
    SessionExpired,
    Unavailable,
)
from paxos_rsm.ground.structs import mutable
from paxos_rsm.ground.varint import length_delimited, length_prefix
from paxos_rsm.machines.kv.access import OLD_REVISION
from paxos_rsm.machines.kv.large_range import LARGE_BYTES
from paxos_rsm.replica.local_sessions import Attachment, Pending
from paxos_rsm.replica.loop import ReplicaLoop
from paxos_rsm.server.busiest import Busiest
from paxos_rsm.server.identity import Claim, Identities, Login, claim_of, status_of
from paxos_rsm.server.large_answers import LargeAnswers, Reading, Recipient
from paxos_rsm.server.leadership import Leadership
from paxos_rsm.server.rpc import Methods, StatusError, by_path, failure_of, parse, status_of_error
from paxos_rsm.server.slow_requests import SlowRequests
from paxos_rsm.server.waiting_queries import WaitingQueries, Wake
from paxos_rsm.wire.account import BACKLOG_FREE_BYTES, Holding
from paxos_rsm.wire.codes import StatusCode
from paxos_rsm.wire.limits import SMALL_BYTES
from paxos_rsm.wire.server_call import Method, ServerCall

SERVICE = "paxos_rsm.v1.Session"

MESSAGE_BYTES_MAX = 1024 * 1024
"""Maximum size of a message with several results. A single result may be larger."""
READ_BYTES = 1024
"""Counted size of a Read in addition to its message. A small one takes a hundred times its size in memory."""
QUERIES_PER_SLICE = 256
"""Number of queries after which other callbacks get a turn, so that reads do not delay heartbeats."""
SEQ_MAX = 2**63 - 1
TRACEPARENT_MAX = 55
"""Length of a ``traceparent`` of W3C."""
WAIT_MS_MAX = 60_000
"""Maximum time of a Read that waits for an answer."""
SESSION_TIMEOUT_MS_MIN = 1_000
SESSION_TIMEOUT_MS_MAX = 86_400_000
WAITING_S = 0.3
"""Seconds between two messages to a client whose frames wait. It leaves a server after a second of silence."""
GOODBYE_S = 0.2
"""Seconds that an ending stream waits for its client to read the reason."""

# Fields of ServerMessage, for messages that are assembled from encoded parts.
RESULTS_FIELD = 2
READ_RESULTS_FIELD = 3
RESULT_OF_READ_FIELD = 2

NO_LOGIN = Login(None)

log = logging.getLogger(__name__)


@mutable
class _Results:
    first_seq: int
    results: list[bytes]
    size_bytes: int


Encoded: TypeAlias = bytes | list[bytes]
"""An encoded message; a large one in parts."""


class _Pause(Enum):
    """Why a Read has no answer yet."""

    NEXT_TURN = auto()
    """Other callbacks run first."""
    UNTIL_READY = auto()
    """A large result is being encoded, or waits for room."""


@mutable
class _Message:
    encoded: bytes
    size_bytes: int


@mutable
class _Read:
    """A Read that is executed when the client has taken everything before it."""

    message: pb.Read
    steps: Iterator[Encoded | _Pause]
    """Yields the encoded answer. Pauses and empty bytes may come first: see :meth:`SessionCall._answer`."""
    size_bytes: int
    came_at: float
    ready_at: float = 0.0
    """When its read index was confirmed."""
    begun_at: float = 0.0
    """When its execution began."""


class SessionService:
    """Accepts session streams, and knows the stream of each session."""

    def __init__(
        self,
        replica: ReplicaLoop,
        config: ServerConfig,
        incarnation: int,
        identities: Identities,
        slow: SlowRequests,
        waiting: WaitingQueries,
        busiest: Busiest,
        large: LargeAnswers,
    ) -> None:
        self.large = large
        self.recent: dict[bytes, tuple[int, bytes, bool]] = {}
        """Large results of this turn of the event loop, by query: slot, the result, and whether its time was old."""
        self.waiting = waiting
        self.busiest = busiest
        self.replica = replica
        self.slow = slow
        self.identities = identities
        self.cluster_id = config.cluster_id
        self.member_id = config.member_id
        self.incarnation = incarnation
        self.frame_bytes_max = config.tuning.frame_bytes_max
        self.results_bytes_max = config.tuning.results_bytes_max
        """Maximum size of data that waits for the client of a stream."""
        self.leadership = Leadership(replica, config.tuning, self._send_elsewhere)
        self.streams: set[SessionCall] = set()
        self.stopping = False
        self._by_session: dict[int, SessionCall] = {}
        self._reminder: asyncio.TimerHandle | None = None
        self._executed = 0
        self._refused: dict[SessionCall, int] = {}
        """Streams whose frames had no room, and the sizes of these frames."""
        self._invited: dict[SessionCall, tuple[int, float]] = {}
        """Streams that were told that there is room for a frame of this size, and when."""
        replica.watch_applied(self._invite)
        self.identities.watch(self._rights_changed)

    def knows(self, incarnation: int) -> bool:
        """Whether an incarnation is or was a member of this cluster. Accepts 0, which older clients send."""
        known = self.replica.status().configuration
        return not incarnation or (
            known is not None and (incarnation in known.everybody or incarnation in known.removed)
        )

    def methods(self) -> Methods:
        return by_path([SERVICE], {"Stream": Method(self._begin, takes_stream=True, gives_stream=True)})

    async def drain(self, grace_s: float) -> None:
        """Refuses new commands, waits up to ``grace_s`` for those in progress, then ends all streams."""
        self.stopping = True
        streams = list(self.streams)
        for stream in streams:
            stream.drain()
        if streams:
            await asyncio.wait([stream.finished for stream in streams], timeout=grace_s)
        for stream in streams:
            stream.end(Unavailable("this server is stopping; continue the session at another one"))
        if streams:
            await asyncio.wait([stream.finished for stream in streams], timeout=1.0)

    def _begin(self, call: ServerCall) -> None:
        stream = SessionCall(self, call)
        self.streams.add(stream)
        call.on_message, call.on_end, call.on_drained = stream.received, stream.all_received, stream.write
        call.on_waiting = self.remind

    def keep(self, request: bytes, result: bytes, was_old: bool) -> None:
        """Keeps a large result that a state machine has made in one piece, for equal queries that are due now."""
        if not self.recent:
            asyncio.get_running_loop().call_soon(self.recent.clear)
        self.recent[request] = self.replica.applied_slot, result, was_old

    def remind(self) -> None:
        """Tells clients regularly that their frames wait, as long as some do and others are executed."""
        if self._reminder is None:
            self._executed = self.replica.replica.local.executed
            self._reminder = asyncio.get_running_loop().call_later(WAITING_S, self._remind)

    def _remind(self) -> None:
        self._reminder = None
        has_progressed = self.replica.replica.local.executed > self._executed
        for stream in [each for each in self.streams if each.has_waiting_frames]:
            if has_progressed:
                stream.say_opened()
            self.remind()

    def refuse(self, stream: "SessionCall", size_bytes: int) -> None:
        """Remembers to tell a client when there is room for its frame."""
        self._refused.setdefault(stream, size_bytes)

    def arrived(self, stream: "SessionCall") -> None:
        """A client has sent a frame, perhaps because it was invited."""
        self._invited.pop(stream, None)

    def _invite(self) -> None:
        if not self._refused:
            return
        now = asyncio.get_running_loop().time()
        self._invited = {key: each for key, each in self._invited.items() if now - each[1] < WAITING_S}
        local = self.replica.replica.local
        room = local.clients_room_bytes - sum(size for size, _ in self._invited.values())
        while self._refused:
            stream, size = next(iter(self._refused.items()))
            if size > room and local.pending_bytes:
                return
            del self._refused[stream]
            self._invited[stream] = size, now
            room -= size
            stream.say_opened()

    def forget(self, stream: "SessionCall") -> None:
        self._refused.pop(stream, None)
        self._invited.pop(stream, None)
        self.streams.discard(stream)
        if self._by_session.get(stream.session) is stream:
            del self._by_session[stream.session]

    def own(self, stream: "SessionCall") -> None:
        """Assigns a session to ``stream``. An older stream of the session ends."""
        older = self._by_session.get(stream.session)
        self._by_session[stream.session] = stream
        if older is not None and older is not stream:
            older.detach()  # at once, because the newer stream attaches in this turn
            reason = f"session {stream.session} has been opened on a newer stream"
            older.end(StatusError(StatusCode.ABORTED, reason))

    def _rights_changed(self) -> None:
        for stream in self.streams if self.identities.is_on else ():
            stream.check_login()

    def _send_elsewhere(self) -> None:
        for stream in self.streams:
            if stream.waits:
                stream.end(self.no_leader())

    def no_leader(self) -> Unavailable:
        return Unavailable(
            f"no leader for {self.leadership.patience_ms} ms: this server may be cut off from the majority; try "
            "another one, the session continues there"
        )


class SessionCall:
    """The stream of one client. Implements SessionSink."""

    def __init__(self, service: SessionService, call: ServerCall) -> None:
        self._loop = asyncio.get_running_loop()
        self.session = 0
        self.finished: asyncio.Future[None] = self._loop.create_future()
        self._large: deque[tuple[int, Holding]] = deque()
        """Large frames that were submitted, and the numbers after their commands."""
        self._service = service
        self._replica = service.replica
        self._call = call
        self._held: list[bytes] | None = None
        """Messages that wait until this server's state is new enough to check the client's token or session."""
        self._is_up_to_date = False
        """Whether this server's state is new enough to check who may open which session."""
        self._claim: Claim | None = None
        self._login = NO_LOGIN
        """The user of the latest message."""
        self._handle: Attachment | None = None
        self._ends_session = False
        self._opened = False
        self._timer: asyncio.TimerHandle | None = None
        """Time-out for opening the session, and later for the client to read why its stream ends."""
        self._is_ending = False
        self._error: PaxosRsmError | StatusError | None = None
        """Why the stream ends; None for an orderly end."""
        self._draining = False
        self._closing = False  # whether nothing more is queued
        self._refused_seq = 0  # number from which the client must send again; 0 for none
        self._slow = service.slow
        self._traceparents: dict[int, list[str]] = {}
        """Spans of the callers of a frame, by the frame's first number."""
        self._reads_waiting = 0
        """Number of Reads that wait for their read index."""
        self._needs_time = False
        """Whether the last Read used an old time. It is repeated when the state has the present one."""
        self._asleep: dict[int, Wake] = {}
        """Functions that repeat the Reads without an answer yet, by the id of the function."""
        self._queue: deque[_Results | _Message | _Read] = deque()
        self._is_writing = False
        self._write_is_due = False
        self._has_room = False
        """Whether the Read in progress may have room in the server's account."""
        self._leaving_bytes = 0  # size of the last sent item
        self.queued_bytes = 0

    # ---- end of the stream -------------------------------------------------------------------------------

    def end(self, error: PaxosRsmError | StatusError | None) -> None:
        """Ends the stream with the first given reason. Not at once, because a turn may be in progress."""
        if not self._is_ending:
            self._is_ending, self._error = True, error
            self._loop.call_soon(self._end)

    def _end(self) -> None:
        error = self._error
        self.detach()
        if error is None or isinstance(error, ResourceExhausted) or self.finished.done():
            self._finish()
            return
        # A client that reads gets the queued data and the reason. A slow one is not waited for.
        self._say(failure=failure_of(error))
        self._closing = True
        self._set_timer(GOODBYE_S, self._finish)
        self.write()

    def _finish(self) -> None:
        if self.finished.done():
            return
        self.finished.set_result(None)
        self._is_ending = True
        self._cancel_timer()
        self.detach()
        self._queue.clear()  # the status of the call may wait for the client, so memory is released first
        self._service.waiting.forget(self._asleep.values())
        self._asleep.clear()
        self._account(-self.queued_bytes)
        self._service.forget(self)
        if self._error is None:
            self._call.finish()
        else:
            self._call.fail(*status_of_error(self._error))
            self._error = None  # its traceback would keep the request until the garbage collector runs

    def _set_timer(self, seconds: float, callback: Callable[[], None]) -> None:
        self._cancel_timer()
        self._timer = self._loop.call_later(seconds, callback)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def detach(self) -> None:
        """Detaches the session. Commands that were sent may still be executed."""
        handle, self._handle = self._handle, None
        while self._large:
            self._large.popleft()[1].release()
        if handle is not None and handle.pending:
            # All waited for the same thing, so the first one is enough.
            self._slow.frame(self._call.peer(), handle.pending[0], code=StatusCode.CANCELLED)
        if handle is not None and self._ends_session:
            handle.end()
        elif handle is not None:
            handle.close()

    def drain(self) -> None:
        self._draining = True
        self.write()

    @property
    def has_waiting_frames(self) -> bool:
        """Whether frames wait for room at the client or on the way through the log."""
        arriving = self._call.incoming
        return self._handle is not None and (
            self._handle.postponed > 0 or (arriving is not None and arriving.place is not None)
        )

    @property
    def waits(self) -> bool:
        """Whether the client waits for something that needs a leader."""
        handle = self._handle
        has_asked = handle is not None and (not self._opened or bool(handle.pending))
        return has_asked or self._reads_waiting > 0 or bool(self._asleep)

    # ---- from the client ---------------------------------------------------------------------------------

    def received(self, data: bytes) -> None:
        if self._is_ending or self._ends_session:
            return
        if self._waits_for_token(data):
            return
        try:
            self._take(parse(pb.ClientMessage, data))
        except (PaxosRsmError, StatusError) as error:
            self.end(error)
        except Exception as error:
            self.end(StatusError(*status_of_error(error)))

    def _waits_for_token(self, data: bytes) -> bool:
        """Holds a message back if another server may have issued the token just now."""
        if self._held:
            self._held.append(data)
            if sum(map(len, self._held)) > self._service.results_bytes_max:
                self.end(ResourceExhausted("too many messages came before the client's token was checked"))
            return True
        if self._claim is not None or not self._service.identities.is_on:
            return False
        self._claim = claim_of(self._call)
        if not self._service.identities.is_unknown(self._claim):
            return False
        self._held = [data]
        self._replica.when_readable(self._token_checked)
        return True

    def _caught_up(self, applied_slot: int | None) -> None:
        if applied_slot is None:
            self._held = None
            self.end(self._service.no_leader())
        else:
            self._is_up_to_date = True
            self._token_checked(applied_slot)

    def _token_checked(self, _applied_slot: int | None) -> None:
        held, self._held = self._held or [], None
        for data in held:
            self.received(data)

    def all_received(self) -> None:
        if self._call.is_over:
            self._finish()
        else:
            self.drain()

    def _identify(self) -> None:
        identities, self._login = self._service.identities, NO_LOGIN
        if identities.is_on:
            if self._claim is None:
                self._claim = claim_of(self._call)
            caller, password_hash = identities.login_of(self._claim)
            if caller != identities.renewed(caller):
                raise status_of(OLD_REVISION)  # a signed token that is only valid for administration
            if caller is not None:
                self._login = Login(caller._replace(is_relayed=False), password_hash)

    def check_login(self) -> None:
        """Ends the stream if its user may not have its session any more. Access control must be enabled."""
        if self._handle is None:
            return
        if self._login.caller is None:
            self.end(SessionExpired("access control was enabled; open a new session"))
        elif (error := self._service.identities.session_refusal(self._login)) is not None:
            self.end(status_of(error))

    def _take(self, message: pb.ClientMessage) -> None:
        self._identify()
        match message.WhichOneof("message"):
            case "submit":
                self._submit(message.submit.frame, message.submit.traceparents)
            case "read":
                self._ask(message.read)
            case "open":
                self._open(message.open)
            case "close":
                self._ends_session = True
                self.drain()
            case _:
                raise InvalidArgument("a message on the stream is neither Open, Submit, Read nor Close")

    def _open(self, message: pb.Open) -> None:
        if self._handle is not None:
            raise InvalidArgument("a stream can only be opened once; use a new stream for another session")
        self._check_cluster(message.cluster_id)
        if self._service.stopping:
            raise Unavailable("this server is stopping; use another one")
        caller = self._login.caller
        refusal = None if caller is None else self._service.identities.session_refusal(self._login)
        is_foreign = bool(message.session) and not self._service.knows(message.incarnation)
        has_to_know = is_foreign or (caller is not None and (message.session or refusal is not None))
        if has_to_know and not self._is_up_to_date:
            # A server that lags behind does not know new members, the owners of new sessions, nor new users with
            # certificates.
            self._held = [pb.ClientMessage(open=message).SerializeToString()]
            self._replica.when_readable(self._caught_up)
            return
        if is_foreign:
            raise SessionExpired(
                f"session {message.session:x} is of an earlier cluster with the same members; open a new one"
            )
        if message.session and self._replica.owner_of(message.session) != (caller.user if caller else None):
            raise SessionExpired(f"session {message.session:x} belongs to another user; open a new one")
        if refusal is not None:
            raise status_of(refusal)
        if message.session:
            self.session = message.session
            self._service.own(self)
        self._set_timer(self._service.leadership.patience_ms / 1000, self._open_late)
        timeout_ms = message.session_timeout_ms
        if timeout_ms and not SESSION_TIMEOUT_MS_MIN <= timeout_ms <= SESSION_TIMEOUT_MS_MAX:
            raise InvalidArgument(
                f"a session time-out of {timeout_ms} ms is not within "
                f"{SESSION_TIMEOUT_MS_MIN}..{SESSION_TIMEOUT_MS_MAX}; omit it to use the server's default"
            )
        self._handle = self._replica.attach(self, message.session, timeout_ms, caller)
        self._handle.on_slow = self._explain
        self._handle.is_clients = True

    def _check_cluster(self, cluster_id: int) -> None:
        if cluster_id not in (0, self._service.cluster_id):
            raise RefusedByCluster(
                f"the client expects cluster {cluster_id:x}, but this server belongs to cluster "
                f"{self._service.cluster_id:x}; check the client's endpoints"
            )

    def _open_late(self) -> None:
        if not self._opened and not self._service.leadership.has_leader:
            self.end(self._service.no_leader())

    def _submit(self, frame: bytes, traceparents: Sequence[str]) -> None:
        """Passes a frame on, or refuses it. Raises InvalidArgument if it is no frame."""
        message = parse(pb.Frame, frame)
        first_seq = message.first_seq
        caller = self._login.caller
        if caller is not None:
            frame += caller_field(caller)
        self._service.arrived(self)
        large = self._call.take_large()
        try:
            count = self._checked(message, len(frame))
            handle = self._handle
            if handle is None:
                raise InvalidArgument("a frame came before Open; send Open first")
            if self._draining:
                raise Unavailable("this server is stopping; send the frame to another one")
            if self._refused_seq and first_seq > self._refused_seq:
                raise ResourceExhausted(
                    f"an earlier frame was refused; send again from sequence number {self._refused_seq}"
                )
            handle.submit(frame, first_seq, count)
            busiest = self._service.busiest
            busiest.left -= count
            if busiest.left <= 0:
                busiest.take(message.commands, self._call, is_write=True)
            if large is not None:
                self._large.append((first_seq + count, large))
                large = None
            if handle.postponed:
                self._service.remind()
            if traceparents and self._slow.tracing is not None:
                self._traceparents[first_seq] = [
                    each for each in traceparents[:count] if len(each) <= TRACEPARENT_MAX
                ]
        except PaxosRsmError as error:
            if not first_seq:
                raise  # a Failure without a sequence number concerns the whole stream
            if isinstance(error, ResourceExhausted) and not self._refused_seq:
                self._service.refuse(self, len(frame))
            self._refused_seq = min(self._refused_seq or first_seq, first_seq)
            failure = failure_of(error, first_seq)
            failure.not_executed = True  # this frame was not passed on
            self._say(failure=failure)
        else:
            self._refused_seq = 0
        finally:
            if large is not None:
                large.release()

    def _checked(self, frame: pb.Frame, size_bytes: int) -> int:
        """Returns the number of commands in a frame. Raises InvalidArgument if it must not enter the log."""
        count = len(frame.commands)
        if size_bytes > self._service.frame_bytes_max:
            raise InvalidArgument(
                f"a frame of {size_bytes} bytes is larger than {self._service.frame_bytes_max}; split it"
            )
        if frame.HasField("register") or frame.HasField("expire") or frame.timeouts:
            raise InvalidArgument("a client's frame holds commands only; open sessions with Open")
        if frame.HasField("caller"):
            raise InvalidArgument("a client's frame must not name a caller; the server determines it")
        if frame.session != self.session or not frame.session:
            raise InvalidArgument(
                f"the frame is of session {frame.session}, but session {self.session} is open on this stream"
            )
        if not 1 <= frame.first_seq <= SEQ_MAX - count:
            raise InvalidArgument(f"sequence numbers must be within 1..{SEQ_MAX}, not {frame.first_seq}")
        if not count:
            raise InvalidArgument("the frame has no command")
        if frame.received_below > frame.first_seq + count:
            raise InvalidArgument(
                f"the frame acknowledges results below {frame.received_below}, which is beyond it"
            )
        return count

    # ---- reads -------------------------------------------------------------------------------------------

    def _ask(self, message: pb.Read) -> None:
        size = message.ByteSize() + (READ_BYTES if message.requests else 0)
        try:
            self._check_cluster(message.cluster_id)
            if self.queued_bytes + size > self._service.results_bytes_max:
                raise ResourceExhausted(
                    "too many reads on this stream wait for the client; read their results"
                )
        except PaxosRsmError as error:
            self._put_encoded(self._failed_read(message.id, error))
            return
        if not message.requests:
            # A ping must not wait behind a large response.
            answer = cast(bytes, next(self._answer(message)))
            self._queue.appendleft(_Message(answer, size))
            self._count(size)
            self.write()
            return
        self._reads_waiting += 1
        self._count(size)
        busiest = self._service.busiest
        busiest.left -= len(message.requests)
        if busiest.left <= 0:
            busiest.take(message.requests, self._call, is_write=False)
        read = _Read(message, self._answer(message), size, self._loop.time())
        if message.serializable and not message.wait_ms and self._replica.has_caught_up:
            self._replica.after_turn(partial(self._readable, read, 0))
        else:
            self._replica.when_readable(partial(self._readable, read))

    def _readable(self, read: _Read, applied_slot: int | None) -> None:
        if self.finished.done():
            return
        self._reads_waiting -= 1
        read.ready_at = self._loop.time()
        self._account(-read.size_bytes)
        if applied_slot is None:
            error = Unavailable("there is no leader to confirm a read; retry, or use another server")
            self._put_encoded(self._failed_read(read.message.id, error))
        else:
            self._put(read)

    def _wait(self, read: _Read) -> None:
        """Executes a Read again after the next change, or answers it when its time is over."""
        wake = self._asleep[id(read)] = partial(self._ask_again, read)
        if self._needs_time:
            self._needs_time = False
            self._service.waiting.time.renew(partial(wake, True, has_time=True))
            return
        left_s = read.came_at + min(read.message.wait_ms, WAIT_MS_MAX) / 1000 - self._loop.time()
        self._service.waiting.add(max(left_s, 0), wake, read.message.requests[0])

    def _ask_again(self, read: _Read, may_wait: bool, *, has_time: bool = False) -> None:
        if self.finished.done():
            return
        del self._asleep[id(read)]
        read.steps = self._answer(read.message, may_wait, has_time=has_time)
        self._queue.append(read)
        self.write()

    def _answer(
        self, message: pb.Read, may_wait: bool = True, *, has_time: bool = False
    ) -> Iterator[Encoded | _Pause]:
        """Executes a Read and yields its ServerMessage. Pauses may come before that.

        Yields empty bytes if a query has read an old time, unless ``has_time``. With ``may_wait``, does so also if the
        only query of a Read that waits has an empty result.
        """
        replica = self._replica
        applied_slot, leader_age_ms, begin_query = (
            replica.applied_slot,
            replica.leader_age_ms,
            replica.begin_query,
        )
        identities, was_old = self._service.identities, self._service.waiting.time.was_old
        recent = self._service.recent
        results: list[Any] = []
        is_large = needs_time = False
        size_bytes = paused_at_bytes = 0
        try:
            for number, request in enumerate(message.requests):
                is_expensive = size_bytes - paused_at_bytes > LARGE_BYTES and request not in recent
                if is_expensive or (number and not number % QUERIES_PER_SLICE):
                    paused_at_bytes = size_bytes
                    yield _Pause.NEXT_TURN
                result: Any = None
                while result is None:
                    if identities.is_on:
                        if identities.has_ended(self._login):
                            # The client repeats the query on a new stream, for which it has to log in again.
                            raise Unavailable(
                                "the user of this stream has got another password or was deleted"
                            )
                        if result := identities.query_refusal(self._login.caller, request):
                            break
                    if request in recent and recent[request][0] == self._replica.applied_slot:
                        _, result, is_old = recent[request]
                    else:
                        result, is_old = begin_query(request), was_old()
                    needs_time |= is_old
                    if type(result) is not bytes and isinstance(result, Iterator):
                        is_large, result = True, self._collected(request, result)
                        result = yield from result
                        continue
                    result_bytes = len(result) if type(result) is bytes else 0
                    size_bytes += result_bytes
                    if result_bytes > LARGE_BYTES:
                        self._service.keep(request, result, is_old)
                    break
                results.append(result)
            self._needs_time = needs_time and not (has_time or message.serializable)
            waits = may_wait and message.wait_ms > 0 and len(results) == 1
            if self._needs_time or (waits and not results[0]):
                yield b""
                return
            if size_bytes > LARGE_BYTES:
                is_large = True
                yield from self._room_for(size_bytes)
            answer = pb.ReadResults(
                id=message.id,
                applied_slot=applied_slot,
                leader_age_ms=min(leader_age_ms, 2**32 - 1),
                cluster_id=self._service.cluster_id,
            )
            if not is_large:
                answer.results.extend(results)
            encoded = answer.SerializeToString()
        except PaxosRsmError as error:
            yield self._failed_read(message.id, error)
        except Exception as error:
            # Queries change nothing, so an error in one fails only its caller.
            log.warning("the state machine raised an exception in a query", exc_info=error)
            told = PaxosRsmError(
                f"the state machine raised an exception in a query: {type(error).__name__}: {error}"
            )
            yield self._failed_read(message.id, told)
        else:
            yield _in_parts(encoded, results) if is_large else length_delimited(READ_RESULTS_FIELD, encoded)

    def _room_for(self, size_bytes: int) -> Iterator[_Pause]:
        self._has_room = True
        while not self._call.has_room(size_bytes, self.write):
            yield _Pause.UNTIL_READY

    def _collected(
        self, request: bytes, parts: Iterator[bytes]
    ) -> Generator[_Pause, None, list[bytes] | None]:
        """Returns the encoded parts of a large result. None: the query must be repeated (``large_answers.py``)."""
        outcomes: list[list[bytes] | Exception | None] = []

        def resume(outcome: list[bytes] | Exception | None = None) -> None:
            outcomes.append(outcome)
            self.write()

        # A Read that has room must not wait for another reader, which may be waiting for that room.
        reading = None if self._has_room else Reading(request, self._replica.applied_slot, resume)
        self._service.large.encode(parts, Recipient(self._call, resume, resume), reading)
        del parts  # if another reader's parts are used, these must not keep a view of the store
        while not outcomes:
            yield _Pause.UNTIL_READY
        self._has_room |= outcomes[0] is not None
        if isinstance(outcomes[0], Exception):
            raise outcomes[0]
        return outcomes[0]

    def _failed_read(self, read_id: int, error: PaxosRsmError) -> bytes:
        cluster_id = self._service.cluster_id
        answer = pb.ReadResults(id=read_id, failure=failure_of(error), cluster_id=cluster_id)
        return length_delimited(READ_RESULTS_FIELD, answer.SerializeToString())

    # ---- SessionSink -------------------------------------------------------------------------------------

    def opened(self, session: int, next_seq: int) -> None:
        self.session = session
        self._opened = True
        self._service.own(self)
        self.say_opened(next_seq)

    def say_opened(self, next_seq: int = 0) -> None:
        if not next_seq:
            if self._handle is None:
                return
            next_seq = self._handle.last_seq + 1
        opened = pb.Opened(
            session=self.session,
            next_seq=next_seq,
            cluster_id=self._service.cluster_id,
            member_id=self._service.member_id,
            # The server may add the caller to each frame.
            frame_bytes_max=self._service.frame_bytes_max - (CALLER_BYTES_MAX if self._login.caller else 0),
            incarnation=self._service.incarnation if self._service.knows(self._service.incarnation) else 0,
        )
        self._say(opened=opened)

    def results(self, first_seq: int, results: Sequence[Any]) -> None:
        if self._is_ending:
            return  # they may belong to another user, if access control was enabled in this turn
        while self._large and self._large[0][0] <= first_seq + len(results):
            self._large.popleft()[1].release()
        # None: the client has acknowledged the result, so an empty one keeps its place.
        encoded = self._replica.encode_results([b"" if each is None else each for each in results])
        size = sum(map(len, encoded)) + 4 * len(encoded)
        last = self._queue[-1] if self._queue else None
        if (
            isinstance(last, _Results)
            and last.first_seq + len(last.results) == first_seq
            and last.size_bytes + size <= MESSAGE_BYTES_MAX
        ):
            last.results += encoded
            last.size_bytes += size
            self._count(size)
        else:
            self._put(_Results(first_seq, encoded, size))

    def _explain(self, frame: Pending) -> None:
        self._slow.frame(self._call.peer(), frame, self._traceparents.pop(frame.first_seq, ()))

    def failed(self, error: PaxosRsmError) -> None:
        self.end(error)

    # ---- sending -----------------------------------------------------------------------------------------

    def _say(self, **message: Any) -> None:
        self._put_encoded(pb.ServerMessage(**message).SerializeToString())

    def _put_encoded(self, data: bytes) -> None:
        self._put(_Message(data, len(data)))

    def _put(self, item: _Results | _Message | _Read) -> None:
        self._queue.append(item)
        self._count(item.size_bytes)
        if self.waits:
            self._write_soon()
        else:
            self.write()

    def _count(self, size_bytes: int) -> None:
        self._account(size_bytes)
        backlog = self._call.backlog
        is_overdrawn = backlog is not None and backlog.ledger.is_overdrawn and self.queued_bytes > SMALL_BYTES
        if is_overdrawn or self.queued_bytes > self._service.results_bytes_max:
            self._end_slow()

    def _account(self, size_bytes: int) -> None:
        self.queued_bytes += size_bytes
        if self.queued_bytes > BACKLOG_FREE_BYTES or self._call.backlog is not None:
            self._call.count_backlog(self.queued_bytes)

    def _end_slow(self) -> None:
        self.end(
            ResourceExhausted(
                f"{self.queued_bytes} bytes are waiting for a client that does not read them; open the session again "
                "and read its results"
            )
        )

    def _write_soon(self) -> None:
        if not self._write_is_due:
            self._write_is_due = True
            self._loop.call_soon(self._write_due)

    def _write_due(self) -> None:
        self._write_is_due = False
        self.write()

    def write(self) -> None:
        """Sends queued data while the client reads."""
        if self._is_writing or self._write_is_due or self.finished.done():
            return
        self._is_writing = True
        queue, call = self._queue, self._call
        while not call.has_unsent:
            self._account(-self._leaving_bytes)
            self._leaving_bytes = 0
            if not queue:
                self._all_written()
                break
            item = queue[0]
            data: Any
            if isinstance(item, _Read):
                item.begun_at = item.begun_at or self._loop.time()
                data = next(item.steps)
                if type(data) is _Pause:
                    if data is _Pause.NEXT_TURN:
                        self._write_soon()
                    break
                if not data:
                    queue.popleft()
                    self._leave_room()
                    self._wait(item)
                    continue
                if not item.message.wait_ms:
                    self._slow.read(call.peer(), item.message, item.came_at, item.ready_at, item.begun_at)
            else:
                data = _encoded(item) if isinstance(item, _Results) else item.encoded
            queue.popleft()
            self._leaving_bytes = item.size_bytes
            if isinstance(data, list):
                call.send_in_parts(data)
            else:
                call.send(data)
            if self._has_room and type(item) is _Read:
                self._leave_room()
        self._is_writing = False

    def _leave_room(self) -> None:
        self._has_room = False
        self._call.use_room()

    def _all_written(self) -> None:
        if self._closing:
            self._finish()
        elif self._draining and not self.waits:
            stopping = self._service.stopping
            self.end(Unavailable("this server is stopping; use another one") if stopping else None)


def _encoded(item: _Results) -> bytes:
    results = pb.Results(first_seq=item.first_seq, results=item.results)
    return length_delimited(RESULTS_FIELD, results.SerializeToString())


def _in_parts(answer: bytes, results: Iterable[Encoded]) -> list[bytes]:
    """Encodes a ServerMessage with an answer and its results as parts, without copying them."""
    parts = [answer]
    for result in results:
        pieces = result if isinstance(result, list) else [result]
        parts += (length_prefix(RESULT_OF_READ_FIELD, sum(map(len, pieces))), *pieces)
    return [length_prefix(READ_RESULTS_FIELD, sum(map(len, parts))), *parts]
