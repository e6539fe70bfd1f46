"""The quorums of a cluster, according to the statuses of its servers (messages, or the client's rows)."""

from collections.abc import Sequence
from typing import Any

from paxos_rsm.paxos.quorum import QuorumSizes


def votes_needed(statuses: Sequence[Any], voters: int, *, has_leader: bool) -> int:
    """Returns how many voters a write needs. A forming cluster reports no quorums, and needs a majority."""
    quorum = QuorumSizes.majority(voters)
    if reporting := [each for each in statuses if each.phase2_quorum]:
        newest = max(reporting, key=lambda each: each.decided_slot)
        quorum = QuorumSizes(newest.voters, newest.phase1_quorum, newest.phase2_quorum)
    return quorum.phase2 if has_leader else max(quorum.phase1, quorum.phase2)
