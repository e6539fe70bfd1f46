"""A simulated client that makes unary calls, like clients of etcd.

Its commands travel in the sessions of the servers that it calls (``calls/sessions/own_sessions.py``). It never repeats
a call. So each command must be executed at most once, and not at all if the server refused it.
"""

from typing import Any

from paxos_rsm.errors import ResourceExhausted, UnknownOutcome
from paxos_rsm.machines.base import Caller
from paxos_rsm.testing.checks.executions import Executions
from paxos_rsm.testing.checks.workload import ClientCall, KvWorkload
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.protocol_sim.network import MessageNetwork
from paxos_rsm.testing.protocol_sim.scenario import TICK_UNITS
from paxos_rsm.testing.protocol_sim.server import SimServer

COMMANDS_MAX = 3
"""Maximum number of commands that arrive at a server at once, and so share a frame."""
SERVER = Caller("", 1, is_relayed=True)
"""The caller of a server's own commands."""


class _Call:
    """A call of the client. Implements Waiter."""

    def __init__(self, client: "UnaryClient", server: SimServer, command: bytes, called_at: int) -> None:
        self._client = client
        self._server = server
        self._generation = server.generation
        self.command = command
        self.caller: Caller | None = None
        """Set for the commands that a server sends by itself."""
        self.called_at = called_at
        self.is_answered = False
        self.error: BaseException | None = None

    @property
    def is_open(self) -> bool:
        """Whether the server still has to answer. A server that was removed before it joined never can."""
        can_answer = self._server.runs_as(self._generation) and self._server.formed
        return can_answer and not (self.is_answered or self.error)

    def done(self) -> bool:
        return False  # the client waits for every answer

    def set_result(self, result: Any) -> None:
        self.is_answered = True
        self._client.answer(self, result)

    def set_exception(self, error: BaseException) -> None:
        self.error = error


class UnaryClient:
    def __init__(
        self, number: int, network: MessageNetwork, executions: Executions, history: list[ClientCall] | None
    ) -> None:
        self.number = number
        self._env = env = network.env
        self._network = network
        self._executions = executions
        self._history = history
        self._random = env.rng_for(f"unary client {number}")
        self._command_count = 0
        self._calls: list[_Call] = []
        self._awaited: list[_Call] = []
        """The latest calls without a result. If there are many, the client waits before it makes more."""
        self._is_over = False
        self.answered = 0

    @property
    def has_commands(self) -> bool:
        """Whether a server has yet to answer."""
        return any(call.is_open for call in self._calls)

    def start(self) -> None:
        self._act_later()

    def _act_later(self) -> None:
        units = self._network.scenario.client_units
        self._env.schedule(1 + int(self._random.random() * 2 * units), self._act)

    def _act(self) -> None:
        """Makes some calls at a random server, unless too many recent calls still have no answer."""
        if self._is_over:
            return
        self._act_later()
        scenario = self._network.scenario
        since = self._env.now - scenario.patience_ticks * TICK_UNITS
        self._awaited = [each for each in self._awaited if not each.is_answered and each.called_at > since]
        running = [s for s in self._network.peers.values() if s.up and not s.is_paused]
        if running and len(self._awaited) < scenario.in_flight_max:
            self._call(self._random.choice(running))

    def end(self) -> None:
        """Makes the last calls, one to each server."""
        self._is_over = True
        for server in self._network.peers.values():
            if server.up:
                self._call(server)

    def _call(self, server: SimServer) -> None:
        calls = [self._draw(server) for _ in range(self._random.randint(1, COMMANDS_MAX))]
        self._calls += calls
        self._awaited += calls
        server.call(self._send, server, calls)

    def _draw(self, server: SimServer) -> _Call:
        """Draws a call: a client's command, or sometimes the rules of the store, which servers set themselves."""
        workload, share = self._executions.workload, self._network.scenario.rules
        if share and isinstance(workload, KvWorkload) and self._random.random() < share:
            self._command_count += 1
            rules = workload.rules(self._random, self.number, self._command_count)
            call = _Call(self, server, rules, self._env.now)
            call.caller = SERVER
            return call
        return _Call(self, server, self._command(), self._env.now)

    def _command(self) -> bytes:
        """Draws commands until one contains this call's unique value, so that it can be recognized in the log."""
        self._command_count += 1
        while True:
            command = self._executions.workload.command(self._random, self.number, self._command_count)
            if b"%d/%d" % (self.number, self._command_count) in command:
                return command

    def _send(self, server: SimServer, calls: list[_Call]) -> None:
        """Hands calls to the server's own sessions, as its unary services do. Runs in the server's process."""
        workload = self._executions.workload
        access = workload.access if isinstance(workload, KvWorkload) and workload.has_users else None
        for call in calls:
            caller = call.caller or (access.caller(self._random) if access is not None else None)
            try:
                server.own_sessions.send(call.command, call, caller)
            except ResourceExhausted as error:
                self._env.count("too many unary calls")
                call.error = error

    def answer(self, call: _Call, result: Any) -> None:
        """Checks that an answered call was executed once with this result, and adds it to the history."""
        seq_id = self._executions.execution_of(call.command)
        if seq_id is None:
            raise Broken("11", f"{call.command!r} was answered but never executed")
        self.answered += 1
        result = self._executions.answered(*seq_id, call.command, result)
        self._record_call(call, result, self._env.now, seq_id)

    def judge(self) -> None:
        """Checks at the end of the run what became of the calls without a result, and adds them to the history."""
        for call in self._calls:
            seq_id = self._executions.execution_of(call.command)
            if seq_id is None or call.is_answered:
                continue
            if call.error is not None and not isinstance(call.error, UnknownOutcome):
                raise Broken("11", f"{call.command!r} was executed, but its client was told: {call.error}")
            self._record_call(call, None, None, seq_id)

    def _record_call(
        self, call: _Call, result: Any, returned_at: int | None, seq_id: tuple[int, int]
    ) -> None:
        if self._history is not None:
            self._history.append(
                ClientCall(self.number, False, call.command, result, call.called_at, returned_at, *seq_id)
            )
