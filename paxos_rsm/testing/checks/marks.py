"""Marks in the simulated state: where it started, and whether it was corrupted.

They are in snapshots and digests, so the servers cannot distinguish them from the rest of the state. A server that got
the log of a cluster founded on a backup, but not the state before it, has another *beginning*. A *flaw* is a flipped
bit in a server's memory, which snapshots spread. The rest of the state stays right, so answers can still be checked.
"""

from collections.abc import Collection, Iterable, Iterator
from itertools import chain
from struct import Struct

from paxos_rsm.machines.slices import Slices
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.slot_log.replica.checks.comparison import Difference, StateVerdict
from paxos_rsm.testing.engine.failure import Broken

_PACKED = Struct(">II")


class Marks:
    """The marks of a server's state. Both are 0 if it started empty and was never corrupted."""

    def __init__(self, beginning: int = 0) -> None:
        self.beginning = beginning
        self.flaw = 0

    def packed(self) -> bytes:
        return _PACKED.pack(self.beginning, self.flaw)

    def prepend_to(self, slices: Iterable[bytes]) -> Slices:
        close = getattr(slices, "close", None)
        return Slices(chain([self.packed()], slices), close or (lambda: None))

    def strip_from(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        """Reads the marks from the front of a snapshot. Returns the remaining slices."""
        left = iter(chunks)
        head = b""
        while len(head) < _PACKED.size:
            head += next(left)
        self.beginning, self.flaw = _PACKED.unpack_from(head)
        rest = head[_PACKED.size :]
        # The machine must get the same slices that it returned.
        return chain([rest], left) if rest else left


class Flaws:
    """Knows which servers have or had a corrupted state, and so which verdicts on states are right."""

    def __init__(self) -> None:
        self.now: dict[NodeId, int] = {}
        self._had: dict[int, set[NodeId]] = {}
        """All servers that ever had each flaw."""

    def note(self, node: NodeId, flaw: int) -> None:
        """Records the flaw of a server's state, or 0 for none."""
        if flaw:
            self.now[node] = flaw
            self._had.setdefault(flaw, set()).add(node)
        else:
            self.now.pop(node, None)

    @property
    def ever(self) -> set[NodeId]:
        return set().union(*self._had.values())

    def have_spread(self, voters: Collection[NodeId]) -> bool:
        """Whether snapshots have spread a flaw so far that the majority may be wrong."""
        return any(2 * len(had.intersection(voters)) >= len(voters) for had in self._had.values())

    def check_finding(self, me: NodeId, *, by_results: bool) -> None:
        """Checks a server that reports different whole states. Flaws show only in the running digests."""
        if not (by_results and self.ever):
            raise Broken("7", f"{me:x} reports that whole states differ, but they are equal")

    def check_verdict(self, me: NodeId, difference: Difference, voters: Collection[NodeId]) -> None:
        """Checks the verdict of a server that has compared its state with others. Raises Broken if it is wrong."""
        if difference.verdict is StateVerdict.EQUAL or self.have_spread(voters):
            return
        if not self.ever:
            raise Broken("7", f"{me:x} finds different states, but none was ever corrupted: {difference}")
        if difference.verdict is StateVerdict.MINORITY and me not in self.now:
            raise Broken("7", f"{me:x} considers its state wrong, but it is right: {difference}")
        if difference.verdict is StateVerdict.MAJORITY and not self.ever.issuperset(difference.others):
            raise Broken("7", f"{me:x} considers states wrong that are right: {difference}")
