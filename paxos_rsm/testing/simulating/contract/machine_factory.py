"""Creates the machines for the checks, and notices if they influence one another."""

from collections.abc import Callable

from paxos_rsm.machines.base import Position, StateMachine
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.simulating.contract.dump_record import DumpRecord
from paxos_rsm.testing.simulating.contract.guarded import Guarded, with_notice
from paxos_rsm.testing.simulating.contract.shared_state import changed_values, shared_values


class CheckedFactory:
    """Remembers the very first machine's digest and shared state, to compare later machines with them.

    Every machine that :meth:`create` returns has that digest. Replicated objects are exempt, because their initial
    values may be random.
    """

    def __init__(self, make: Callable[[], StateMachine], first: Guarded) -> None:
        self._make = make
        self.has_effects = first.interfaces.effects is not None
        """Whether the machines are replicated objects, whose log holds the effects of commands."""
        self._initial_shared_values = shared_values(first.machine)
        self.empty_digest = first.digest()
        self.dumps = DumpRecord()
        """All machines from :meth:`create` share it."""

    def create(self) -> Guarded:
        """Returns a new machine. Raises Breach if it does not start empty."""
        machine = Guarded(with_notice(self._make()), self.dumps)
        if self.has_effects or machine.digest() == self.empty_digest:
            return machine
        detail = "the digest of a new machine is not that of the first new machine"
        if machine.digest() == with_notice(self._make()).digest():
            detail += ": it may have inherited state, as from a file, but a new instance must start empty"
        raise self.blame(detail, None)

    def changed_shared_state(self) -> list[str]:
        """Returns the names of the class attributes, default arguments and globals that have changed."""
        return changed_values(self._initial_shared_values, shared_values(self._make()))

    def blame(self, detail: str, at: Position | None, otherwise: str = "not deterministic") -> Breach:
        """Returns the breach for machines that differ. It blames shared state, or else the rule ``otherwise``."""
        changed = self.changed_shared_state()
        if not changed:
            return Breach(otherwise, detail, at)
        return Breach("machines share state", f"{detail}; meanwhile, {' and '.join(changed)} changed", at)
