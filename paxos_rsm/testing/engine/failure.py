"""The result of a simulated run, and the description of its failure."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import field

from paxos_rsm.util.structs import mutable, record


class Broken(Exception):
    """A server or program has broken a rule: a numbered one of docs/internals/protocol.md, or e.g. ``liveness``."""

    def __init__(self, rule: str, message: str) -> None:
        super().__init__(f"rule {rule}: {message}" if rule.isdigit() else f"{rule}: {message}")
        self.rule = rule
        self.message = message


@record
class SimFailure:
    rule: str
    """Identifies the kind of failure: the broken rule, or the exception of a program and its line."""
    message: str
    event: int = 0
    """Number of the event after which a run of members detected the failure."""
    tick: int = 0

    @property
    def headline(self) -> str:
        return str(self).partition("\n")[0]

    def __str__(self) -> str:
        return f"{self.message} (after event {self.event}, tick {self.tick})" if self.event else self.message


@mutable
class SimResult:
    seed: int
    events: int = 0
    trace_hash: str = ""
    """Hash of everything that happened in a run of members, in order. The same on every machine."""
    failure: SimFailure | None = None
    fired: Counter[str] = field(default_factory=Counter)
    """Number of occurrences of each fault and each kind of event."""
    healed_in_ticks: int = 0
    """Ticks from the end of the faults until the cluster had recovered. 0 if it did not."""
    trace: list[str] = field(default_factory=list)
    simulated_s: float = 0.0
    """Simulated seconds that a program took."""
    begun_s: Mapping[str, float] = field(default_factory=dict)
    """Simulated time of the last start of each fault in a program."""
    faults_missed: bool = False
    """Whether faults were on, but none hit a process of the program."""
    branches: Mapping[str, int] = field(default_factory=dict)
    """Number of times that each branch was reached, if a campaign counts them."""
