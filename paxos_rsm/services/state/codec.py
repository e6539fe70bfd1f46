"""Turns the user's part of a service's state into a *dump*, and back.

A dump has neither the time, the version, the terms nor the receipts. ``machine/snapshots.py`` stores those.
"""

from abc import ABC, abstractmethod
from typing import Protocol

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import checked_dump
from paxos_rsm.services.state.declared.declaration import StateDeclaration
from paxos_rsm.services.state.declared.dumps import (
    RunConversion,
    check_logged_shape,
    check_logged_values,
    dump_state,
    has_logged_shape,
    load_state,
)
from paxos_rsm.services.state.declared.versions import how_to_begin


class HasState(Protocol):
    """What a codec uses of a service."""

    code_version: int

    def dump(self) -> bytes: ...

    def load(self, state: bytes) -> None: ...


class StateCodec(ABC):
    """One way to store a service's state. Its methods run with the logged time, and may raise the user's exceptions."""

    shape: bytes
    """What the terms say about the state. Empty if only the user's code understands the dump."""
    state_names: tuple[str, ...] = ()
    """The attributes that a dump is known to have."""

    @abstractmethod
    def dump(self, service: HasState) -> bytes:
        """Returns the present state, and changes nothing. It may run in a forked child."""

    @abstractmethod
    def load(
        self, service: HasState, dump: bytes, version: int, run: RunConversion, is_compared: bool = False
    ) -> None:
        """Replaces the state with a dump that was made under ``version``, which may be an older one.

        ``is_compared`` says that other members check the result of a conversion.
        """

    @abstractmethod
    def has_shape(self, logged_shape: bytes) -> bool:
        """Whether the dumps of the code that has logged these terms load without a conversion."""

    @abstractmethod
    def check_shape(self, service: HasState, logged_shape: bytes, version: int) -> None:
        """Raises MachineFailed unless this code can exchange dumps with the code that has logged these terms."""

    @abstractmethod
    def check_values(self, logged_shape: bytes, version: int) -> None:
        """Raises MachineFailed if a value that was stored under these terms would mean something else to this code."""


class HandWrittenCodec(StateCodec):
    """Calls the ``dump`` and ``load`` that the user has written."""

    shape = b""

    def dump(self, service: HasState) -> bytes:
        return checked_dump(service.dump())

    def load(
        self, service: HasState, dump: bytes, version: int, run: RunConversion, is_compared: bool = False
    ) -> None:
        service.load(dump)

    def has_shape(self, logged_shape: bytes) -> bool:
        return not logged_shape

    def check_shape(self, service: HasState, logged_shape: bytes, version: int) -> None:
        if logged_shape:
            raise MachineFailed(
                f"this code has dump and load, but version {version} has a declared state. Go back to the earlier "
                f"code, or {how_to_begin(type(service), version)}, and let `load` read that state "
                "(docs/reference/state-format.md#your-own-dump)"
            )

    def check_values(self, logged_shape: bytes, version: int) -> None:
        """Only the user's ``load`` knows what they mean."""


class DeclaredCodec(StateCodec):
    """Stores the attributes that the class has annotated."""

    def __init__(self, declaration: StateDeclaration) -> None:
        self.declaration = declaration
        self.shape = declaration.encoded_shape
        self.state_names = declaration.attributes
        self.is_strict = False
        """Test tools set it. A dump then refuses an undeclared field of a nested object, which a server saves."""

    def dump(self, service: HasState) -> bytes:
        return dump_state(self.declaration, service, self.is_strict)

    def load(
        self, service: HasState, dump: bytes, version: int, run: RunConversion, is_compared: bool = False
    ) -> None:
        load_state(self.declaration, service, dump, version, run, is_compared)

    def has_shape(self, logged_shape: bytes) -> bool:
        return has_logged_shape(self.declaration, logged_shape)

    def check_shape(self, service: HasState, logged_shape: bytes, version: int) -> None:
        check_logged_shape(self.declaration, logged_shape, version)

    def check_values(self, logged_shape: bytes, version: int) -> None:
        check_logged_values(self.declaration, logged_shape, version)
