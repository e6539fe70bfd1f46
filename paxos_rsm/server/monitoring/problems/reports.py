"""Facts that several checks read from the servers' reports.

Every member has a report. If its server did not answer, the report's ``error`` says why.
"""

import re
from collections.abc import Iterable, Sequence

from paxos_rsm.server.monitoring.reported_quorums import votes_needed
from paxos_rsm.v1 import admin_pb2 as pb

OUT_OF_DATE = re.compile(r"certificate (has expired|is not valid yet)")
"""Matches the error of a connection that failed because of a certificate's dates (net/builtin/handshake.py)."""


def answering_servers(servers: Iterable[pb.ServerOverview]) -> list[pb.ServerOverview]:
    return [server for server in servers if not server.error]


def has_certificate_error(server: pb.ServerOverview) -> bool:
    """Whether the connection failed because a certificate is out of date. Such a server is running."""
    return OUT_OF_DATE.search(server.error) is not None


def lacks_state(server: pb.ServerOverview) -> bool:
    """Whether the server needs a snapshot, because its log starts after the last slot that it has applied."""
    return server.status.applied_slot < server.status.compacted_slot


def is_forming(servers: Sequence[pb.ServerOverview]) -> bool:
    """Whether every answering server waits for a new cluster to form, rather than for a snapshot or to join."""
    answering = answering_servers(servers)
    return bool(answering) and all(
        server.status.role == "forming" and len(server.status.members) > 1 and not lacks_state(server)
        for server in answering
    )


def member_count(servers: Iterable[pb.ServerOverview]) -> int:
    """Counts learners too, and members that have not started."""
    return max((max(len(server.status.members), server.voters) for server in servers), default=0)


def voter_count(answering: Iterable[pb.ServerOverview]) -> int:
    return max((server.voters for server in answering), default=0)


def write_quorum(answering: Sequence[pb.ServerOverview]) -> int:
    """Returns how many voters a write needs while there is a leader."""
    statuses = [server.status for server in answering]
    return votes_needed(statuses, voter_count(answering), has_leader=True)


def latest_refusals(servers: Sequence[pb.ServerOverview]) -> dict[int, pb.RefusedServer]:
    """Returns the latest refusal by member ID, unless a server has accepted that member since."""
    refusals = [refusal for server in servers for refusal in server.refused]
    # A refusal of other code is mutual, so it says nothing about the refused member alone.
    refusals = [each for each in refusals if each.cause != pb.RefusedServer.CAUSE_OTHER_PROGRAM]
    oldest_first = sorted(refusals, key=lambda refusal: -refusal.age_ms)
    latest = {refusal.member_id: refusal for refusal in oldest_first}
    for server in servers:
        refusal = latest.get(server.status.member_id)
        if refusal is not None and _is_outdated(refusal, server):
            del latest[refusal.member_id]
    return latest


def _is_outdated(refusal: pb.RefusedServer, server: pb.ServerOverview) -> bool:
    if refusal.cause == pb.RefusedServer.CAUSE_IN_USE:
        # A restarted server is refused for a few seconds, while the streams of its earlier process are still open.
        return bool(server.error) or server.status.boot_count == refusal.boot_count
    if refusal.cause in (pb.RefusedServer.CAUSE_TOO_OLD, pb.RefusedServer.CAUSE_OTHER_PROGRAM):
        return server.status.boot_count > refusal.boot_count  # it may have been upgraded since
    return False


def too_old_servers(servers: Sequence[pb.ServerOverview]) -> list[pb.ServerOverview]:
    """Returns the reports of the members that another server refuses because of their release."""
    refusals = latest_refusals(servers).values()
    ids = {refusal.member_id for refusal in refusals if refusal.cause == pb.RefusedServer.CAUSE_TOO_OLD}
    return [server for server in servers if server.status.member_id in ids]


def servers_with_other_program(
    judge: pb.ServerOverview, servers: Sequence[pb.ServerOverview]
) -> list[pb.ServerOverview]:
    """Returns the reports of the members that ``judge`` refuses because of their code. They refuse it too."""
    refusals = {each.member_id: each for each in judge.refused}
    refused = []
    for server in servers:
        refusal = refusals.get(server.status.member_id)
        if refusal is None or refusal.cause != pb.RefusedServer.CAUSE_OTHER_PROGRAM:
            continue
        if not _is_outdated(refusal, server):
            refused.append(server)
    return refused
