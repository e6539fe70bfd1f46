"""Settings of the protocol, in ticks, slots and bytes. The driver decides how long a tick is."""

from dataclasses import fields

from paxos_rsm.errors import ConfigError
from paxos_rsm.util.structs import record

_MAY_BE_ZERO = frozenset(["read_lease_us", "read_lease_drift_percent", "quorum_reads", "frame_bytes_max"])


@record
class Settings:
    """Timeouts, limits and options of a node."""

    heartbeat_ticks: int = 2
    """Ticks between heartbeats while there is no leader."""
    election_ticks: int = 24
    """Ticks of silence after which a member counts as absent: the election timeout. See peer_rtts.py."""
    slow_silence_ticks: int = 100
    """Ticks for which a member may be silent if its bulk data has lately been slow."""
    retransmit_ticks: int = 8
    """Ticks without an answer before a message is sent again."""
    window_slots: int = 8
    """Maximum number of slots that a leader has in flight."""
    pipeline_bytes: int = 64 << 10
    """Queued bytes needed to open another slot while earlier ones are in flight. Less is queued for up to a tick."""
    entry_bytes_max: int = 1_600_000
    """Maximum bytes of an entry, except one with a single large frame (``frame_bytes_max``)."""
    chunk_bytes_max: int = 1 << 20
    """Bytes of entries at which a Promise or CatchUpReply ends. It has at least one entry, whatever its size."""
    waiting_bytes_max: int = 64 << 20
    """Maximum bytes of frames queued at the leader. It drops further frames, and their owners send them again."""
    polls_max: int = 4
    """Maximum number of polls in progress."""
    read_lease_us: int = 0
    """Microseconds for which one confirmed poll lets the leader serve reads. 0 confirms every read."""
    read_lease_drift_percent: int = 0
    """Maximum percentage by which one member's clock may run faster than another's. Leases are unsafe beyond it."""
    quorum_reads: int = 0
    """1: followers ask a quorum of acceptors for the index of their reads, not the leader (quorum_reads.py)."""

    bytes_per_tick: int = 1 << 18
    """Bytes that a disk or a link is expected to handle in a tick. Timeouts grow for larger entries."""
    frame_bytes_max: int = 0
    """Maximum bytes of a frame. An entry with one frame may exceed ``entry_bytes_max`` up to this; 0: never."""

    def ticks_for(self, size_bytes: int) -> int:
        """Extra ticks to allow for an entry of this size."""
        return size_bytes // self.bytes_per_tick

    @property
    def answer_ticks(self) -> int:
        """Ticks before requested entries are requested again. Allows for an entry of the maximum size."""
        return self.retransmit_ticks + self.ticks_for(self.frame_bytes_max)

    @property
    def led_heartbeat_ticks(self) -> int:
        """Ticks between heartbeats while there is a leader: twice as many, if five fit into an election timeout."""
        return max(self.heartbeat_ticks, min(2 * self.heartbeat_ticks, self.election_ticks // 5))

    @property
    def read_hold_us(self) -> int:
        """Microseconds for which members that confirm a poll promise no other node's ballot (read_leases.py)."""
        return -(-self.read_lease_us * (100 + self.read_lease_drift_percent) // 100)

    def validate(self) -> None:
        """Raises ConfigError if a setting is invalid."""
        for name in (each.name for each in fields(self)):
            least = 0 if name in _MAY_BE_ZERO else 1
            if getattr(self, name) < least:
                raise ConfigError(f"{name} is {getattr(self, name)}; it must be at least {least}")
        if self.election_ticks < 3 * self.heartbeat_ticks:
            raise ConfigError(
                f"an election timeout of {self.election_ticks} ticks is less than three heartbeats of "
                f"{self.heartbeat_ticks}: one lost heartbeat would cost the leader its place"
            )
