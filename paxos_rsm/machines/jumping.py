"""The interface of a machine whose numbers jump after a restore or a rescue (``store/machine/gaps.py``)."""

from abc import abstractmethod


class JumpingStateMachine:
    """A machine that needs the time of day once in a new cluster, before its first command."""

    @property
    @abstractmethod
    def must_jump(self) -> bool:
        """Whether the state comes from another cluster, and has not jumped yet. Linearizable reads wait meanwhile."""

    @abstractmethod
    def mark_for_jump(self) -> None:
        """Makes this state the first one of a new cluster. The mark is part of its snapshots."""

    @abstractmethod
    def jump(self, time_ms: int) -> None:
        """Takes the time in the first registration of a session. A new cluster has no session before that."""
