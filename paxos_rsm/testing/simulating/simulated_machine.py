"""Adapters that let the simulator run a user's machine and workload, and record errors of both."""

import copy
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import Any, TypeVar

from paxos_rsm.errors import ConfigError
from paxos_rsm.lab.engine.failure import Broken
from paxos_rsm.lab.engine.faults import rng_for
from paxos_rsm.lab.sim.simulation import Simulation
from paxos_rsm.machines.base import Caller, Position, StateMachine, Timeout
from paxos_rsm.machines.failures import users_method
from paxos_rsm.machines.interfaces import MachineWrapper
from paxos_rsm.server.bootstrap.machine_loading import is_replicated
from paxos_rsm.servicer import is_service
from paxos_rsm.testing.breach import Breach, short
from paxos_rsm.testing.servicers import DrawnRequests
from paxos_rsm.testing.simulating.contract import Guarded, LoggedCommand, raised, with_notice

QUERIES_KEPT = 32
DRAWN = 200
"""Number of commands that are drawn for a single machine."""
DRAWING_CLIENTS = 3

T = TypeVar("T")


def maker_of(workload: Any, examples: Sequence[str] = ()) -> Callable[[], Any]:
    """Returns a function that makes a new workload for each seed, so that no state passes from one to the next.

    ``workload`` may also be a class of replicated objects or a ServiceMachine, whose methods are called then.
    """
    if is_replicated(workload):
        from paxos_rsm.testing.simulating.drawn_calls import DrawnCalls

        return partial(DrawnCalls, workload)
    if is_service(workload):
        return partial(DrawnRequests, workload, examples)
    has_command = callable(getattr(workload, "command", None))
    if not has_command and not callable(workload):
        raise ConfigError(
            f"{workload!r} is not a workload: give a function that draws a command, (random.Random) -> bytes, or an "
            "object with command(rnd, client, number)"
        )
    if isinstance(workload, type):
        if not has_command:
            raise ConfigError(
                f"{workload.__qualname__} is not a workload: it has no command(rnd, client, number)"
            )
        return workload
    return partial(_copied, workload) if has_command else partial(_FunctionWorkload, workload)


def _copied(workload: Any) -> Any:
    try:
        return copy.deepcopy(workload)
    except Exception as error:
        raise ConfigError(
            f"the workload {workload!r} cannot be copied ({type(error).__name__}: {error}), but each seed "
            "needs a separate one: give its class"
        ) from error


class _FunctionWorkload:
    def __init__(self, function: Callable[[Random], bytes]) -> None:
        self._function = function

    def command(self, rnd: Random, client: int, number: int) -> bytes:
        return self._function(rnd)


class Subject:
    """The user's machine and workload under test, as the simulator's workload for one seed. Keeps the first error."""

    def __init__(self, make: Callable[[], StateMachine], workload: Any) -> None:
        self._make = make
        self.workload = workload
        self.breach: Breach | None = None
        """The first error of a machine or of the workload."""
        self.commands: list[LoggedCommand] = []
        """The commands that the log has executed, in order."""
        self.queries: dict[bytes, None] = {}
        self.simulation: Simulation | None = None
        self._hosts: dict[int, tuple[int, int]] = {}
        self.names: dict[int, str] = {}
        """Names of the servers by node id, for messages."""

    def draw(self, seed: int) -> None:
        """Runs drawn commands and queries on one machine, without a cluster. Stops at the first that fails."""
        machine = self._reporting(with_notice(self._make()))
        rnd = rng_for(seed, "drawn")
        counts: Counter[int] = Counter()
        slot, index = 1, 0
        for _ in range(DRAWN):
            slot, index = (slot, index + 1) if rnd.random() < 0.5 else (slot + 1, 0)
            client = rnd.randint(1, DRAWING_CLIENTS)
            counts[client] += 1
            try:
                machine.apply(self.command(rnd, client, counts[client]), Position(slot, index))
                if rnd.random() < 0.1:
                    machine.query(self.query(rnd))
            except ConfigError:
                raise
            except Exception:
                return

    # ---- called by the simulator -----------------------------------------------------------------------------

    def machine(self) -> StateMachine:
        return self._reporting(self._make())

    def _reporting(self, machine: StateMachine) -> StateMachine:
        return _ReportingMachine(self, self._booting_server(), machine)

    def command(self, rnd: Random, client: int, number: int) -> bytes:
        return self._draw_request("command", "commands", rnd, client, number)

    def query(self, rnd: Random) -> bytes:
        """Draws a query from the user's workload. Returns b"" if it has no queries."""
        if not self.has_queries:
            return b""
        request = self._draw_request("query", "queries", rnd)
        if len(self.queries) < QUERIES_KEPT:
            self.queries[request] = None
        return request

    def _draw_request(self, method: str, plural: str, *args: Any) -> bytes:
        """Calls the workload's ``command`` or ``query``. Records its exception as a breach."""
        try:
            request = getattr(self.workload, method)(*args)
        except Exception as error:
            advice = "the workload must be able to draw a request in each of its states"
            breach = Breach("the workload raised", f"{method} {raised(error)}", advice=advice)
            raise self.record_breach(breach) from error
        if type(request) is not bytes:
            kind = type(request).__name__
            raise ConfigError(f"the workload drew {short(request)}, which is {kind}; {plural} are bytes")
        return request

    def executed(self, command: bytes, result: Any) -> None:
        """Does nothing: the machines have already reported the results, in the order of the log."""

    def queried(self, request: bytes, result: bytes) -> None:
        """Does nothing, like :meth:`executed`."""

    # ---- called by the machines ------------------------------------------------------------------------------

    @property
    def has_queries(self) -> bool:
        """Whether the workload draws queries. Otherwise clients ask b"", which the machine may refuse."""
        return getattr(self.workload, "query", None) is not None

    def executes(self, command: LoggedCommand) -> bool:
        """Records a command. Returns whether this machine is the first to execute it."""
        if self.commands and command.at <= self.commands[-1].at:
            return False
        self.commands.append(command)
        return True

    def record_breach(self, breach: Breach) -> Broken:
        """Records the first error. Returns the exception that stops the simulation."""
        if self.breach is None:
            self.breach = breach
        return Broken("machine", str(breach))

    @property
    def traced(self) -> bool:
        return self.simulation is not None and self.simulation.env.trace is not None

    def log(self, line: str) -> None:
        """Adds a line to the trace. If making the line is expensive, check :attr:`traced` first."""
        if self.simulation is not None:
            self.simulation.env.log(line)

    def check_answer(self, method: str, request: bytes, result: bytes, at: Position) -> None:
        """Passes an answer to the workload's method ``answered`` or ``queried``. Records its exception as a breach."""
        judge = getattr(self.workload, method, None)
        if judge is None:
            return
        try:
            judge(request, result)
        except Exception as error:
            detail = f"{method}({short(request)}, {short(result)}) raised {type(error).__name__}: {error}"
            advice = "every server gives this answer, but the workload objects: the machine or the workload is wrong"
            raise self.record_breach(Breach("the workload objects", detail, at, advice)) from error

    def _booting_server(self) -> str:
        """Returns the name of the server that makes a machine: the one whose boot count has just changed."""
        if self.simulation is None:
            return "n?"
        name = "n?"
        for number, server in self.simulation.servers.items():
            boot = server.node, server.boot_count
            if self._hosts.get(number, (0, 0)) != boot:
                self._hosts[number] = boot
                name = self.names[server.node] = f"n{number}"
        return name


class _ReportingMachine(MachineWrapper):
    """Reports what a machine does, and its breaches of the contract."""

    def __init__(self, subject: Subject, name: str, machine: StateMachine) -> None:
        super().__init__(machine)
        self._subject = subject
        self._name = name
        self._guarded = Guarded(machine)
        self._at = Position(0, 0)

    def _call(self, method: Callable[..., T], *args: Any, **options: Any) -> T:
        """Calls a method of the guarded machine. A breach is recorded, and stops the simulation."""
        try:
            return method(*args, **options)
        except Breach as breach:
            raise self._subject.record_breach(breach) from breach.__cause__

    def apply(self, command: bytes, at: Position) -> bytes:
        logged = LoggedCommand(at, command)
        first = self._subject.executes(logged)
        result = self._call(self._guarded.apply, logged)
        self._report(logged, result, first)
        return result

    def apply_batch(self, commands: Sequence[bytes], at: Position) -> list[bytes]:
        logged = [LoggedCommand(Position(at.slot, at.index + nth), data) for nth, data in enumerate(commands)]
        first = [self._subject.executes(each) for each in logged]
        results = self._call(self._guarded.apply_frame, logged)
        for command, result, is_first in zip(logged, results, first, strict=True):
            self._report(command, result, is_first)
        return results

    def encode_result(self, result: bytes) -> bytes:
        return result

    def _report(self, command: LoggedCommand, result: bytes, first: bool) -> None:
        """Traces an applied command. The first server to apply it also has the workload check the result."""
        self._at = command.at
        subject = self._subject
        if subject.traced:
            position = f"{command.at.slot}.{command.at.index}"
            subject.log(
                f"{self._name} applies {position}: {short(command.data)} → {short(result, command.data)}"
            )
        if first:
            subject.check_answer("answered", command.data, result, command.at)

    def query(self, request: bytes) -> bytes:
        """Answers a query. If it saw the newest state, the workload may check the answer."""
        subject = self._subject
        result = self._call(self._guarded.query, request, self._at, may_raise=not subject.has_queries)
        if result is None:
            return b""
        if subject.traced:
            subject.log(f"{self._name} is asked {short(request)} → {short(result, request)}")
        if subject.commands and self._at == subject.commands[-1].at:
            subject.check_answer("queried", request, result, self._at)
        return result

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        try:
            self.machine.time_out(timeouts, at)
        except Exception as error:
            method = users_method(self.machine, "time_out", error)
            detail = f"{method} raised {type(error).__name__}: {error} on {short(list(timeouts))}"
            raise self._subject.record_breach(Breach("apply raised", detail, at)) from error
        if self._subject.traced:
            ran_out = ", ".join(str(each.timer) for each in timeouts)
            self._subject.log(f"{self._name} applies {at.slot}.{at.index}: timers expire: {ran_out}")

    def apply_effects(
        self, caller: Caller | None, commands: Sequence[bytes], effects: Sequence[bytes], at: Position
    ) -> list[bytes]:
        """Reports a command of a replicated object when its effect is applied, not when the leader runs it."""
        results: list[bytes] = self.machine.apply_effects(caller, commands, effects, at)
        for nth, result in enumerate(results):
            command = LoggedCommand(Position(at.slot, at.index + nth), commands[nth])
            self._report(command, result, self._subject.executes(command))
        return results

    def digest(self) -> bytes:
        """An object's initial values may be random. The servers share them only once the log has created it."""
        is_missing = self.interfaces.effects is not None and not getattr(self.machine, "exists", True)
        return b"" if is_missing else bytes(self.machine.digest())
