"""The interface between a replica and the services of its server.

A *sink* is the far end of a session: a client's stream, or the server itself for unary calls. Results never travel
between servers: the server that a session is attached to answers from its own state machine.
"""

from collections.abc import Sequence
from typing import Any, Protocol

from paxos_rsm.core.paxos.membership import Configuration
from paxos_rsm.core.paxos.types import Ballot, Slot
from paxos_rsm.errors import PaxosRsmError
from paxos_rsm.util.structs import frozen


class SessionSink(Protocol):
    """Receives the results of one session. Its methods must neither block nor raise."""

    def opened(self, session: int, next_seq: int) -> None:
        """The session was registered or found. This server has applied its commands below ``next_seq``."""

    def results(self, first_seq: int, results: Sequence[Any]) -> None:
        """Results from ``first_seq`` on, not encoded yet. Some may be repeated. Acknowledged ones are None."""

    def failed(self, error: PaxosRsmError) -> None:
        """The session has ended, or was opened elsewhere. Nothing else follows."""


@frozen
class ReplicaStatus:
    """The state of a server, from local information only."""

    role: str
    """``leader``, ``candidate``, ``follower``, or ``forming`` before the genesis entry is decided."""
    leader: int
    """Incarnation of the leader that this server is or follows; 0 if it knows none."""
    ballot: Ballot
    """Ballot of that leader. Without a known leader: the ballot that this server has promised."""
    promised: Ballot
    decided_slot: Slot
    applied_slot: Slot
    compacted_slot: Slot
    snapshot_slot: Slot
    """Slot of the newest snapshot on this server's disk; 0 if there is none."""
    leader_age_ms: int
    """Milliseconds since this server heard the leader, or as the leader a quorum; 2**32 - 1 if it has not."""
    log_bytes: int
    sessions: int
    configuration: Configuration | None
    """The latest decided configuration; None while the cluster is forming."""
    reachable: frozenset[int]
    """Incarnations heard within the last election time-out."""
    divergent: frozenset[int] = frozenset()
    """Incarnations whose state differs from a majority's; without a majority, all that differ (comparison.py)."""
    disk_full: bool = False
    file_lost_at: float = 0.0
    """When a file of the data directory was last found deleted or changed, in seconds since 1970; 0: never."""
    lost_file: str = ""
    repair_error: str = ""
    """Why lost files cannot be written anew. Meanwhile the server neither votes nor leads."""
    """Whether the log of this server waits for disk space. Meanwhile the server neither votes nor leads."""
