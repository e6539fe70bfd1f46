"""Start here to write a replicated state machine.

Derive a class from :class:`SimpleMachine` and write four methods. It gets replication, exactly-once commands and
linearizable reads. ``examples/counter.py`` is a whole machine in twenty lines.

Every server applies the same commands in the same order. So ``apply`` must be deterministic: it must not use a clock,
random numbers, the iteration order of sets, or anything else from outside the state. It *answers* bad input and leaves
the state as it is. An exception would happen on every server, and stops the server.

This module also exports :class:`StateMachine` (``required.py``), for a state that is too large to dump at once, and the
optional interfaces (``optional.py``), for timers, waiting queries and more.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator
from hashlib import blake2b

from paxos_rsm.machines.optional import (
    CLOCK,
    VERSION,
    BatchStateMachine,
    Caller,
    CheckedStateMachine,
    ClockStateMachine,
    DividedStateMachine,
    FormedStateMachine,
    GuardedStateMachine,
    NewForm,
    ObservableStateMachine,
    OneShot,
    TimedStateMachine,
    Timeout,
    Timer,
    VersionedStateMachine,
)
from paxos_rsm.machines.required import Position, StateMachine
from paxos_rsm.machines.slices import cut


class SimpleMachine(ABC):
    """A state machine whose whole state fits into one bytes value.

    ``dump`` runs for every snapshot and digest, and blocks the server. For more than a few megabytes, use
    :class:`StateMachine`.
    """

    @abstractmethod
    def apply(self, command: bytes, at: Position) -> bytes:
        """Executes one command, deterministically, and returns its result."""

    @abstractmethod
    def query(self, request: bytes) -> bytes:
        """Answers a query without changing the state."""

    @abstractmethod
    def dump(self) -> bytes:
        """Returns the whole state. Equal states must give equal bytes, so sort anything without an order."""

    @abstractmethod
    def load(self, state: bytes) -> None:
        """Replaces the state with one from :meth:`dump`."""

    def snapshot(self) -> Iterator[bytes]:
        """Returns the result of :meth:`dump` in slices."""
        return cut([self.dump()])

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Joins the slices and passes them to :meth:`load`."""
        self.load(b"".join(chunks))

    def digest(self) -> bytes:
        """Returns a 16-byte hash of :meth:`dump`."""
        return blake2b(self.dump(), digest_size=16).digest()


__all__ = [
    "CLOCK",
    "VERSION",
    "BatchStateMachine",
    "Caller",
    "CheckedStateMachine",
    "ClockStateMachine",
    "DividedStateMachine",
    "FormedStateMachine",
    "GuardedStateMachine",
    "NewForm",
    "ObservableStateMachine",
    "OneShot",
    "Position",
    "SimpleMachine",
    "StateMachine",
    "TimedStateMachine",
    "Timeout",
    "Timer",
    "VersionedStateMachine",
]
