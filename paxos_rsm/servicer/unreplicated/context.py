"""What a method with :func:`not_replicated` gets: a ``context`` with a channel, and a ``self`` without the state."""

from collections.abc import Callable, Iterable, Sequence
from inspect import getattr_static, isfunction
from typing import Any, NoReturn, cast

import grpc

from paxos_rsm.servicer.callers.channel import ServiceChannel, declare_commands
from paxos_rsm.servicer.machine.context import ContextMisused, ServiceContext
from paxos_rsm.servicer.messages.calls import CALLER, IDEMPOTENCY_KEY, Metadatum, key_in
from paxos_rsm.servicer.messages.schema import schema_of
from paxos_rsm.servicer.unreplicated.commands import CallCommands
from paxos_rsm.servicer.unreplicated.link import CallLink

NO_STATE = (
    "a method with @not_replicated cannot use self.{}. For the state, call a command or a query on "
    "context.channel. Keep clients and constants in a module"
)


class CallContext(ServiceContext):
    """The ``context`` of a method with :func:`not_replicated`. Use it in type annotations.

    It also has ``abort``, ``abort_with_status``, ``set_code``, ``set_details`` and ``set_trailing_metadata``.
    """

    _OFFERS = "See paxos_rsm.grpcio.CallContext"

    def __init__(
        self, service: type, path: str, link: CallLink, metadata: Iterable[Any], caller: str | None
    ) -> None:
        super().__init__(())
        self._link = link
        self._sent = _visible_metadata(metadata, caller)
        self._commands = CallCommands(link, path, key_in(self._sent))
        self.channel = cast("grpc.Channel", _CallChannel(service, self._commands, self._sent))
        """A channel for blocking stubs of this service, which also reaches its :func:`private` methods."""

    def invocation_metadata(self) -> tuple[Metadatum, ...]:
        """Returns all metadata of the call, such as a token. Only the class's ``metadata_keys`` reach the log."""
        return self._sent

    def is_active(self) -> bool:
        """Whether the caller still waits. Once this is False, commands fail if the call has an idempotency key."""
        if self._link.is_over():
            self._link.note_end_seen()
        return not self._link.has_seen_end

    def time_remaining(self) -> float | None:
        """Returns the seconds until the caller's deadline, or None.

        Once you have asked, a call with an idempotency key runs no command after the deadline.
        """
        self._link.note_deadline_seen()
        return self._link.time_remaining()

    def retry_on_change(self) -> NoReturn:
        """Raises an error, because only a query can wait for a change."""
        raise ContextMisused("only a query can wait for a change. Call one through context.channel")


def commands_of(context: CallContext) -> CallCommands:
    """Returns the commands of a call. It is a function, because the public names of a context belong to its users."""
    return context._commands  # noqa: SLF001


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
    """The ``self`` of such a method. It has only the class's functions, because a default would look like state."""

    __slots__ = ("service",)

    def __init__(self, service: type) -> None:
        object.__setattr__(self, "service", service)

    def __getattribute__(self, name: str) -> Any:
        service = object.__getattribute__(self, "service")
        if name == "__class__":  # super() checks it
            return service
        attribute = getattr_static(service, name, None)
        if isfunction(attribute) or isinstance(attribute, staticmethod | classmethod):
            return attribute.__get__(self, service)
        raise ContextMisused(NO_STATE.format(name))

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise ContextMisused(NO_STATE.format(name))
