"""Checks that the members have a leader, and that the cluster can survive another failure."""

from collections.abc import Iterable, Iterator, Sequence

from paxos_rsm.server.monitoring.problems.alerts import REMEDIES, alert
from paxos_rsm.server.monitoring.problems.remedies import RENEW, REPAIR_LINKS
from paxos_rsm.server.monitoring.problems.reports import (
    answering_servers,
    has_certificate_error,
    is_forming,
    lacks_state,
    member_count,
    voter_count,
    write_quorum,
)
from paxos_rsm.server.monitoring.problems.wording import listed
from paxos_rsm.server.monitoring.reported_pause import upgrade_obstacle
from paxos_rsm.v1 import admin_pb2 as pb

START_ALL = (
    "A new or restored cluster forms only when all servers in `--initial-cluster` run and reach each other. "
    "Start any missing server, and check the peer URLs and the firewalls"
)
NO_STATE = (
    "Each of these servers waits for a snapshot. If the logs of all members say that no snapshot covers the compacted "
    "part, the snapshots are damaged or lost: restore a backup (docs/operate/runbook.md#all-servers-are-lost)"
)
MAKE_VOTER = (
    "Start the new member, and let it catch up. If it was added as a learner, run `paxos-rsm member promote`"
)
KEEP_RUNNING = (
    "Do not stop the members that wait for their files. Their memory may hold the only copy of the data"
)


def quorum_problems(servers: Sequence[pb.ServerOverview]) -> Iterator[pb.Problem]:
    answering = answering_servers(servers)
    leaderless = [server.status.name for server in answering if not server.status.leader]
    if leaderless and len(leaderless) == len(answering):
        yield _no_leader(servers, leaderless)
        return
    for name in leaderless:
        yield alert(
            "PaxosNoLeader",
            f"{name} has no leader, so it serves no writes",
            member=name,
            remedy=f"The other members have one. Look at the log of {name}, and at the network between it and them",
        )
    yield from _too_few_voters(servers)


def _no_leader(servers: Sequence[pb.ServerOverview], leaderless: Sequence[str]) -> pb.Problem:
    """Describes a cluster in which none of the answering servers has a leader."""
    silent = [server.status.name for server in servers if server.error]
    remedy = _remedy_for_known_cause(servers)
    if 2 * len(silent) < len(servers):
        return alert("PaxosNoLeader", "there is no leader, so nothing can be written", remedy=remedy)

    # At least half of the servers are silent, so they may have a leader on the other side of a partition.
    have = "has" if len(leaderless) == 1 else "have"
    do = "does" if len(silent) == 1 else "do"
    return alert(
        "PaxosNoLeader",
        f"{listed(leaderless)} {have} no leader, because {listed(silent)} {do} not answer",
        member=leaderless[0],
        remedy=remedy or f"{REMEDIES['PaxosNoLeader']}. If they run, repair the network between them",
    )


def _remedy_for_known_cause(servers: Sequence[pb.ServerOverview]) -> str:
    """Returns the remedy for a cluster without a leader, or "" if the reports show no particular cause."""
    if _voters_with_full_disk(servers):
        return REMEDIES["PaxosDiskFillsUp"]
    if any(map(has_certificate_error, servers)):
        return RENEW
    if is_forming(servers):
        return START_ALL
    if any(server.error for server in servers):
        return ""
    # All members answer, and still elect no leader.
    if all(map(lacks_state, servers)):
        return NO_STATE
    if any(server.repair_error for server in servers):
        return KEEP_RUNNING
    if any(map(_lacks_a_connection, servers)):
        return REPAIR_LINKS
    obstacle = upgrade_obstacle([server.status for server in servers])
    return "" if obstacle is None else obstacle.remedy


def _too_few_voters(servers: Sequence[pb.ServerOverview]) -> Iterator[pb.Problem]:
    """Yields a problem if the reachable voters are less than a quorum, or have no voter to spare."""
    answering = answering_servers(servers)
    voters, members = voter_count(answering), member_count(answering)
    needed = write_quorum(answering)
    # The server that sees the most members is right, because the others may be cut off.
    reachable = max((server.status.connected_voters for server in answering), default=0)
    spare = max((server.spare_voters for server in answering), default=1)
    # That count includes the members with a full disk, although they do not vote.
    full_disks = _voters_with_full_disk(servers)
    spare -= full_disks

    if 0 < reachable < needed:
        yield alert("PaxosWritesWait", f"a write needs {needed} votes, but only {reachable} can be reached")
    elif spare < 1 and members > 2:
        if reachable == voters and voters <= 2 and not full_disks:
            remedy = MAKE_VOTER
        elif reachable == voters and not full_disks:
            remedy = "With this `--phase2-quorum`, writes or elections need every voter"
        elif len(answering) < max(len(servers), voters):  # a member is missing
            remedy = REMEDIES["PaxosNoSpareVoter"]
        elif full_disks:
            remedy = REMEDIES["PaxosDiskFillsUp"]
        else:
            remedy = REPAIR_LINKS
        yield alert("PaxosNoSpareVoter", "the next failure of a member stops the cluster", remedy=remedy)


def _voters_with_full_disk(servers: Iterable[pb.ServerOverview]) -> int:
    return sum(1 for server in answering_servers(servers) if server.disk_full and not server.status.learner)


def _lacks_a_connection(server: pb.ServerOverview) -> bool:
    return any(member.joined and not member.connected for member in server.status.members)
