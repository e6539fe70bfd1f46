"""The server's own sessions, which execute unary calls exactly once, even if the leader changes.

The outcome is unknown only if this server dies before it answers, or if the cluster has expired the session. All
commands of one iteration of the event loop share a frame, in the session with the fewest commands in flight::

    turn 1:  put a, put b, put c   ->  frame (session 3: seq 7, 8, 9)
    turn 2:  put d                 ->  frame (session 5: seq 4)

Large commands are not in the same frames as small ones. Their frames may have to wait (``LocalSessions``). Then further
ones follow them in the same session, so that other sessions stay free for small commands.

With access control, a frame has the commands of one user. If a caller leaves, its command stays, because the session
would have a gap without it.

A session that has expired is replaced. The outcome of its commands in flight is unknown.
"""

import asyncio
import contextlib
import logging
from collections import deque
from collections.abc import Callable, Sequence
from itertools import chain
from typing import Any, Protocol

from paxos_rsm.calls.sessions.portable import portable_for
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.errors import PaxosRsmError, ResourceExhausted, Unavailable, UnknownOutcome
from paxos_rsm.machines.base import Caller
from paxos_rsm.slot_log.codec.frames import CALLER_BYTES_MAX, commands_frame
from paxos_rsm.slot_log.replica.handle import ReplicaHandle

SESSION_COUNT = 8
"""Number of sessions. A gap delays the calls of one session only."""

LARGE_BYTES = 16 * 1024
"""Larger commands share no frame with small ones."""
COMMAND_OVERHEAD_BYTES = 6
"""Size of a command's tag and length in a frame."""
FRAME_HEAD_BYTES = 64
"""Maximum size of a frame without its commands."""

log = logging.getLogger(__name__)


class Waiter(Protocol):
    """Receives the result of a command, within a turn of the replica. An asyncio.Future is one."""

    def done(self) -> bool:
        """Whether the result is no longer needed. Then a command that was not sent yet is dropped."""

    def set_result(self, result: Any) -> None:
        """The command was executed with this result."""

    def set_exception(self, error: BaseException) -> None:
        """There is no result. After an UnknownOutcome the command may have been executed."""


Call = tuple[bytes, Waiter, Caller | None]


def fail(waiter: Waiter, error: BaseException) -> None:
    if not waiter.done():
        waiter.set_exception(error)


class OwnSessions:
    def __init__(
        self,
        replica: ReplicaHandle,
        tuning: Tuning,
        *,
        session_count: int = SESSION_COUNT,
        encode: Callable[[Sequence[Any]], list[bytes]] | None = None,
    ) -> None:
        """``encode`` makes the bytes that clients get. Without it, results are those of the state machine."""
        self.encode = encode
        self._replica = replica
        self._portable = portable_for(replica)
        self._frame_bytes_max = tuning.frame_bytes_max
        self._in_flight_max = tuning.unary_in_flight_max
        self._session_count = session_count
        self._sessions: list[_OwnSender] = []
        self._waiting: deque[Call] = deque()
        self.in_flight = 0
        """Number of commands without a result."""
        self._has_callers = False
        """Whether some waiting commands have a caller."""
        self._flushing = False
        self._closed = False
        self._idle = asyncio.Event()
        replica.watch_leader(self._leader_changed)

    @property
    def is_open(self) -> bool:
        """Whether new commands are accepted, and a session is ready to send them."""
        return not self._closed and any(session.number for session in self._sessions)

    def submit(self, command: bytes, caller: Caller | None = None) -> "asyncio.Future[Any]":
        """Submits ``command`` and returns a future for its result.

        Raises ResourceExhausted or Unavailable if it was not submitted. The future may also fail with InvalidArgument
        or UnknownOutcome. Cancelling it does not revoke the command.
        """
        future = asyncio.get_running_loop().create_future()
        self.send(command, future, caller)
        return future

    def send(self, command: bytes, waiter: Waiter, caller: Caller | None = None) -> None:
        """Like :meth:`submit`, with a waiter instead of a future."""
        if self._closed:
            raise Unavailable("this server is stopping; use another one")
        if self.in_flight >= self._in_flight_max:
            raise ResourceExhausted(f"{self.in_flight} unary requests are already in flight at this server")
        if self._portable is not None:
            command = self._portable(command)
        self._waiting.append((command, waiter, caller))
        if caller is not None:
            self._has_callers = True
        self.in_flight += 1
        if not self._flushing:
            self._flushing = True
            self._replica.before_turn(self.flush)

    async def drain(self, grace_s: float) -> None:
        """Refuses new commands, and waits up to ``grace_s`` seconds for those in flight."""
        self._closed = True
        if not self.in_flight:
            return
        self._idle.clear()
        try:
            async with asyncio.timeout(grace_s):
                await self._idle.wait()
        except TimeoutError:
            log.warning("stopping with unary requests in flight", extra={"in_flight": self.in_flight})

    def close(self) -> None:
        """Detaches all sessions and fails the commands without a result."""
        self._closed = True
        while self._waiting:
            _, waiter, _ = self._waiting.popleft()
            self.answered(1)
            fail(waiter, Unavailable("this server is stopping; use another one"))
        sessions, self._sessions = self._sessions, []
        for session in sessions:
            session.handle.close()
            session.fail(UnknownOutcome("this server stopped before the command was answered"))

    def _leader_changed(self, has_leader: bool) -> None:
        if has_leader:
            # Not before: sessions can only be registered if there is a leader.
            self._fill()

    def _fill(self) -> None:
        with contextlib.suppress(Unavailable):  # the server is stopping
            while len(self._sessions) < self._session_count and not self._closed:
                self._sessions.append(_OwnSender(self, self._replica))

    def replace(self, session: "_OwnSender") -> None:
        """Registers another session for one that has ended."""
        self._sessions.remove(session)
        self._fill()

    def flush(self) -> None:
        """Sends the waiting commands in frames, each to the session with the fewest commands in flight."""
        self._flushing = False
        if self._has_callers:
            by_caller: dict[Caller | None, list[Call]] = {}
            for call in self._waiting:
                _, _, caller = call
                by_caller.setdefault(caller, []).append(call)
            self._waiting = deque(chain.from_iterable(by_caller.values()))
        while self._waiting:
            session = self._least_busy(is_large=len(self._waiting[0][0]) > LARGE_BYTES)
            if session is None:
                return  # called again when a session opens
            calls = self._next_frame()
            if calls:
                session.send(calls)
        self._has_callers = False

    def _least_busy(self, *, is_large: bool) -> "_OwnSender | None":
        """Returns the open session with the lowest load for such commands, or None if no session is open."""
        best: _OwnSender | None = None
        for session in self._sessions:
            if session.number and (best is None or session.load(is_large) < best.load(is_large)):
                best = session
                if not (session.waiting or is_large):  # an idle session is good enough for small commands
                    break
        return best

    def _next_frame(self) -> list[Call]:
        """Takes the waiting commands of one caller that fit into a frame, at least one."""
        calls: list[Call] = []
        waiting, size_bytes_max = self._waiting, self._frame_bytes_max
        size_bytes = FRAME_HEAD_BYTES + (CALLER_BYTES_MAX if self._has_callers else 0)
        is_large = len(waiting[0][0]) > LARGE_BYTES  # the first command decides: large or small ones
        while waiting:
            command, waiter, caller = call = waiting[0]
            size = len(command)
            size_bytes += size + COMMAND_OVERHEAD_BYTES
            fits = size_bytes <= size_bytes_max and (size > LARGE_BYTES) == is_large
            if calls and not (fits and caller == calls[0][2]):  # a frame has one caller
                break
            waiting.popleft()
            if waiter.done():
                self.answered(1)
            else:
                calls.append(call)
        return calls

    def answered(self, count: int) -> None:
        self.in_flight -= count
        if self._closed and not self.in_flight:
            self._idle.set()


class _OwnSender:
    """Numbers and sends the commands of one session of the server, as a client does. Implements SessionSink."""

    def __init__(self, owner: OwnSessions, replica: ReplicaHandle) -> None:
        self.number = 0
        self.waiting: dict[int, Waiter] = {}
        """Waiters of sent commands by sequence number."""
        self._owner = owner
        self._next_seq = 1
        self._received_below = 1
        self.handle = replica.attach(self)

    def load(self, is_large: bool) -> tuple[bool, int]:
        """Returns a sort key, lowest first: whether the session is wrong for this size, and its commands in flight.

        Large commands prefer a session with postponed frames, and small ones a session without.
        """
        return (self.handle.postponed > 0) != is_large, len(self.waiting)

    def send(self, calls: list[Call]) -> None:
        """Sends a frame. If it is refused, its calls fail and nothing was executed."""
        first_seq, count = self._next_seq, len(calls)
        commands, waiters, callers = zip(*calls, strict=True)
        frame = commands_frame(self.number, first_seq, self._received_below, commands, callers[0])
        try:
            self.handle.submit(frame, first_seq, count)
        except PaxosRsmError as error:
            self._owner.answered(count)
            for waiter in waiters:
                fail(waiter, error)
            return
        self._next_seq += count
        self.waiting.update(enumerate(waiters, first_seq))

    def fail(self, error: PaxosRsmError) -> None:
        waiting, self.waiting = self.waiting, {}
        self._owner.answered(len(waiting))
        for waiter in waiting.values():
            fail(waiter, error)

    def opened(self, session: int, next_seq: int) -> None:
        self.number = session
        self._owner.flush()

    def results(self, first_seq: int, results: Sequence[Any]) -> None:
        """Passes each result to its waiter. Repeated results have none, and are ignored."""
        answered = 0
        pop, encode = self.waiting.pop, self._owner.encode
        for seq, result in enumerate(results, first_seq):
            waiter = pop(seq, None)
            if waiter is not None:
                answered += 1
                if not waiter.done():
                    waiter.set_result(encode([result])[0] if encode and type(result) is not bytes else result)
        if answered:
            # Commands are executed in order, so all earlier ones are answered.
            self._received_below = max(self._received_below, first_seq + len(results))
            self._owner.answered(answered)

    def failed(self, error: PaxosRsmError) -> None:
        self._owner.replace(self)
        reason = f"the server's session for the command has ended ({error})"
        self.fail(UnknownOutcome(f"{reason}: the command may or may not have been executed"))
