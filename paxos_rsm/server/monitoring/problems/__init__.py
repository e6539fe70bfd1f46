"""Says what is wrong with a cluster, and what to do, from the reports of its servers.

The problems are those of the alerts for Prometheus (``deploy/prometheus/alerts.yml``), with the same names, limits and
remedies. An alert waits some minutes before it fires; a problem is shown at once. Only Prometheus can find
PaxosClusterDown, PaxosMemberRestarts and PaxosTargetsMissing.

Read ``diagnosis`` first: it runs the checks and orders their problems. ``alerts`` lists the alerts. Each check is in
the module of its subject, with its limits and remedies:

- ``quorum``: no leader, or no voter to spare
- ``missing_members``: why a member does not answer
- ``progress``: elections, waiting writes, slow disks and lag
- ``state_machine``: replicas that differ, and commands that raise
- ``pending_calls``: scheduled commands and tasks that fail or are late
- ``capacity``: the quota and memory
- ``clocks`` and ``backups``
- ``one_server``: a server's files, disk and certificates
- ``comparison``: members with different releases, code or settings
"""

from paxos_rsm.server.monitoring.problems.alerts import CRITICAL, REMEDIES
from paxos_rsm.server.monitoring.problems.clocks import CLOCKS_S
from paxos_rsm.server.monitoring.problems.diagnosis import problems_of, with_own_hints
from paxos_rsm.server.monitoring.problems.one_server import DISK_FREE_BYTES
from paxos_rsm.server.monitoring.problems.remedies import RENEW
from paxos_rsm.server.monitoring.problems.reports import OUT_OF_DATE, too_old_servers

__all__ = [
    "CLOCKS_S",
    "CRITICAL",
    "DISK_FREE_BYTES",
    "OUT_OF_DATE",
    "REMEDIES",
    "RENEW",
    "problems_of",
    "too_old_servers",
    "with_own_hints",
]
