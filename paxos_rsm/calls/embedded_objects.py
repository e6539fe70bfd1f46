"""Calls of replicated objects from the program that runs the server: ``Server.object``."""

import asyncio
from collections.abc import Callable
from weakref import WeakSet

from paxos_rsm.calls.embedded_client import EmbeddedClient
from paxos_rsm.calls.reads.queries import Queries
from paxos_rsm.errors import DeadlineExceeded, Unavailable


class EmbeddedCarrier:
    """Makes an :class:`EmbeddedClient` the ``CallCarrier`` of objects.

    ``running_client`` returns that client, or raises if the server takes no calls.
    """

    def __init__(self, running_client: Callable[[], EmbeddedClient], queries: Queries) -> None:
        self._running_client = running_client
        self._queries = queries
        self.leases: WeakSet[object] = WeakSet()
        """The leases of objects, for calls that wait with one."""

    def submit(self, command: bytes, *, timeout_s: float | None = None) -> "asyncio.Future[bytes]":
        """Queues a command at once, so that commands keep their order."""
        result: asyncio.Future[bytes] = self._queries.loop.create_future()
        try:
            client = self._running_client()
        except Unavailable as error:  # the renewal of a lease expects its errors in the future
            result.set_exception(error)
            return result
        client.send(command, result, timeout_s)
        result.add_done_callback(client.forget)
        return result

    async def query(
        self, request: bytes, *, serializable: bool = False, wait_s: float = 0, timeout_s: float | None = None
    ) -> bytes:
        """With ``wait_s``, a timeout or a missing leader gives an empty answer, and the caller should ask again."""
        replica = self._queries.replica
        if serializable and not wait_s and replica.has_caught_up:
            answer: bytes = self._queries.execute(replica.state.query, request, None)
            return answer
        client = self._running_client()
        try:
            return await client.query(request, serializable, wait_s, timeout_s)
        except (DeadlineExceeded, Unavailable):
            if wait_s:
                return b""
            raise

    async def read(
        self, request: bytes, *, serializable: bool = False, timeout_s: float | None = None
    ) -> tuple[bytes, int]:
        """Returns the answer to a query, and the milliseconds since this server last heard from a leader."""
        answer = await self.query(request, serializable=serializable, timeout_s=timeout_s)
        return answer, self._queries.replica.leader_age_ms
