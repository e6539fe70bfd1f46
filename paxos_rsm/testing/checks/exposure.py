"""Checks a running server whose files were deleted (deletions.py), until it has rewritten them."""

from collections.abc import Sequence
from random import Random

from paxos_rsm.errors import StorageError
from paxos_rsm.paxos.ready import Write, WriteAccepted, WritePromise
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.datadir.identity import read_identity
from paxos_rsm.slot_log.datadir.initial import INITIAL_NAME
from paxos_rsm.slot_log.datadir.snapshot_files import SNAPSHOTS_NAME, SnapshotStore
from paxos_rsm.slot_log.replica.driver.snapshot_keeper import newest_valid_snapshot
from paxos_rsm.slot_log.wal.recovery import LOG_NAME, read_log
from paxos_rsm.testing.checks.oracle import DiskModel
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles


class Exposure:
    """Checks a server from just before a deletion of its files until it has rewritten them."""

    def __init__(self, files: MemoryFiles, directory: DataDirectory, model: DiskModel) -> None:
        self._files = files
        self._directory = directory
        self._model = model
        self.stops_votes = False
        """Whether the open segment is deleted, which the server must notice before its next vote."""
        self.needs_state = True
        """Whether the server has a state to save, and space for it."""
        self._first_vote = 0
        """The first batch with a vote or a promise since the deletion; 0: none."""
        self._next_record = self._after_power_failure()[1]

    def written(self, batch: int, writes: Sequence[Write]) -> None:
        """Called when the server submits a batch to its log. Notes the first one with a vote or a promise."""
        if not self._first_vote and any(type(write) in (WriteAccepted, WritePromise) for write in writes):
            self._first_vote = batch

    def released(self, batch: int) -> None:
        """Called when the messages of ``batch`` are sent. Checks that no vote leaves before the log is repaired."""
        if self.stops_votes and 0 < self._first_vote <= batch:
            self.stops_votes = False
            self.expect_repaired("votes")

    def expect_repaired(self, doing: str) -> None:
        """Checks that a power failure now would lose nothing that the server has ever synced."""
        missing, next_record = self._after_power_failure()
        if not missing and next_record < self._next_record:
            missing = f"its records end at {next_record}, and before they ended at {self._next_record}"
        if missing:
            name = self._directory.identity.name
            raise Broken("4", f"{name} {doing} after its files were deleted, but on its disk {missing}")

    def _after_power_failure(self) -> tuple[str, int]:
        """Returns what a power failure would leave missing on the disk (or ""), and the next record's number."""
        disk, path, identity = self._files.clone(), self._directory.path, self._directory.identity
        disk.crash(Random(0), CrashMode.DROP)
        try:
            found = read_log(disk, f"{path}/{LOG_NAME}", identity.incarnation, repair=True)
            if found is None or read_identity(disk, path) != identity:
                return "the log or the identity is missing", 0
        except StorageError as error:
            return str(error), 0
        recovered, tail = found
        if not self._model.may_match(recovered):
            return "the log lacks promises or votes", tail.next_number
        store = SnapshotStore.open(disk, f"{path}/{SNAPSHOTS_NAME}")
        snapshot = newest_valid_snapshot(store, recovered.compacted_through)
        has_initial_state = not identity.restored_from or INITIAL_NAME in disk.names(path)
        has_state = snapshot is not None or (has_initial_state and not recovered.compacted_through)
        return "" if has_state or not self.needs_state else "the state is missing", tail.next_number
