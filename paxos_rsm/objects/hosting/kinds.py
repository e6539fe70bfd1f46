"""Replicated objects in a server: one object alone, or several beside the store."""

import re
from collections.abc import Callable, Sequence
from contextlib import ExitStack

import msgspec

from paxos_rsm.calls.hosting import Hosting, StoreHosting, class_path
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.machines.base import Caller, StateMachine
from paxos_rsm.machines.kinds import MachineKind
from paxos_rsm.objects.hosting.figures import ObjectFigures
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.with_objects import StoreWithObjects
from paxos_rsm.slot_log.datadir.backup_format import STORE_WITH_OBJECTS
from paxos_rsm.slot_log.replica.handle import ReplicaHandle, StateView
from paxos_rsm.v1.admin_pb2 import ObjectOverview, StatusResponse

TXN_WITH_CALLS = b"\0\0"


class _HostingWithObjects(Hosting):
    machine: ObjectMachine | StoreWithObjects
    _call: re.Pattern[bytes]
    """Matches the names that precede a call's arguments."""

    def start_helpers(
        self, stops: ExitStack, tuning: Tuning, kept: set[int], on_failed: Callable[[Exception], None]
    ) -> None:
        from paxos_rsm.objects.hosting.contained import ContainedExecutor  # embedded servers have none

        executor = ContainedExecutor(self.machine.objects, tuning, kept, on_failed)
        stops.callback(executor.close)
        self.machine.use_executor(executor)

    def figures(self, replica: ReplicaHandle) -> ObjectFigures:
        return ObjectFigures(self.machine, replica)

    def method_in(self, command: bytes) -> str:
        call = self._call.match(command)
        return b".".join(call.groups()).decode(errors="backslashreplace") if call else ""


class ObjectHosting(_HostingWithObjects):
    """One object, which has no name."""

    kind = MachineKind.OBJECT
    machine: ObjectMachine
    _call = re.compile(rb"([^\0]+)\0")

    def add_status(self, status: StatusResponse, state: StateView) -> None:
        """Adds nothing, because the form of an object stands for its version."""

    def objects(self, caller: Caller | None) -> list[ObjectOverview]:
        return [_overview("", self.machine)]


class StoreWithObjectsHosting(_HostingWithObjects, StoreHosting):
    """The store with named objects. ``objects/machine/with_objects.py`` describes their commands."""

    machine: StoreWithObjects
    name = STORE_WITH_OBJECTS
    _call = re.compile(rb"\0([^\0]+)\0([^\0]+)\0")

    @property
    def users_machines(self) -> Sequence[StateMachine]:
        return list(self.machine.objects.values())

    def objects(self, caller: Caller | None) -> list[ObjectOverview]:
        store = self.machine
        return [
            _overview(name, each)
            for name, each in store.objects.items()
            if not each.is_deleted
            and (caller is None or store.query_refusal(caller, b"\0%s\0" % name.encode()) is None)
        ]

    def split_txn(self, command: bytes) -> tuple[bytes, Sequence[bytes]] | None:
        if not command.startswith(TXN_WITH_CALLS):
            return None
        try:
            return msgspec.msgpack.decode(command[len(TXN_WITH_CALLS) :], type=tuple[bytes, list[bytes]])
        except msgspec.DecodeError:
            return None


def _overview(name: str, machine: ObjectMachine) -> ObjectOverview:
    class_name, (count, size), timers = class_path(machine.object), machine.size(), machine.timer_count()
    return ObjectOverview(name=name, class_name=class_name, count=count, memory_bytes=size, timers=timers)
