"""Lets the simulator run a user's machine and workload, and records what they do."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any, Literal, TypeVar

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import Caller, Position, StateMachine, Timeout
from paxos_rsm.machines.failures import users_method
from paxos_rsm.machines.interfaces import MachineWrapper
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.engine.faults import rng_for
from paxos_rsm.testing.protocol_sim.simulation import Simulation
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.contract.guarded import Guarded, describe_raise, with_notice
from paxos_rsm.testing.simulating.contract.pending_calls import is_task_command, scheduled_breach
from paxos_rsm.testing.simulating.simulated_tasks import SimulatedTasks
from paxos_rsm.testing.value_text import short

QUERIES_KEPT = 32
"""Maximum number of different queries that are recorded for the contract's checks."""
DRAWN_COMMANDS = 200
"""Number of commands in a run without a cluster."""
DRAWING_CLIENTS = 3
"""Number of clients in such a run."""
SAME_SLOT_CHANCE = 0.5
"""Chance that a command of such a run shares the slot of the previous one."""
QUERY_CHANCE = 0.1
"""Chance that a query follows a command of such a run."""
UNKNOWN_SERVER = "n?"

T = TypeVar("T")


def applied_phrase(at: Position) -> str:
    """Returns the words by which a trace line names the position that a machine has applied."""
    return f"applies {at.slot}.{at.index}:"


class Subject:
    """The user's machine and workload in one run of one seed. To the simulator, it is the workload.

    Every server applies each command, and applies it again after a restart. The subject records it only the first time.
    So ``commands`` is in the order of the log, and the user's workload sees each result exactly once. The commands
    by which members start and end tasks are left out, because their IDs fit no other machine.
    """

    def __init__(self, make: Callable[[], StateMachine], workload: Any) -> None:
        self._make = make
        self.workload = workload
        self.breach: Breach | None = None
        """The first error of a machine or of the workload."""
        self.commands: list[LoggedCommand] = []
        self.queries: dict[bytes, None] = {}
        """The first different queries. A dict keeps their order, which a set would not."""
        self.server_names: dict[int, str] = {}
        """The name of each server by its node ID, for messages."""
        self.tasks: SimulatedTasks | None = None
        """None without a cluster."""
        self._simulation: Simulation | None = None
        self._latest_boots: dict[int, tuple[int, int]] = {}
        """The node ID and the boot count with which each server has last created a machine."""

    @property
    def model(self) -> Any:
        """The workload's model for the linearizability check, or None."""
        return getattr(self.workload, "model", None)

    @property
    def has_queries(self) -> bool:
        """Whether the workload draws queries. If not, clients ask b"", which the machine may refuse."""
        return getattr(self.workload, "query", None) is not None

    @property
    def is_in_cluster(self) -> bool:
        return self._simulation is not None

    # ---- the two ways to run a seed --------------------------------------------------------------------------

    def new_simulation(
        self,
        seed: int,
        events: int,
        changes: Mapping[str, Any],
        *,
        traced: bool = False,
        history: bool = False,
    ) -> Simulation:
        """Returns a simulated cluster for this subject, which the caller runs."""
        self.tasks = SimulatedTasks(rng_for(seed, "tasks"))
        self._simulation = Simulation(
            seed, events=events, changes=changes, workload=self, traced=traced, history=history
        )
        return self._simulation

    def draw(self, seed: int) -> None:
        """Runs drawn commands and queries on one machine, without a cluster. Stops at the first one that fails."""
        machine = _ReportingMachine(self, UNKNOWN_SERVER, with_notice(self._make()))
        rnd = rng_for(seed, "drawn")
        commands_by_client: Counter[int] = Counter()
        at = Position(1, 0)
        for _ in range(DRAWN_COMMANDS):
            at = _draw_next_position(rnd, at)
            client = rnd.randint(1, DRAWING_CLIENTS)
            commands_by_client[client] += 1
            try:
                machine.apply(self.command(rnd, client, commands_by_client[client]), at)
                if rnd.random() < QUERY_CHANCE:
                    machine.query(self.query(rnd))
            except ConfigError:
                raise
            except Exception:
                return  # the error is recorded in self.breach

    # ---- called by the simulator -----------------------------------------------------------------------------

    def machine(self) -> StateMachine:
        machine = self._make()
        return _ReportingMachine(self, self._name_booting_server(), machine)

    def started(self, replica: ReplicaHandle) -> None:
        if self.tasks is not None:
            self.tasks.start_runners(replica)

    def command(self, rnd: Random, client: int, number: int) -> bytes:
        request = self._call_workload("command", rnd, client, number)
        return _require_bytes(request, "commands")

    def query(self, rnd: Random) -> bytes:
        if not self.has_queries:
            return b""
        request = _require_bytes(self._call_workload("query", rnd), "queries")
        if len(self.queries) < QUERIES_KEPT:
            self.queries[request] = None
        return request

    def executed(self, command: bytes, result: Any) -> None:
        """Does nothing, because the machines have already reported the result."""

    def queried(self, request: bytes, result: bytes) -> None:
        """Does nothing, like :meth:`executed`."""

    def _call_workload(self, method: Literal["command", "query"], *arguments: Any) -> object:
        try:
            return getattr(self.workload, method)(*arguments)
        except Exception as error:
            advice = "the workload must be able to draw a request in each of its states"
            breach = Breach("the workload raised", f"{method} {describe_raise(error)}", advice=advice)
            raise self.record_breach(breach) from error

    def _name_booting_server(self) -> str:
        """Returns the name of the server that is creating a machine: the one that has booted since the last call."""
        name = UNKNOWN_SERVER
        if self._simulation is None:
            return name
        for number, server in self._simulation.servers.items():
            boot = (server.node, server.boot_count)
            if self._latest_boots.get(number, (0, 0)) != boot:
                self._latest_boots[number] = boot
                name = f"n{number}"
                self.server_names[server.node] = name
        return name

    # ---- called by the machines ------------------------------------------------------------------------------

    def record_if_new(self, command: LoggedCommand) -> bool:
        """Records a command and returns True, unless a machine has applied it before."""
        if self.commands and command.at <= self.commands[-1].at:
            return False
        self.commands.append(command)
        return True

    def is_newest(self, at: Position) -> bool:
        """Whether ``at`` is the position of the latest command that any machine has applied."""
        return bool(self.commands) and at == self.commands[-1].at

    def record_breach(self, breach: Breach) -> Broken:
        """Records the breach if it is the first. Returns the exception that stops the simulation."""
        if self.breach is None:
            self.breach = breach
        return Broken("machine", str(breach))

    def check_answer(
        self, method: Literal["answered", "queried"], request: bytes, result: bytes, at: Position
    ) -> None:
        """Passes a result to an optional method of the workload, which rejects it by raising an exception."""
        check = getattr(self.workload, method, None)
        if check is None:
            return
        try:
            check(request, result)
        except Exception as error:
            detail = f"{method}({short(request)}, {short(result)}) raised {type(error).__name__}: {error}"
            advice = "every server gives this answer, but the workload objects: the machine or the workload is wrong"
            raise self.record_breach(Breach("the workload objects", detail, at, advice)) from error

    @property
    def is_traced(self) -> bool:
        return self._simulation is not None and self._simulation.env.trace is not None

    def log(self, line: str) -> None:
        """Adds a line to the trace. Formatting a line is slow, so callers check :attr:`is_traced` first."""
        if self._simulation is not None:
            self._simulation.env.log(line)


def _draw_next_position(rnd: Random, previous: Position) -> Position:
    if rnd.random() < SAME_SLOT_CHANCE:
        return Position(previous.slot, previous.index + 1)
    return Position(previous.slot + 1, 0)


def _require_bytes(request: object, plural: str) -> bytes:
    if type(request) is not bytes:
        kind = type(request).__name__
        raise ConfigError(f"the workload drew {short(request)}, which is {kind}; {plural} are bytes")
    return request


class _ReportingMachine(MachineWrapper):
    """One server's machine. Reports its commands, its results and its breaches to the subject.

    A command is recorded before it is applied, so the record includes a command that raises.
    """

    def __init__(self, subject: Subject, server_name: str, machine: StateMachine) -> None:
        super().__init__(machine)
        self._subject = subject
        self._server_name = server_name
        self._guarded = Guarded(machine)
        self._last_applied = Position(0, 0)

    def apply(self, command: bytes, at: Position) -> bytes:
        logged = LoggedCommand(at, command)
        if is_task_command(self.machine, command):
            return self._apply_for_task(logged)
        is_new = self._subject.record_if_new(logged)
        result = self._call_guarded(self._guarded.apply, logged)
        self._report(logged, result, is_new)
        return result

    def _apply_for_task(self, command: LoggedCommand) -> bytes:
        result = self._call_guarded(self._guarded.apply, command)
        if self._subject.is_traced:
            self._trace_applied(command.at, short(command.data))
        return result

    def apply_batch(self, commands: Sequence[bytes], at: Position) -> list[bytes]:
        frame = _frame_at(at, commands)
        are_new = [self._subject.record_if_new(each) for each in frame]
        results = self._call_guarded(self._guarded.apply_frame, frame)
        for command, result, is_new in zip(frame, results, are_new, strict=True):
            self._report(command, result, is_new)
        return results

    def encode_result(self, result: bytes) -> bytes:
        """Returns the result unchanged, because :meth:`apply_batch` has already encoded it."""
        return result

    def apply_effects(
        self, caller: Caller | None, commands: Sequence[bytes], effects: Sequence[bytes], at: Position
    ) -> list[bytes]:
        """Reports the command of a replicated object when its effect is applied, not when the leader executes it."""
        results: list[bytes] = self.machine.apply_effects(caller, commands, effects, at)
        for command, result in zip(_frame_at(at, commands), results, strict=False):
            is_new = self._subject.record_if_new(command)
            self._report(command, result, is_new)
        return results

    def query(self, request: bytes) -> bytes:
        """Answers a query. The workload checks the answer only if it comes from the newest state."""
        subject = self._subject
        at = self._last_applied
        result = self._call_guarded(self._guarded.query, request, at, may_raise=not subject.has_queries)
        if result is None:
            return b""
        if subject.is_traced:
            subject.log(f"{self._server_name} is asked {short(request)} → {short(result, request)}")
        if subject.is_newest(at):
            subject.check_answer("queried", request, result, at)
        return result

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        try:
            self.machine.time_out(timeouts, at)
        except Exception as error:
            breach = scheduled_breach(self.machine, error, at)
            if breach is None:
                method = users_method(self.machine, "time_out", error)
                detail = f"{method} raised {type(error).__name__}: {error} on {short(list(timeouts))}"
                breach = Breach("apply raised", detail, at)
            raise self._subject.record_breach(breach) from error
        if self._subject.is_traced:
            timers = ", ".join(str(each.timer) for each in timeouts)
            self._trace_applied(at, f"timers expire: {timers}")

    def digest(self) -> bytes:
        """Returns b"" for a replicated object that the log has not created yet. Its initial values may be random."""
        if self.interfaces.effects is not None and not getattr(self.machine, "exists", True):
            return b""
        return bytes(self.machine.digest())

    def _call_guarded(self, method: Callable[..., T], *arguments: Any, **options: Any) -> T:
        """Calls a method of the guarded machine. A breach is recorded, and stops the simulation."""
        try:
            return method(*arguments, **options)
        except Breach as breach:
            raise self._subject.record_breach(breach) from breach.__cause__

    def _report(self, command: LoggedCommand, result: bytes, is_new: bool) -> None:
        """Traces an applied command. If no machine has applied it before, the workload also checks its result."""
        self._last_applied = command.at
        if self._subject.is_traced:
            self._trace_applied(command.at, f"{short(command.data)} → {short(result, command.data)}")
        if is_new:
            self._subject.check_answer("answered", command.data, result, command.at)

    def _trace_applied(self, at: Position, text: str) -> None:
        self._subject.log(f"{self._server_name} {applied_phrase(at)} {text}")


def _frame_at(first: Position, commands: Sequence[bytes]) -> list[LoggedCommand]:
    """Gives the commands consecutive positions in one slot."""
    return [
        LoggedCommand(Position(first.slot, index), data) for index, data in enumerate(commands, first.index)
    ]
