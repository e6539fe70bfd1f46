"""Shows a tool what the results of a service's calls leave out."""

from collections.abc import Generator

from paxos_rsm.servicer.messages.schema import UserMethod

Responses = Generator[bytes, None, None]


class CallObserver:
    """The default observer, which does nothing. ``paxos-rsm dev`` installs a subclass."""

    def note_exception(self, error: Exception) -> None:
        """Receives the uncaught exception of a command or a query. Its result omits it, because members compare it."""

    def watch_responses(self, method: UserMethod, request: bytes, responses: Responses) -> Responses:
        """Wraps the responses of a method with ``@not_replicated``. It must pass on every response and any failure."""
        return responses
