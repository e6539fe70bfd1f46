"""Turns the user's part of a service's state into a *dump*, and back.

A dump has neither the time, the version, the terms nor the receipts. ``machine/snapshots.py`` stores those.
"""

from abc import ABC, abstractmethod
from typing import Protocol

from paxos_rsm.machines.base import checked_dump


class HasState(Protocol):
    """What a codec uses of a service."""

    def dump(self) -> bytes: ...

    def load(self, state: bytes) -> None: ...


class StateCodec(ABC):
    """One way to store a service's state. Its methods run with the logged time, and may raise the user's exceptions."""

    @abstractmethod
    def dump(self, service: HasState) -> bytes:
        """Returns the present state, and changes nothing. It may run in a forked child."""

    @abstractmethod
    def load(self, service: HasState, dump: bytes) -> None:
        """Replaces the state with a dump, which an older version of the code may have made."""


class HandWrittenCodec(StateCodec):
    """Calls the ``dump`` and ``load`` that the user has written."""

    def dump(self, service: HasState) -> bytes:
        return checked_dump(service.dump())

    def load(self, service: HasState, dump: bytes) -> None:
        service.load(dump)
