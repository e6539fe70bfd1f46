"""A replicated gRPC service in a server."""

from collections.abc import Callable

from paxos_rsm.api.embedded_client import EmbeddedClient
from paxos_rsm.api.figures import MachineFigures
from paxos_rsm.api.hosting import Hosting
from paxos_rsm.api.queries import Queries
from paxos_rsm.core.replica.api import ReplicaHandle
from paxos_rsm.machines.kinds import MachineKind
from paxos_rsm.servicer.calls import decode_call
from paxos_rsm.servicer.machine import ServiceMachine
from paxos_rsm.servicer.port import ServicePort
from paxos_rsm.servicer.schema import schema_of
from paxos_rsm.servicer.text import call_text, result_text
from paxos_rsm.settings.definitions import Tuning


class ServiceFigures(MachineFigures):
    def __init__(self, machine: ServiceMachine, replica: ReplicaHandle) -> None:
        self._machine, self._timers = machine, replica.timers

    def idempotency_usage(self) -> float:
        return self._machine.idempotency_usage(self._timers.day_ms())


class ServiceHosting(Hosting):
    kind = MachineKind.SERVICE
    machine: ServiceMachine
    has_port = copies_state = True
    new_form_op = "notice"

    def open_port(
        self, queries: Queries, client: Callable[[], EmbeddedClient], tuning: Tuning
    ) -> ServicePort:
        return ServicePort(self.machine, queries, client(), tuning)

    def figures(self, replica: ReplicaHandle) -> ServiceFigures:
        return ServiceFigures(self.machine, replica)

    def method_in(self, command: bytes) -> str:
        path = decode_call(command).path
        return path[1:] if path in schema_of(type(self.machine)).methods else ""

    def show(self, command: bytes, result: bytes | None = None) -> str:
        return call_text(command) if result is None else result_text(command, result)
