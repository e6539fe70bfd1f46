"""A lasting limit on the throughput of a simulated link or disk. It is not a fault, so healing does not remove it."""

from paxos_rsm.util.structs import mutable


@mutable
class Bandwidth:
    bytes_per_s: float
    carried_bytes: int = 0
    free_at: float = 0.0
    """True time at which all bytes so far have passed."""

    def carry(self, size: int, now: float) -> float:
        """Queues ``size`` bytes behind the earlier ones. Returns the seconds until they have passed."""
        self.carried_bytes += size
        self.free_at = max(self.free_at, now) + size / self.bytes_per_s
        return self.free_at - now
