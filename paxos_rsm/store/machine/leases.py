"""Leases: which keys they hold, and how often each was renewed.

A lease is a timer of the machine (``TimedStateMachine``), which is *armed* when the lease is granted or renewed. Each
arming has a unique number. So the store ignores a timeout that was proposed before a renewal, or for an earlier lease
with the same id.
"""

from collections.abc import Iterable, Sequence
from dataclasses import field

from paxos_rsm.machines.base import Timer
from paxos_rsm.store.machine.types import LEASE_EXISTS, LEASE_TTL_TOO_LARGE, KvError
from paxos_rsm.util.structs import mutable

LEASE_TTL_MIN_S = 2
"""Minimum time to live, in seconds, as in etcd by default. A lease shorter than an election is useless."""
LEASE_TTL_MAX_S = 9_000_000_000
"""Maximum time to live, in seconds, as in etcd."""


@mutable
class GrantedLease:
    id: int
    ttl_s: int
    armed: int
    """The number of its latest arming."""
    attached: dict[bytes, None] = field(default_factory=dict)

    @property
    def keys(self) -> list[bytes]:
        """The keys that the lease holds, in order."""
        return sorted(self.attached)

    @property
    def timer(self) -> Timer:
        return Timer(self.id, self.armed, self.ttl_s * 1000)


class Leases:
    __slots__ = ("_armed", "_leases", "_rows", "armings")

    def __init__(self) -> None:
        self._leases: dict[int, GrantedLease] = {}
        # By id: (id, ttl_s, armed). These tuples never change, so a view can keep them.
        self._rows: dict[int, tuple[int, int, int]] = {}
        self._armed: dict[int, None] = {}
        """Leases armed since the last :meth:`take_armed`, in order."""
        self.armings = 0
        """The number of the latest arming of any lease."""

    def __len__(self) -> int:
        return len(self._leases)

    def __contains__(self, lease: int) -> bool:
        return lease in self._leases

    def get(self, lease: int) -> GrantedLease | None:
        return self._leases.get(lease)

    def all(self) -> list[GrantedLease]:
        return list(self._leases.values())

    def ids(self) -> list[int]:
        return sorted(self._leases)

    def grant_error(self, lease: int, ttl_s: int) -> KvError | None:
        if ttl_s > LEASE_TTL_MAX_S:
            return LEASE_TTL_TOO_LARGE
        return LEASE_EXISTS if lease in self._leases else None

    def grant(self, lease: int, ttl_s: int) -> GrantedLease | KvError:
        if (error := self.grant_error(lease, ttl_s)) is not None:
            return error
        granted = self._leases[lease] = GrantedLease(lease, max(ttl_s, LEASE_TTL_MIN_S), 0)
        self._arm(granted)
        return granted

    def renew(self, lease: int) -> GrantedLease | None:
        """Restarts the time of a lease. Returns it, or None if it does not exist."""
        found = self._leases.get(lease)
        if found is not None:
            self._arm(found)
        return found

    def drop(self, lease: int) -> None:
        """Removes a lease. Its keys must have been deleted."""
        del self._leases[lease], self._rows[lease]
        self._armed.pop(lease, None)

    def attach(self, lease: int, key: bytes) -> None:
        """Records that ``lease`` holds the newest version of ``key``."""
        self._leases[lease].attached[key] = None

    def detach(self, lease: int, key: bytes) -> None:
        """Records that ``lease`` no longer holds ``key``. The lease may have been removed already."""
        found = self._leases.get(lease)
        if found is not None:
            found.attached.pop(key, None)

    def take_armed(self) -> Sequence[Timer]:
        """Returns the armed timers, as ``TimedStateMachine.take_timers``."""
        if not self._armed:
            return ()
        armed, self._armed = self._armed, {}
        return [self._leases[lease].timer for lease in armed]

    def view(self) -> dict[int, tuple[int, int, int]]:
        """Returns a copy of (id, ttl_s, armed) by id, unordered. Takes 2 ms for 100,000 leases."""
        return self._rows.copy()

    @classmethod
    def from_view(cls, armings: int, rows: Iterable[tuple[int, int, int]]) -> "Leases":
        """Makes the table from a :meth:`view`, without keys. Raises ValueError if the rows are invalid."""
        table = cls()
        table.armings = armings
        previous_id: int | None = None
        for lease, ttl_s, armed in rows:
            if not lease or (previous_id is not None and lease <= previous_id):
                raise ValueError(f"lease {lease} is 0 or out of order")
            if not (LEASE_TTL_MIN_S <= ttl_s <= LEASE_TTL_MAX_S and 1 <= armed <= armings):
                raise ValueError(
                    f"lease {lease} has an invalid time to live, {ttl_s} s, or an invalid arming, {armed}"
                )
            previous_id = lease
            table._leases[lease] = GrantedLease(lease, ttl_s, armed)
            table._rows[lease] = (lease, ttl_s, armed)
            table._armed[lease] = None
        return table

    def _arm(self, lease: GrantedLease) -> None:
        self.armings += 1
        lease.armed = self.armings
        self._rows[lease.id] = (lease.id, lease.ttl_s, lease.armed)
        # The lease that was armed last comes last.
        self._armed.pop(lease.id, None)
        self._armed[lease.id] = None
