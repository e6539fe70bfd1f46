"""Forms a new cluster once all initial members have connected, because slot 1 names their incarnations (rule 9)."""

from collections.abc import Sequence

from paxos_rsm.core.paxos.membership import Configuration, Member
from paxos_rsm.core.paxos.quorum import QuorumSizes


class InitialCluster:
    """The initial members. Without ``member_ids``, this server joins a running cluster and forms nothing."""

    def __init__(
        self, cluster_id: int, member_ids: Sequence[int], me: Member, phase2_quorum: int = 0
    ) -> None:
        self.cluster_id = cluster_id
        self.me = me
        self._wanted = frozenset(member_ids)
        self._phase2 = phase2_quorum
        self.met: dict[int, Member] = {me.member_id: me}

    @property
    def is_founder(self) -> bool:
        """Whether this server is an initial member."""
        return bool(self._wanted)

    def meet(self, member: Member) -> Configuration | None:
        """Notes a member. Returns the configuration to form once all initial members are known, else None."""
        if member.member_id in self._wanted:
            self.met[member.member_id] = member
        return self.complete()

    def complete(self) -> Configuration | None:
        """Returns the configuration to form, or None while a member is missing."""
        if self._wanted != self.met.keys():
            return None
        members = tuple(self.met[i] for i in sorted(self.met))
        count = len(members)
        sizes = QuorumSizes.flexible(count, self._phase2) if self._phase2 else QuorumSizes.majority(count)
        return Configuration(self.cluster_id, members, sizes)
