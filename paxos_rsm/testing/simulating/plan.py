"""What one call of ``simulate`` is to do."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Any

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.server.bootstrap.machine_loading import as_machine
from paxos_rsm.services.machine.service_machine import ServiceMachine, declared_codec_of, upgrades_of
from paxos_rsm.testing.service_output import warn_of_unserved
from paxos_rsm.testing.simulating import arguments
from paxos_rsm.testing.simulating.drawn_requests import example_calls
from paxos_rsm.testing.simulating.hash_seeds.job import Replay
from paxos_rsm.testing.simulating.hash_seeds.reference import Reference
from paxos_rsm.testing.simulating.service_watch import watch_service
from paxos_rsm.testing.simulating.simulated_machine import Subject
from paxos_rsm.testing.simulating.strict_service import make_strict
from paxos_rsm.testing.simulating.workloads import maker_of

DEFAULT_EVENTS = 1000
DEFAULT_HASH_SEEDS = (0, 1, 2)


class SubjectKind(Enum):
    RAW_MACHINE = auto()
    SERVICE = auto()
    REPLICATED_OBJECT = auto()


@dataclass(frozen=True)
class SimulationPlan:
    """The validated arguments of ``simulate``, and the factories that follow from them.

    A plan never changes. A pass with other settings gets a copy from ``dataclasses.replace``.
    """

    machine: Callable[[], Any]
    """The user's class or function. Call :meth:`new_machine` instead."""
    kind: SubjectKind
    has_declared_state: bool
    first_state: bytes
    """The dump with which every instance of a service begins, as in a cluster. Empty if each keeps its own."""
    workload: Any
    """The user's workload. If there is none, this is ``machine``, whose methods are called with drawn arguments."""
    new_workload: Callable[[], Any]
    examples: Sequence[str]
    """Encoded calls of a service, in hex."""
    seeds: Sequence[int]
    events: int
    changes: Mapping[str, Any]
    hash_seeds: tuple[int, ...]
    """The values that the user has asked for. They are used only if there is a ``base_job``."""
    base_job: Replay | None
    """A job for other processes that has no commands yet. None if no other processes are to be compared."""
    trace_path: Path | None
    allow_exceptions: bool

    @property
    def name(self) -> str:
        return name_of(self.machine)

    def new_machine(self) -> StateMachine:
        return _create(self.machine, self.first_state, allow_exceptions=self.allow_exceptions)

    def new_machine_or_refuse(self) -> StateMachine:
        """Like :meth:`new_machine`, but an exception of the user's code becomes a ConfigError."""
        return _create_or_refuse(self.machine, self.first_state, allow_exceptions=self.allow_exceptions)

    def new_subject(self) -> Subject:
        """Returns the machine and a new workload, for one run of one seed."""
        return Subject(self.new_machine, self.new_workload())


def make_plan(
    machine: Callable[[], Any],
    workload: Any,
    *,
    seeds: object,
    events: object,
    changes: object,
    hash_seeds: object,
    trace: object,
    examples: Iterable[Any],
    allow_exceptions: bool,
) -> SimulationPlan:
    """Takes the arguments of ``simulate``. Raises ConfigError for the first invalid one."""
    # 1. The plain values.
    valid_seeds = arguments.valid_seeds(seeds)
    valid_events = arguments.valid_events(events)
    valid_changes = arguments.valid_changes(changes)
    valid_hash_seeds = arguments.valid_hash_seeds(hash_seeds)
    trace_path = arguments.valid_trace_path(trace)

    # 2. The workload.
    if workload is None:
        workload = machine
    calls = example_calls(workload, examples)
    new_workload = maker_of(workload, calls)

    # 3. The machine. A function may create it, so only an instance shows its kind.
    first = _create_or_refuse(machine, b"", allow_exceptions=False)
    kind = _kind_of(first)
    first_state = b""
    if isinstance(first, ServiceMachine):
        warn_of_unserved(first)
        first_state = upgrades_of(first).first_state(first)

    # 4. Other processes. Replicated objects need none, because their commands need not be deterministic.
    base_job = None
    if valid_hash_seeds and kind is not SubjectKind.REPLICATED_OBJECT:
        base_job = Replay(
            machine=Reference.of(machine, "machine"),
            workload=Reference.of(workload, "workload"),
            events=valid_events,
            changes=valid_changes,
            examples=calls,
            first_state=first_state,
        )

    return SimulationPlan(
        machine=machine,
        kind=kind,
        has_declared_state=declared_codec_of(first) is not None,
        first_state=first_state,
        workload=workload,
        new_workload=new_workload,
        examples=calls,
        seeds=valid_seeds,
        events=valid_events,
        changes=valid_changes,
        hash_seeds=valid_hash_seeds,
        base_job=base_job,
        trace_path=trace_path,
        allow_exceptions=allow_exceptions,
    )


def name_of(target: Any) -> str:
    """Returns ``module:Class``, as on the command line. An instance has the name of its class."""
    named = target if hasattr(target, "__qualname__") else type(target)
    return f"{named.__module__}:{named.__qualname__}"


def _kind_of(machine: StateMachine) -> SubjectKind:
    if interfaces_of(machine).effects is not None:
        return SubjectKind.REPLICATED_OBJECT
    if isinstance(machine, ServiceMachine):
        return SubjectKind.SERVICE
    return SubjectKind.RAW_MACHINE


def _create(factory: Callable[[], Any], first_state: bytes, *, allow_exceptions: bool) -> StateMachine:
    machine: StateMachine = as_machine(factory())
    if isinstance(machine, ServiceMachine):
        upgrades_of(machine).begin_with(machine, first_state)
        watch_service(machine)
        if not allow_exceptions:
            make_strict(machine)
    return machine


def _create_or_refuse(
    factory: Callable[[], Any], first_state: bytes, *, allow_exceptions: bool
) -> StateMachine:
    try:
        return _create(factory, first_state, allow_exceptions=allow_exceptions)
    except Exception as error:
        raise ConfigError(
            f"{name_of(factory)}() raised {type(error).__name__}: {error}; a machine is made without arguments"
        ) from error
