"""What the metrics and the overview report about the replicated objects of a server."""

from collections import deque
from collections.abc import Mapping

from paxos_rsm.calls.figures import MachineFigures, ObjectCalls
from paxos_rsm.errors import MachineFailed, Unavailable
from paxos_rsm.machines.base import VERSION
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.with_objects import StoreWithObjects
from paxos_rsm.slot_log.replica.handle import ReplicaHandle

RECENT_SAMPLES = 120
"""Number of samples for which a failure is a problem: ten minutes."""


class ObjectFigures(MachineFigures):
    def __init__(self, machine: ObjectMachine | StoreWithObjects, replica: ReplicaHandle) -> None:
        self._machine, self._objects = machine, machine.objects
        self._replica = replica
        self._earlier = deque([(0, 0)], maxlen=RECENT_SAMPLES)

    def call_counts(self) -> Mapping[str, ObjectCalls]:
        return {name: self._machine.call_counts[name] for name in self._objects}

    def restarts(self) -> int:
        return self._machine.executor.restarts

    def memory_limit_bytes(self) -> int:
        return self._machine.executor.memory_bytes

    def memory_bytes(self) -> int:
        try:
            self._replica.require_state()
        except (Unavailable, MachineFailed):
            return 0
        return sum(each.size()[1] for each in self._objects.values())

    def forms(self) -> dict[str, int]:
        return {name: machine.forms[VERSION] for name, machine in self._objects.items()}

    def quarantined(self) -> list[str]:
        return [name + inner for name, machine in self._objects.items() for inner in machine.quarantined]

    def take_sample(self) -> None:
        self._earlier.append(self._failures())

    def recent_failures(self) -> tuple[int, int]:
        (timers, restarts), (timers_before, restarts_before) = self._failures(), self._earlier[0]
        return timers - timers_before, restarts - restarts_before

    def _failures(self) -> tuple[int, int]:
        return sum(each.timer_failures for each in self.call_counts().values()), self.restarts()
