"""Judges whether some servers are one cluster with a quorum, for ``status``, ``doctor`` and failed commands."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from paxos_rsm.cli.failures import plain_reason
from paxos_rsm.client.cluster.members import MemberStatus
from paxos_rsm.server.monitoring.reported_quorums import votes_needed

DIFFERENT_CLUSTERS_REMEDY = (
    "Correct --endpoints. If these servers are meant to be one cluster, back up the one whose data you need, and "
    "restore that file on all of them with the same --initial-cluster (`paxos-rsm snapshot save`, `snapshot restore`)"
)


def different_clusters(rows: Iterable[MemberStatus]) -> str:
    """Returns a message that lists the endpoints of each cluster, or "" if all that answer belong to one.

    Clusters that were founded with the same settings have the same ids. Their members differ in their incarnations.
    """

    def same_cluster(one: MemberStatus, other: MemberStatus) -> bool:
        is_duplicate = one.member_id == other.member_id and one.incarnation != other.incarnation
        marks = one.cluster_marks, other.cluster_marks
        is_twin = all(marks) and set(marks[0]).isdisjoint(marks[1])
        return one.cluster_id == other.cluster_id and not (is_duplicate or is_twin)

    clusters: list[list[MemberStatus]] = []
    for row in (each for each in rows if not each.error):
        for cluster in clusters:
            if all(same_cluster(row, each) for each in cluster):
                cluster.append(row)
                break
        else:
            clusters.append([row])
    if len(clusters) < 2:
        return ""
    listing = [f"{', '.join(row.endpoint for row in each)} (id {each[0].cluster_id:x})" for each in clusters]
    return f"the endpoints belong to {len(clusters)} different clusters, which share no data: {'; '.join(listing)}"


HIDDEN_MEMBERS = "the servers name the members only to a user who is logged in"


class VoterCount(NamedTuple):
    answering: int
    """Voters that answer this machine. Of hidden voters, those that a server hears."""
    total: int
    hidden: int
    """Voters that have no row, because the servers name the members only to users."""

    def __str__(self) -> str:
        return f"{self.answering} of {self.total} members answer{'s' * (self.answering == 1)}"


def _awaits_founders(rows: Sequence[MemberStatus]) -> bool:
    """Whether a new cluster cannot form because one of its initial members does not answer.

    Two other kinds of server also report the role ``forming``. One has lost its snapshot, so its applied slot is below
    its compacted slot. The other is joining a cluster, and lists no member but itself.
    """
    return any(row.error and row.member_id for row in rows) and all(
        row.role == "forming" and not row.waits_for_snapshot for row in rows if not row.error
    )


def count_voters(rows: Sequence[MemberStatus]) -> VoterCount:
    """Counts the voters. If no server lists the members, each unreachable endpoint is assumed to be a voter."""
    # The ID of an unreachable member can only come from a list.
    has_member_list = any(
        row.member_id if row.error else row.voters and not row.hides_members for row in rows
    )
    voters = [row for row in rows if not row.learner and (row.member_id or not has_member_list)]
    answering = sum(not row.error for row in voters)
    # The server that hears most voters is right: the others may be cut off.
    best = max((row for row in rows if row.hides_members), key=lambda row: row.connected_voters, default=None)
    if best is None or best.voters <= len(voters):
        return VoterCount(answering, len(voters), 0)
    hidden = best.voters - len(voters)
    return VoterCount(max(answering, min(best.connected_voters, answering + hidden)), best.voters, hidden)


def missing_quorum(rows: Sequence[MemberStatus]) -> str:
    """Returns a message with the number of members that answer and are needed, or "" if a quorum answers.

    Also returns "" if no server answers, because then nothing is known about the cluster.
    """
    count = count_voters(rows)
    is_forming = count.answering > 0 and _awaits_founders(rows)
    has_leader = any(row.leader for row in rows)
    needed = count.total if is_forming else votes_needed(rows, count.total, has_leader=has_leader)
    if count.answering >= needed or not count.total or all(row.error for row in rows):
        return ""
    absent = [
        f"{' at '.join(filter(None, (row.name, row.endpoint)))}: {plain_reason(row.error)}"
        for row in rows
        if row.error and not row.learner
    ]
    absent += [HIDDEN_MEMBERS] if count.hidden else []
    purpose = " to form the cluster" if is_forming else ""
    details = f"{count}, and {needed} are needed{purpose} ({'; '.join(absent)})"
    if witness := next((row.name for row in rows if row.leader and row.connected_voters >= needed), None):
        return (
            f"this machine reaches no quorum: {details}. {witness} reaches one, so the cluster may be healthy"
        )
    return f"there is no quorum: {details}"
