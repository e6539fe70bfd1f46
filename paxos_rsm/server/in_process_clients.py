"""The clients that call a server from its own process, without a connection."""

from collections.abc import Awaitable

from paxos_rsm.calls.embedded import EmbeddedCalls
from paxos_rsm.calls.embedded_client import EmbeddedClient
from paxos_rsm.calls.reads.queries import Queries
from paxos_rsm.config import Tuning


class InProcessClients:
    """Creates each client at its first use, because most servers need neither of them."""

    def __init__(self, queries: Queries, tuning: Tuning) -> None:
        self._queries = queries
        self._tuning = tuning
        self._embedded: EmbeddedCalls | None = None
        self._client: EmbeddedClient | None = None

    def object_calls(self, *, is_stopping: bool) -> EmbeddedCalls:
        """Returns the transport of ``Server.object``."""
        if self._embedded is None:
            self._embedded = EmbeddedCalls(self._queries, self._tuning)
            if is_stopping:
                self._embedded.close()
        return self._embedded

    def client(self) -> EmbeddedClient:
        """Returns the client of ``Server.submit`` and ``Server.query``. The port of a user's service shares it."""
        if self._client is None:
            self._client = EmbeddedClient(self._queries, self._tuning)
        return self._client

    def drains(self, grace_s: float) -> list[Awaitable[None]]:
        """Returns an awaitable for each client that exists, which gives its calls ``grace_s`` seconds to end."""
        clients = self._embedded, self._client
        return [each.drain(grace_s) for each in clients if each is not None]
