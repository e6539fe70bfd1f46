"""The interface of a state machine whose commands run once, at the leader. Replicated objects implement it.

The leader runs a *round* of commands on a copy of the state, and logs the *effect* of each one in the caller's frame.
Servers apply effects and run no commands. An effect applies only to the state and the time from which it was computed.
Otherwise it is *stale*. See docs/internals/protocol.md, "Effects", and ``objects/hosting/gate.py``.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, TypeAlias

from paxos_rsm.machines.base import Caller, Position, Timeout

StateVersion: TypeAlias = tuple[int, int, int]
"""Names one state of an object: the ballot of the leader that computed it, and a number that this leader used once.

A counter would not do. A deposed leader's second effect could then fit the state after its successor's first one.
"""


class Work(NamedTuple):
    """A command with its user, or a timeout."""

    item: bytes | Timeout
    caller: Caller | None = None
    repeats: int = 0
    """How often this leader has logged it in a frame that was stale."""


class RoundStart(NamedTuple):
    """What the leader decides for a round."""

    version: StateVersion
    """The version after the first effect. Later effects count up from it."""
    time_ms: int
    """The time that the log will have when the effects are applied."""
    seed: int
    """Decides the random numbers of the commands."""
    bytes_max: int
    """The round ends when its effects exceed this size. A larger effect is split into parts of this size."""
    joined: Sequence[int] = ()
    """The indexes of the commands that follow another one in their frame. Only those may share its effect."""


RoundDone: TypeAlias = Callable[[Sequence[bytes], Sequence[bytes]], None]
"""Called with the effects of the first commands of a round, at least one, and with the parts to log before them.

An effect is empty if its command needs none.
"""


class EffectStateMachine(ABC):
    """A VersionedStateMachine with effects. Its ``time_out`` ignores the timeouts that need one."""

    @property
    @abstractmethod
    def snapshot_wanted(self) -> int:
        """The last slot before which the log needs a class that a deployment may change. Not part of the state."""

    @abstractmethod
    def needs_effect(self, work: bytes | Timeout) -> bool:
        """Whether a command or timeout must wait in the leader's gate for its effect."""

    @abstractmethod
    def begin_round(self, work: Sequence[Work], start: RoundStart, done: RoundDone) -> None:
        """Computes effects, each from the state after the previous one. Changes nothing. May call ``done`` at once."""

    @abstractmethod
    def end_rounds(self) -> None:
        """Abandons the running round and frees the executor, because this server no longer leads."""

    @abstractmethod
    def apply_effects(
        self, caller: Caller | None, commands: Sequence[bytes], effects: Sequence[bytes], at: Position
    ) -> list[Any]:
        """Like ``apply_batch``, but stops before the first command whose effect is stale or missing."""

    @abstractmethod
    def apply_timeouts(self, timeouts: Sequence[Timeout], effects: Sequence[bytes], at: Position) -> bool:
        """Applies the effects of timeouts. Returns False if one is stale."""

    @abstractmethod
    def add_parts(self, parts: Sequence[bytes]) -> None:
        """Keeps parts of a large effect or form in the state, until the last one follows."""
