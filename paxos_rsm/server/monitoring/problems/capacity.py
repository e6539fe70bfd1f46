"""Checks the limits on the replicated state: the quota, the members' memory and the table of idempotency keys."""

from collections.abc import Iterable, Iterator, Sequence

from paxos_rsm.server.etcd.default_quota import fitting_quota_bytes
from paxos_rsm.server.monitoring.problems.alerts import REMEDIES, alert
from paxos_rsm.store.machine.records import LEASE_BYTES
from paxos_rsm.util.units import human_bytes
from paxos_rsm.v1 import admin_pb2 as pb

QUOTA_ALERTS = ("PaxosQuotaReached", "PaxosQuotaNearlyReached")
SHARE_MAX = 0.8
"""Used share of the quota, the file descriptors or the table of idempotency keys that is a problem."""
OLD_SHARE = 0.1
"""Share of the quota that old versions must use before a compaction is advised."""
LEASES_SHARE = 0.1
"""Share of the quota from which leases are named as a cause of a full store."""
OBJECTS_SHARE_MAX = 0.6
"""Share of ``--object-memory-bytes`` above which the objects are a problem. Their size is only an estimate."""
MIB = 1024 * 1024

DELETE_KEYS = (
    "Delete keys that are not needed, or restart the servers with a larger quota (`--quota-backend-bytes`)"
)
REVOKE_LEASES = (
    "Deleting a key does not end its lease. Revoke unused leases with `paxos-rsm lease revoke`, or wait until they "
    "expire (docs/operate/runbook.md#the-store-is-full)"
)
SET_RETENTION = (
    "To limit the history, restart the servers with `--auto-compaction-retention 1h` or another period. "
    "The value 0 keeps all history"
)


def full_store(answering: Iterable[pb.ServerOverview]) -> Iterator[pb.Problem]:
    """Yields a problem if the fullest store has reached its quota or is close to it."""
    limited = [server for server in answering if server.quota_bytes]
    if not limited:
        return
    fullest = max(limited, key=_used_share)
    used = _used_share(fullest)
    if fullest.discardable_bytes:  # the store compacts old versions by itself to fit new data
        used -= fullest.old_bytes / fullest.quota_bytes
        remedy = DELETE_KEYS
    elif fullest.old_bytes > OLD_SHARE * fullest.quota_bytes:
        remedy = _compaction_remedy(fullest, lacks_retention=_lacks_retention(limited))
    else:
        remedy = f"{DELETE_KEYS}. If deleted keys then need a compaction, its command is shown here"

    live_bytes = fullest.state_bytes - fullest.old_bytes
    contents = f"{human_bytes(live_bytes)} are live data, {human_bytes(fullest.old_bytes)} old versions"
    lease_bytes = fullest.leases * LEASE_BYTES
    if lease_bytes > LEASES_SHARE * fullest.quota_bytes:
        contents += f". {fullest.leases:,} leases take {human_bytes(lease_bytes)} of the live data"
        is_mostly_leases = 2 * lease_bytes > fullest.state_bytes
        remedy = f"{REVOKE_LEASES}. {remedy}" if is_mostly_leases else f"{remedy}. {REVOKE_LEASES}"

    if used >= 1:
        text = f"the store has reached its quota, so it refuses puts: {contents}"
        yield alert("PaxosQuotaReached", text, remedy=remedy)
    elif used > SHARE_MAX:
        text = f"the store has used {100 * used:.0f} % of its quota: {contents}"
        yield alert("PaxosQuotaNearlyReached", text, remedy=remedy)


def _used_share(server: pb.ServerOverview) -> float:
    return server.state_bytes / server.quota_bytes


def _compaction_remedy(server: pb.ServerOverview, *, lacks_retention: bool) -> str:
    freed = human_bytes(server.old_bytes)
    steps = [
        f"`paxos-rsm compaction {server.revision}` deletes the old versions of all keys, which frees {freed}"
    ]
    if lacks_retention:
        steps.append(SET_RETENTION)
    if server.history_limit == pb.HISTORY_LIMIT_SETTING:
        steps.append("If this recurs, shorten `--auto-compaction-retention` or raise `--quota-backend-bytes`")
    return ". ".join(steps)


def growing_history(servers: Sequence[pb.ServerOverview]) -> Iterator[pb.Problem]:
    """Yields an early warning if old versions take much of the quota and nothing limits them."""
    if not _lacks_retention(servers):
        return
    largest = max(servers, key=lambda server: server.old_bytes)
    if largest.quota_bytes and largest.old_bytes > OLD_SHARE * largest.quota_bytes:
        yield pb.Problem(
            text=f"history takes {100 * largest.old_bytes / largest.quota_bytes:.0f} % of the quota "
            f"({human_bytes(largest.old_bytes)}), and no setting limits it, so it may fill the store",
            remedy=SET_RETENTION,
        )


def _lacks_retention(servers: Iterable[pb.ServerOverview]) -> bool:
    return any(server.history_limit == pb.HISTORY_LIMIT_NONE for server in servers)


def too_little_memory(answering: Iterable[pb.ServerOverview]) -> Iterator[pb.Problem]:
    """Yields a problem for the member with the least memory, if the quota or the objects do not fit there."""
    known = [server for server in answering if server.memory_limit_bytes]
    for server in sorted(known, key=_fitting_bytes):
        problem = _memory_problem(server)
        if problem is not None:
            yield problem
            return  # the remedy for the smallest member suits all


def _memory_problem(server: pb.ServerOverview) -> pb.Problem | None:
    name = server.status.name
    fitting_bytes = _fitting_bytes(server)
    objects = f"two copies of the objects ({human_bytes(server.objects_bytes)} each)"
    if server.objects_bytes and fitting_bytes < MIB:
        text = f"{name} has too little memory for {objects}, which it needs as the leader"
        remedy = "Give the member more memory, or shrink the objects"
        return alert("PaxosQuotaExceedsMemory", text, member=name, remedy=remedy)

    needed_bytes = server.quota_bytes or server.state_bytes
    if needed_bytes <= fitting_bytes:
        return None
    subject = "quota" if server.quota_bytes else "store"
    text = (
        f"the {subject} of {human_bytes(needed_bytes)} is too large for {name}, "
        f"which has {human_bytes(server.memory_limit_bytes)} of memory and may be killed for lack of it"
    )
    if server.objects_bytes:
        text += f". The leader also holds {objects}"
    remedy = f"{REMEDIES['PaxosQuotaExceedsMemory']}: `--quota-backend-bytes {fitting_bytes // MIB}MiB` fits"
    return alert("PaxosQuotaExceedsMemory", text, member=name, remedy=remedy)


def _fitting_bytes(server: pb.ServerOverview) -> int:
    return fitting_quota_bytes(server.memory_limit_bytes, server.objects_bytes)


def large_objects(answering: Iterable[pb.ServerOverview]) -> Iterator[pb.Problem]:
    """Yields a problem for the first member on which the objects are close to their memory limit."""
    for server in answering:
        limit_bytes = server.object_memory_bytes
        if limit_bytes and server.objects_bytes > OBJECTS_SHARE_MAX * limit_bytes:
            name = server.status.name
            text = (
                f"the objects use about {human_bytes(server.objects_bytes)}, "
                f"close to the limit of {human_bytes(limit_bytes)} on {name}"
            )
            remedy = "Shrink the objects, or raise `--object-memory-bytes`"
            yield alert("PaxosObjectsFail", text, member=name, remedy=remedy)
            return


def full_idempotency_table(answering: Iterable[pb.ServerOverview]) -> Iterator[pb.Problem]:
    usage = max((server.idempotency_usage for server in answering), default=0)
    if usage > SHARE_MAX:
        text = f"idempotency keys fill {min(usage, 1):.0%} of their table. At 100%, calls with new keys fail"
        yield alert("PaxosIdempotencyTableFills", text)
