"""What the services report about their calls. The server's monitoring implements these protocols."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.server_call import RpcMethod, ServerCall
from paxos_rsm.slot_log.replica.frames.local_sessions import Pending
from paxos_rsm.v1 import session_pb2


class RequestSampler(Protocol):
    """Samples requests, to find the busiest keys and clients."""

    left: int
    """Requests until the next sample. The service that counts it below 1 must call :meth:`take`."""

    def take(self, commands: Sequence[bytes], call: ServerCall, *, is_write: bool) -> None: ...


class LatencyObserver(Protocol):
    """Explains the slow requests of sessions, and traces requests."""

    @property
    def is_tracing(self) -> bool: ...

    def frame(
        self, client: str, frame: Pending, traceparents: Iterable[str] = ..., code: StatusCode = ...
    ) -> None: ...

    def read(
        self, client: str, read: session_pb2.Read, arrived_at: float, ready_at: float, executing_at: float
    ) -> None: ...


class CallCounter(Protocol):
    """Counts the calls of a user's gRPC service by method. See ``services/port/counts.py``."""

    methods: Mapping[str, RpcMethod]

    def method_of(self, call: bytes) -> RpcMethod | None: ...

    def add(self, method: RpcMethod | None, result: bytes, seconds: float) -> None: ...

    def add_query(self, request: bytes, result: bytes, seconds: float) -> None: ...


class Auditor(Protocol):
    """Records what users did. ``error`` is empty if the action was allowed."""

    def login(self, user: str, error: str = ...) -> None: ...

    def call(self, user: str, method: str, error: str = ...) -> None: ...
