"""What a server needs of a service to pause it for an upgrade (protocol.md, "The pause")."""

from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import NamedTuple

from paxos_rsm.machines.frames import Frame
from paxos_rsm.machines.optional import Timeout

KNOWS_NO_PAUSES = 0
"""Instead of an ``oldest_compatible_version``: a release before 0.12.0, or a machine that is no service."""


class Conversion(NamedTuple):
    """Two hashes that describe what new code has made of a declared state of an earlier version."""

    source: bytes
    """Covers all that may decide the result: the earlier dump, its time, and both versions."""
    result: bytes


class MemberCode(NamedTuple):
    """What a member has announced about its service."""

    version: int
    oldest_compatible_version: int
    conversion: Conversion | None = None


class LoggedTerms(ABC):
    """The terms of a service as of its applied slot. These are plain attributes, because each turn reads them."""

    version: int = 0
    """The ``code_version`` of the terms. 0 while the log has none."""
    is_paused: bool = False
    """Whether the log has paused them, so that no entry changes the state. It is the same on every member."""
    are_too_old: bool = False
    """Whether their version is below the ``oldest_compatible_version`` of this member's code."""
    conversion: Conversion | None = None
    """Set while they are too old, if the state is declared."""

    @abstractmethod
    def pausing_timeout(self) -> Timeout:
        """Returns the timeout that pauses these terms, and no others."""

    @abstractmethod
    def resuming_timeout(self) -> Timeout:
        """Returns the timeout that resumes these terms, and no others."""

    @abstractmethod
    def allow(self, frames: Iterable[Frame], oldest_compatible_version: int) -> bool:
        """Whether the frames of the next slot execute nothing under terms below that version. Changes nothing."""


class PausingStateMachine:
    """A FormedStateMachine whose code may be too new for the log."""

    oldest_compatible_version: int

    @property
    @abstractmethod
    def _rsm_logged_terms(self) -> LoggedTerms:
        """The same object for the life of the machine. A public name could collide with one of the user's."""


def logged_terms_of(machine: PausingStateMachine) -> LoggedTerms:
    return machine._rsm_logged_terms  # noqa: SLF001
