"""What the metrics and the overview report about the replicated objects of a server. It may have none."""

from collections import deque
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from paxos_rsm.core.replica.api import ReplicaHandle
from paxos_rsm.errors import MachineFailed, Unavailable
from paxos_rsm.machines.base import VERSION

if TYPE_CHECKING:
    from paxos_rsm.objects.machine.rounds import CallCounts

RECENT_SAMPLES = 120
"""Number of samples for which a failure is a problem: ten minutes."""


class ObjectFigures:
    def __init__(self, machine: Any, replica: ReplicaHandle) -> None:
        self._machine = machine
        self._replica = replica
        self._objects: Mapping[str, Any] = machine.objects if hasattr(machine, "call_counts") else {}
        self._earlier = deque([(0, 0)], maxlen=RECENT_SAMPLES)

    def call_counts(self) -> "dict[str, CallCounts]":
        """Returns the counts of each object, also of those without calls."""
        return {name: self._machine.call_counts[name] for name in self._objects}

    def restarts(self) -> int:
        """Returns how often the executor has ended unexpectedly."""
        return self._machine.executor.restarts if self._objects else 0

    def memory_limit_bytes(self) -> int:
        return self._machine.executor.memory_bytes if self._objects else 0

    def forms(self) -> dict[str, int]:
        """Returns the hash of this server's class for each object."""
        return {name: machine.forms[VERSION] for name, machine in self._objects.items()}

    def quarantined(self) -> list[str]:
        """Returns the full names of the quarantined objects."""
        return [name + inner for name, machine in self._objects.items() for inner in machine.quarantined]

    def memory_bytes(self) -> int:
        """Estimates the memory of one copy of all objects. Returns 0 while a snapshot replaces them."""
        try:
            self._replica.require_state()
        except (Unavailable, MachineFailed):
            return 0
        return sum(each.size()[1] for each in self._objects.values())

    def take_sample(self) -> None:
        self._earlier.append(self._failures())

    def recent_failures(self) -> tuple[int, int]:
        """Returns the numbers of failed timers and of restarts since the oldest sample."""
        (timers, restarts), (timers_before, restarts_before) = self._failures(), self._earlier[0]
        return timers - timers_before, restarts - restarts_before

    def _failures(self) -> tuple[int, int]:
        return sum(each.timer_failures for each in self.call_counts().values()), self.restarts()
