"""What a method with :func:`not_replicated` gets: a ``context`` with a channel, and a ``self`` without the state."""

from collections.abc import Callable, Iterable, Sequence
from inspect import getattr_static, isfunction
from typing import Any, NoReturn, cast

import grpc

from paxos_rsm.services.callers.channel import ServiceChannel, declare_commands
from paxos_rsm.services.machine.context import ContextMisused, ServiceContext
from paxos_rsm.services.messages.calls import (
    CALLER,
    IDEMPOTENCY_KEY,
    Metadatum,
    can_send,
    headers_of,
    key_in,
    metadata_of,
)
from paxos_rsm.services.messages.schema import schema_of
from paxos_rsm.services.state.declared.marked_methods import MarkedMethod
from paxos_rsm.services.unreplicated.commands import CallCommands
from paxos_rsm.services.unreplicated.link import CallLink

NO_STATE = (
    "a method with @not_replicated cannot use self.{}. For the state, call a command or a query on "
    "context.channel. Keep clients and constants in a module"
)


class CallContext(ServiceContext):
    """The ``context`` of a method with :func:`not_replicated`. Use it in type annotations.

    It has all methods of ``grpc.ServicerContext`` except ``auth_context``, ``peer_identities`` and
    ``peer_identity_key``. Instead of those, use :func:`caller_of`.

    Forward only chosen entries of :meth:`invocation_metadata` to another service. It has the caller's token and
    idempotency key, and grpcio cannot send ``:caller``. If a generator's ``finally`` calls a stub, close that generator
    with ``contextlib.closing``, because the garbage collector may run where the stub raises RuntimeError.
    """

    _OFFERS = "For the caller's identity, use caller_of. See paxos_rsm.grpcio.CallContext"

    def __init__(
        self, service: type, path: str, link: CallLink, metadata: Iterable[Any], caller: str | None
    ) -> None:
        super().__init__(())
        self._link = link
        self._sent = _visible_metadata(metadata, caller)
        self._has_sent_initial_metadata = False
        commands = CallCommands(link, path, key_in(self._sent))
        self.channel = cast("grpc.Channel", _CallChannel(service, commands, self._sent))
        """A channel for blocking stubs of this service, which also reaches its :func:`private` methods."""

    # ---- the caller ----------------------------------------------------------------------------------------

    def invocation_metadata(self) -> tuple[Metadatum, ...]:
        """Returns all metadata of the call, such as a token. Only the class's ``metadata_keys`` reach the log."""
        return self._sent

    def peer(self) -> str:
        """Returns the caller's address, such as ``ipv4:127.0.0.1:50412``."""
        return self._link.peer()

    # ---- the end of the call -------------------------------------------------------------------------------

    def is_active(self) -> bool:
        """Whether the caller still waits.

        Once this is False, a call with an idempotency key can run its first command, but no further one.
        """
        if self._link.is_over():
            self._link.note_end_seen()
        return not self._link.has_seen_end

    def time_remaining(self) -> float | None:
        """Returns the seconds until the caller's deadline, or None.

        Once you have asked, a call with an idempotency key can run only its first command after the deadline.
        """
        self._link.note_deadline_seen()
        return self._link.time_remaining()

    def add_callback(self, callback: Callable[[], object]) -> bool:
        """Calls ``callback`` in another thread when the call ends. Returns False instead if it has already ended.

        Once the callbacks have started, a call with an idempotency key can run only its first command.
        """
        return self._link.add_callback(callback)

    def cancel(self) -> None:
        """Ends the call with CANCELLED, and tells clients not to retry it. Any thread may call this.

        The method runs on until its next wait. If the call has an idempotency key, only its first command can run.
        """
        self._link.cancel()

    # ---- the response --------------------------------------------------------------------------------------

    def send_initial_metadata(self, initial_metadata: Iterable[tuple[str, str | bytes]]) -> None:
        """Sends the headers of the response now.

        :raises ValueError: they were already sent, exceed 4 KiB, or have an invalid name or value.
        """
        if self._has_sent_initial_metadata or self._link.progress.has_responded:
            raise ValueError("initial metadata can be sent only once, and only before the first response")
        try:
            headers = headers_of(initial_metadata)
        except TypeError:
            raise ValueError(
                "the initial metadata is invalid; give pairs of a name, and text or bytes"
            ) from None
        if not can_send(headers):
            raise ValueError("the initial metadata exceeds 4 KiB, or has an invalid name or value")
        self._has_sent_initial_metadata = True
        self._link.send_initial_metadata(metadata_of(headers))

    def set_trailing_metadata(self, metadata: Iterable[tuple[str, str | bytes]]) -> None:
        """Sets the trailers of a success or a failure. If they exceed 4 KiB or one is invalid, none is sent.

        A success omits those whose names begin with ``grpc-``.
        """
        super().set_trailing_metadata(metadata)

    def set_details(self, details: str | bytes) -> None:
        """Sets the message of a failure. It also takes the bytes that :meth:`details` returns."""
        super().set_details(details.decode(errors="replace") if isinstance(details, bytes) else details)

    def code(self) -> grpc.StatusCode | None:
        """Returns the code of the failure that was set, or None."""
        return grpc.StatusCode[self.status.name] if self.status else None

    def details(self) -> bytes | None:
        """Returns the message that was set, or None. As in grpcio, it is bytes."""
        return self.message.encode(errors="replace") or None

    def trailing_metadata(self) -> tuple[Metadatum, ...] | None:
        """Returns the trailers that were set, or None."""
        return metadata_of(self.trailers) or None

    def set_compression(self, compression: grpc.Compression) -> None:
        """Does nothing, because members never compress responses."""

    def disable_next_message_compression(self) -> None:
        """Does nothing, because members never compress responses."""

    def retry_on_change(self) -> NoReturn:
        """Raises an error, because only a query can wait for a change."""
        raise ContextMisused("only a query can wait for a change. Call one through context.channel")


def _visible_metadata(sent: Iterable[Any], caller: str | None) -> tuple[Metadatum, ...]:
    """Returns the metadata that the method sees. The caller's name comes only from ``caller``, never from ``sent``."""
    metadata = [Metadatum(key, value) for key, value in sent if key != CALLER]
    if caller:
        metadata.insert(0, Metadatum(CALLER, caller))
    return tuple(metadata)


class _CallChannel(ServiceChannel):
    """Calls commands and queries in the caller's name, and with keys that are derived from the caller's key."""

    def __init__(self, service: Any, commands: CallCommands, metadata: Sequence[Metadatum]) -> None:
        super().__init__(commands, metadata_keys=[*service.metadata_keys, CALLER])
        self._commands = commands
        inherited_keys = self._keys - {IDEMPOTENCY_KEY}
        self._inherited = [each for each in metadata if each.key in inherited_keys]
        methods = schema_of(service).methods.values()
        self._command_paths = {method.path for method in methods if not method.is_query}
        declare_commands(commands, self._command_paths)

    def _function(self, path: str, finish: Callable[[Any], Any]) -> Callable[..., Any]:
        function = super()._function(path, finish)

        def call(request: Any, timeout: float | None = None, metadata: Any = None, **_options: Any) -> Any:
            return function(request, timeout, self._metadata_for(path, metadata or ()))

        return call

    def _metadata_for(self, path: str, given: Iterable[Any]) -> list[Any]:
        """Returns the metadata for one call of a stub. What the method gives replaces what is inherited or derived."""
        # Entries of invocation_metadata() are ignored. They would give all commands one key, so some would be skipped.
        metadata = [each for each in given if not isinstance(each, Metadatum)]
        given_keys = {key for key, _ in metadata}
        metadata += [each for each in self._inherited if each.key not in given_keys]
        if path in self._command_paths and IDEMPOTENCY_KEY not in given_keys:
            derived_key = self._commands.next_key(path)
            if derived_key is not None:
                metadata.append((IDEMPOTENCY_KEY, derived_key))
        return metadata


class WithoutState:
    """The ``self`` of such a method. It has the class's functions, and ``cluster_version``.

    It has no other attribute of the class, because a default value would look like state.
    """

    __slots__ = ("link", "service")

    def __init__(self, service: type, link: CallLink) -> None:
        object.__setattr__(self, "service", service)
        object.__setattr__(self, "link", link)

    def __getattribute__(self, name: str) -> Any:
        service = object.__getattribute__(self, "service")
        if name == "__class__":  # super() checks it
            return service
        if name == "cluster_version":
            return object.__getattribute__(self, "link").cluster_version()
        attribute = getattr_static(service, name, None)
        if isfunction(attribute) or isinstance(attribute, staticmethod | classmethod):
            return attribute.__get__(self, service)
        if isinstance(attribute, MarkedMethod):
            raise ContextMisused(f"only a command or a task can use self.{name}. Call a command that does")
        raise ContextMisused(NO_STATE.format(name))

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise ContextMisused(NO_STATE.format(name))
