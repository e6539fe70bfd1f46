"""The part of ``grpc.ServicerContext`` that is the same on every member, and again when a log is replayed.

Members compare results, so the text of each failure is part of the format, and must never change.
"""

from collections.abc import Iterable, Iterator, Sequence
from enum import Enum
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, NoReturn
from uuid import UUID

from paxos_rsm.machines.base import Position
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.messages.calls import (
    CALLER,
    IDEMPOTENCY_KEY,
    NO_CALLER,
    Metadatum,
    headers_of,
    metadata_of,
)
from paxos_rsm.v1.servicer_pb2 import ServiceCall


class MethodEnded(Exception):
    """Ends a method without a response. Its context has the reason."""


class ContextMisused(AttributeError):
    """A method has asked its context for something that it cannot offer. The caller gets this message."""


class FirstContext:
    """The ``context`` of a command under terms of format 1. It collects the status of one call.

    It must never get another public name. Old logs have calls that failed for lack of one, and these must fail again.
    """

    _OFFERS = "The context has abort, set_code, set_details, invocation_metadata and retry_on_change"
    _CANNOT_WAIT = "only a method with `option idempotency_level = NO_SIDE_EFFECTS` can wait"

    def __init__(self, metadata: Iterable[ServiceCall.Header], uuids: Iterator[UUID] | None = None) -> None:
        """Only a command has ``uuids``."""
        self.status = StatusCode.OK
        self.message = ""
        self.is_waiting = False
        self._metadata = metadata
        self._uuids = uuids

    def abort(self, code: Enum, details: str = "") -> NoReturn:
        """Fails the call, and undoes its changes. As in grpcio, the code OK becomes UNKNOWN."""
        self.set_code(code)
        self.set_details(details)
        if self.status is StatusCode.OK:
            self.status = StatusCode.UNKNOWN
        raise MethodEnded(details)

    def retry_on_change(self) -> NoReturn:
        """Ends this run of a query. The server runs it again after a change, until the caller's deadline."""
        is_command = self._uuids is not None
        if is_command:
            raise ContextMisused(self._CANNOT_WAIT)
        self.is_waiting = True
        raise MethodEnded

    def set_code(self, code: Enum) -> None:
        """Sets the status. With a code other than OK, the call fails when the method returns."""
        self.status = StatusCode[code.name]

    def set_details(self, details: str) -> None:
        """Sets the message of a failure."""
        self.message = str(details)

    def invocation_metadata(self) -> tuple[Metadatum, ...]:
        return metadata_of(self._metadata)

    if not TYPE_CHECKING:  # a type checker would accept any name

        def __getattr__(self, name: str) -> NoReturn:
            error = ContextMisused(f"a replicated service does not support context.{name}. {self._OFFERS}")
            if hasattr(ServiceContext, name):  # only the server log shows a note
                error.add_note("This cluster has the rules of 0.8.0. Upgrade all members.")
            elif name == "channel":
                error.add_note("Only a method with @not_replicated has it.")
            raise error


class ServiceContext(FirstContext):
    """The ``context`` that a method of a ServiceMachine gets. Use it in type annotations.

    It has the methods of ``grpc.ServicerContext`` that give the same result on every member. Any other name fails the
    call with UNKNOWN. Instead of ``peer`` and ``auth_context``, use :func:`caller_of`.
    """

    # Commands of format 2 get this class, so its public names are permanent too.
    _OFFERS = "See paxos_rsm.grpcio.ServiceContext"
    _CANNOT_WAIT = "only a query can wait; see @no_side_effects"

    cursor: Any = None
    """In a streaming query, the latest :meth:`checkpoint` of this stream. None before the first one."""
    trailers: Sequence[ServiceCall.Header] = ()

    def invocation_metadata(self) -> tuple[Metadatum, ...]:
        """Returns the call's ``idempotency-key``, its metadata that is listed in ``metadata_keys``, and ``:caller``."""
        return tuple(map(_as_sent, super().invocation_metadata()))

    def checkpoint(self, cursor: Any) -> None:
        """Notes that a later run of this streaming query can continue from here, if it gets this :attr:`cursor`.

        The server may end the run at this call. The cursor is a JSON value, or a tuple of such values.
        """
        raise ContextMisused("only a streaming query has checkpoints")

    def set_trailing_metadata(self, metadata: Iterable[tuple[str, str | bytes]]) -> None:
        """Sets the trailers of a failure. If they exceed 4 KiB or one is invalid, the failure is sent without them."""
        self.trailers = headers_of(metadata)

    def abort_with_status(self, status: Any) -> NoReturn:
        """Fails the call with a ``grpc.Status``, such as the result of ``grpc_status.rpc_status.to_status``."""
        self.set_trailing_metadata(status.trailing_metadata or ())
        self.abort(status.code, status.details)


def _as_sent(logged: Metadatum) -> Metadatum:
    """Removes the caller's name and the NUL that precede an idempotency key in the log."""
    if logged.key != IDEMPOTENCY_KEY:
        return logged
    _, _, key = str(logged.value).rpartition("\0")
    return Metadatum(IDEMPOTENCY_KEY, key)


def uuids_of(seed: bytes, command: bytes, at: Position, time_ms: int) -> Iterator[UUID]:
    """Yields the IDs of a command, in a permanent format. The seed is empty before format 3."""
    state = blake2b(b"%d %d %d %s%s" % (time_ms, at.slot, at.index, seed, command), digest_size=16)
    while True:
        state.update(b"+")
        yield UUID(bytes=state.digest(), version=4)


def uuids_in(context: FirstContext) -> Iterator[UUID] | None:
    """Returns the IDs of a command, or None in a query. It is a function, because a context must get no new name."""
    return context._uuids  # noqa: SLF001


def caller_of(context: Any) -> str:
    """Returns the name that a certificate at the service port, or a front, has given the caller.

    Every member gets the same name. Aborts the call with UNAUTHENTICATED if there is none.
    """
    name = dict(context.invocation_metadata()).get(CALLER)
    if not name:
        context.abort(StatusCode.UNAUTHENTICATED, NO_CALLER)
    return str(name)


def new_uuid(context: Any) -> UUID:
    """Returns a new UUID in a command, and the same one on every member. Callers cannot predict it.

    It is the same as ``logged.uuid4()``. Plain ``uuid.uuid4()`` works in a command too.
    """
    uuids = uuids_in(context)
    if uuids is None:
        raise ContextMisused("only a command can call new_uuid")
    return next(uuids)
