"""Explains why a member has sent no report. The remedy depends on what the other servers know about it."""

import shlex
from collections.abc import Container, Iterable, Mapping, Sequence

from paxos_rsm.server.monitoring.problems.alerts import REMEDIES, alert
from paxos_rsm.server.monitoring.problems.remedies import RENEW, REPAIR_LINKS
from paxos_rsm.server.monitoring.problems.reports import (
    answering_servers,
    has_certificate_error,
    is_forming,
    lacks_state,
)
from paxos_rsm.server.monitoring.problems.wording import listed
from paxos_rsm.server.monitoring.reported_quorums import votes_needed
from paxos_rsm.slot_log.replica.checks.forked_logs import SEE_FORKS
from paxos_rsm.slot_log.transport.handshake import ALIGN_PROGRAMS
from paxos_rsm.slot_log.wal.base import KEEP_BOTH
from paxos_rsm.v1 import admin_pb2 as pb

START = "Start its server, or restart it if it hangs, and look at its log"
WITHOUT_A_MAJORITY = (
    f"{START}: then nothing is lost. Only if the disks of a majority are permanently lost, restore a backup, or stop "
    "a remaining server and run `paxos-rsm server --force-new-cluster` there. That shows what would be lost, and needs "
    "the server's flags unless systemd runs it"
)
MAY_HAVE_UNIQUE_WRITES = (
    f"{START}. It may have writes that no other server has. If its disk is lost, too, see "
    "docs/operate/runbook.md#a-majority-is-permanently-lost"
)
IF_FORKED = f"If its log reports a fork, keep its data directory. {SEE_FORKS}"


def explain_absence(
    silent: pb.ServerOverview, servers: Sequence[pb.ServerOverview], refusals: Mapping[int, pb.RefusedServer]
) -> pb.Problem:
    """Returns the problem of a member that did not answer. The first cause that applies is reported."""
    name = silent.status.name
    member_id = silent.status.member_id
    member = _known_members(servers).get(member_id)
    connected = _names_connected_to(member_id, servers)
    has_leader = any(server.status.leader for server in servers)

    if is_forming(servers):
        return _down(silent, START)
    if member is not None and not member.joined:
        return _never_started(member)
    if connected:
        return _cut_off(silent, connected)
    if member_id in refusals:
        return _refused(name, refusals[member_id], has_leader=has_leader)
    if not has_leader:
        return _down(silent, _remedy_without_leader(servers, refusals))
    remedy = REMEDIES["PaxosMemberDown"]
    if member is not None:
        remedy += f": `paxos-rsm member replace {shlex.quote(name)}`"
    return _down(silent, remedy)


def old_release(too_old: Sequence[pb.ServerOverview]) -> pb.Problem:
    """Describes the members that are refused because of their release."""
    names = listed([server.status.name for server in too_old])
    return pb.Problem(
        critical=True,
        text=f"the release of paxos-rsm on {names} is too old to work with that of the other members",
        remedy="Stop all members, upgrade them, and start them again. Keep their data directories "
        "(docs/operate/members.md#from-an-older-release)",
    )


def other_program(judge: pb.ServerOverview, refused: Sequence[pb.ServerOverview]) -> pb.Problem:
    """Describes the members of a raw state machine whose code differs from that of ``judge``."""
    names = listed([server.status.name for server in refused])
    parts = f" in {listed(judge.differing_parts)}" if judge.differing_parts else ""
    return pb.Problem(
        critical=True,
        text=f"the code on {names} differs from that on {judge.status.name}{parts}, so they refuse each other",
        remedy=ALIGN_PROGRAMS,
    )


def _known_members(servers: Iterable[pb.ServerOverview]) -> dict[int, pb.MemberStatus]:
    """Returns the members by ID, according to the servers that have a state."""
    informed = [server for server in servers if not lacks_state(server)]
    return {member.member_id: member for server in informed for member in server.status.members}


def _names_connected_to(member_id: int, servers: Iterable[pb.ServerOverview]) -> list[str]:
    return [
        server.status.name
        for server in answering_servers(servers)
        for member in server.status.members
        if member.member_id == member_id and member.connected
    ]


def _never_started(member: pb.MemberStatus) -> pb.Problem:
    label = member.name or f"{member.member_id:x}"
    return alert(
        "PaxosMemberDown",
        f"{label} has never started at {member.peer_url}",
        member=member.name,
        remedy=f"Start its server. If it was added by mistake: `paxos-rsm member remove {member.member_id:x}`",
    )


def _cut_off(server: pb.ServerOverview, connected: Sequence[str]) -> pb.Problem:
    """Describes a member that runs, although the server that made the overview cannot reach it."""
    name = server.status.name
    if has_certificate_error(server):
        remedy = RENEW
    else:
        remedy = f"{REPAIR_LINKS}. With all --endpoints, the doctor tells which link is cut"
    text = f"{name} cannot be asked, although {listed(connected)} can hear it: {server.error}"
    return pb.Problem(member=name, text=text, remedy=remedy)


def _refused(name: str, refusal: pb.RefusedServer, *, has_leader: bool) -> pb.Problem:
    """Describes a member that is missing because the others have refused its server."""
    steps = []
    if not has_leader:
        steps.append("First start the other missing members, above all the old leader")
    if refusal.cause == pb.RefusedServer.CAUSE_COPY:
        directory = "an old copy, now or earlier"
        steps.append(KEEP_BOTH)
    else:
        directory = "a data directory that was wiped or replaced"
    steps.append(
        "Start the server on the directory that last voted, or else "
        f"run `paxos-rsm member replace {shlex.quote(name)}` and start it again"
    )
    text = f"{name} was refused, because it was started on {directory}"
    return alert("PaxosMemberDown", text, member=name, remedy=". ".join(steps))


def _down(server: pb.ServerOverview, remedy: str) -> pb.Problem:
    """Describes a member that no server is connected to."""
    name = server.status.name
    label = name or f"{server.status.member_id:x}"
    if has_certificate_error(server):
        return alert(
            "PaxosMemberDown", f"{label} has no connection: {server.error}", member=name, remedy=RENEW
        )
    # A member that finds a fork by its first read stops without telling the others.
    text = f"{label} does not answer: {server.error}"
    return alert("PaxosMemberDown", text, member=name, remedy=f"{remedy}. {IF_FORKED}")


def _remedy_without_leader(servers: Sequence[pb.ServerOverview], refused_ids: Container[int]) -> str:
    """Returns the remedy for a member that is down. Without a leader, that member cannot be replaced."""
    voters = [server for server in servers if not server.status.learner]
    running = [server for server in voters if not server.error or has_certificate_error(server)]
    statuses = [server.status for server in servers]
    if len(running) >= votes_needed(statuses, len(voters), has_leader=False):
        return START
    if any(server.error and server.status.member_id in refused_ids for server in voters):
        # The refused server has lost writes that only the silent members may still have.
        return MAY_HAVE_UNIQUE_WRITES
    return WITHOUT_A_MAJORITY
