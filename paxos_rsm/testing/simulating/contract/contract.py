"""Runs the phases of the contract's check, and shrinks a case that fails. The package's docstring lists the phases."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.testing.breach import Breach, ContractPhase
from paxos_rsm.testing.engine.faults import rng_for
from paxos_rsm.testing.simulating.contract.bad_input import check_bad_input
from paxos_rsm.testing.simulating.contract.case import Case, LoggedCommand
from paxos_rsm.testing.simulating.contract.effect_check import check_effects
from paxos_rsm.testing.simulating.contract.first_machine import FirstMachineCheck
from paxos_rsm.testing.simulating.contract.guarded import Guarded, with_notice
from paxos_rsm.testing.simulating.contract.machine_factory import CheckedFactory
from paxos_rsm.testing.simulating.contract.optional_checks import CHECKED_INTERFACES, OptionalInterfacesCheck
from paxos_rsm.testing.simulating.contract.restored_machine import RestoredMachineCheck
from paxos_rsm.testing.simulating.contract.second_machine import SecondMachineCheck
from paxos_rsm.testing.simulating.contract.shrinking import fewest
from paxos_rsm.testing.simulating.contract.trial import Baseline, Trial

PROBE_POINTS_MAX = 16
"""Maximum number of commands in a case at which queries are asked and snapshots taken."""


class Contract:
    """Checks the machines that ``make`` creates against any number of cases.

    Each case gets new machines, and its random choices depend only on the seed. So a case that fails can be repeated
    and shrunk. Between cases, the contract keeps only the counts and the hashes for :meth:`check_digests`.
    """

    def __init__(self, make: Callable[[], StateMachine], counts: Counter[str] | None = None) -> None:
        """Checks a machine that has applied no command yet. Raises Breach."""
        self._make = make
        self.counts: Counter[str] = Counter() if counts is None else counts
        """How much was checked, for the report."""
        self._digests: set[bytes] = set()
        self._snapshot_hashes: set[bytes] = set()
        first = Guarded(with_notice(make()))
        self._factory = CheckedFactory(make, first)
        if first.interfaces.simple_versioned is not None:
            self._check_notice_is_stored(first)
        self._check_empty_snapshot(first)

    @property
    def has_effects(self) -> bool:
        """Whether the machines are replicated objects."""
        return self._factory.has_effects

    def shared(self) -> list[str]:
        """Returns the names of the class attributes, default arguments and globals that have changed."""
        return self._factory.changed_shared_state()

    # ---- a new machine ---------------------------------------------------------------------------------------

    def _check_notice_is_stored(self, original: Guarded) -> None:
        """Checks that a snapshot keeps the version and the time. A digest of the dump cannot show their loss."""
        restored = self._make()
        Guarded(restored).restore(original.unread_snapshot(None), None)
        for name in ("cluster_version", "time_ms"):
            if getattr(restored, name) != getattr(original.machine, name):
                advice = "store cluster_version and time_ms in dump, and set both in load"
                raise Breach("a restored machine is another", f"dump and load lose {name}", advice=advice)

    def _check_empty_snapshot(self, machine: Guarded) -> None:
        machine.restore(machine.unread_snapshot(None), None)
        if machine.digest() != self._factory.empty_digest:
            detail = "after restoring the snapshot of a new machine, the digest differs"
            raise Breach("a restored machine is another", detail)

    # ---- cases -----------------------------------------------------------------------------------------------

    def check(self, case: Case, seed: int = 0) -> Baseline:
        """Runs all phases over a case. Returns its results and digests, or raises the first Breach."""
        trial = self._new_trial(case, seed)
        interfaces = interfaces_of(self._make())
        with _during(ContractPhase.FIRST_MACHINE):
            baseline = FirstMachineCheck(trial, self._snapshot_hashes).run()
        if self.has_effects:
            with _during(ContractPhase.EFFECTS):
                check_effects(trial, baseline)
        else:
            with _during(ContractPhase.SECOND_MACHINE):
                SecondMachineCheck(trial, baseline).run()
            with _during(ContractPhase.RESTORED_MACHINE):
                restoring = RestoredMachineCheck(trial, baseline)
                restoring.run()
            with _during(ContractPhase.BAD_INPUT):
                check_bad_input(trial, restoring.active, restoring.spare)
            if case.commands and CHECKED_INTERFACES.intersection(interfaces.names):
                with _during(ContractPhase.OPTIONAL_INTERFACES):
                    OptionalInterfacesCheck(trial).run()
        self._digests.update(baseline.digests)
        return baseline

    def _new_trial(self, case: Case, seed: int) -> Trial:
        rnd = rng_for(seed, "contract")
        points: Sequence[int] = range(len(case.commands))
        if len(points) > PROBE_POINTS_MAX:
            points = rnd.sample(points, PROBE_POINTS_MAX)
        return Trial(self._factory, case.commands, case.queries, set(points), rnd, self.counts)

    def check_digests(self) -> None:
        """Raises Breach if the digest has never changed in any case so far, although the snapshots have."""
        empty = self._factory.empty_digest
        if self._digests <= {empty} and len(self._snapshot_hashes) > 1:
            detail = f"the digest was {empty.hex()} after every command, although the snapshots differed"
            raise Breach("digest tells nothing", detail)

    # ---- shrinking -------------------------------------------------------------------------------------------

    def fewest(self, case: Case, seed: int, breach: Breach) -> tuple[Case, Breach]:
        """Removes commands from a case while it still breaks the same rule. Returns the new case and its breach."""
        if breach.bad_inputs:
            shrunk = self._fewest_with_bad_inputs(case, seed, breach)
            if shrunk is not None:
                return shrunk, breach
        latest_breach = breach

        def fails_alike(commands: Sequence[LoggedCommand]) -> bool:
            nonlocal latest_breach
            again = self._breach_of(Case(commands, case.queries), seed)
            if again is None or again.check != breach.check or again.during is not breach.during:
                return False
            latest_breach = again
            return True

        commands = list(case.commands)
        if breach.at is not None:
            up_to_breach = [each for each in commands if each.at <= breach.at]
            if len(up_to_breach) < len(commands) and fails_alike(up_to_breach):
                commands = up_to_breach
        commands = fewest(commands, fails_alike)
        return Case(commands, case.queries), latest_breach

    def _fewest_with_bad_inputs(self, case: Case, seed: int, breach: Breach) -> Case | None:
        """Appends the bad inputs as ordinary commands and shrinks that case, so that the result includes them.

        Returns None unless they then break the same rule in another phase.
        """
        bad_commands = [LoggedCommand(at, data) for at, data in breach.bad_inputs]
        extended = Case([*case.commands, *bad_commands], case.queries)
        again = self._breach_of(extended, seed)
        if again is None or again.check != breach.check or again.during is breach.during:
            return None
        shrunk, _ = self.fewest(extended, seed, again)
        return shrunk

    def with_paths(self, case: Case, seed: int, breach: Breach) -> Breach:
        """Repeats a failed case while recording its dumps, so that the breach says where two states differ.

        Returns ``breach`` itself if the case then fails in another way, as it may with the additional snapshots.
        """
        with self._factory.dumps.recording():
            again = self._breach_of(case, seed)
        if again is None or again.check != breach.check or again.during is not breach.during:
            return breach
        return again

    def _breach_of(self, case: Case, seed: int) -> Breach | None:
        try:
            self.check(case, seed)
        except Breach as breach:
            return breach
        return None


@contextmanager
def _during(phase: ContractPhase) -> Iterator[None]:
    """Records in a breach which phase has found it."""
    try:
        yield
    except Breach as breach:
        breach.during = phase
        raise
