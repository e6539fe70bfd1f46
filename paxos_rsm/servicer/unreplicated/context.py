"""What a method with :func:`not_replicated` gets: a ``context`` with a channel, and a ``self`` without the state."""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable
from inspect import getattr_static, isfunction
from typing import Any, NoReturn, TypeVar, cast

import grpc

from paxos_rsm.errors import ClientError, UnknownOutcome
from paxos_rsm.servicer.callers.channel import ServiceChannel, declare_commands, rpc_error
from paxos_rsm.servicer.machine.context import ContextMisused, ServiceContext
from paxos_rsm.servicer.messages.calls import CALLER, FULL, IDEMPOTENCY_KEY, STARTING, Metadatum
from paxos_rsm.servicer.messages.schema import schema_of
from paxos_rsm.wire.codes import StatusCode

T = TypeVar("T")

NO_UNDO = "the call has ended, and a retry with its idempotency key would rely on its commands so far"
NO_STATE = (
    "a method with @not_replicated cannot use self.{}. For the state, call a command or a query on "
    "context.channel. Keep clients and constants in a module"
)


class CallLink(ABC):
    """Connects one call to its caller and to the state, at a member or in a tester.

    It is also the client of the call's channel, so subclasses also have a client's ``query``.
    """

    knows_end = False
    """Whether the method has learned that the call is over. Its cleanup could then undo what a retry relies on."""
    knows_deadline = False
    """Whether it has asked for the deadline. It probably passes that on, and so learns of the end from its own I/O."""
    writes = 0
    """Number of commands that may have been executed."""
    may_retry = False
    """Whether the caller expects to call again after an outage: it has sent a key, or has got a response."""
    key_prefix = ""
    """How the keys of the commands begin. Empty without a key, and after the first response."""

    @abstractmethod
    def time_remaining(self) -> float | None: ...

    @abstractmethod
    def read(self) -> bytes | None:
        """Returns the next request of a stream, or None if the caller has sent all. Otherwise raises grpc.RpcError."""

    @abstractmethod
    def execute(self, command: bytes, timeout_s: float | None) -> Any: ...

    def submit(self, command: bytes, timeout_s: float | None) -> Any:
        self.writes += 1
        try:
            result = self.execute(command, timeout_s)
        except ClientError as error:
            self.writes -= not isinstance(error, UnknownOutcome)
            raise
        self.writes -= result in (FULL, STARTING)
        return result

    def is_over(self) -> bool:
        return self.time_remaining() == 0

    def note_response(self) -> None:
        """Ends the derivation of keys, or a long stream would fill their table."""
        self.key_prefix, self.may_retry = "", True

    def unless_over(self, value: T) -> T:
        return self.raise_end() if self.is_over() else value

    def raise_end(self) -> NoReturn:
        self.knows_end = True
        raise rpc_error(StatusCode.CANCELLED, "the call has ended")


class CallContext(ServiceContext):
    """The ``context`` of a method with :func:`not_replicated`. Use it in type annotations.

    It also has ``abort``, ``abort_with_status``, ``set_code``, ``set_details`` and ``set_trailing_metadata``.
    """

    _OFFERS = "See paxos_rsm.grpcio.CallContext"

    def __init__(
        self, service: type, path: str, link: CallLink, metadata: Iterable[Any], caller: str | None
    ) -> None:
        super().__init__(())
        sent = [Metadatum(key, value) for key, value in metadata if key != CALLER]
        self._sent = (Metadatum(CALLER, caller), *sent) if caller else tuple(sent)
        self._link = link
        self.channel = cast("grpc.Channel", _CallChannel(service, path, link, self._sent))
        """A channel for blocking stubs of this service, which also reaches its :func:`private` methods."""

    def invocation_metadata(self) -> tuple[Metadatum, ...]:
        """Returns all metadata of the call, such as a token. Only the class's ``metadata_keys`` reach the log."""
        return self._sent

    def is_active(self) -> bool:
        """Whether the caller still waits. Once this is False, commands fail if the call has an idempotency key."""
        self._link.knows_end |= self._link.is_over()
        return not self._link.knows_end

    def time_remaining(self) -> float | None:
        """Returns the seconds until the caller's deadline, or None.

        Once you have asked, a call with an idempotency key runs no command after the deadline.
        """
        self._link.knows_deadline = True
        return self._link.time_remaining()

    def retry_on_change(self) -> NoReturn:
        """Raises an error, because only a query can wait for a change."""
        raise ContextMisused("only a query can wait for a change. Call one through context.channel")


class _CallChannel(ServiceChannel):
    """Calls in the caller's name. Each command gets a key from the caller's, so a retry repeats none of them."""

    def __init__(self, service: Any, path: str, link: CallLink, sent: tuple[Metadatum, ...]) -> None:
        super().__init__(link, metadata_keys=[*service.metadata_keys, CALLER])
        self._inherited = [each for each in sent if each.key in self._keys and each.key != IDEMPOTENCY_KEY]
        if key := next((each.value for each in sent if each.key == IDEMPOTENCY_KEY), ""):
            link.key_prefix, link.may_retry = f"{key!s} {path}", True
        self._counts: Counter[str] = Counter()
        self._commands = {each.path for each in schema_of(service).methods.values() if not each.is_query}
        declare_commands(link, self._commands)

    def _function(self, path: str, finish: Callable[[Any], Any]) -> Callable[..., Any]:
        function, link = super()._function(path, finish), self._client

        def call(request: Any, timeout: float | None = None, metadata: Any = None, **_options: Any) -> Any:
            # Forwarding invocation_metadata() would give all commands the caller's key, and so skip some of them.
            metadata = [each for each in metadata or () if not isinstance(each, Metadatum)]
            given = dict(metadata)
            metadata += [each for each in self._inherited if each.key not in given]
            if link.key_prefix and path in self._commands and IDEMPOTENCY_KEY not in given:
                if link.knows_end or (link.knows_deadline and link.time_remaining() == 0):
                    raise rpc_error(StatusCode.CANCELLED, NO_UNDO)
                self._counts[path] += 1  # a retry may reach another release, so this format is permanent
                metadata.append((IDEMPOTENCY_KEY, f"{link.key_prefix} {self._counts[path]}"))
            return function(request, timeout, metadata)

        return call


class WithoutState:
    """The ``self`` of such a method. It has only functions, because a class's default would look like state."""

    __slots__ = ("service",)

    def __init__(self, service: type) -> None:
        object.__setattr__(self, "service", service)

    def __getattribute__(self, name: str) -> Any:
        service = object.__getattribute__(self, "service")
        if name == "__class__":  # super() checks it
            return service
        code = getattr_static(service, name, None)
        if isfunction(code) or isinstance(code, staticmethod | classmethod):
            return code.__get__(self, service)
        raise ContextMisused(NO_STATE.format(name))

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise ContextMisused(NO_STATE.format(name))
