"""Quorum sizes (Howard, Malkhi, Spiegelman, *Flexible Paxos*, 2016). They are part of the configuration."""

from paxos_rsm.errors import ConfigError
from paxos_rsm.util.structs import record


@record
class QuorumSizes:
    """Quorum sizes, in members. Invariant: ``phase1 + phase2 > members``, so that any two quorums intersect."""

    members: int
    phase1: int
    phase2: int

    @classmethod
    def majority(cls, members: int) -> "QuorumSizes":
        """Returns sizes of more than half of the members in both phases."""
        return cls(members, members // 2 + 1, members // 2 + 1)

    @classmethod
    def unanimous(cls, members: int) -> "QuorumSizes":
        """Returns sizes of all members in both phases, for the genesis slot."""
        return cls(members, members, members)

    @classmethod
    def flexible(cls, members: int, phase2: int) -> "QuorumSizes":
        """Returns sizes with this phase-2 quorum and the smallest phase-1 quorum that is safe with it."""
        return cls(members, members - phase2 + 1, phase2)

    def validate(self) -> None:
        """Raises ConfigError if two quorums might not intersect, or if one could never be reached."""
        if not (1 <= self.phase1 <= self.members and 1 <= self.phase2 <= self.members):
            raise ConfigError(
                f"quorums of {self.phase1} and {self.phase2} are not within 1..{self.members} members"
            )
        if self.phase1 + self.phase2 <= self.members:
            raise ConfigError(
                f"a phase-1 quorum of {self.phase1} can miss a phase-2 quorum of {self.phase2} among {self.members}; "
                "their sum must be more than the number of members"
            )
