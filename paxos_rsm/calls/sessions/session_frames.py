"""The frames of a session stream, from their arrival until their results."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence

from paxos_rsm.calls.methods import failure_of, parse
from paxos_rsm.calls.observers import CallCounter, LatencyObserver, RequestSampler
from paxos_rsm.calls.sessions.frame_line import FrameLine
from paxos_rsm.calls.sessions.portable import portable_for
from paxos_rsm.errors import InvalidArgument, PaxosRsmError, Unavailable
from paxos_rsm.machines.base import Caller
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.memory_budget import Allocation
from paxos_rsm.net.builtin.server_call import RpcMethod, ServerCall
from paxos_rsm.net.tls.tls import common_name
from paxos_rsm.slot_log.codec.frames import caller_field
from paxos_rsm.slot_log.replica.frames.local_sessions import Attachment, Pending
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.util.structs import record
from paxos_rsm.v1 import session_pb2 as pb

SEQ_MAX = 2**63 - 1
TRACEPARENT_MAX = 55
"""Length of a ``traceparent`` of W3C."""


@record
class FrameIntake:
    """What the frames of all streams share."""

    replica: ReplicaHandle
    line: FrameLine
    frame_bytes_max: int
    slow: LatencyObserver
    busiest: RequestSampler
    on_waiting: Callable[[], None]
    """Called when a frame begins to wait, in the line or for its results."""
    counts: CallCounter | None
    name_sender: Callable[[bytes, str], bytes] | None = None
    """See ``Hosting.name_sender``."""


class SessionFrames:
    """Passes the frames of one stream to its attached session. Implements FrameSource.

    Invariant: a large frame keeps its memory reservation until it has all its results, or the session is detached.
    """

    def __init__(self, intake: FrameIntake, call: ServerCall, resume_reading: Callable[[], None]) -> None:
        self._intake = intake
        self._rewrite = portable_for(intake.replica)
        if (name_sender := intake.name_sender) is not None:
            certificate = call.certificate()
            name = common_name(certificate) if certificate else ""
            self._rewrite = lambda command: name_sender(command, name)
        self._call = call
        self._resume_reading = resume_reading
        self._handle: Attachment | None = None
        self.is_opened = False
        """Whether the replica has registered or found the session."""
        self._is_admitted = False
        """Whether the next message is a frame that has had its turn in the line."""
        self._large: deque[tuple[int, Allocation]] = deque()
        """Large frames that were submitted, and the numbers after their commands."""
        self._traceparents: dict[int, list[str]] = {}
        """Spans of the callers of a frame, by the frame's first number."""
        self._uncounted: dict[int, tuple[RpcMethod | None, float]] = {}
        """The method and the arrival time of each unanswered command of a gRPC service, by its number."""

    def attach(self, handle: Attachment) -> None:
        self._handle = handle
        handle.assign_to_client(self._report_slow)

    def mark_opened(self) -> None:
        self.is_opened = True

    def detach(self, *, ends_session: bool) -> None:
        handle, self._handle = self._handle, None
        while self._large:
            self._large.popleft()[1].release()
        if handle is not None and handle.pending:
            # All pending frames waited for the same cause, so only the first is reported.
            self._intake.slow.frame(self._call.peer(), handle.pending[0], code=StatusCode.CANCELLED)
        if handle is not None and ends_session:
            handle.end()
        elif handle is not None:
            handle.close()

    def submit(
        self, submit: pb.Submit, data: bytes, session: int, caller: Caller | None
    ) -> pb.Failure | None:
        """Submits a frame, or puts its message ``data`` back under back-pressure. Returns a Failure to refuse it.

        Raises InvalidArgument if the frame is malformed.
        """
        intake, received = self._intake, submit.frame
        is_admitted, self._is_admitted = self._is_admitted, False
        message = parse(pb.Frame, received)
        first_seq = message.first_seq
        of_caller = b"" if caller is None else caller_field(caller)
        size_bytes = len(received) + len(of_caller)
        try:
            count = _validate_frame(message, session, size_bytes, intake.frame_bytes_max)
            handle = self._handle
            if handle is None:
                raise InvalidArgument("a frame came before Open; send Open first")
            if intake.line.is_closed:
                raise Unavailable("this server is stopping; send the frame to another one")
            may_have_to_wait = intake.replica.frames.pending_bytes and not is_admitted
            if may_have_to_wait and not intake.line.has_capacity(self, size_bytes):
                self._call.put_back(data, waits_for_server=True)
                intake.line.join(self, size_bytes)
                intake.on_waiting()
                return None
            frame = self._encode_for_log(message) + of_caller
            if len(frame) > size_bytes:
                _validate_frame(message, session, len(frame), intake.frame_bytes_max)
            handle.submit(frame, first_seq, count)
        except PaxosRsmError as error:
            if not first_seq:
                raise  # a Failure without a sequence number concerns the whole stream
            failure = failure_of(error, first_seq)
            failure.not_executed = True  # this frame was not passed on
            return failure
        if intake.counts is not None:
            now = asyncio.get_running_loop().time()
            for seq, command in enumerate(message.commands[:], first_seq):
                self._uncounted[seq] = intake.counts.method_of(command), now
        intake.busiest.left -= count  # counts down to the next sampled request
        if intake.busiest.left <= 0:
            intake.busiest.take(message.commands, self._call, is_write=True)
        if (large := self._call.take_large()) is not None:
            self._large.append((first_seq + count, large))
        intake.on_waiting()
        if intake.slow.is_tracing and submit.traceparents:
            traceparents = submit.traceparents[:count]
            self._traceparents[first_seq] = [trace for trace in traceparents if len(trace) <= TRACEPARENT_MAX]
        return None

    def _encode_for_log(self, frame: pb.Frame) -> bytes:
        """Encodes a client's frame again, because builds of protobuf disagree on damaged frames and commands."""
        frame.DiscardUnknownFields()
        if self._rewrite is not None:
            received = frame.commands[:]
            commands = list(map(self._rewrite, received))
            if commands != received:
                frame.commands[:] = commands
        return frame.SerializeToString()

    def admit(self) -> None:
        self._is_admitted = True
        self._resume_reading()

    def close(self) -> None:
        """Leaves the line, and drops the reference to the stream, which refers back."""
        self._resume_reading = lambda: None
        self._intake.line.leave(self)

    def count(self, first_seq: int, results: Sequence[bytes | None]) -> None:
        """Counts the answered calls of a gRPC service. A result that the client has acknowledged is None."""
        if (counts := self._intake.counts) is not None:
            now = asyncio.get_running_loop().time()
            for seq, result in enumerate(results, first_seq):
                method, came_at = self._uncounted.pop(seq, (None, 0))
                if result is not None:
                    counts.add(method, result, now - came_at)

    def release_below(self, end_seq: int) -> None:
        """Releases the memory of the large frames whose commands are all below ``end_seq``."""
        while self._large and self._large[0][0] <= end_seq:
            self._large.popleft()[1].release()

    def _report_slow(self, frame: Pending) -> None:
        self._intake.slow.frame(self._call.peer(), frame, self._traceparents.pop(frame.first_seq, ()))

    def waits_for_log(self) -> bool:
        """Whether the client still waits for ``Opened``, or for the results of a frame."""
        handle = self._handle
        has_asked = handle is not None and (not self.is_opened or bool(handle.pending))
        return has_asked or self in self._intake.line.waiting

    @property
    def is_attached(self) -> bool:
        return self._handle is not None

    @property
    def is_in_line(self) -> bool:
        return self in self._intake.line.waiting

    @property
    def has_postponed(self) -> bool:
        """Whether submitted frames wait on their way to the log."""
        return self._handle is not None and self._handle.postponed > 0

    @property
    def next_seq(self) -> int | None:
        """The first command that is not known to be executed. None unless the session is open."""
        return self._handle.last_seq + 1 if self.is_opened and self._handle is not None else None

    @property
    def pending_bytes(self) -> int:
        return 0 if self._handle is None else self._handle.pending_bytes

    @property
    def waited_s(self) -> float:
        """Seconds for which the oldest frame has waited for its results."""
        handle, now = self._handle, asyncio.get_running_loop().time()
        return now - handle.pending[0].arrived_at if handle and handle.pending else 0.0


def _validate_frame(frame: pb.Frame, session: int, size_bytes: int, bytes_max: int) -> int:
    """Returns the number of commands in a frame. Raises InvalidArgument if it must not enter the log."""
    count = len(frame.commands)
    if size_bytes > bytes_max:
        raise InvalidArgument(f"a frame of {size_bytes} bytes is larger than {bytes_max}; split it")
    if frame.HasField("register") or frame.HasField("expire") or frame.timeouts or frame.checkpoint:
        raise InvalidArgument("a client's frame holds commands only; open sessions with Open")
    if frame.HasField("caller") or frame.effects:
        raise InvalidArgument("a client's frame must not have a caller or effects; the servers add them")
    if frame.session != session or not frame.session:
        raise InvalidArgument(
            f"the frame is of session {frame.session}, but session {session} is open on this stream"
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
