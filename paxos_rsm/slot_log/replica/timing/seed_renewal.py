"""Decides which notices of a service carry a new seed (protocol.md, "Clocks and random values")."""

from paxos_rsm.machines.base import Timeout
from paxos_rsm.machines.seeds import SeededStateMachine, seed_of, seed_timeouts
from paxos_rsm.slot_log.replica.surroundings import Clock

RENEWAL_S = 1.0
"""Seconds after which a member replaces the seed, so that a backup reveals no later random values."""


class SeedRenewal:
    """Once a second, declares the present seed outdated. Notices then carry new seeds until this member applies one.

    A single notice would not do, because it may be lost, or never be sent. The first seed that a process sees is
    outdated at once. It may come from a backup or a rescued directory, so another cluster may have used it.
    """

    def __init__(self, machine: SeededStateMachine, clock: Clock) -> None:
        self._machine = machine
        self._clock = clock
        self._outdated_seed = b""
        self._next_renewal_at = clock.now()

    def timeouts(self, *, has_new_terms: bool) -> list[Timeout]:
        """Returns the end of the next notice. New terms always get a seed, since they may be the first to need one."""
        if has_new_terms or self._is_due():
            return seed_timeouts(self._clock.draw_seed())
        return []

    def _is_due(self) -> bool:
        seed = seed_of(self._machine)
        if seed is None:
            return False
        now = self._clock.now()
        if now >= self._next_renewal_at:
            self._outdated_seed = seed
            self._next_renewal_at = now + RENEWAL_S
        return seed == self._outdated_seed
