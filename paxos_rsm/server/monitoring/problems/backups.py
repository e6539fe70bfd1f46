"""Checks that the cluster has recent backups that load. Each server measures ages with its own clock."""

from collections.abc import Iterator, Sequence

from paxos_rsm.server.monitoring.problems.alerts import alert
from paxos_rsm.server.monitoring.problems.units import DAY_MS, HOUR_MS
from paxos_rsm.v1 import admin_pb2 as pb

BACKUP_DAYS = 2
"""Days that may pass without a backup."""
BACKUP_LATE_MS = HOUR_MS
"""Milliseconds by which a regular backup may be late."""

REPAIR_LOAD = (
    "The log of the backup job has the cause. Check that its `--machine` names the members' class, and that it has "
    "their code. If both are right, restart no member: correct the data with a command, or fix `load`. The next backup "
    "that loads ends this problem (docs/operate/backup.md#test-that-backups-load)"
)


def overdue_backup(answering: Sequence[pb.ServerOverview], now_ms: int) -> Iterator[pb.Problem]:
    """Yields a problem if the newest backup is old, or a regular one is late."""
    age_ms = _newest_backup_age_ms(answering, now_ms)
    scheduled = [server for server in answering if server.backup_due_at_ms]
    delay_ms = min((server.at_ms - server.backup_due_at_ms for server in scheduled), default=0)
    if age_ms > BACKUP_DAYS * DAY_MS:
        yield alert("PaxosBackupOld", f"no backup was taken for {age_ms // DAY_MS} days")
    elif BACKUP_LATE_MS < delay_ms < BACKUP_DAYS * DAY_MS:  # after that, the job counts as retired
        yield alert("PaxosBackupOld", f"the regular backup is {delay_ms // HOUR_MS} h late")


def unloadable_backup(answering: Sequence[pb.ServerOverview]) -> Iterator[pb.Problem]:
    if any(server.backup_is_unloadable for server in answering):
        text = "the backup job cannot import its class, or `load` fails on the last tested backup"
        yield alert("PaxosSnapshotsFail", text, remedy=REPAIR_LOAD)


def _newest_backup_age_ms(answering: Sequence[pb.ServerOverview], now_ms: int) -> int:
    informed = [server for server in answering if server.backup_at_ms]
    if informed:
        return min((server.at_ms or now_ms) - server.backup_at_ms for server in informed)
    # A server may have forgotten a backup when it restarted, so count from the latest start.
    return min(((server.at_ms or now_ms) - server.started_at_ms for server in answering), default=0)
