"""The result of a simulation and its failure."""

from collections import Counter
from dataclasses import field

from paxos_rsm.ground.structs import frozen, mutable


class Broken(Exception):
    """A broken rule. ``rule`` is its number in docs/PROTOCOL.md, or a word such as ``liveness``."""

    def __init__(self, rule: str, message: str) -> None:
        super().__init__(f"rule {rule}: {message}" if rule.isdigit() else f"{rule}: {message}")
        self.rule = rule
        self.message = message


@frozen
class SimFailure:
    rule: str
    message: str
    event: int
    """Number of the event after which the failure was detected."""
    tick: int

    def __str__(self) -> str:
        return f"{self.message} (after event {self.event}, tick {self.tick})"


@mutable
class SimResult:
    seed: int
    events: int
    trace_hash: str
    """Hash of everything that happened, in order. The same on every machine."""
    failure: SimFailure | None = None
    fired: Counter[str] = field(default_factory=Counter)
    """Number of occurrences of each fault and each kind of event."""
    healed_in_ticks: int = 0
    """Ticks from the end of the faults until the cluster had recovered. 0 if it did not."""
    trace: list[str] = field(default_factory=list)
