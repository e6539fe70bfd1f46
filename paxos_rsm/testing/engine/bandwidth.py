"""A lasting limit on the throughput of a simulated link or disk. It is not a fault, so healing does not remove it."""

from paxos_rsm.util.structs import mutable

LOSS_AFTER_S = 3.0
"""Seconds of uninterrupted load after which the queue of a lossy link overflows."""
IDLE_S = 0.01
"""Seconds without data that interrupt the load."""


@mutable
class Bandwidth:
    bytes_per_s: float
    carried_bytes: int = 0
    free_at: float = 0.0
    """True time at which all bytes so far have passed."""
    repair_s: float = 0.0
    """Seconds for which a connection delivers nothing while TCP repairs a loss. 0: the link loses no packet."""
    _loaded_since: float = 0.0

    def carry(self, size: int, now: float) -> float:
        """Queues ``size`` bytes behind the earlier ones. Returns the seconds until they have passed."""
        if now > self.free_at + IDLE_S:
            self._loaded_since = now
        self.carried_bytes += size
        self.free_at = max(self.free_at, now) + size / self.bytes_per_s
        return self.free_at - now

    def take_stall_s(self, now: float) -> float:
        """Returns the extra delay of the packet that has just passed: ``repair_s`` if it is lost, and otherwise 0."""
        if now - self._loaded_since < LOSS_AFTER_S:
            return 0.0
        self._loaded_since = now + self.repair_s
        return self.repair_s
