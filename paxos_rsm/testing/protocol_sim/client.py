"""A simulated client with a session, commands in flight, and reads. It uses the window of the client library."""

import math
from collections.abc import Sequence
from typing import Any

from paxos_rsm.client.transport.window import Command, Window
from paxos_rsm.errors import PaxosRsmError, ResourceExhausted, SessionExpired, Unavailable, UnknownOutcome
from paxos_rsm.paxos.types import Slot
from paxos_rsm.slot_log.codec.frames import caller_field
from paxos_rsm.slot_log.replica.frames.local_sessions import Attachment
from paxos_rsm.store.codec import encode_command
from paxos_rsm.testing.checks.executions import Executions
from paxos_rsm.testing.checks.oracle import Oracle
from paxos_rsm.testing.checks.workload import ClientCall, KvWorkload
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.protocol_sim.network import MessageNetwork
from paxos_rsm.testing.protocol_sim.scenario import TICK_UNITS, Scenario
from paxos_rsm.testing.protocol_sim.server import SimServer
from paxos_rsm.v1.session_pb2 import ClientMessage, Frame

SLEEP_TICKS_MAX = 60
CALLER_BYTES = 32
"""Maximum size of the field with the user of a frame."""


class _Awaited:
    """Stands in for the future of a command in the client's ``Window``."""

    def __init__(self, client: "SimClient", command: bytes, called_at: int) -> None:
        self._client = client
        self.command = command
        self.called_at = called_at
        self.seq = 0

    def done(self) -> bool:
        return False  # the caller never cancels

    def set_result(self, result: Any) -> None:
        self._client.answer(self, result)

    def set_exception(self, error: Exception) -> None:
        self._client.record_call(False, self.command, None, self.called_at, self.seq, known=False)


class _Sink:
    """Receives the answers of one server for a client. It ignores them once the client has left that server."""

    def __init__(self, client: "SimClient") -> None:
        self.client = client
        self.current = True

    def opened(self, session: int, next_seq: int) -> None:
        if self.current:
            self.client.opened(session, next_seq)

    def results(self, first_seq: int, results: Sequence[Any]) -> None:
        if self.current:
            self.client.results(first_seq, results)

    def failed(self, error: PaxosRsmError) -> None:
        if self.current:
            self.client.failed(error)


class SimClient:
    def __init__(
        self,
        number: int,
        network: MessageNetwork,
        oracle: Oracle,
        executions: Executions,
        history: list[ClientCall] | None,
        burst: int = 0,
    ) -> None:
        """With ``burst``, the client makes that many commands at once, and no others."""
        self.number = number
        self._is_burst = burst > 0
        self._env = env = network.env
        self._network = network
        scenario = network.scenario
        self._servers = network.peers
        self._oracle = oracle
        self._executions = executions
        self._workload = workload = executions.workload
        self._history = history
        self._random = env.rng_for(f"client {number}")
        self._access = workload.access if isinstance(workload, KvWorkload) and workload.has_users else None
        self._access_random = env.rng_for(f"users of client {number}")
        self.window = Window(
            in_flight_max=burst or scenario.in_flight_max, frame_commands_max=scenario.frame_commands_max
        )
        self.reading = 0  # reads in flight
        self.home: int | None = None
        """The only server that the client uses. None: any server."""
        self.commands_left = burst or math.inf
        """Number of commands that the client will still make."""
        self.reads_left = math.inf
        self.answered = 0
        self.read = 0  # reads answered
        self._command_count = 0
        self._server: SimServer | None = None
        self._generation = 0
        self._handle: Attachment | None = None
        self._sink = _Sink(self)
        self._is_open = False
        self._heard_at = 0
        self._wakes_at = 0

    @property
    def _scenario(self) -> Scenario:
        return self._network.scenario  # replaced when the faults end

    def start(self) -> None:
        self._act_later()

    def _act_later(self) -> None:
        units = self._scenario.client_units
        self._env.schedule(1 + int(self._random.random() * 2 * units), self.act)

    def act(self) -> None:
        """Takes one step: changes the server if necessary, or else may disconnect, submit commands and read."""
        is_done = self.commands_left == self.reads_left == 0 and not self.window.has_commands
        if is_done and self.home is None:
            return
        self._act_later()
        if self._env.now < self._wakes_at:
            return
        env, rnd, server = self._env, self._random, self._server
        if server is None or not server.runs_as(self._generation) or self._handle is None:
            self._switch_server()
            return
        if server.is_paused and rnd.random() < 0.9:
            return
        waits = self.window.has_commands or not self._is_open
        if waits and env.now - self._heard_at > self._scenario.patience_ticks * TICK_UNITS:
            env.count("impatience")
            self._switch_server()
            return
        if self._maybe_disconnect():
            return
        if self._is_open:
            self._submit(server)
        if self.reads_left != 0 and self.reading < 2 and rnd.random() < self._scenario.reads:
            self._read()

    def _maybe_disconnect(self) -> bool:
        """Randomly switches to another server, goes to sleep, or ends the session. Returns whether it did any."""
        scenario, rnd = self._scenario, self._random
        is_idle = self._is_open and not self.window.has_commands
        if rnd.random() < scenario.moves:
            self._env.count("move")
            self._switch_server()
        elif scenario.sleeps and rnd.random() < scenario.sleeps:
            self._env.count("sleep")
            self._leave()
            self._wakes_at = self._env.now + rnd.randint(1, SLEEP_TICKS_MAX) * TICK_UNITS
        elif scenario.ends and is_idle and rnd.random() < scenario.ends:
            self._env.count("session ended")
            self._leave(ended=True)
            self.window.session_lost(UnknownOutcome)
        else:
            return False
        return True

    def _switch_server(self) -> None:
        """Leaves the current server and attaches to a random running one, if there is any."""
        self._leave()
        numbers = [self.home] if self.home is not None else list(self._servers)
        running = [n for n in numbers if self._servers[n].up and not self._servers[n].is_paused]
        if not running:
            return
        server = self._servers[self._random.choice(running)]
        self._server, self._generation = server, server.generation
        self._sink = _Sink(self)
        self._heard_at = self._env.now
        server.call(self._attach, server)

    def _attach(self, server: SimServer) -> None:
        self._handle = server.handle.attach(self._sink, self.window.session)

    def _leave(self, *, ended: bool = False) -> None:
        """Detaches from the current server. With ``ended``, also ends the session."""
        self._sink.current = False
        self._is_open = False
        self.reading = 0
        self.window.stream_lost()
        server, handle = self._server, self._handle
        self._server = self._handle = None
        if server is None or handle is None or not server.runs_as(self._generation):
            return
        if ended:
            server.call(handle.end)
        elif self._random.random() < 0.7:
            server.feed(handle.close)
        # Otherwise the client disappears, and the server keeps an attachment that nothing listens to.

    def _submit(self, server: SimServer) -> None:
        """Adds a random number of commands to the window, and sends its next frame. A burst sends all frames."""
        scenario, rnd, window = self._scenario, self._random, self.window
        capacity = scenario.in_flight_max - len(window.in_flight) - len(window.pending)
        most = int(min(capacity, self.commands_left, scenario.frame_commands_max))
        for _ in range(int(self.commands_left) if self._is_burst else rnd.randint(0, most)):
            self._command_count += 1
            self.commands_left -= 1
            command = self._workload.command(rnd, self.number, self._command_count)
            if self._access is not None and self._access_random.random() < scenario.users:
                command = encode_command(self._access.draw(self._access_random))
            awaited: Any = _Awaited(self, command, self._env.now)
            window.add(Command(command, math.inf, awaited))
        while self._handle is not None and (message := window.next_message()) is not None:
            data = ClientMessage.FromString(message).submit.frame
            frame = Frame.FromString(data)
            for seq in range(frame.first_seq, frame.first_seq + len(frame.commands)):
                awaited = window.in_flight[seq].future
                awaited.seq = seq
            if self._access is not None:
                data += caller_field(self._access.caller(self._access_random))
            server.call(self._submit_frame, self._handle, data, frame.first_seq, len(frame.commands))
            if not self._is_burst:
                break

    def _submit_frame(self, handle: Attachment, frame: bytes, first_seq: int, count: int) -> None:
        try:
            handle.submit(frame, first_seq, count)
        except (Unavailable, ResourceExhausted):
            if handle is self._handle:
                self._handle = None  # like a lost stream: the next step moves

    def _read(self) -> None:
        """Starts a linearizable read. Its callback checks the answer, and adds it to the history."""
        server = self._server
        if server is None:
            return
        request = self._workload.query(self._random)
        asked_at, called_at, sink = self._oracle.applied_through, self._env.now, self._sink

        def done(applied: Slot | None) -> None:
            if not sink.current:
                return
            self.reading -= 1
            if applied is None:
                self._env.count("read refused")
                return
            server.loop.serves(asked_at, applied)
            if applied != server.replica.machine.applied_slot:
                raise Broken("8", f"a read at slot {applied} gets the state of another slot")
            result = server.replica.machine.query(request)
            if applied == self._oracle.applied_through:
                self._workload.queried(request, result)
            self.read += 1
            self.reads_left = max(0, self.reads_left - 1)
            self.record_call(True, request, result, called_at)

        self.reading += 1
        server.call(server.handle.when_readable, done)

    def opened(self, session: int, next_seq: int) -> None:
        """The session is attached. Commands below ``next_seq`` have been executed."""
        reserved_bytes = CALLER_BYTES if self._access is not None else 0
        self.window.opened(session, next_seq, self._scenario.replica.frame_bytes_max - reserved_bytes)
        self._is_open = True
        self._heard_at = self._env.now

    def results(self, first_seq: int, results: Sequence[Any]) -> None:
        """Takes the results of commands from ``first_seq`` on. Some may be repeated."""
        self._heard_at = self._env.now
        self.window.results(first_seq, results)

    def answer(self, awaited: _Awaited, result: Any) -> None:
        seq, command = awaited.seq, awaited.command
        result = self._executions.answered(self.window.session, seq, command, result)
        self.answered += 1
        self.record_call(False, command, result, awaited.called_at, seq)

    def failed(self, error: PaxosRsmError) -> None:
        """Handles the end of the stream. If the session has expired, checks that the log has ended it."""
        self._sink.current = False
        self._handle = None
        self._is_open = False
        self.reading = 0
        if isinstance(error, SessionExpired):
            self._env.count("session expired")
            self._executions.expired(self.window.session)
            self.commands_left += len(self.window.in_flight)  # replaced by new commands
            self.window.session_lost(UnknownOutcome)

    def give_up(self) -> None:
        """Ends the run. The outcome of commands in flight stays unknown."""
        self.window.session_lost(UnknownOutcome)
        self.window.pending.clear()

    def record_call(
        self, is_read: bool, request: bytes, result: Any, called_at: int, seq: int = 0, *, known: bool = True
    ) -> None:
        """Adds a call to the history, if one is kept. ``known`` is False if its outcome is unknown."""
        if self._history is not None:
            returned_at = self._env.now if known else None
            session = self.window.session
            call = ClientCall(self.number, is_read, request, result, called_at, returned_at, session, seq)
            self._history.append(call)
