"""Remembers which client was the last to grant or renew each lease at this server, to name the holders of locks."""

import time
from collections.abc import Callable, Iterable

from paxos_rsm.calls.callers.identity import CallOrigin
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.v1 import admin_pb2 as pb

SPARE = 1_000
"""Number of ended leases to keep before they are removed, in addition to the number of leases."""


class LeaseClients:
    def __init__(self, store: KeyValueMachine, clock: Callable[[], float] = time.monotonic) -> None:
        self._store = store
        self._clock = clock
        self._clients: dict[int, tuple[CallOrigin, float]] = {}
        """The client of each lease, and when it last used the lease."""

    def __len__(self) -> int:
        return len(self._clients)

    def used(self, lease: int, client: CallOrigin) -> None:
        """Records the client of a lease. Occasionally forgets the leases that have ended."""
        self._clients[lease] = client, self._clock()
        if len(self._clients) > 2 * self._store.lease_count + SPARE:
            self._clients = {
                lease: each for lease, each in self._clients.items() if self._store.lease(lease) is not None
            }

    def find(self, leases: Iterable[int]) -> list[pb.LeaseClient]:
        now = self._clock()
        known = ((lease, self._clients[lease]) for lease in leases if lease in self._clients)
        return [
            pb.LeaseClient(lease=lease, client=pb.Client(**client._asdict()), age_ms=int(1000 * (now - at)))
            for lease, (client, at) in known
        ]
