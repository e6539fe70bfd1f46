"""What the metrics and the overview report about a state machine, beyond its log and its store."""

from collections.abc import Mapping
from typing import NamedTuple, Protocol

from paxos_rsm.util.histogram import Histogram


class ObjectCalls(Protocol):
    """What this server has run for an object as the leader."""

    seconds: Histogram
    failures: int
    timer_failures: int


class CommandExceptions(NamedTuple):
    """The uncaught exceptions in one method of a service."""

    total: int = 0
    latest_ms: int = 0
    """The logged time, so that a replay at a restart does not make an old exception look new."""


class PendingCalls(NamedTuple):
    """The calls of one scheduled command or task that have not ended."""

    is_task: bool
    total: int
    failing: int
    overdue_ms: int
    """For how long the oldest one has been due."""
    error: str = ""
    """The class of a failing call's exception."""


class MachineFigures:
    """The figures of a machine that has none. Services and objects override theirs."""

    def idempotency_usage(self) -> float | None:
        """Returns the used share of a service's table of idempotency keys."""
        return None

    def exceptions(self) -> Mapping[str, CommandExceptions]:
        """Returns those of a service's commands, by path."""
        return {}

    def pending_calls(self) -> Mapping[str, PendingCalls]:
        """Returns those of a service's scheduled commands and tasks, by path. Empty while a snapshot replaces them."""
        return {}

    def call_counts(self) -> Mapping[str, ObjectCalls]:
        """Returns the counts of each object, also of those without calls."""
        return {}

    def restarts(self) -> int:
        """Returns how often the objects' executor has ended unexpectedly."""
        return 0

    def memory_limit_bytes(self) -> int:
        """Returns the memory limit of the executor."""
        return 0

    def memory_bytes(self) -> int:
        """Estimates the memory of one copy of all objects. Returns 0 while a snapshot replaces them."""
        return 0

    def forms(self) -> dict[str, int]:
        """Returns the hash of this server's class for each object."""
        return {}

    def quarantined(self) -> list[str]:
        """Returns the full names of the quarantined objects."""
        return []

    def take_sample(self) -> None:
        """Called at regular intervals."""

    def recent_failures(self) -> tuple[int, int]:
        """Returns the numbers of failed timers and of restarts since the oldest sample."""
        return 0, 0
