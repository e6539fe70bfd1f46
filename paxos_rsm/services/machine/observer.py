"""Shows a tool what the results of a service's calls leave out."""

from collections.abc import Generator, Hashable, Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from paxos_rsm.services.messages.schema import UserMethod

Responses = Generator[bytes, None, None]


class CallObserver:
    """The default observer, which does nothing. ``paxos-rsm dev`` and ServiceTester install subclasses."""

    def note_exception(self, error: Exception) -> None:
        """Receives the uncaught exception of a step or a query. A result omits it, because members compare results."""

    def note_failed_step(self, path: str, error: Exception) -> None:
        """Receives the uncaught exception of a step first, with the path of its method."""
        self.note_exception(error)

    def note_scheduled_call(self, method: str, key: Hashable, args: Mapping[str, Any]) -> None:
        """Learns of a scheduled command just before it runs."""

    def note_postponed_call(
        self, method: str, key: Hashable, entry: Mapping[str, Any], error: Exception
    ) -> None:
        """Learns of one that has raised, with its new entry. It may have been only tried, without the note above."""

    def note_writing_query(self, method: UserMethod, attribute: str) -> None:
        """Learns of a query that fails because it has changed this attribute. The state no longer shows that."""

    def note_undone_abort(self, place: str) -> None:
        """Learns of an abort just before its undo. ``place`` says where the command may have written first."""

    def repeating(self) -> AbstractContextManager[None]:
        """Surrounds the steps that an undo repeats."""
        return nullcontext()

    def watch_responses(self, method: UserMethod, request: bytes, responses: Responses) -> Responses:
        """Wraps the responses of a method with ``@not_replicated``. It must pass on every response and any failure."""
        return responses
