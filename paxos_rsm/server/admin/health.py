"""gRPC's health service, for load balancers and orchestrators.

A server is SERVING while there is a leader and its state is neither missing, being replaced nor in repair. After a
start it also needs a successful linearizable read, so that a rolling restart can wait for it. This is the status of the
whole server (""), of each service and of ``readiness``. ``liveness`` is SERVING until the server stops, because killing
a server that waits for its state or for a leader does not help.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable
from typing import TypeAlias

from paxos_rsm.errors import PaxosRsmError, ResourceExhausted
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.net.services import service_of
from paxos_rsm.v1 import health_pb2 as pb

SERVICE: str = service_of("Health").full_name

LIVENESS = "liveness"
READINESS = "readiness"

WATCHERS_MAX = 32_768
"""Maximum number of open ``Watch`` calls. A client with gRPC's health checking has one, and needs it to make calls."""

RETRY_S = 0.1

Status: TypeAlias = "pb.HealthCheckResponse.ServingStatus.ValueType"
SERVING: Status = pb.HealthCheckResponse.SERVING
NOT_SERVING: Status = pb.HealthCheckResponse.NOT_SERVING
SERVICE_UNKNOWN: Status = pb.HealthCheckResponse.SERVICE_UNKNOWN

log = logging.getLogger(__name__)


class HealthService:
    def __init__(self, services: Iterable[str]) -> None:
        self._services = frozenset(["", READINESS, LIVENESS, *services])
        self._serving = False
        self._state_is_here = True
        self._is_repairing = False
        self._is_behind = True
        """Whether :meth:`catch_up` has yet to succeed."""
        self._stopping = False
        self._changed = asyncio.Event()
        self._watchers = 0

    def set_serving(self, serving: bool) -> None:
        self._serving = serving
        self._wake_watchers()

    def set_installing(self, installing: bool) -> None:
        self._state_is_here = not installing
        self._wake_watchers()

    def set_repairing(self, repairing: bool) -> None:
        self._is_repairing = repairing
        self._wake_watchers()

    async def catch_up(self, read: Callable[[], Awaitable[None]]) -> None:
        """Repeats ``read``, a linearizable read, until it succeeds."""
        while self._is_behind:
            changed = self._changed
            if not (self._serving and self._state_is_here):
                await changed.wait()
                continue
            try:
                await read()
            except PaxosRsmError:
                await asyncio.sleep(RETRY_S)
            else:
                log.info("ready to serve client requests")  # test harnesses wait for these words of etcd
                self._is_behind = False
                self._wake_watchers()

    def _wake_watchers(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    def stop(self) -> None:
        """Sets NOT_SERVING permanently. Each Watch reports it before it ends."""
        self._stopping = True
        self.set_serving(False)

    def _status_of(self, service: str) -> Status:
        if service not in self._services:
            return SERVICE_UNKNOWN
        if self._stopping:
            return NOT_SERVING
        is_ready = self._serving and self._state_is_here and not (self._is_behind or self._is_repairing)
        return SERVING if is_ready or service == LIVENESS else NOT_SERVING

    async def Check(self, request: pb.HealthCheckRequest, _call: ServerCall) -> pb.HealthCheckResponse:
        status = self._status_of(request.service)
        if status == SERVICE_UNKNOWN:
            names = ", ".join(sorted(self._services - {""}))
            raise StatusError(
                StatusCode.NOT_FOUND, f"there is no service {request.service!r} here, only {names}"
            )
        return pb.HealthCheckResponse(status=status)

    async def Watch(self, request: pb.HealthCheckRequest, call: ServerCall) -> None:
        """Sends the status of a service now and after each change, until the server stops."""
        if self._watchers >= WATCHERS_MAX:
            raise ResourceExhausted(f"{self._watchers} callers already watch this server's health")
        self._watchers += 1
        try:
            last: Status | None = None
            while True:
                # Read before the write, so that a change during the write is sent in the next round.
                changed, stopping, status = self._changed, self._stopping, self._status_of(request.service)
                if status != last:
                    await call.write(pb.HealthCheckResponse(status=status).SerializeToString())
                    last = status
                if stopping:
                    return
                await changed.wait()
        finally:
            self._watchers -= 1
