"""The clients that call a server from its own process, without a connection."""

from collections.abc import Awaitable, Callable

from paxos_rsm.calls.embedded_client import EmbeddedClient
from paxos_rsm.calls.embedded_objects import EmbeddedCarrier
from paxos_rsm.calls.reads.queries import Queries
from paxos_rsm.config import Tuning


class InProcessClients:
    """Creates the client at its first use, because most servers do not need it."""

    def __init__(self, queries: Queries, tuning: Tuning) -> None:
        self._queries = queries
        self._tuning = tuning
        self._carrier: EmbeddedCarrier | None = None
        self._client: EmbeddedClient | None = None

    def carrier(self, running_client: Callable[[], EmbeddedClient]) -> EmbeddedCarrier:
        """Returns the transport of ``Server.object``. All objects share it, because it knows their leases."""
        if self._carrier is None:
            self._carrier = EmbeddedCarrier(running_client, self._queries)
        return self._carrier

    def client(self) -> EmbeddedClient:
        """Returns the client of ``Server.submit`` and ``Server.query``. The port of a user's service shares it."""
        if self._client is None:
            self._client = EmbeddedClient(self._queries, self._tuning)
        return self._client

    def drains(self, grace_s: float) -> list[Awaitable[None]]:
        """Returns an awaitable if the client exists, which gives its calls ``grace_s`` seconds to end."""
        return [] if self._client is None else [self._client.drain(grace_s)]
