"""Runs the commands on a first machine, and checks its queries and snapshots."""

from collections.abc import Iterable
from hashlib import blake2b
from typing import NamedTuple

from paxos_rsm.machines.base import Position
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.simulating.contract.trial import Baseline, Trial
from paxos_rsm.testing.value_text import short, short_pair

QUERIES_PER_POINT = 2
"""Maximum number of queries that are checked at one probe point."""


class _UnreadSnapshot(NamedTuple):
    at: Position
    digest: bytes
    """The machine's digest when the snapshot was taken."""
    slices: Iterable[bytes]


class FirstMachineCheck:
    """Records the baseline, and checks the rules that need no second run of the commands.

    A server reads a snapshot's slices while it applies further commands. So each probe point leaves one snapshot unread
    until the next point.
    """

    def __init__(self, trial: Trial, snapshot_hashes: set[bytes]) -> None:
        """The check adds the hash of each snapshot to ``snapshot_hashes``."""
        self._trial = trial
        self._factory = trial.factory
        self._snapshot_hashes = snapshot_hashes
        self._machine = trial.factory.create()

    def run(self) -> Baseline:
        baseline = Baseline(self._machine, results=[], digests=[])
        unread: _UnreadSnapshot | None = None
        for index, command in enumerate(self._trial.commands):
            baseline.results.append(self._machine.apply(command))
            digest = self._machine.digest(command.at)
            baseline.digests.append(digest)
            self._trial.counts["commands checked alone"] += 1
            if index in self._trial.probe_points:
                if unread is not None:
                    self._check_late_read(unread)
                self._check_queries(command.at, digest)
                self._check_snapshot(command.at, digest)
                unread = _UnreadSnapshot(command.at, digest, self._machine.unread_snapshot(command.at))
        if unread is not None:
            self._check_late_read(unread)
        return baseline

    def _check_queries(self, at: Position, digest: bytes) -> None:
        """Checks that a few queries repeat their answers, and leave the state unchanged."""
        requests = self._trial.queries
        if len(requests) > QUERIES_PER_POINT:
            requests = self._trial.random.sample(requests, QUERIES_PER_POINT)
        for request in requests:
            answer = self._machine.query(request, at)
            again = self._machine.query(request, at)
            self._trial.counts["queries"] += 1
            if answer != again and not self._factory.has_effects:
                first, second = short_pair(answer, again, request)
                detail = f"the query {short(request)} was first answered {first}, then {second}"
                raise Breach("not deterministic", detail, at)
            self._machine.expect_unchanged_by(request, digest, at)

    def _check_snapshot(self, at: Position, digest: bytes) -> None:
        """Checks that a snapshot leaves the state unchanged, and restores it in a new machine."""
        self._trial.counts["snapshots restored"] += 1
        slices = self._machine.snapshot(at)
        if self._factory.has_effects:
            self._check_state_was_packed(at)
        self._snapshot_hashes.add(blake2b(b"".join(slices)).digest())
        if self._machine.digest(at) != digest:
            raise Breach("snapshot changed the state", "the digest changed while a snapshot was taken", at)

        restored = self._factory.create()
        if self._machine.digest(at) != digest:
            raise self._factory.blame("creating a machine changed another one", at, "machines share state")
        restored.restore(slices, at)
        actual = restored.digest(at)
        if actual != digest:
            detail = f"the digest is {digest.hex()}, but {actual.hex()} in a new machine that restored the snapshot"
            detail += self._factory.dumps.remark(digest, actual)
            raise Breach("a restored machine is another", detail, at)

    def _check_state_was_packed(self, at: Position) -> None:
        """An object that cannot pack its state falls back to another format, which would hide the error."""
        error = getattr(self._machine.machine, "packing_error", "")
        if error:
            raise Breach("a restored machine is another", error, at)

    def _check_late_read(self, snapshot: _UnreadSnapshot) -> None:
        """Checks that a snapshot still restores the state that it was taken of, although commands have run since."""
        restored = self._factory.create()
        restored.restore(snapshot.slices, snapshot.at)
        actual = restored.digest(snapshot.at)
        if actual != snapshot.digest:
            detail = (
                f"a snapshot was taken at digest {snapshot.digest.hex()} and read after further commands: it restored "
                f"to {actual.hex()}; one that was read at once was right"
            )
            detail += self._factory.dumps.remark(snapshot.digest, actual)
            raise Breach("snapshot is no view", detail, snapshot.at)
