"""The internal interface of a client, on which locks, groups, views and the other recipes are built."""

from paxos_rsm.client.methods.store_methods import StoreMethods
from paxos_rsm.util.arguments import checked_timeout


class RecipeClient:
    """An AsyncClient (``api``), with the internals that recipes need: its core, namespace and default timeout."""

    def __init__(self, client: StoreMethods) -> None:
        self.api = client
        self.core, self.namespace = client._core, client._namespace  # noqa: SLF001

    def timeout(self, timeout_s: float | None = None) -> float:
        """Returns ``timeout_s`` after checking it, or the client's default if it is None."""
        return self.api.timeout_s if timeout_s is None else checked_timeout(timeout_s)
