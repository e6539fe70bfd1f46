"""Fits a replicated gRPC service into a server, which knows it only through the interfaces of ``calls/hosting.py``."""

import logging
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, ExitStack, suppress

from paxos_rsm.calls.embedded_client import EmbeddedClient
from paxos_rsm.calls.figures import CommandExceptions, MachineFigures, PendingCalls
from paxos_rsm.calls.hosting import Hosting
from paxos_rsm.calls.reads.queries import Queries
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.kinds import MachineKind
from paxos_rsm.services.machine.direct_calls import refuse_direct_calls
from paxos_rsm.services.machine.scheduling.queues import COMMANDS
from paxos_rsm.services.machine.service_machine import (
    ServiceMachine,
    declared_codec_of,
    local_state_of,
    parts_of,
)
from paxos_rsm.services.messages.calls import CALLER, decode_call, metadata_of
from paxos_rsm.services.messages.edits import EDIT_STATE, decode_edit, with_administrator
from paxos_rsm.services.messages.schema import schema_of
from paxos_rsm.services.messages.text import call_text, result_text
from paxos_rsm.services.port.grpc_port import ServicePort
from paxos_rsm.services.port.hang_watch import watching_for_hangs
from paxos_rsm.services.port.objections import objections_to
from paxos_rsm.services.port.state_hasher import DeclaredHasher
from paxos_rsm.services.port.task_summaries import task_summary
from paxos_rsm.services.state.unsaved_helpers import check_unsaved_helpers
from paxos_rsm.services.unreplicated.garbage import IdleCollector
from paxos_rsm.slot_log.replica.handle import ReplicaHandle, StateView
from paxos_rsm.v1.admin_pb2 import StatusResponse

log = logging.getLogger(__name__)


class ServiceFigures(MachineFigures):
    """Reads the figures of a service for the metrics and the status."""

    def __init__(self, machine: ServiceMachine, replica: ReplicaHandle) -> None:
        self._machine = machine
        self._replica = replica
        self._timers = replica.timers

    def idempotency_usage(self) -> float:
        return self._machine.idempotency_usage(self._timers.day_ms())

    def exceptions(self) -> Mapping[str, CommandExceptions]:
        counts = local_state_of(self._machine).exceptions.by_path
        return {path: CommandExceptions(count.commands, count.latest_ms) for path, count in counts.items()}

    def pending_calls(self) -> Mapping[str, PendingCalls]:
        schedule = parts_of(self._machine).schedule
        if schedule is None or self._replica.waits_for_snapshot:  # another thread may be replacing the state
            return {}
        queues, now_ms = schedule.queues(self._machine), self._timers.day_ms()
        oldest_ms: dict[str, int] = {}
        for call in queues.due(COMMANDS, now_ms):  # all commands share this queue
            oldest_ms.setdefault(call.method, call.due_ms)
        for name in schedule.tasks:
            first = next(queues.due(name, now_ms), None)
            if first is not None:
                oldest_ms[name] = first.due_ms

        figures = {}
        for name, method in schedule.methods.items():
            figures[f"/{type(self._machine).__name__}/{name}"] = PendingCalls(
                is_task=method.is_task,
                total=len(queues.calls[name]),
                failing=queues.failing[name],
                overdue_ms=now_ms - oldest_ms.get(name, now_ms),
                error=queues.latest_errors.get(name, ""),
            )
        return figures


class ServiceHosting(Hosting):
    """Gives a service its port, and on Linux a child for its dumps. It also shows its calls as text."""

    kind = MachineKind.SERVICE
    machine: ServiceMachine
    has_port = True
    copies_state = True
    new_form_op = "notice"
    _has_child_dumper = False
    """Only :meth:`start_helpers` sets it, which a server that is embedded in another program does not call."""

    def __init__(self, machine: StateMachine) -> None:
        super().__init__(machine)
        self._collector = IdleCollector()
        self.name_sender = with_administrator

    @property
    def _wants_child_dumper(self) -> bool:
        return self.machine.dump_in_child is True

    @property
    def why_not_to_hash(self) -> str:
        hasher = self.state_hasher()
        if hasher is not None and hasher.has_children:
            return ""
        if self._wants_child_dumper and self._has_default_digest:
            return "it sets dump_in_child, and the default digest() would block it"
        return ""

    @property
    def _has_default_digest(self) -> bool:
        return type(self.machine).digest is ServiceMachine.digest

    def state_hasher(self) -> DeclaredHasher | None:
        """A class with its own ``digest`` has decided itself what must be equal."""
        if declared_codec_of(self.machine) is None or not self._has_default_digest:
            return None
        return DeclaredHasher(self.machine, has_children=self._has_child_dumper)

    def adopt(self) -> None:
        declared = declared_codec_of(self.machine)
        if declared is not None:
            check_unsaved_helpers(self.machine, declared.declaration)
        self.objections = objections_to(self.machine)
        refuse_direct_calls(self.machine)
        parts = parts_of(self.machine)
        parts.program.require_same_results()
        parts.upgrades.is_in_server = True
        parts.local.clock = time.monotonic  # before the log is executed again
        parts.local.cpu_clock = time.thread_time

    def start_helpers(
        self, stops: ExitStack, tuning: Tuning, kept: set[int], on_failed: Callable[[Exception], None]
    ) -> None:
        stops.enter_context(watching_for_hangs(local_state_of(self.machine)))
        if schema_of(type(self.machine)).unreplicated:
            self._collector.enable()
        is_declared = declared_codec_of(self.machine) is not None  # so all of it is in this process's memory
        self._has_child_dumper = (is_declared or self._wants_child_dumper) and sys.platform == "linux"
        if self._has_child_dumper:
            from paxos_rsm.services.machine.child_dump import ChildDumper  # other systems cannot import it

            local_state_of(self.machine).dumper = ChildDumper(is_declared=is_declared)

    def checking_new_code(self) -> AbstractContextManager[None]:
        return local_state_of(self.machine).loss_check.enabled()

    def open_port(
        self, queries: Queries, client: Callable[[], EmbeddedClient], tuning: Tuning
    ) -> ServicePort:
        if self._wants_child_dumper and not self._has_child_dumper:
            log.warning("dump_in_child is not used, because it needs `paxos-rsm server` on Linux")
        return ServicePort(self.machine, queries, client(), tuning, self._collector)

    @property
    def has_tasks(self) -> bool:
        schedule = parts_of(self.machine).schedule
        return schedule is not None and bool(schedule.tasks)

    def hold_tasks(self, holds: bool) -> None:
        parts_of(self.machine).snapshots.holds_tasks = holds

    def audit_edits(self, record: Callable[[str, str, str, int], None]) -> bool:
        local_state_of(self.machine).on_edit = record
        return declared_codec_of(self.machine) is not None

    def add_status(self, status: StatusResponse, state: StateView) -> None:
        super().add_status(status, state)
        status.load_has_lost = local_state_of(self.machine).loss_check.has_warned
        status.holds_tasks = parts_of(self.machine).snapshots.holds_tasks

    def figures(self, replica: ReplicaHandle) -> ServiceFigures:
        return ServiceFigures(self.machine, replica)

    def method_in(self, command: bytes) -> str:
        path = decode_call(command).path
        return path[1:] if path in schema_of(type(self.machine)).methods else ""

    def caller_in(self, command: bytes) -> str:
        for key, value in metadata_of(decode_call(command).metadata):
            if key == CALLER:
                return str(value)
        return ""

    def task_step_in(self, command: bytes) -> tuple[str, str] | None:
        schedule = parts_of(self.machine).schedule
        return None if schedule is None else task_summary(schedule, command)

    def edited_in(self, command: bytes) -> str:
        call, declared = decode_call(command), declared_codec_of(self.machine)
        if call.path != EDIT_STATE or declared is None:
            return ""
        with suppress(ValueError, IndexError):
            name = decode_edit(call.request).path[0]
            if name in declared.declaration.attributes:
                return f"self.{name}"
        return "self"

    def show(self, command: bytes, result: bytes | None = None) -> str:
        return call_text(command) if result is None else result_text(command, result)
