"""The two outcomes of the checks: a finding, or the statistics of a pass without one."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.simulating.contract.case import LoggedCommand


class Finding(Exception):
    """A breach, with everything that is needed to repeat it. The first finding ends the checks."""

    def __init__(
        self,
        seed: int | None,
        breach: Breach,
        commands: Sequence[LoggedCommand] = (),
        trace: Sequence[str] = (),
    ) -> None:
        super().__init__(str(breach))
        self.seed = seed
        """None if the breach does not depend on a seed."""
        self.breach = breach
        self.commands = commands
        """The fewest commands found that show the breach. Empty if commands alone do not."""
        self.trace = trace


@dataclass
class PassStatistics:
    """What a pass over the seeds has done so far. ``SimulationReport`` documents the fields that it shares."""

    seeds: int = 0
    events: int = 0
    counts: Counter[str] = field(default_factory=Counter)
    faults: Counter[str] = field(default_factory=Counter)
    trace_hashes: dict[int, str] = field(default_factory=dict)
    succeeded_paths: set[str] = field(default_factory=set)
    """The methods of a service that have returned a response to a drawn request."""
