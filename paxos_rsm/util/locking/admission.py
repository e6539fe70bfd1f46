"""The rules that admit a place of a queue. Places ahead can only leave, so an admitted place stays admitted."""

from collections.abc import Sequence

from paxos_rsm._proto import kv_pb2 as pb
from paxos_rsm.util.structs import frozen

READING = b" (reading)"
"""Ends the value of a reader's key. Every other place is a writer, so a plain lock excludes readers."""
READERS_PAGE = 64
"""Number of places ahead that a reader fetches at first."""


@frozen
class Admission:
    """Admits a place when fewer than ``limit`` places are ahead of it. If it ``reads``, other readers do not count."""

    limit: int = 1
    reads: bool = False

    @property
    def page(self) -> int:
        """Number of places ahead that usually suffice for a decision."""
        return READERS_PAGE if self.reads else self.limit

    def obstacles(self, ahead: Sequence[pb.KeyValue]) -> list[pb.KeyValue]:
        """Returns the places of which one must leave before the admission; none if the place is admitted.

        Both lists begin with the nearest place. So a release concerns at most ``limit`` waiters, or the next readers.
        """
        counted = [each for each in ahead if not (self.reads and each.value.endswith(READING))]
        return counted[: self.limit] if len(counted) >= self.limit else []


FIRST = Admission()
"""The rule of locks, writers and elections."""
