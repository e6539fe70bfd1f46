"""Status reports of healthy and troubled members."""

from paxos_rsm.v1 import admin_pb2 as pb

NOW = 1_800_000_000_000
DAY = 86_400_000


def server(number, leader="n1", decided=50_000, **more):
    """Returns the report of a healthy member n<number> of three, with ``more`` overriding its fields."""
    name = f"n{number}"
    applied = more.pop("applied", decided)
    status = pb.StatusResponse(
        member_id=number, name=name, leader=leader, decided_slot=decided, applied_slot=applied, log_bytes=1000
    )
    healthy = {
        "at_ms": NOW,
        "started_at_ms": NOW - 9 * DAY,
        "backup_at_ms": NOW - DAY if number == 1 else 0,
        "certificate_ends_at_ms": NOW + 300 * DAY,
        "state_bytes": 10,
        "quota_bytes": 100,
        "disk_bytes": 10**12,
        "disk_free_bytes": 10**11,
        "descriptors": 100,
        "descriptors_max": 1_000,
        "voters": 3,
        "spare_voters": 1,
        "sync_p99_us": 2_000,
    }
    return pb.ServerOverview(status=status, **(healthy | more))


def refusing(cause, member_id=3, **more):
    """Returns the report of n1, which has refused a server."""
    refused = pb.RefusedServer(member_id=member_id, cause=cause, boot_count=2, age_ms=more.pop("age_ms", 0))
    return server(1, refused=[refused], **more)
