"""The methods that every state machine must have. Import these names from ``base``."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Protocol, runtime_checkable


@dataclass(frozen=True, slots=True, order=True)
class Position:
    """The position of a command in the log: its slot, and its index among the commands of that slot, from 0.

    The index also counts duplicates, which are not executed. So it does not depend on the state.
    """

    slot: int
    index: int


@runtime_checkable
class StateMachine(Protocol):
    """An object that the log replicates."""

    def apply(self, command: bytes, at: Position) -> bytes:
        """Executes one command, deterministically, and returns its result."""

    def query(self, request: bytes) -> bytes:
        """Answers a query without changing the state."""

    def snapshot(self) -> Iterable[bytes]:
        """Returns the whole state as slices that later commands do not modify.

        The state must be captured during this call, not when the first slice is requested. If this method is a
        generator, the server therefore runs it to completion immediately.

        An empty slice is not part of the state. It lets the server do other work before a slice that is slow to
        produce. If the iterator has a ``close`` method, the server calls it at the end.
        """

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replaces the state with one from :meth:`snapshot`, delivered in the same slices.

        It must read all of ``chunks``. If it raises an exception, the server stops.

        Unless the machine is a ``SimpleMachine``, this method runs on a worker thread, so that the server keeps voting.
        No other method runs meanwhile.
        """

    def digest(self) -> bytes:
        """Returns a short hash of the state. Equal states have equal digests.

        ``simulate`` and ``paxos-rsm status --digest`` compare it. So do the servers after a change, if it is quick.
        They only report a difference.
        """
