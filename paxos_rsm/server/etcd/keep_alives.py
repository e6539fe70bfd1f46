"""Streams of keep-alives, without a task for each stream or keep-alive.

The leader renews leases in its memory (``slot_log/replica/timing/timer_requests.py``). All keep-alives of a turn, of
all streams, share a message to the leader and its check for reads. Leases that it cannot renew so are renewed by
commands in the log. The log may have a backlog, so these keep-alives are also retried in memory, and the first answer
counts.

The check costs ten times as much as a renewal. So if there are many keep-alives, those of some milliseconds share it.

Idle clients renew seldom and long before their leases end. So a keep-alive on a quiet stream is *deferred*: it joins
the next batch, which starts at most ``DEFER_S`` after the previous one. The first keep-alive of a stream is never
deferred, because its client may have spent most of the lease on a failed server.
"""

import asyncio
import math
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial

from paxos_rsm.calls.callers.identity import CallOrigin, status_of
from paxos_rsm.calls.methods import parse, status_of_error
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.etcd.lease_clients import LeaseClients
from paxos_rsm.server.etcd.service_calls import EtcdCalls
from paxos_rsm.server.etcd.store_leases import StoreLeases
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import LeaseKeepAlive
from paxos_rsm.util.tasks import start_task
from paxos_rsm.v1 import kv_pb2

IN_FLIGHT_MAX = 1_024
"""Maximum number of keep-alives of a stream in progress."""

WINDOW_S = 0.02
MANY = 16
"""Number of keep-alives in WINDOW_S seconds after which those of the next WINDOW_S wait for each other."""

QUIET_S = 1.0
"""Seconds without a keep-alive after which a stream is quiet."""
DEFER_S = 0.1
"""Maximum seconds that a keep-alive on a quiet stream waits for others."""

LATE_SHARE = 0.5
"""Share of the lease's time after which a response counts as late, because the lease may have expired since."""

RETRY_S = 0.25
"""Seconds after which a keep-alive that waits for the log is retried in the leader's memory."""
OVERDUE_S = 2.0
"""Seconds without a reply after which the leader is asked once more. If both replies then arrive together, the second
one may still count although the first is late."""


class _KeepAlive:
    __slots__ = ("error", "is_retried", "lease", "response", "stream", "task")

    def __init__(self, lease: int, stream: "_KeepAliveCall") -> None:
        self.lease = lease
        self.stream = stream
        self.is_retried = False
        self.response: bytes | None = None
        self.error: tuple[StatusCode, str] | None = None
        """The status of a failure. The exception's traceback would form a reference cycle."""
        self.task: asyncio.Task[None] | None = None
        """Set while a command in the log renews the lease."""

    @property
    def is_open(self) -> bool:
        return self.response is None and self.error is None and not self.stream.call.is_over


class KeepAlives:
    def __init__(
        self,
        replica: ReplicaHandle,
        machine: KeyValueMachine,
        calls: EtcdCalls,
        in_log: Callable[[int, ServerCall], Awaitable[bytes]],
    ) -> None:
        """``in_log`` renews a lease by a command in the log, and returns the response."""
        self._replica = replica
        self._machine = machine
        self._calls = calls
        self._in_log = in_log
        self.clients = LeaseClients(machine)
        self.leader_streams = calls.leader_streams
        self._waiting: list[_KeepAlive] = []
        """Keep-alives of this turn, or of this window."""
        self._count = 0
        """Number of keep-alives in this window."""
        self._window_ends_at = 0.0
        self._is_busy = False
        """Whether the last window had many keep-alives."""
        self._deferred: list[_KeepAlive] = []
        self._deferral_ends_at = -math.inf
        self._deferral_timer: asyncio.TimerHandle | None = None
        replica.timers.set_leases(StoreLeases(machine))

    def begin(self, call: ServerCall) -> None:
        """Serves a stream. Raises StatusError if it requires a leader and this server has lost it."""
        self.leader_streams.add(call)
        stream = _KeepAliveCall(self, call)
        call.on_message, call.on_end, call.on_drained = stream.received, stream.all_received, stream.proceed

    def add(self, keep_alive: _KeepAlive) -> None:
        """Renews a lease with the next turn. Raises StatusError if the server is stopping."""
        if not self._waiting:
            self._schedule_batch()
        self._waiting.append(keep_alive)

    def defer(self, keep_alive: _KeepAlive) -> None:
        """Like :meth:`add`, but waits for the next batch if the last one was recent."""
        loop = self._calls.loop
        if loop.time() >= self._deferral_ends_at:
            self.add(keep_alive)
            return
        self._calls.refuse(None)
        if not self._deferred:
            self._deferral_timer = loop.call_at(
                self._deferral_ends_at, self._replica.before_turn, self._start_batch
            )
        self._deferred.append(keep_alive)

    def _schedule_batch(self) -> None:
        """Schedules the next batch: for the next turn, or for the end of the window if the last window was busy."""
        self._calls.refuse(None)
        loop = self._calls.loop
        now = loop.time()
        if now >= self._window_ends_at:
            self._is_busy = self._count >= MANY and now < self._window_ends_at + WINDOW_S
            self._count, self._window_ends_at = 0, now + WINDOW_S
        if self._is_busy:
            loop.call_at(self._window_ends_at, self._replica.before_turn, self._start_batch)
        else:
            self._replica.before_turn(self._start_batch)

    def _start_batch(self) -> None:
        self._count += len(self._waiting)
        waiting, self._deferred, self._waiting = self._deferred + self._waiting, [], []
        if not waiting:  # another batch has taken them
            return
        if self._deferral_timer is not None:
            self._deferral_timer.cancel()
        self._deferral_ends_at = self._calls.loop.time() + DEFER_S
        if self._calls.identities.is_on:
            # The rights must be those of a state that is as new as the call, because the leader does not check them.
            self._replica.when_readable(partial(self._check_rights, waiting))
        else:
            self._renew(waiting, is_checked=False)

    def _check_rights(self, waiting: Sequence[_KeepAlive], applied_slot: int | None) -> None:
        """Fails the keep-alives whose callers lack the right, and renews the others. Uses the log if reads fail."""
        if applied_slot is None:
            self._renew_in_log(waiting)
            return
        identities, allowed = self._calls.identities, []
        for each in waiting:
            try:
                caller = identities.caller(each.stream.call)
                refusal = identities.command_refusal(caller, LeaseKeepAlive(each.lease))
                refusal = refusal or identities.refusal(caller)
                if refusal is not None:
                    raise status_of(refusal)
            except Exception as error:
                each.error = status_of_error(error)
            else:
                allowed.append(each)
        _write_responses(waiting)
        if allowed:
            self._renew(allowed, is_checked=True)

    def _renew(self, waiting: Sequence[_KeepAlive], *, is_checked: bool) -> None:
        leases = [each.lease for each in waiting]
        loop = self._calls.loop
        asked_at, new = loop.time(), [each for each in waiting if not each.is_retried]
        overdue = loop.call_later(OVERDUE_S, self._retry_in_memory, new)

        def answer(remaining_ms: Sequence[int] | None, *, is_early: bool = False) -> None:
            overdue.cancel()
            self._on_renewed(waiting, is_checked, asked_at, remaining_ms, is_early=is_early)

        self._replica.timers.ask(leases, answer, restarts=True, done_early=partial(answer, is_early=True))

    def _on_renewed(
        self,
        waiting: Sequence[_KeepAlive],
        is_checked: bool,
        asked_at: float,
        remaining_ms: Sequence[int] | None,
        *,
        is_early: bool,
    ) -> None:
        """Answers keep-alives from the leader's reply. Those that it has not renewed in time go through the log.

        ``is_early``: the local state is older than the reply, so it may lack a lease or have a former one with its ID.
        """
        if remaining_ms is None or (self._calls.identities.is_on and not is_checked):
            # If access control was enabled meanwhile, the log refuses those who may not renew the lease.
            self._renew_in_log(waiting)
            return
        waited_s = self._calls.loop.time() - asked_at
        header = self._calls.headers.encode(self._machine.revision)
        not_renewed = []
        for keep_alive, left_ms in zip(waiting, remaining_ms, strict=True):
            if is_early:
                ttl_s = left_ms // 1000
            elif lease := self._machine.lease(keep_alive.lease):
                ttl_s = lease.ttl_s
            else:
                self._respond(keep_alive, header, 0)
                continue
            if left_ms >= 0 and waited_s < LATE_SHARE * ttl_s:
                self._respond(keep_alive, header, ttl_s)
            else:
                not_renewed.append(keep_alive)
        _write_responses(waiting)
        if not_renewed:
            self._renew_in_log(not_renewed)

    def _respond(self, keep_alive: _KeepAlive, header: bytes, ttl_s: int) -> None:
        """Sets the response, and stops waiting for the log. A TTL of 0 says that the lease is gone."""
        stream, response = keep_alive.stream, kv_pb2.LeaseKeepAliveResponse(ID=keep_alive.lease, TTL=ttl_s)
        keep_alive.response = header + response.SerializeToString()
        if keep_alive.task is not None:
            keep_alive.task.cancel()
        if ttl_s:
            if stream.client is None:
                stream.client = self._calls.identities.client_of(stream.call)
            self.clients.used(keep_alive.lease, stream.client)

    def _renew_in_log(self, waiting: Sequence[_KeepAlive]) -> None:
        for each in waiting:
            if each.is_open and each.task is None:
                each.task = start_task(self._execute(each), loop=self._calls.loop)
        self._calls.loop.call_later(RETRY_S, self._retry_in_memory, waiting)

    def _retry_in_memory(self, waiting: Sequence[_KeepAlive]) -> None:
        with suppress(StatusError):  # the server is stopping
            for each in waiting:
                if each.is_open:
                    each.is_retried = True
                    self.add(each)

    async def _execute(self, keep_alive: _KeepAlive) -> None:
        try:
            keep_alive.response = await self._in_log(keep_alive.lease, keep_alive.stream.call)
        except Exception as error:
            keep_alive.error = status_of_error(error)
        keep_alive.task = None
        keep_alive.stream.write()


def _write_responses(answered: Iterable[_KeepAlive]) -> None:
    """Writes the responses, all of a stream in one piece."""
    for stream in dict.fromkeys([each.stream for each in answered]):
        stream.write()


class _KeepAliveCall:
    """The keep-alives of a stream, which are answered in order."""

    def __init__(self, keep_alives: KeepAlives, call: ServerCall) -> None:
        self.call = call
        self.client: CallOrigin | None = None
        """Set with the first renewal, when this server knows the client's token."""
        self._keep_alives = keep_alives
        self._waiting: deque[_KeepAlive] = deque()
        self._quiet_from = math.inf
        """Time from which the stream counts as quiet."""
        self._is_complete = False
        """Whether the client sends no more keep-alives."""

    def received(self, data: bytes) -> None:
        """Queues a keep-alive request. Stops reading while ``IN_FLIGHT_MAX`` are unanswered."""
        if self.call.is_over:
            return
        now = asyncio.get_running_loop().time()
        add = self._keep_alives.defer if now >= self._quiet_from else self._keep_alives.add
        self._quiet_from = now + QUIET_S
        try:
            keep_alive = _KeepAlive(parse(kv_pb2.LeaseKeepAliveRequest, data).ID, self)
            add(keep_alive)
        except Exception as error:
            self.call.fail(*status_of_error(error))
            return
        self._waiting.append(keep_alive)
        if len(self._waiting) >= IN_FLIGHT_MAX:
            self.call.on_message = None

    def write(self) -> None:
        """Sends the responses that are ready, in order. Fails the stream when it reaches a keep-alive with an error."""
        waiting, responses = self._waiting, []
        while waiting and (response := waiting[0].response) is not None:
            waiting.popleft()
            responses.append(response)
        if responses:
            self.call.send(*responses)
            if self.call.has_unsent:
                self.call.on_message = None  # the client must read first
        if waiting and waiting[0].error is not None:
            self.call.fail(*waiting[0].error)
            self.all_received()  # after a half-close, the call does not report its end
        else:
            self.proceed()

    def proceed(self) -> None:
        """Resumes reading if the stream is below its limits, and ends the stream after the last response."""
        call = self.call
        if call.is_over:
            return
        # No handler means that reading is paused.
        if call.on_message is None and len(self._waiting) < IN_FLIGHT_MAX and not call.has_unsent:
            call.resume(self.received)
        if self._is_complete and not self._waiting and call.on_message is not None:
            call.finish()

    def all_received(self) -> None:
        """Handles the end of the requests. If the call itself has ended, cancels the renewals in progress."""
        self._is_complete = True
        self._keep_alives.leader_streams.discard(self.call)  # the remaining renewals notice a lost leader
        if not self.call.is_over:
            self.proceed()
            return
        for each in self._waiting:
            if each.task is not None:
                each.task.cancel()
        self._waiting.clear()
