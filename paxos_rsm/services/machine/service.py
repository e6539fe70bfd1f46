"""What the parts of a ServiceMachine use of it. They get it as an argument, and never import its class."""

from collections.abc import Collection
from inspect import getattr_static
from typing import Any, Protocol

from paxos_rsm.machines.base import HasVersions
from paxos_rsm.services.state.codec import HasState


class UsersService(HasVersions, HasState, Protocol):
    """An instance of the user's subclass. ServiceMachine documents these attributes."""

    oldest_compatible_version: int
    idempotency_ms: int
    idempotency_bytes: int
    fatal_errors: tuple[type[Exception], ...]
    undo_exceptions: bool
    keep_changes_on_abort: Collection[str] | None
    time_ms: int


class OwnVersion:
    """The default of ``oldest_compatible_version``, which is the ``code_version`` of the class."""

    def __get__(self, instance: Any, cls: Any) -> Any:
        return cls.code_version if instance is None else instance.code_version


def has_default_oldest(machine: UsersService) -> bool:
    return isinstance(getattr_static(machine, "oldest_compatible_version"), OwnVersion)
