"""What the phases share while they check one case."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.contract.guarded import Guarded
from paxos_rsm.testing.simulating.contract.machine_factory import CheckedFactory


@dataclass(frozen=True)
class Trial:
    """One run of all phases over one case."""

    factory: CheckedFactory
    commands: Sequence[LoggedCommand]
    queries: Sequence[bytes]
    probe_points: set[int]
    """The indexes of the commands at which the costly checks run, such as queries and snapshots."""
    random: Random
    """All phases draw from this generator, so their order decides what a seed checks."""
    counts: Counter[str]
    """How much was checked, for the report."""


@dataclass(frozen=True)
class Baseline:
    """What the first machine did. The later phases compare their machines with it."""

    machine: Guarded
    """The first machine, after the last command."""
    results: list[bytes]
    digests: list[bytes]
    """The digest after each command."""
