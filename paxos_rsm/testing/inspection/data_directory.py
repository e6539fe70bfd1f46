"""The state in the data directory of a stopped server."""

from collections.abc import Iterable, Iterator

from paxos_rsm.errors import DirectoryUnusable
from paxos_rsm.machines.base import Position
from paxos_rsm.machines.kinds import RAW_KINDS
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.server.bootstrap.code_file import recorded_raw_class
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.replica.driver.snapshot_keeper import newest_valid_snapshot
from paxos_rsm.testing.inspection.saved_state import SavedState, refuse_store, store_refusal


def read_directory(directory: DataDirectory) -> SavedState:
    """Returns the state that a server would load at its start. The log after it is not executed.

    Raises ConfigError for the store and objects, DirectoryUnusable if there is no such state, and StorageError.
    """
    kind = directory.identity.machine_kind
    machine = recorded_raw_class(directory)
    if kind and kind not in RAW_KINDS:
        raise store_refusal(directory.path)

    newest = newest_valid_snapshot(directory.snapshots, directory.recovered.compacted_through)
    if newest is not None:
        if not kind and not machine:  # releases up to 0.5.0 record only the class
            raise store_refusal(directory.path)
        collector = _SliceCollector()
        _, chunks = directory.snapshots.read(newest.slot, was_checked=True)
        SessionMachine(collector, decode_frame).restore(chunks)
        return SavedState(machine, newest.slot, collector.slices)

    initial = directory.initial()
    if initial is None:
        raise DirectoryUnusable(
            f"{directory.path} has no usable snapshot. `paxos-rsm replay --save` makes a backup from its log"
        )
    refuse_store(initial.backup.head, directory.path)
    return SavedState(initial.backup.head.machine, 0, list(initial.slices))


class _SliceCollector:
    """Stands in for the user's machine, whose slices follow the sessions in a server's snapshot. It only restores."""

    def __init__(self) -> None:
        self.slices: list[bytes] = []

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.slices = list(chunks)

    def apply(self, command: bytes, at: Position) -> bytes:
        raise NotImplementedError

    def query(self, request: bytes) -> bytes:
        raise NotImplementedError

    def snapshot(self) -> Iterator[bytes]:
        raise NotImplementedError

    def digest(self) -> bytes:
        raise NotImplementedError
