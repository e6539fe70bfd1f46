"""Calls of replicated objects from the program that runs the server."""

import asyncio
from collections import deque
from collections.abc import Awaitable
from weakref import WeakSet

from paxos_rsm.calls.callers.identity import SERVER
from paxos_rsm.calls.reads.queries import PendingQuery, Queries
from paxos_rsm.calls.sessions.own_sessions import OwnSessions, fail
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.errors import DeadlineExceeded, Unavailable, UnknownOutcome

TIMEOUT_S = 5.0
TICKS = 16
"""Number of checks within TIMEOUT_S. So a command may wait longer by the time between two checks."""


def _expire(future: "asyncio.Future[bytes]") -> None:
    fail(future, UnknownOutcome("there was no result in time; the command may still be executed"))


class EmbeddedQuery(PendingQuery):
    """A query of the program that runs the server. The future ``answer`` gets its result or error."""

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
        fail(self.answer, error)


class EmbeddedCalls:
    """Implements ``paxos_rsm.objects.remote.CallCarrier`` without a connection. Access control allows it everything."""

    def __init__(self, queries: Queries, tuning: Tuning) -> None:
        replica = self._replica = queries.replica
        self._queries = queries
        self._own = OwnSessions(replica, tuning, encode=replica.state.encode_results)
        self._loop = asyncio.get_running_loop()
        self._timed: set[asyncio.Future[bytes]] = set()
        """Commands with a timeout of the caller."""
        self._waited: deque[list[asyncio.Future[bytes]]] = deque()
        """The commands without a result at each of the last checks."""
        self._ticking: asyncio.TimerHandle | None = None
        self.leases: WeakSet[object] = WeakSet()
        """The leases of objects, for calls that wait with one."""

    def submit(self, command: bytes, *, timeout_s: float | None = None) -> Awaitable[bytes]:
        """Executes a command. The future fails with UnknownOutcome if there is no result in time."""
        future: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._own.send(command, future, SERVER if self._queries.identities.access.is_enabled else None)
        if timeout_s is not None:
            self._timed.add(future)
            timer = self._loop.call_later(timeout_s, _expire, future)
            future.add_done_callback(lambda _: timer.cancel())
            future.add_done_callback(self._timed.discard)
        elif self._ticking is None:
            self._tick()
        return future

    def _tick(self) -> None:
        """Fails the commands that have waited for TIMEOUT_S. One timer for all is cheaper than one for each."""
        waiting = [future for future in self._own.waiters() if future not in self._timed]
        self._waited.append(waiting)
        if len(self._waited) > TICKS:
            for future in self._waited.popleft():
                _expire(future)
        if not all(future.done() for future in waiting):
            self._ticking = self._loop.call_later(TIMEOUT_S / TICKS, self._tick)
        else:
            self._ticking = None
            self._waited.clear()

    async def query(
        self, request: bytes, *, serializable: bool = False, wait_s: float = 0, timeout_s: float | None = None
    ) -> bytes:
        """Answers a query from the state of this server, after a read index unless ``serializable``.

        With ``wait_s``, a timeout or a missing leader gives an empty answer, and the caller should ask again.
        """
        if serializable and not wait_s and self._replica.has_caught_up:
            answer: bytes = self._queries.execute(self._replica.state.query, request, None)
            return answer
        if wait_s and self._queries.waiting.closed:
            raise Unavailable("this server is stopping; use another one")
        pending = EmbeddedQuery(self._queries, request, serializable, wait_s)
        pending.begin()
        try:
            async with asyncio.timeout(wait_s + TIMEOUT_S if wait_s else timeout_s or TIMEOUT_S):
                return await pending.answer
        except (TimeoutError, Unavailable) as error:
            if wait_s:
                return b""
            if isinstance(error, Unavailable):
                raise
            raise DeadlineExceeded("no quorum has confirmed the read in time") from None
        finally:
            pending.cancel()

    async def read(
        self, request: bytes, *, serializable: bool = False, timeout_s: float | None = None
    ) -> tuple[bytes, int]:
        """Returns the answer to a query, and the milliseconds since this server last heard from a leader."""
        answer = await self.query(request, serializable=serializable, timeout_s=timeout_s)
        return answer, self._replica.leader_age_ms

    async def drain(self, grace_s: float) -> None:
        """Waits for commands in flight, and refuses new ones."""
        await self._own.drain(grace_s)
        self.close()

    def close(self) -> None:
        """Refuses new commands, and fails those without a result."""
        self._own.close()
