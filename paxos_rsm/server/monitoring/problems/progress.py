"""Checks that the log advances: a stable leader, prompt writes, fast disks, and members that keep up."""

from collections.abc import Iterator, Sequence

from paxos_rsm.server.monitoring.problems.alerts import alert
from paxos_rsm.server.monitoring.problems.reports import lacks_state, voter_count, write_quorum
from paxos_rsm.server.monitoring.problems.wording import listed
from paxos_rsm.v1 import admin_pb2 as pb

LEADER_CHANGES = 3
"""Changes of the leader, or losses of it by one member, within a minute that are a problem."""
WRITE_WAITS_MS = 10_000
"""Milliseconds that a write may wait."""
BEHIND_SLOTS = 10_000
"""Slots by which a member may lag."""
BEHIND_MS = 5_000
"""Milliseconds by which a member may lag, however few slots it lacks."""
SLOW_SYNC_US = 250_000
"""Microseconds that a sync may take, at the 99th percentile."""


def stalls(answering: Sequence[pb.ServerOverview]) -> Iterator[pb.Problem]:
    """Yields the leader changes and waiting writes of the last minute. Slow disks are named as their cause."""
    slow = [server for server in answering if _has_slow_disk(server)]
    cause = f", because {_describe_disks(slow)}" if slow else ""
    changes = max((server.leader_changes for server in answering), default=0)
    if changes >= LEADER_CHANGES:
        yield alert("PaxosLeaderChanges", f"the leader has changed {changes} times in the last minute{cause}")
    waited_ms = max((server.oldest_write_ms for server in answering), default=0)
    if waited_ms > WRITE_WAITS_MS:
        yield alert("PaxosWritesWait", f"the oldest write has waited for {waited_ms / 1000:.0f} s{cause}")


def slow_syncs(answering: Sequence[pb.ServerOverview]) -> Iterator[pb.Problem]:
    """Yields one problem if every quorum includes a slow disk, and otherwise one for each slow disk."""
    slow = [server for server in answering if _has_slow_disk(server)]
    if not slow:
        return
    fast_voters = [server for server in answering if not _has_slow_disk(server) and not server.status.learner]
    if voter_count(answering) > 0 and len(fast_voters) < write_quorum(answering):
        yield alert("PaxosSlowSyncs", f"each write waits for slow disks: {_describe_disks(slow)}")
    else:
        for server in slow:
            yield alert("PaxosSlowSyncs", _describe_disks([server]), member=server.status.name)


def _has_slow_disk(server: pb.ServerOverview) -> bool:
    return server.sync_p99_us > SLOW_SYNC_US


def _describe_disks(servers: Sequence[pb.ServerOverview]) -> str:
    names = listed([server.status.name for server in servers])
    sync_ms = max(server.sync_p99_us for server in servers) / 1000
    disks = f"the disks of {names} need" if len(servers) > 1 else f"the disk of {names} needs"
    return f"{disks} up to {sync_ms:.0f} ms for a sync"


def lagging_members(answering: Sequence[pb.ServerOverview]) -> Iterator[pb.Problem]:
    """Yields a problem for each member that is far behind the others, or needs a snapshot."""
    decided_slot = max((server.status.decided_slot for server in answering), default=0)
    for server in answering:
        if server.status.awaits_own_version and not server.status.pause_remaining_ms:
            continue  # its code applies nothing until a pause, and another check says so
        name = server.status.name
        applied_slot = server.status.applied_slot
        lag_slots = decided_slot - applied_slot
        lag_ms = max(_ms_since_passing(each, applied_slot) for each in answering)
        others = [each for each in answering if each is not server]
        compacted_by_all = min((each.status.compacted_slot for each in others), default=0)

        if lacks_state(server):
            text = f"{name} has no state, and waits for a snapshot"
            remedy = (
                "It gets one from another member. Make sure that the others run, and that it can reach them"
            )
            yield alert("PaxosMemberBehind", text, member=name, remedy=remedy)
        elif applied_slot < compacted_by_all:  # no other log still has the slots that it needs
            text = f"{name} is {lag_slots:,} slots behind, and fetches a snapshot"
            remedy = "Wait for it before you stop another server"
            yield alert("PaxosMemberBehind", text, member=name, remedy=remedy)
        elif lag_slots > BEHIND_SLOTS:
            yield alert("PaxosMemberBehind", f"{name} is {lag_slots:,} slots behind", member=name)
        elif lag_ms > BEHIND_MS:
            yield alert("PaxosMemberBehind", f"{name} is at least {lag_ms // 1000} s behind", member=name)


def _ms_since_passing(server: pb.ServerOverview, slot: int) -> int:
    """Returns the age of the server's first sample beyond ``slot``, or 0. Only that server's clock is used."""
    for at_ms, applied_slot in zip(server.samples.at_ms, server.samples.applied_slot, strict=False):
        if applied_slot > slot:
            return server.at_ms - at_ms
    return 0
