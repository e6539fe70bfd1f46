"""The settings of a replica, which follow from those of its server."""

from paxos_rsm.machines.sessions import DIGEST_SLOTS
from paxos_rsm.slot_log.replica.snapshots.transfer import PART_BYTES
from paxos_rsm.util.structs import record


@record
class ReplicaSettings:
    tick_ms: int = 25
    resend_ticks: int = 40
    """Ticks without an answer after which a session sends a probe, and other requests to peers are repeated."""
    stall_ticks: int = 60
    """Ticks without an answer of its disk after which a leader steps down."""
    confirm_delay_s: float = 0.002
    """Seconds after which the leader asks all members to confirm a read, if the quickest ones have not answered.

    It may take twice as long, because one timer serves all polls that begin meanwhile.
    """
    frame_bytes_max: int = 1_600_000
    pending_bytes_max: int = 64 << 20
    session_timeout_ms: int = 60_000
    pause_timeout_ms: int = 60_000
    snapshot_log_bytes: int = 64 << 20
    """Size of applied entries after which a snapshot is due, unless the state is large (``snapshot_policy.py``)."""
    snapshot_rate_bytes_per_s: int = 128 << 20
    """Maximum rate at which snapshots are sent to peers."""
    compare_ticks: int = 40
    """Ticks between two comparisons with the states of the other servers."""
    digest_slots: int = DIGEST_SLOTS
    """Slots between two digests of the state. It must be the same on all servers."""
    snapshot_part_bytes: int = PART_BYTES
    """Size of the parts in which snapshots are requested and sent. It must be the same on all servers."""
    is_raw: bool = False
    """Whether the state machine is a raw one, whose commands may take long, and whose state may be in files."""
    digest_point_ticks: int = 0
    """Minimum ticks between two comparisons of the whole states (``state_check.py``). 0: there are none."""
    hash_ms_max: float = 250
    """Longest hash for which this server takes part in them. 0: it never does."""
    excuse: str = "--compare-states-ms is 0"
    """Why ``hash_ms_max`` is 0, if it is."""
    code: str = ""
    """Identifies the release and the user's code. Only servers with the same code compare their whole states."""
