"""The faults and the branches of the protocol that a campaign must reach.

The simulator proves nothing about a situation that never occurs. So a campaign fails if a fault or a branch was never
reached, even if all seeds pass.
"""

from collections.abc import Mapping
from importlib.util import find_spec

from paxos_rsm.testing.engine.faults import MEMBER_FAULTS

OF_OBJECTS = [
    f"paxos_rsm.objects.hosting.{name}"
    for name in ("gate", "deferred_work", "policy")
    if find_spec("msgspec")
]
MODULES = (
    "paxos_rsm.paxos.acceptor",
    "paxos_rsm.paxos.chunk_requests",
    "paxos_rsm.paxos.core",
    "paxos_rsm.paxos.election",
    "paxos_rsm.paxos.decisions",
    "paxos_rsm.paxos.peer_rtts",
    "paxos_rsm.paxos.read_leases",
    "paxos_rsm.paxos.log",
    "paxos_rsm.paxos.membership",
    "paxos_rsm.paxos.fetch_window",
    "paxos_rsm.paxos.node",
    "paxos_rsm.paxos.leading",
    "paxos_rsm.paxos.preparing",
    "paxos_rsm.paxos.proposer",
    "paxos_rsm.paxos.quorum",
    "paxos_rsm.paxos.quorum_reads",
    "paxos_rsm.paxos.reads",
    "paxos_rsm.paxos.reconfiguration",
    "paxos_rsm.paxos.succession",
    "paxos_rsm.slot_log.replica.checks.comparison",
    "paxos_rsm.slot_log.replica.checks.state_check",
    "paxos_rsm.slot_log.replica.driver.apply_steps",
    "paxos_rsm.slot_log.replica.driver.loop",
    "paxos_rsm.slot_log.replica.driver.snapshot_keeper",
    "paxos_rsm.slot_log.replica.driver.ticker",
    "paxos_rsm.slot_log.replica.durability",
    "paxos_rsm.slot_log.replica.frames.expiry",
    "paxos_rsm.slot_log.replica.frames.local_sessions",
    "paxos_rsm.slot_log.replica.frames.router",
    *OF_OBJECTS,
    "paxos_rsm.slot_log.replica.policy",
    "paxos_rsm.slot_log.replica.members.member_requests",
    "paxos_rsm.slot_log.replica.members.roster",
    "paxos_rsm.slot_log.replica.pending_reads",
    "paxos_rsm.slot_log.replica.raw_policy",
    "paxos_rsm.slot_log.replica.replica",
    "paxos_rsm.slot_log.replica.snapshots.snapshot_policy",
    "paxos_rsm.slot_log.replica.snapshots.transfer",
    "paxos_rsm.slot_log.replica.timing.timers",
    "paxos_rsm.calls.sessions.own_sessions",
    "paxos_rsm.slot_log.wal.base",
)
"""Modules whose branches must all be reached, except for those in `not_simulated.toml`."""

REQUIRED = (
    *MEMBER_FAULTS,
    "a peer asks for a snapshot that is gone",
    "added again",
    "cannot start now",
    "change refused",
    *(f"changed: {change}Member" for change in ("Add", "Remove", "Replace", "Promote", "Update")),
    *(f"clone refused: {reason}" for reason in ("IN_USE", "ROLLED_BACK")),
    "costs checked",
    "cut",
    "damage found",
    "deployment rolled back",
    "distance",
    "duplicate",
    "effect in parts",
    "effects recovered late",
    "encoded",
    "founded on a backup",
    "impatience",
    "installed a snapshot",
    "late",
    "lease ended",
    "loss",
    "lost files noticed",
    "move",
    "new code of the state machine",
    "no space for a snapshot",
    "old copy put back",
    "old copy of a running server put back",
    "permission denied",
    *(f"power loss: {mode}" for mode in ("drop", "keep", "tear", "scatter", "mixed")),
    "power failure after lost files",
    "read refused",
    "rebuilt",
    "refused",
    "removed and stopped",
    "renewed a lease without the log",
    "reorder",
    "resuming the fetch of a snapshot",
    "round cut short",
    "session expired",
    "siege",
    "slow disks at a majority",
    "stale",
    "stale effect",
    *(f"states found {verdict}" for verdict in ("equal", "majority", "minority")),
    "state missing",
    "stopped by its disk",
    "took a snapshot",
    "too many unary calls",
    "unsynced writes lost",
    "worker killed",
)
"""All faults, and consequences that some of them must have."""


def unreached(fired: Mapping[str, int], branches: Mapping[str, int]) -> list[str]:
    """Returns everything that must be reached but was not: faults first, then branches."""
    faults = [f"fault: {name}" for name in REQUIRED if not fired.get(name)]
    return faults + [f"branch: {name}" for name, hits in branches.items() if not hits]
