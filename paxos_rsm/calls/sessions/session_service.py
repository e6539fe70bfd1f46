"""The Session service: pipelined commands and reads for any state machine, on one stream per client.

A stream needs no task. Each step is a callback of the one before::

    client --> message --> handle.submit(frame)              into the log, encoded again
                   |
                   +-----> replica.when_readable --done--+   one read index for each Read message
                                                         v
    client <-- send <------------------------------ [ queue ] <--- sink.results(...)   after this server has applied it

:class:`SessionCall` connects the parts of a stream, each of which owns its state::

    session_access   the user, and which session that user may open
    session_frames   the attached session, and its frames until their results
    session_reads    one Read until its answer
    session_outbox   the queue for the client

**Back-pressure.** A message over the limit stays unread, and so do all behind it. HTTP/2's flow control then stops the
client on this stream only. ``session_outbox.py`` limits Reads, and ``frame_line.py`` limits frames.

**Keepalives.** The server cannot answer pings that it does not read. So it regularly sends a ping's answer, and
``Opened`` if it has executed commands meanwhile. Otherwise the client would send everything again to another server.
Clients whose large frames wait in their :class:`Attachment` get ``Opened``, too. So do clients whose frames are late,
unless another server may be quicker. An attached session does not expire.

**Failover.** After three election timeouts without a leader, or when it stops, a server ends the streams that wait for
something with UNAVAILABLE. Their sessions continue at another server.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

from paxos_rsm.calls.leadership import Leadership
from paxos_rsm.calls.methods import Methods, failure_of, parse, status_of_error
from paxos_rsm.calls.observers import LatencyObserver, RequestSampler
from paxos_rsm.calls.reads.queries import Queries
from paxos_rsm.calls.sessions.frame_line import FrameLine
from paxos_rsm.calls.sessions.session_access import SessionAccess
from paxos_rsm.calls.sessions.session_frames import FrameIntake, SessionFrames
from paxos_rsm.calls.sessions.session_outbox import SessionOutbox
from paxos_rsm.calls.sessions.session_reads import SessionRead, SessionReads
from paxos_rsm.config.definitions import ServerConfig
from paxos_rsm.errors import (
    InvalidArgument,
    PaxosRsmError,
    RefusedByCluster,
    ResourceExhausted,
    Unavailable,
)
from paxos_rsm.machines.base import Caller
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.net.handlers import by_path
from paxos_rsm.net.services import service_of
from paxos_rsm.slot_log.codec.frames import CALLER_BYTES_MAX
from paxos_rsm.v1 import session_pb2 as pb

SERVICE: str = service_of("Session").full_name

READ_BYTES = 1024
"""Counted size of a Read in addition to its message. A small one takes a hundred times its size in memory."""
PING_ID = 0
"""Id of the answer to a ping that the server sends unasked. The client library uses it for its pings."""
SESSION_TIMEOUT_MS_MIN = 1_000
SESSION_TIMEOUT_MS_MAX = 86_400_000
WAITING_S = 0.3
"""Seconds between two messages to a client whose messages wait. It leaves a server after a second of silence."""
LATE_S = 1.0
"""Seconds without a result after which a frame is late."""
GOODBYE_S = 0.2
"""Seconds that an ending stream waits for its client to read the reason."""


class SessionService:
    """Accepts session streams, and knows the stream of each session."""

    def __init__(
        self,
        queries: Queries,
        config: ServerConfig,
        incarnation: int,
        slow: LatencyObserver,
        busiest: RequestSampler,
        name_sender: Callable[[bytes, str], bytes] | None = None,
    ) -> None:
        replica = self.replica = queries.replica
        self.identities = queries.identities
        self.reads = SessionReads(queries, slow, config.cluster_id, {})
        self.busiest = busiest
        self.cluster_id = config.cluster_id
        self._ancestors = config.ancestors
        self.member_id = config.member_id
        self.incarnation = incarnation
        self.has_store = queries.has_store
        self.frame_bytes_max = config.tuning.frame_bytes_max
        self.results_bytes_max = config.tuning.results_bytes_max
        """Maximum size of data that waits for the client of a stream."""
        self.leadership = Leadership(replica, config.tuning, self._end_waiting_streams)
        self.streams: dict[SessionCall, None] = {}  # ordered, so that a seed reproduces a simulation
        self.stopping = False
        self._by_session: dict[int, SessionCall] = {}
        self._keepalive_timer: asyncio.TimerHandle | None = None
        self._executed = self._applied_slot = 0
        self.frames = replica.frames
        self._line = FrameLine(replica, config.tuning.pending_bytes_max)
        self.intake = FrameIntake(
            replica,
            self._line,
            self.frame_bytes_max,
            slow,
            busiest,
            self.schedule_keepalives,
            queries.counts,
            name_sender,
        )
        self.identities.watch(self._rights_changed)
        replica.watch_install(self._end_streams_if_blocked)
        replica.watch_repair(self._end_streams_if_blocked)

    def knows(self, incarnation: int) -> bool:
        """Whether an incarnation is or was a member of this cluster.

        Accepts 0. A client has no other value if it opened its session at a server that was still joining.
        """
        configuration = self.replica.status().configuration
        known = () if configuration is None else (*configuration.everybody, *configuration.removed)
        return not incarnation or incarnation in known

    def check_cluster(self, cluster_id: int) -> None:
        if cluster_id not in (0, self.cluster_id):
            raise RefusedByCluster(
                f"the client expects cluster {cluster_id:x}, but this server belongs to cluster "
                f"{self.cluster_id:x}; check the client's endpoints"
            )

    def open_answer(self, session: int, next_seq: int, caller: Caller | None) -> pb.Opened:
        return pb.Opened(
            session=session,
            next_seq=next_seq,
            cluster_id=self.cluster_id,
            member_id=self.member_id,
            # The server may add the caller to each frame.
            frame_bytes_max=self.frame_bytes_max - (CALLER_BYTES_MAX if caller else 0),
            incarnation=self.incarnation if self.knows(self.incarnation) else 0,
            no_store=not self.has_store,
            is_service=self.replica.state.interfaces.pausing is not None,
        )

    def ping_answer(self, read_id: int) -> pb.ReadResults:
        """Returns the answer to a ping. Its ancestors and incarnations tell clients if the cluster was replaced."""
        answer = self.reads.head(read_id)
        answer.ancestors.extend(self._ancestors)
        configuration = self.replica.status().configuration
        if configuration is not None:
            answer.incarnations.extend(sorted(configuration.everybody.union(configuration.removed)))
        return answer

    def methods(self) -> Methods:
        return by_path([SERVICE], {"Stream": self._begin})

    async def drain(self, grace_s: float) -> None:
        """Refuses new commands, waits up to ``grace_s`` for those in progress, then ends all streams."""
        self.stopping = True
        streams = list(self.streams)
        for stream in streams:
            stream.drain()
        self._line.close()
        if streams:
            await asyncio.wait([stream.finished for stream in streams], timeout=grace_s)
        for stream in streams:
            stream.end(Unavailable("this server is stopping; continue the session at another one"))
        if streams:
            await asyncio.wait([stream.finished for stream in streams], timeout=1.0)

    def _begin(self, call: ServerCall) -> None:
        stream = SessionCall(self, call)
        self.streams[stream] = None
        call.on_message, call.on_end = stream.received, stream.all_received
        call.on_drained, call.on_waiting = stream.outbox.write, self.schedule_keepalives
        if self.replica.is_blocked:
            stream.end(Unavailable(self.replica.refusal))

    def _end_streams_if_blocked(self, _begins: bool) -> None:
        """Sends the clients to other members, where their sessions continue."""
        if self.replica.is_blocked:
            for stream in self.streams:
                stream.end(Unavailable(self.replica.refusal))

    def schedule_keepalives(self) -> None:
        """Starts to send keepalives to the clients whose messages wait, for as long as any do."""
        if self._keepalive_timer is None:
            self._executed, self._applied_slot = self.frames.executed, self.replica.state.applied_slot
            self._keepalive_timer = asyncio.get_running_loop().call_later(WAITING_S, self._send_keepalives)

    def _send_keepalives(self) -> None:
        self._keepalive_timer = None
        has_progressed = self.frames.executed > self._executed
        wait_s_max = self.replica.frame_wait_s_max(self._applied_slot)
        for stream in list(self.streams):
            waited_s, is_held_back = stream.waited_s, stream.has_waiting_messages
            if is_held_back or waited_s > LATE_S:
                stream.send_keepalive(waited_s < wait_s_max or (is_held_back and has_progressed))
                self.schedule_keepalives()
        if self.frames.pending_bytes:
            self.schedule_keepalives()

    def forget(self, stream: "SessionCall") -> None:
        self.streams.pop(stream, None)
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

    def _end_waiting_streams(self) -> None:
        """Ends the streams that need a leader, so that their clients try another server."""
        for stream in self.streams:
            if stream.waits:
                stream.end(self.no_leader())

    def no_leader(self) -> Unavailable:
        return Unavailable(
            f"no leader for {self.leadership.leader_wait_ms} ms: this server may be cut off from the majority; try "
            "another one, the session continues there"
        )


class SessionCall:
    """The stream of one client. Opens and ends it, and passes messages between its parts. Implements SessionSink."""

    def __init__(self, service: SessionService, call: ServerCall) -> None:
        self._loop = asyncio.get_running_loop()
        self._service = service
        self._replica = service.replica
        self.call = call
        self._access = SessionAccess(service.identities, service.replica)
        self._frames = SessionFrames(service.intake, call, self._resume_reading)
        self.outbox = SessionOutbox(call, service.results_bytes_max, self._frames.waits_for_log, self.end)
        self.session = 0
        self.finished: asyncio.Future[None] = self._loop.create_future()
        self._ends_session = False
        self._timer: asyncio.TimerHandle | None = None
        """Timeout for opening the session, and later for the client to read why its stream ends."""
        self._is_ending = False
        self._error: PaxosRsmError | StatusError | None = None
        """Why the stream ends; None for an orderly end."""
        self._closing = False  # whether nothing more is queued

    # ---- end of the stream -------------------------------------------------------------------------------

    def end(self, error: PaxosRsmError | StatusError | None) -> None:
        """Ends the stream soon, with the first reason that was passed. Not at once: a turn may be in progress."""
        if not self._is_ending:
            self._is_ending, self._error = True, error
            self._loop.call_soon(self._end)

    def _end(self) -> None:
        """Detaches the session, and gives a client that still reads GOODBYE_S to receive the queue and the error."""
        error = self._error
        self.detach()
        if error is None or self.outbox.exceeds_budget or self.finished.done():
            self._finish()
            return
        if not isinstance(error, ResourceExhausted):  # the client would leave before the remaining results
            self.outbox.put_message(failure=failure_of(error))
        self._closing = True
        self._set_timer(GOODBYE_S, self._finish)
        self.outbox.flush(self._all_written)

    def _finish(self) -> None:
        """Releases everything that the stream holds, and ends the gRPC call with the final status."""
        if self.finished.done():
            return
        self.finished.set_result(None)
        self._is_ending = True
        self._cancel_timer()
        self.detach()
        # The status of the call may wait for the client, so memory is released first.
        self.outbox.close()
        self._frames.close()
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
        self._frames.detach(ends_session=self._ends_session)

    def drain(self) -> None:
        self.outbox.flush(self._all_written)

    def _all_written(self) -> None:
        """Ends a closing or draining stream whose queue is empty, unless requests are still open."""
        if self._closing:
            self._finish()
        elif not (self.waits or self.call.has_unread):
            stopping = self._service.stopping
            self.end(Unavailable("this server is stopping; use another one") if stopping else None)

    # ---- what the client waits for -----------------------------------------------------------------------

    @property
    def waited_s(self) -> float:
        """Seconds for which the oldest frame has waited for its results."""
        return self._frames.waited_s

    @property
    def _is_stalled(self) -> bool:
        """Whether back-pressure keeps a frame or a Read unread."""
        return self._frames.is_in_line or self.outbox.has_stalled_read

    @property
    def has_waiting_messages(self) -> bool:
        """Whether back-pressure holds up messages: here, at the client, or on the way to the log."""
        arriving = self.call.incoming
        waits_for_memory = arriving is not None and arriving.waiter is not None
        return self._is_stalled or self._frames.has_postponed or waits_for_memory

    def send_keepalive(self, has_progressed: bool) -> None:
        """Tells the client that the server is alive, and whether it makes progress."""
        if self.call.has_unsent:
            return
        if has_progressed and (next_seq := self._frames.next_seq) is not None:
            self._put_opened(next_seq)
        if self._is_stalled or self._replica.delays_writes:
            self._answer_ping(PING_ID)

    @property
    def waits(self) -> bool:
        """Whether the client waits for something that needs a leader."""
        return self._frames.waits_for_log() or self.outbox.has_waiting_reads

    # ---- from the client ---------------------------------------------------------------------------------

    def received(self, data: bytes) -> None:
        """Authenticates and handles a message of the client. An error ends the stream."""
        if self._is_ending or self._ends_session:
            return
        try:
            if not self._access.identify(self.call):
                self.call.put_back(data, waits_for_server=True)
                self._replica.when_readable(self._token_awaited)
                return
            self._dispatch(data)
        except (PaxosRsmError, StatusError) as error:
            self.end(error)
        except Exception as error:
            self.end(StatusError(*status_of_error(error)))

    def _resume_reading(self) -> None:
        """Continues with the message that was put back."""
        if not self.finished.done():
            self.call.resume(self.received)

    def _token_awaited(self, applied_slot: int | None) -> None:
        """Without a read index, a valid token may still be unknown here. Then the client must try another server."""
        if applied_slot is None:
            self.end(self._service.no_leader())
        else:
            self._resume_reading()

    def _caught_up(self, applied_slot: int | None) -> None:
        """Handles the postponed Open once the state is up to date, or ends the stream if there is no leader."""
        if applied_slot is None:
            self.end(self._service.no_leader())
        else:
            self._access.mark_up_to_date()
            self._resume_reading()

    def all_received(self) -> None:
        if self.call.is_over:
            self._finish()
        else:
            self.call.on_end = self.all_received  # the client may still leave before it has read everything
            self.drain()

    def check_login(self) -> None:
        """Ends the stream if its user may not have its session any more. Access control must be enabled."""
        if self._frames.is_attached and (refusal := self._access.refusal()) is not None:
            self.end(refusal)

    def _dispatch(self, data: bytes) -> None:
        message = parse(pb.ClientMessage, data)
        match message.WhichOneof("message"):
            case "submit":
                failure = self._frames.submit(message.submit, data, self.session, self._access.login.caller)
                if failure is not None:
                    self.outbox.put_message(failure=failure)
            case "read":
                self._begin_read(message.read, data)
            case "open":
                self._open(message.open, data)
            case "close":
                self._ends_session = True
                self.drain()
            case _:
                raise InvalidArgument("a message on the stream is neither Open, Submit, Read nor Close")

    def _open(self, message: pb.Open, data: bytes) -> None:
        """Opens a new session or resumes one, after checking the cluster, the owner and the timeout."""
        if self._frames.is_attached:
            raise InvalidArgument("a stream can only be opened once; use a new stream for another session")
        self._service.check_cluster(message.cluster_id)
        if self._service.stopping:
            raise Unavailable("this server is stopping; use another one")
        # Session 0 asks for a new one.
        is_foreign = bool(message.session) and not self._service.knows(message.incarnation)
        if not self._access.check_open(message.session, is_foreign=is_foreign):
            self.call.put_back(data, waits_for_server=True)
            self._replica.when_readable(self._caught_up)
            return
        if message.session:
            self.session = message.session
            self._service.own(self)
        self._set_timer(self._service.leadership.leader_wait_ms / 1000, self._open_timed_out)
        timeout_ms = message.session_timeout_ms
        if timeout_ms and not SESSION_TIMEOUT_MS_MIN <= timeout_ms <= SESSION_TIMEOUT_MS_MAX:
            raise InvalidArgument(
                f"a session timeout of {timeout_ms} ms is not within "
                f"{SESSION_TIMEOUT_MS_MIN}..{SESSION_TIMEOUT_MS_MAX}; omit it to use the server's default"
            )
        self._frames.attach(
            self._replica.attach(self, message.session, timeout_ms, self._access.login.caller)
        )

    def _open_timed_out(self) -> None:
        if not self._frames.is_opened and not self._service.leadership.has_leader:
            self.end(self._service.no_leader())

    # ---- reads -------------------------------------------------------------------------------------------

    def _begin_read(self, message: pb.Read, data: bytes) -> None:
        """Starts a Read, or puts it back under back-pressure. A Read without queries is a ping."""
        size, bytes_max = len(data) + READ_BYTES, self._service.results_bytes_max
        try:
            self._service.check_cluster(message.cluster_id)
            if size > bytes_max:
                raise InvalidArgument(
                    f"a Read of {len(data)} bytes is too large; split it, or raise --results-bytes-max ({bytes_max})"
                )
        except PaxosRsmError as error:
            self.outbox.put_encoded(self._service.reads.failure(message.id, error))
            return
        if not message.requests:
            self._answer_ping(message.id)
            return
        if self.outbox.queued_bytes and not self.outbox.has_capacity_for_read(size):
            self.call.put_back(data, waits_for_server=False)
            self.outbox.stall_read(size, self._resume_reading)
            self._service.schedule_keepalives()
            return
        busiest = self._service.busiest
        busiest.left -= len(message.requests)
        if busiest.left <= 0:
            busiest.take(message.requests, self.call, is_write=False)
        self.outbox.begin_read(SessionRead(self._service.reads, self.outbox, self._access, message, size))

    def _answer_ping(self, read_id: int) -> None:
        """Answers before all other queued messages, because a ping must not wait behind a large response."""
        pong = self._service.ping_answer(read_id)
        if self._replica.delays_writes:
            pong.late_ms = max(1, int(1000 * self.waited_s))  # also tells a client that has sent no frame
        self.outbox.put_first(pb.ServerMessage(read_results=pong).SerializeToString())

    # ---- SessionSink -------------------------------------------------------------------------------------

    def opened(self, session: int, next_seq: int) -> None:
        self.session = session
        self._frames.mark_opened()
        self._service.own(self)
        self._put_opened(next_seq)

    def _put_opened(self, next_seq: int) -> None:
        self.outbox.put_message(
            opened=self._service.open_answer(self.session, next_seq, self._access.login.caller)
        )

    def results(self, first_seq: int, results: Sequence[Any]) -> None:
        """Queues results for the client, and releases the frames that they complete."""
        if self._is_ending:
            return  # they may belong to another user, if access control was enabled in this turn
        self._frames.count(first_seq, results)
        self._frames.release_below(first_seq + len(results))
        self.outbox.put_results(first_seq, self._replica.state.encode_lazily(results))

    def failed(self, error: PaxosRsmError) -> None:
        self.end(error)
