"""Shows a tool what the results of a service's calls leave out."""

from collections.abc import Generator
from contextlib import AbstractContextManager, nullcontext

from paxos_rsm.servicer.messages.schema import UserMethod

Responses = Generator[bytes, None, None]


class CallObserver:
    """The default observer, which does nothing. ``paxos-rsm dev`` and ServiceTester install subclasses."""

    def note_exception(self, error: Exception) -> None:
        """Receives the uncaught exception of a step or a query. A result omits it, because members compare results."""

    def note_failed_step(self, path: str, error: Exception) -> None:
        """Receives the uncaught exception of a step first, with the path of its method."""
        self.note_exception(error)

    def note_writing_query(self, method: UserMethod, attribute: str) -> None:
        """Learns of a query that fails because it has changed this attribute. The state no longer shows that."""

    def repeating(self) -> AbstractContextManager[None]:
        """Surrounds the steps that an undo repeats."""
        return nullcontext()

    def watch_responses(self, method: UserMethod, request: bytes, responses: Responses) -> Responses:
        """Wraps the responses of a method with ``@not_replicated``. It must pass on every response and any failure."""
        return responses
