"""The result of a check: a verdict and its reason."""

import enum
from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field

from paxos_rsm.checker.history import Operation


class Verdict(enum.Enum):
    """The outcome of a check. Only ``LINEARIZABLE`` is a pass, and only it is truthy."""

    LINEARIZABLE = "linearizable"
    """There is an order that explains every answer."""
    VIOLATION = "violation"
    """No order explains every answer."""
    UNKNOWN = "unknown"
    """The check reached its time or step limit without a result."""

    def __bool__(self) -> bool:
        return self is Verdict.LINEARIZABLE


@dataclass(frozen=True, kw_only=True)
class Result:
    """The result of a check. It is true only if the history is linearizable."""

    verdict: Verdict
    reason: str
    """One sentence that explains the verdict."""
    operations: int = 0
    """Number of operations, not counting failed ones."""
    partitions: int = 0
    """Number of independent keys."""
    steps: int = 0
    """Number of times that an operation was tried on a state."""
    elapsed_s: float = 0.0

    key: Hashable = None
    """The key with the violation, or the first undecided key."""
    prefix: tuple[Operation, ...] = ()
    """After a violation, the longest linearizable prefix of that key's history, in a valid order."""
    unplaced: tuple[Operation, ...] = ()
    """After a violation, the operations that cannot come next in any order, sorted by return time."""
    states: tuple[str, ...] = ()
    """After a violation, the first few states that were possible when the first unplaced operation returned."""
    undecided: tuple[Hashable, ...] = ()
    """Keys that were not decided within the limits."""
    orders: Mapping[Hashable, tuple[Operation, ...]] = field(default_factory=dict)
    """A valid order for each linearizable key. It includes an unknown operation only if that must have taken effect."""

    @property
    def ok(self) -> bool:
        return self.verdict is Verdict.LINEARIZABLE

    def __bool__(self) -> bool:
        return self.ok
