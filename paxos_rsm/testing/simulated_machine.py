"""Adapters that let the simulator run a user's machine and workload, and record errors of both."""

import copy
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from random import Random
from typing import Any, TypeVar

from paxos_rsm.errors import ConfigError
from paxos_rsm.lab.engine.failure import Broken
from paxos_rsm.lab.engine.faults import chance
from paxos_rsm.lab.sim.simulation import Simulation
from paxos_rsm.machines.base import (
    BatchStateMachine,
    Caller,
    FormedStateMachine,
    Position,
    StateMachine,
    TimedStateMachine,
    Timeout,
)
from paxos_rsm.machines.effects import EffectStateMachine
from paxos_rsm.server.bootstrap.machine_loading import is_replicated
from paxos_rsm.testing.contract import Breach, Guarded, LoggedCommand, raised, short

QUERIES_KEPT = 32
DRAWN = 200
"""Number of commands that are drawn for a single machine."""
DRAWING_CLIENTS = 3

T = TypeVar("T")


def maker_of(workload: Any) -> Callable[[], Any]:
    """Returns a function that makes a new workload for each seed, so that no state passes from one to the next.

    ``workload`` may also be a class of replicated objects, whose methods are called then.
    """
    if is_replicated(workload):
        from paxos_rsm.testing.drawn_calls import DrawnCalls

        return partial(DrawnCalls, workload)
    has_command = callable(getattr(workload, "command", None))
    if not has_command and not callable(workload):
        raise ConfigError(
            f"{workload!r} is no workload: give a function that draws a command, (random.Random) -> bytes, or an "
            "object with command(rnd, client, number)"
        )
    if isinstance(workload, type):
        if not has_command:
            raise ConfigError(
                f"{workload.__qualname__} is no workload: it has no command(rnd, client, number)"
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
    """Plays the user's machine and workload in the simulator, for one seed, and keeps the first error."""

    def __init__(self, make: Callable[[], StateMachine], workload: Any) -> None:
        self._make = make
        self.workload = workload
        self.wrong: Breach | None = None
        """The first error of a machine or of the workload."""
        self.commands: list[LoggedCommand] = []
        """The commands that the log has executed, in order."""
        self.queries: dict[bytes, None] = {}
        self.simulation: Simulation | None = None
        self._hosts: dict[int, tuple[int, int]] = {}
        self.names: dict[int, str] = {}
        """Names of the servers by node id, for messages."""

    def draw(self, seed: int) -> None:
        """Has one machine execute more commands than a seed does, without a cluster, until one fails."""
        machine = self.machine()
        rnd = chance(seed, "drawn")
        made: Counter[int] = Counter()
        slot, index = 1, 0
        for _ in range(DRAWN):
            slot, index = (slot, index + 1) if rnd.random() < 0.5 else (slot + 1, 0)
            client = rnd.randint(1, DRAWING_CLIENTS)
            made[client] += 1
            try:
                machine.apply(self.command(rnd, client, made[client]), Position(slot, index))
                if rnd.random() < 0.1:
                    machine.query(self.query(rnd))
            except ConfigError:
                raise
            except Exception:
                return

    # ---- called by the simulator -----------------------------------------------------------------------------

    def machine(self) -> StateMachine:
        name, machine = self._booting(), self._make()
        reporting = _ReportingObject if isinstance(machine, EffectStateMachine) else _ReportingMachine
        return reporting(self, name, machine)

    def command(self, rnd: Random, client: int, number: int) -> bytes:
        command = self._drawn("command", rnd, client, number)
        if type(command) is not bytes:
            raise ConfigError(
                f"the workload drew {short(command)}, which is {type(command).__name__}; commands are bytes"
            )
        return command

    def query(self, rnd: Random) -> bytes:
        """Draws a query from the user's workload. Returns b"" if it has no queries."""
        if not self.has_queries:
            return b""
        request = self._drawn("query", rnd)
        if type(request) is not bytes:
            raise ConfigError(
                f"the workload drew {short(request)}, which is {type(request).__name__}; queries are bytes"
            )
        if len(self.queries) < QUERIES_KEPT:
            self.queries[request] = None
        return request

    def _drawn(self, method: str, *args: Any) -> object:
        try:
            return getattr(self.workload, method)(*args)
        except Exception as error:
            advice = "the workload must be able to draw a request in each of its states"
            broken = Breach("the workload raised", f"{method} {raised(error)}", advice=advice)
            raise self.complain(broken) from error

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

    def complain(self, wrong: Breach) -> Broken:
        """Records the first error. Returns the exception that stops the simulation."""
        if self.wrong is None:
            self.wrong = wrong
        return Broken("machine", str(wrong))

    @property
    def traced(self) -> bool:
        return self.simulation is not None and self.simulation.stage.trace is not None

    def tell(self, line: str) -> None:
        """Adds a line to the trace. If making the line is expensive, check :attr:`traced` first."""
        if self.simulation is not None:
            self.simulation.stage.tell(line)

    def listen(self, method: str, given: bytes, result: bytes, at: Position) -> None:
        """Passes an answer to the workload's method ``answered`` or ``queried``, which may object to it."""
        judge = getattr(self.workload, method, None)
        if judge is None:
            return
        try:
            judge(given, result)
        except Exception as error:
            told = f"{method}({short(given)}, {short(result)}) raised {type(error).__name__}: {error}"
            advice = "every server gives this answer, but the workload objects: the machine or the workload is wrong"
            raise self.complain(Breach("the workload objects", told, at, advice)) from error

    def _booting(self) -> str:
        """Returns the name of the server that makes a machine: the one whose boot count has just changed."""
        if self.simulation is None:
            return "n?"
        name = "n?"
        for number, server in self.simulation.servers.items():
            life = server.node, server.boot_count
            if self._hosts.get(number, (0, 0)) != life:
                self._hosts[number] = life
                name = self.names[server.node] = f"n{number}"
        return name


class _ReportingMachine:
    """Reports what a machine does, and its breaches of the contract."""

    def __init__(self, subject: Subject, name: str, machine: StateMachine) -> None:
        self._subject = subject
        self._name = name
        self._machine = machine
        self._guarded = Guarded(machine)
        self._at = Position(0, 0)
        if isinstance(machine, TimedStateMachine):
            self._timed = machine
            self.take_timers, self.is_armed, self.time_out = (
                machine.take_timers,
                machine.is_armed,
                self._time_out,
            )
            self.versions: Mapping[int, int] = getattr(machine, "versions", {})
            self.formed = machine if isinstance(machine, FormedStateMachine) else None

    def _ask(self, method: Callable[..., T], *args: Any, **options: Any) -> T:
        try:
            return method(*args, **options)
        except Breach as wrong:
            raise self._subject.complain(wrong) from wrong.__cause__

    def apply(self, command: bytes, at: Position) -> bytes:
        given = LoggedCommand(at, command)
        first = self._subject.executes(given)
        result = self._ask(self._guarded.apply, given)
        self._done(given, result, first)
        return result

    def apply_batch(self, commands: Sequence[bytes], at: Position) -> list[bytes]:
        given = [LoggedCommand(Position(at.slot, at.index + nth), data) for nth, data in enumerate(commands)]
        if not isinstance(self._machine, BatchStateMachine):
            return [self.apply(each.data, each.at) for each in given]
        first = [self._subject.executes(each) for each in given]
        results = self._ask(self._guarded.apply_frame, given)
        for command, result, is_first in zip(given, results, first, strict=True):
            self._done(command, result, is_first)
        return results

    def encode_result(self, result: bytes) -> bytes:
        return result

    def _done(self, command: LoggedCommand, result: bytes, first: bool) -> None:
        self._at = command.at
        subject = self._subject
        if subject.traced:
            place = f"{command.at.slot}.{command.at.index}"
            subject.tell(f"{self._name} applies {place}: {short(command.data)} → {short(result)}")
        if first:
            subject.listen("answered", command.data, result, command.at)

    def query(self, request: bytes) -> bytes:
        subject = self._subject
        result = self._ask(self._guarded.query, request, self._at, may_raise=not subject.has_queries)
        if result is None:
            return b""
        if subject.traced:
            subject.tell(f"{self._name} is asked {short(request)} → {short(result)}")
        if subject.commands and self._at == subject.commands[-1].at:
            subject.listen("queried", request, result, self._at)
        return result

    def snapshot(self) -> Iterable[bytes]:
        return self._machine.snapshot()

    def restore(self, chunks: Iterable[bytes]) -> None:
        self._machine.restore(chunks)

    def digest(self) -> bytes:
        return self._machine.digest()

    def _time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        try:
            self._timed.time_out(timeouts, at)
        except Exception as error:
            told = f"time_out raised {type(error).__name__}: {error} on {short(list(timeouts))}"
            raise self._subject.complain(Breach("apply raised", told, at)) from error
        if self._subject.traced:
            ran_out = ", ".join(str(each.timer) for each in timeouts)
            self._subject.tell(f"{self._name} applies {at.slot}.{at.index}: timers expire: {ran_out}")


class _ReportingObject(_ReportingMachine):
    """Reports a command of a replicated object when its effect is applied, not when the leader runs it."""

    snapshot_wanted = 0  # the class never changes

    def __init__(self, subject: Subject, name: str, machine: Any) -> None:
        super().__init__(subject, name, machine)
        self._object = machine
        self.needs_effect, self.add_parts = machine.needs_effect, machine.add_parts
        self.begin_round, self.end_rounds = machine.begin_round, machine.end_rounds
        self.apply_timeouts = machine.apply_timeouts

    def apply_effects(
        self, caller: Caller | None, commands: Sequence[bytes], effects: Sequence[bytes], at: Position
    ) -> list[bytes]:
        results: list[bytes] = self._object.apply_effects(caller, commands, effects, at)
        for nth, result in enumerate(results):
            command = LoggedCommand(Position(at.slot, at.index + nth), commands[nth])
            self._done(command, result, self._subject.executes(command))
        return results

    def digest(self) -> bytes:
        """Initial values may be random. The servers share them only once the log has created the object."""
        return super().digest() if getattr(self._object, "exists", True) else b""
