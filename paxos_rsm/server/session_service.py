"""The Session service: pipelined commands and reads for any state machine, on one stream per client.

A stream needs no task. Each step is a callback of the one before::

    client --> message --> handle.submit(frame)              into the log, as bytes
                   |
                   +-----> replica.when_readable --done--+   one read index for each Read message
                                                         v
    client <-- send <------------------------------ [ queue ] <--- sink.results(...)   after this server has applied it

Results that accumulate while the client does not read share a message. Reads are in ``session_reads.py``.

**Limits.** Data that waits for its client to read is counted in bytes. A stream above the limit ends with
RESOURCE_EXHAUSTED. The server's account (wire/account.py) may end it earlier. Its session lives on: the client
reconnects and repeats its requests, which are executed once.

**Order.** A refused frame leaves a gap that only the client can fill. So all later frames are refused, too, until the
client has sent everything again from there.

**Large frames** may wait for others in :class:`Attachment`. Meanwhile the server repeats ``Opened`` to their clients.
Otherwise they would try another server and send everything again there. Clients whose frames were refused get
``Opened`` when there is room, in order of arrival.

**Access control.** The server adds the user to each frame, and checks each query right before it is executed. Only a
user can register a session, and no other user can open it again. Its stream ends when the user gets another password or
is deleted.

**Failover.** After three election time-outs without a leader, or when it stops, a server ends the streams that wait for
something with UNAVAILABLE. Their sessions continue at another server.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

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
from paxos_rsm.ground.varint import length_delimited
from paxos_rsm.machines.kv.access import OLD_REVISION
from paxos_rsm.replica.local_sessions import Attachment, Pending
from paxos_rsm.server.busiest import Busiest
from paxos_rsm.server.identity import Claim, Login, claim_of, status_of
from paxos_rsm.server.leadership import Leadership
from paxos_rsm.server.queries import Queries
from paxos_rsm.server.rpc import Methods, StatusError, by_path, failure_of, parse, status_of_error
from paxos_rsm.server.session_reads import NO_STEPS, Pause, SessionRead, SessionReads
from paxos_rsm.server.slow_requests import SlowRequests
from paxos_rsm.wire.account import BACKLOG_FREE_BYTES, Holding
from paxos_rsm.wire.codes import StatusCode
from paxos_rsm.wire.limits import SMALL_BYTES
from paxos_rsm.wire.server_call import Method, ServerCall

SERVICE = "paxos_rsm.v1.Session"

MESSAGE_BYTES_MAX = 1024 * 1024
"""Maximum size of a message with several results. A single result may be larger."""
READ_BYTES = 1024
"""Counted size of a Read in addition to its message. A small one takes a hundred times its size in memory."""
SEQ_MAX = 2**63 - 1
TRACEPARENT_MAX = 55
"""Length of a ``traceparent`` of W3C."""
SESSION_TIMEOUT_MS_MIN = 1_000
SESSION_TIMEOUT_MS_MAX = 86_400_000
WAITING_S = 0.3
"""Seconds between two messages to a client whose frames wait. It leaves a server after a second of silence."""
GOODBYE_S = 0.2
"""Seconds that an ending stream waits for its client to read the reason."""

RESULTS_FIELD = 2
"""Field of ServerMessage, which is assembled from encoded parts."""

NO_LOGIN = Login(None)


@mutable
class _Results:
    first_seq: int
    results: list[bytes]
    size_bytes: int


@mutable
class _Message:
    encoded: bytes
    size_bytes: int


class SessionService:
    """Accepts session streams, and knows the stream of each session."""

    def __init__(
        self, queries: Queries, config: ServerConfig, incarnation: int, slow: SlowRequests, busiest: Busiest
    ) -> None:
        replica = self.replica = queries.replica
        self.identities = queries.identities
        self.reads = SessionReads(queries, slow, config.cluster_id, {})
        self.busiest = busiest
        self.slow = slow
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
    """The stream of one client. Implements SessionSink and ReadSink."""

    def __init__(self, service: SessionService, call: ServerCall) -> None:
        self._loop = asyncio.get_running_loop()
        self.session = 0
        self.finished: asyncio.Future[None] = self._loop.create_future()
        self._large: deque[tuple[int, Holding]] = deque()
        """Large frames that were submitted, and the numbers after their commands."""
        self._service = service
        self._replica = service.replica
        self.call = call
        self._held: list[bytes] | None = None
        """Messages that wait until this server's state is new enough to check the client's token or session."""
        self._is_up_to_date = False
        """Whether this server's state is new enough to check who may open which session."""
        self._claim: Claim | None = None
        self.login = NO_LOGIN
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
        self._reads: dict[SessionRead, None] = {}
        """Reads that wait for their read index or are postponed, and so are not in the queue."""
        self._queue: deque[_Results | _Message | SessionRead] = deque()
        self._is_writing = False
        self._write_is_due = False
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
        # The status of the call may wait for the client, so memory is released first.
        for item in (*self._queue, *self._reads):
            if isinstance(item, SessionRead):
                item.cancel()
        self._queue.clear()
        self._reads.clear()
        self._account(-self.queued_bytes)
        self._service.forget(self)
        if self._error is None:
            self.call.finish()
        else:
            self.call.fail(*status_of_error(self._error))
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
            self._slow.frame(self.call.peer(), handle.pending[0], code=StatusCode.CANCELLED)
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
        arriving = self.call.incoming
        return self._handle is not None and (
            self._handle.postponed > 0 or (arriving is not None and arriving.place is not None)
        )

    @property
    def waits(self) -> bool:
        """Whether the client waits for something that needs a leader."""
        handle = self._handle
        has_asked = handle is not None and (not self._opened or bool(handle.pending))
        return has_asked or bool(self._reads)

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
        self._claim = claim_of(self.call)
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
        if self.call.is_over:
            self._finish()
        else:
            self.drain()

    def _identify(self) -> Login:
        identities = self._service.identities
        if self._claim is None:
            self._claim = claim_of(self.call)
        caller, password_hash = identities.login_of(self._claim)
        if caller != identities.renewed(caller):
            raise status_of(OLD_REVISION)  # a signed token that is only valid for administration
        return NO_LOGIN if caller is None else Login(caller._replace(is_relayed=False), password_hash)

    def check_login(self) -> None:
        """Ends the stream if its user may not have its session any more. Access control must be enabled."""
        if self._handle is None:
            return
        if self.login.caller is None:
            self.end(SessionExpired("access control was enabled; open a new session"))
        elif (error := self._service.identities.session_refusal(self.login)) is not None:
            self.end(status_of(error))

    def _take(self, message: pb.ClientMessage) -> None:
        self.login = self._identify() if self._service.identities.is_on else NO_LOGIN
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
        caller = self.login.caller
        refusal = None if caller is None else self._service.identities.session_refusal(self.login)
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
        caller = self.login.caller
        if caller is not None:
            frame += caller_field(caller)
        self._service.arrived(self)
        large = self.call.take_large()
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
                busiest.take(message.commands, self.call, is_write=True)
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
            self._put_encoded(self._service.reads.failure(message.id, error))
            return
        if not message.requests:
            self.answer_ping(message.id)
            return
        self._count(size)
        busiest = self._service.busiest
        busiest.left -= len(message.requests)
        if busiest.left <= 0:
            busiest.take(message.requests, self.call, is_write=False)
        read = SessionRead(self._service.reads, self, message, size)
        self._reads[read] = None
        read.begin()

    def answer_ping(self, read_id: int) -> None:
        """Answers before all other queued messages, because a ping must not wait behind a large response."""
        answer = pb.ServerMessage(read_results=self._service.reads.head(read_id)).SerializeToString()
        self._queue.appendleft(_Message(answer, len(answer)))
        self._count(len(answer))
        self.write()

    def enqueue(self, read: SessionRead) -> None:
        del self._reads[read]
        self._queue.append(read)
        if self.waits:
            self._write_soon()
        else:
            self.write()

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
            frame_bytes_max=self._service.frame_bytes_max - (CALLER_BYTES_MAX if self.login.caller else 0),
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
        self._slow.frame(self.call.peer(), frame, self._traceparents.pop(frame.first_seq, ()))

    def failed(self, error: PaxosRsmError) -> None:
        self.end(error)

    # ---- sending -----------------------------------------------------------------------------------------

    def _say(self, **message: Any) -> None:
        self._put_encoded(pb.ServerMessage(**message).SerializeToString())

    def _put_encoded(self, data: bytes) -> None:
        self._put(_Message(data, len(data)))

    def _put(self, item: _Results | _Message) -> None:
        self._queue.append(item)
        self._count(item.size_bytes)
        if self.waits:
            self._write_soon()
        else:
            self.write()

    def _count(self, size_bytes: int) -> None:
        self._account(size_bytes)
        backlog = self.call.backlog
        is_overdrawn = backlog is not None and backlog.ledger.is_overdrawn and self.queued_bytes > SMALL_BYTES
        if is_overdrawn or self.queued_bytes > self._service.results_bytes_max:
            self._end_slow()

    def _account(self, size_bytes: int) -> None:
        self.queued_bytes += size_bytes
        if self.queued_bytes > BACKLOG_FREE_BYTES or self.call.backlog is not None:
            self.call.count_backlog(self.queued_bytes)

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
        queue, call = self._queue, self.call
        while not call.has_unsent:
            if self._leaving_bytes:
                self._account(-self._leaving_bytes)
                self._leaving_bytes = 0
            if not queue:
                if self._closing or self._draining:
                    self._all_written()
                break
            item = queue[0]
            if isinstance(item, SessionRead):
                if not self._continue(item):
                    break
            else:
                self._leaving_bytes = queue.popleft().size_bytes
                call.send(_encoded(item) if isinstance(item, _Results) else item.encoded)
        self._is_writing = False

    def _continue(self, read: SessionRead) -> bool:
        """Takes the next step of the Read at the head of the queue. Returns whether it has left the queue."""
        step = next(read.steps)
        if step is Pause.NEXT_TURN:
            self._write_soon()
            return False
        if step is Pause.UNTIL_READY:
            return False
        self._queue.popleft()
        read.steps = NO_STEPS
        if step is Pause.POSTPONED:
            self._reads[read] = None
        else:
            self._leaving_bytes = read.size_bytes
            if isinstance(step, list):
                self.call.send_in_parts(step)
            else:
                self.call.send(step)
        if read.has_room:
            read.has_room = False
            self.call.use_room()
        return True

    def _all_written(self) -> None:
        if self._closing:
            self._finish()
        elif not self.waits:
            stopping = self._service.stopping
            self.end(Unavailable("this server is stopping; use another one") if stopping else None)


def _encoded(item: _Results) -> bytes:
    results = pb.Results(first_seq=item.first_seq, results=item.results)
    return length_delimited(RESULTS_FIELD, results.SerializeToString())
