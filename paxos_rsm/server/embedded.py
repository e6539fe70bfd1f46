"""Calls of replicated objects from the program that runs the server."""

import asyncio
import contextlib
from collections import deque
from collections.abc import Awaitable

from paxos_rsm.config import Tuning
from paxos_rsm.errors import DeadlineExceeded, Unavailable, UnknownOutcome
from paxos_rsm.replica.loop import ReplicaLoop
from paxos_rsm.replica.own_sessions import OwnSessions, fail
from paxos_rsm.server.identity import SERVER, Identities
from paxos_rsm.server.waiting_queries import WaitingQueries

TIMEOUT_S = 5.0
TICKS = 16
"""Number of checks within TIMEOUT_S. So a command may wait longer by the time between two checks."""


def _expire(future: "asyncio.Future[bytes]") -> None:
    fail(future, UnknownOutcome("there was no result in time; the command may still be executed"))


class EmbeddedCalls:
    """Implements ``paxos_rsm.objects.remote.Calls`` without a connection. Access control allows it everything."""

    def __init__(
        self, replica: ReplicaLoop, identities: Identities, tuning: Tuning, waiting: WaitingQueries
    ) -> None:
        self._replica = replica
        self._waiting = waiting
        self._identities = identities
        self._own = OwnSessions(replica, tuning, encode=replica.encode_results)
        self._loop = asyncio.get_running_loop()
        self._timed: set[asyncio.Future[bytes]] = set()
        """Commands with a time-out of the caller."""
        self._waited: deque[list[asyncio.Future[bytes]]] = deque()
        """The commands without a result at each of the last checks."""
        self._ticking: asyncio.TimerHandle | None = None

    def submit(self, command: bytes, *, timeout_s: float | None = None) -> Awaitable[bytes]:
        """Executes a command. The result is an UnknownOutcome if there is none in time."""
        future = self._own.submit(command, SERVER if self._identities.access.is_enabled else None)
        if timeout_s is not None:
            self._timed.add(future)
            timer = self._loop.call_later(timeout_s, _expire, future)
            future.add_done_callback(lambda _: timer.cancel())
            future.add_done_callback(self._timed.discard)
        elif self._ticking is None:
            self._tick()
        return future

    def _tick(self) -> None:
        """Ends the commands whose time is over. One timer for all is cheaper than one for each."""
        waiting = [each for each in self._own.waiters() if each not in self._timed]
        self._waited.append(waiting)
        if len(self._waited) > TICKS:
            for future in self._waited.popleft():
                _expire(future)
        if not all(each.done() for each in waiting):
            self._ticking = self._loop.call_later(TIMEOUT_S / TICKS, self._tick)
        else:
            self._ticking = None
            self._waited.clear()

    async def query(
        self,
        request: bytes,
        *,
        serializable: bool = False,
        wait_s: float = 0,
        timeout_s: float | None = None,
    ) -> bytes:
        """Answers a query from the state of this server, after a read index unless ``serializable``."""
        if wait_s:
            return await self._wait(request, wait_s)
        if serializable and self._replica.has_caught_up:
            return self._replica.query(request)
        try:
            async with asyncio.timeout(timeout_s or TIMEOUT_S):
                await asyncio.shield(self._replica.read())
                return await self._query_in_time(request)
        except TimeoutError:
            raise DeadlineExceeded("no quorum has confirmed the read in time") from None

    async def read(
        self, request: bytes, *, serializable: bool = False, timeout_s: float | None = None
    ) -> tuple[bytes, int]:
        """Answers a query, and says how long ago this server heard from a leader."""
        answer = await self.query(request, serializable=serializable, timeout_s=timeout_s)
        return answer, self._replica.leader_age_ms

    async def _query_in_time(self, request: bytes) -> bytes:
        """Answers a query that may read the present time."""
        answer = self._replica.query(request)
        if not self._waiting.time.was_old():
            return answer
        renewed = asyncio.Event()
        self._waiting.time.renew(renewed.set)
        await renewed.wait()
        return self._replica.query(request)

    async def _wait(self, request: bytes, seconds: float) -> bytes:
        """Returns the answer, or an empty one when it is time to ask again: after a change, or without a leader."""
        if self._waiting.closed:
            raise Unavailable("this server is stopping; use another one")
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await asyncio.shield(self._replica.read())
                with contextlib.suppress(Unavailable):  # a snapshot is replacing the state
                    if answer := await self._query_in_time(request):
                        return answer
        except (TimeoutError, Unavailable):
            return b""
        woken = asyncio.Event()

        def wake(_has_changed: bool) -> None:
            woken.set()

        self._waiting.add(seconds, wake, request)
        try:
            await woken.wait()
        finally:
            self._waiting.forget([wake])
        return b""

    async def drain(self, grace_s: float) -> None:
        """Waits for commands in flight, and refuses new ones."""
        await self._own.drain(grace_s)
        self.close()

    def close(self) -> None:
        """Refuses new commands, and fails those without a result."""
        self._own.close()
