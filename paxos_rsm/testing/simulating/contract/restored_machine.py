"""Checks that a snapshot holds the whole state, and that restoring it replaces the whole state."""

from paxos_rsm.machines.base import Position
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.contract.trial import Baseline, Trial
from paxos_rsm.testing.value_text import short, short_pair


class RestoredMachineCheck:
    """Two machines take turns, and together they must repeat the baseline.

    Only the active machine applies commands, so the spare one falls behind. At each probe point, the spare machine
    restores a snapshot of the active one over its older state, and the two swap roles.
    """

    def __init__(self, trial: Trial, baseline: Baseline) -> None:
        self._trial = trial
        self._baseline = baseline
        self.active = trial.factory.create()
        self.spare = trial.factory.create()
        self._restored_at: Position | None = None
        """The position of the snapshot that the active machine has restored. None before the first swap."""

    def run(self) -> None:
        for index, command in enumerate(self._trial.commands):
            result = self.active.apply(command)
            digest = self.active.digest(command.at)
            expected_result = self._baseline.results[index]
            expected_digest = self._baseline.digests[index]
            if result != expected_result:
                raise self._mismatch(command, "answered", short_pair(expected_result, result, command.data))
            if digest != expected_digest:
                texts = short_pair(expected_digest, digest, b"")
                remark = self._trial.factory.dumps.remark(expected_digest, digest)
                raise self._mismatch(command, "followed by the digest", texts, remark)
            if index in self._trial.probe_points:
                self._swap_roles(command.at, digest)

    def _swap_roles(self, at: Position, digest: bytes) -> None:
        self.spare.restore(self.active.snapshot(at), at)
        actual = self.spare.digest(at)
        if actual != digest:
            detail = (
                f"a snapshot with digest {digest.hex()} restored correctly in a new machine, but to "
                f"{actual.hex()} in one that had an older state"
            )
            detail += self._trial.factory.dumps.remark(digest, actual)
            raise Breach("restore does not replace", detail, at)
        self.active, self.spare = self.spare, self.active
        self._restored_at = at

    def _mismatch(self, command: LoggedCommand, verb: str, texts: list[str], remark: str = "") -> Breach:
        """Returns the breach for a different result or digest. ``texts`` show the expected and the actual value."""
        if self._restored_at is None:
            detail = f"{short(command.data)}: a third machine differs from the first two{remark}"
            return self._trial.factory.blame(detail, command.at)
        expected, actual = texts
        detail = (
            f"{short(command.data)} was {verb} {expected}, but {actual} in a machine that had "
            f"restored a snapshot after slot {self._restored_at.slot}, index {self._restored_at.index}{remark}"
        )
        return Breach("a restored machine is another", detail, command.at)
