"""The part of ``grpc.ServicerContext`` that is the same on every member, and again when a log is replayed."""

from collections.abc import Iterable
from enum import Enum
from typing import NamedTuple, NoReturn

from paxos_rsm._proto.servicer_pb2 import ServiceCall
from paxos_rsm.wire.codes import StatusCode


class MethodEnded(Exception):
    """Ends a method without a response. Its context has the reason."""


class ContextMisused(AttributeError):
    """A method has asked its context for something that it cannot offer. The caller gets this message."""


class Metadatum(NamedTuple):
    key: str
    value: str | bytes


class ServiceContext:
    """The ``context`` of one execution of a method. It collects the status."""

    def __init__(self, metadata: Iterable[ServiceCall.Header], *, may_wait: bool) -> None:
        self.status = StatusCode.OK
        self.message = ""
        self.is_waiting = False
        self._metadata = metadata
        self._may_wait = may_wait

    def abort(self, code: Enum, details: str = "") -> NoReturn:
        """Fails the call. As in grpcio, the code OK becomes UNKNOWN."""
        self.set_code(code)
        self.set_details(details)
        self.status = self.status or StatusCode.UNKNOWN
        raise MethodEnded(details)

    def retry_on_change(self) -> NoReturn:
        """Ends a query without an answer. The server runs it again after a change, until the caller's deadline."""
        if not self._may_wait:
            raise ContextMisused("only a method with `option idempotency_level = NO_SIDE_EFFECTS` can wait")
        self.is_waiting = True
        raise MethodEnded

    def set_code(self, code: Enum) -> None:
        self.status = StatusCode[code.name]

    def set_details(self, details: str) -> None:
        self.message = str(details)

    def invocation_metadata(self) -> tuple[Metadatum, ...]:
        return tuple(
            Metadatum(key, value if key.endswith("-bin") else value.decode(errors="replace"))
            for key, value in ((each.key, each.value) for each in self._metadata)
        )

    def __getattr__(self, name: str) -> NoReturn:
        raise ContextMisused(
            f"a replicated service does not support context.{name}. "
            "The context has abort, set_code, set_details, invocation_metadata and retry_on_change"
        )
