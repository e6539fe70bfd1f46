"""Checks each file of a data directory on its own, and whether a server would start on it. Changes nothing."""

import contextlib
import os
from enum import Enum
from itertools import zip_longest

from paxos_rsm.errors import (
    DirectoryUnusable,
    IdentityMismatch,
    InvariantViolation,
    LogDamaged,
    SnapshotDamaged,
    UnknownEntry,
)
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Slot
from paxos_rsm.slot_log.datadir.directory import lock_directory
from paxos_rsm.slot_log.datadir.etcd_directory import refuse_etcd_directory
from paxos_rsm.slot_log.datadir.identity import IDENTITY_NAME, NEXT_IDENTITY_NAME, Identity, read_identity
from paxos_rsm.slot_log.datadir.initial import INITIAL_NAME, read_initial
from paxos_rsm.slot_log.datadir.snapshot_files import SNAPSHOTS_NAME, snapshot_slot
from paxos_rsm.slot_log.datadir.snapshot_format import SnapshotScan
from paxos_rsm.slot_log.wal.base import Recovered
from paxos_rsm.slot_log.wal.files import FileSystem, names_in, storage_error
from paxos_rsm.slot_log.wal.headers import RECORDS_START, SegmentHeader, decode_header, segment_name
from paxos_rsm.slot_log.wal.payloads import LostEntry, salvage_header
from paxos_rsm.slot_log.wal.recovery import LOG_NAME, read_log, segment_sequences
from paxos_rsm.slot_log.wal.segment_walk import SegmentDamaged, SegmentWalk
from paxos_rsm.slot_log.wal.start import START_NAME, WHOLE, LogStart, decode_start
from paxos_rsm.util.structs import record


class DirectoryVerdict(Enum):
    """Whether a server would start on the directory."""

    INTACT = "sound"
    """All acknowledged data is there."""
    REPAIRABLE = "repairable"
    """All promises and votes are there. Some decided entries have to be fetched from peers."""
    REFUSED = "refused"
    """No server starts on it: votes may be lost, or it belongs to another member."""


@record
class FileReport:
    """Result for one file. ``problem`` is a phrase ("it is missing"), and ``offset`` says where the damage begins."""

    name: str
    bytes: int
    content: str
    problem: str | None = None
    offset: int | None = None


@record
class Report:
    """Result for the whole directory. ``meaning`` are sentences, the most important one first."""

    path: str
    verdict: DirectoryVerdict
    meaning: tuple[str, ...]
    files: tuple[FileReport, ...]
    identity: Identity | None = None
    promised: Ballot = NO_BALLOT
    decided_through: Slot = 0
    compacted_through: Slot = 0
    unreadable: tuple[Slot, ...] = ()
    snapshot: Slot = 0

    @property
    def first_problem(self) -> FileReport | None:
        return next((file for file in self.files if file.problem is not None), None)


def verify(files: FileSystem, path: str | os.PathLike[str]) -> Report:
    """Checks a data directory and changes nothing. Raises DirectoryUnusable, DirectoryLocked and LogIOError."""
    directory = os.path.abspath(path)
    try:
        if {IDENTITY_NAME, LOG_NAME}.isdisjoint(names_in(files, directory)):
            refuse_etcd_directory(files, directory)
            raise DirectoryUnusable(
                f"there is no data directory at {directory}: it has neither the file {IDENTITY_NAME} nor the "
                f"directory {LOG_NAME}. Give the --data-dir of a server"
            )
        with contextlib.closing(lock_directory(files, directory)):
            return _Verifier(files, directory).report()
    except OSError as error:
        raise storage_error(error, f"verifying the data directory {directory}") from error


class _Verifier:
    """Checks the files of one locked directory, collecting a report for each and the reasons against a start."""

    def __init__(self, files: FileSystem, directory: str) -> None:
        self._files = files
        self._directory = directory
        self._log = f"{directory}/{LOG_NAME}"
        self._reports: list[FileReport] = []
        self._refusals: list[str] = []
        self._snapshot: Slot = 0
        self._damaged_snapshots = 0
        self._initial_problem: str | None = None

    def report(self) -> Report:
        identity = self._check_identity()
        if identity is not None and NEXT_IDENTITY_NAME in self._files.names(self._directory):
            return self._half_replaced(identity)
        start = self._check_start()
        self._check_initial(identity, start)
        self._check_segments(start)
        self._check_snapshots()
        recovered = self._replay_log(identity)
        verdict, meaning = self._judge(recovered)
        readable = recovered or Recovered()
        return Report(
            self._directory,
            verdict,
            meaning,
            tuple(self._reports),
            identity,
            readable.promised,
            readable.decided_through,
            readable.compacted_through,
            tuple(sorted(readable.unreadable)),
            self._snapshot,
        )

    def _note(
        self, name: str, size: int, content: str, problem: str | None = None, offset: int | None = None
    ) -> None:
        self._reports.append(FileReport(name, size, content, problem, offset))

    def _check_identity(self) -> Identity | None:
        path = f"{self._directory}/{IDENTITY_NAME}"
        try:
            identity = read_identity(self._files, self._directory)
        except (LogDamaged, IdentityMismatch) as error:
            self._refusals.append(str(error))
            self._note(IDENTITY_NAME, len(self._files.read(path)), "", "it cannot be read", 0)
            return None
        if identity is None:
            self._refusals.append(
                f"{path} is missing, so the incarnation under which this member has voted is unknown"
            )
            self._note(IDENTITY_NAME, 0, "", "it is missing")
            return None
        if identity.refusal:
            self._refusals.append(f"the cluster has refused this directory: {identity.refusal}")
        content = (
            f"member {identity.name} ({identity.member_id:x}) of cluster {identity.cluster_id:x}, incarnation "
            f"{identity.incarnation:x}, started {identity.boot_count} times, format {identity.format_version}"
        )
        self._note(IDENTITY_NAME, len(self._files.read(path)), content)
        return identity

    def _half_replaced(self, identity: Identity) -> Report:
        """Returns the report for a directory in which ``--force-new-cluster`` was interrupted."""
        path = f"{self._directory}/{NEXT_IDENTITY_NAME}"
        size = len(self._files.read(path))
        try:
            coming = read_identity(self._files, self._directory, NEXT_IDENTITY_NAME)
        except (LogDamaged, IdentityMismatch) as error:
            self._note(NEXT_IDENTITY_NAME, size, "", "it cannot be read", 0)
            verdict = DirectoryVerdict.REFUSED
            return Report(self._directory, verdict, (str(error),), tuple(self._reports), identity)
        cluster = f"{coming.cluster_id:x}" if coming is not None else "?"
        self._note(NEXT_IDENTITY_NAME, size, f"the same member, in the new cluster {cluster}")
        meaning = f"this directory becomes that of the new cluster {cluster}: the next start of a server finishes it"
        verdict = DirectoryVerdict.REPAIRABLE
        return Report(self._directory, verdict, (meaning,), tuple(self._reports), identity)

    def _check_initial(self, identity: Identity | None, start: LogStart) -> None:
        """Checks the file with the initial state, if the log still needs it."""
        if identity is None or not identity.restored_from or start.compacted_through:
            return
        path = f"{self._directory}/{INITIAL_NAME}"
        size, content, problem = 0, "the initial state, before slot 1", None
        try:
            with contextlib.closing(self._files.open(path)) as file:
                size = file.size()
            backup = read_initial(self._files, self._directory, identity.restored_from).backup
            content += f", the backup {backup.sha256}"
        except FileNotFoundError:
            problem = "it is missing"
        except SnapshotDamaged:
            problem = "it is damaged, or not the backup that this directory was restored from"
        self._initial_problem = problem
        self._note(INITIAL_NAME, size, content, problem)

    def _check_start(self) -> LogStart:
        name = f"{LOG_NAME}/{START_NAME}"
        try:
            data = self._files.read(f"{self._directory}/{name}")
        except FileNotFoundError:
            return WHOLE
        start = decode_start(data)
        if start is None:
            self._note(name, len(data), "", "it does not match its checksum", 0)
            return WHOLE
        through, first = start.compacted_through, start.first_segment
        content = f"the log is compacted through slot {through}, and starts in segment {first}"
        self._note(name, len(data), content)
        return start

    def _check_segments(self, start: LogStart) -> None:
        sequences = segment_sequences(self._files, self._log)
        headers = [self._header(sequence) for sequence in sequences]
        for sequence, header, following in zip_longest(sequences, headers, headers[1:]):
            name = f"{LOG_NAME}/{segment_name(sequence)}"
            data = self._files.read(f"{self._directory}/{name}")
            if sequence < start.first_segment:
                self._note(name, len(data), "left over from a compaction, and no part of the log")
            elif header is None:
                self._note(name, len(data), "", "its header does not match its checksum", 0)
            else:
                self._reports.append(_segment_report(name, data, header, following))

    def _header(self, sequence: int) -> SegmentHeader | None:
        with contextlib.closing(self._files.open(f"{self._log}/{segment_name(sequence)}")) as file:
            return decode_header(file.pread(RECORDS_START, 0))

    def _check_snapshots(self) -> None:
        """Reads each snapshot completely, and notes the newest valid one and the number of damaged ones."""
        for file_name in names_in(self._files, f"{self._directory}/{SNAPSHOTS_NAME}"):
            name = f"{SNAPSHOTS_NAME}/{file_name}"
            path = f"{self._directory}/{name}"
            slot = snapshot_slot(file_name)
            with contextlib.closing(self._files.open(path)) as file:
                size = file.size()
                if slot is None:
                    is_damaged = name.endswith(".damaged")
                    what = "set aside, because it is damaged" if is_damaged else "incomplete, and not used"
                    self._note(name, size, what)
                    continue
                content, problem, offset = f"the state at slot {slot}", None, None
                try:
                    scan = SnapshotScan(file, path)
                    scan.check()
                    content += f", {scan.slices_read} slices"
                    if scan.meta.slot != slot:
                        problem, offset = f"it is the snapshot of slot {scan.meta.slot}", 0
                except SnapshotDamaged as error:
                    problem, offset = error.why, error.offset
            self._note(name, size, content, problem, offset)
            if problem is None:
                self._snapshot = max(self._snapshot, slot)
            else:
                self._damaged_snapshots += 1

    def _replay_log(self, identity: Identity | None) -> Recovered | None:
        """Returns the state that a start would recover from the log, or None if the start would be refused."""
        if identity is None:
            return None
        try:
            found = read_log(self._files, self._log, identity.incarnation, repair=True)
        except (LogDamaged, IdentityMismatch, UnknownEntry, InvariantViolation) as error:
            self._refusals.append(str(error))
            return None
        if found is not None:
            return found[0]
        if identity.boot_count:
            self._refusals.append(
                f"the log is missing from {self._log}, although this member has used it before"
            )
            return None
        return Recovered()

    def _judge(self, recovered: Recovered | None) -> tuple[DirectoryVerdict, tuple[str, ...]]:
        """Returns the verdict on the whole directory, and sentences that explain it."""
        if recovered is None or self._refusals:
            return DirectoryVerdict.REFUSED, tuple(self._refusals)
        meaning: list[str] = []
        snapshot = self._snapshot  # its slot; 0: no valid snapshot
        if recovered.unreadable:
            slots = ", ".join(map(str, sorted(recovered.unreadable)[:10]))
            more = len(recovered.unreadable) - 10
            meaning.append(
                f"the entries of {len(recovered.unreadable)} slots cannot be read "
                f"({slots}{f' and {more} more' if more > 0 else ''}): the server will fetch them from the other members"
            )
        if recovered.compacted_through > snapshot:
            meaning.append(
                f"the log is compacted through slot {recovered.compacted_through}, but no valid snapshot contains "
                "these slots: the server will fetch the state from the other members"
            )
        elif self._initial_problem is not None:
            if not snapshot and recovered.is_empty:
                reason = "the initial state of this member is missing: restore it again"
                return DirectoryVerdict.REFUSED, (reason,)
            source = f"the snapshot of slot {snapshot} has a" if snapshot else "the other members have the"
            meaning.append(f"the initial state is damaged; {source} state")
        elif self._damaged_snapshots:
            source = (
                f"an older one, of slot {snapshot}," if snapshot else "the log, which begins with slot 1,"
            )
            meaning.append(f"snapshots are damaged: {self._damaged_snapshots}; {source} has the state")
        if meaning:
            meaning.append("No promise and no vote is in doubt: a server can start on this directory")
            return DirectoryVerdict.REPAIRABLE, tuple(meaning)
        meaning.append("everything that this server has acknowledged is there")
        if any(file.problem is not None for file in self._reports):
            meaning.append("the damaged entries do no harm: the log has a second copy of them")
        return DirectoryVerdict.INTACT, tuple(meaning)


def _segment_report(
    name: str, data: bytes, header: SegmentHeader, following: SegmentHeader | None
) -> FileReport:
    """Reads a segment as a start would, but without the segments before it. Reports the first problem."""
    walk = SegmentWalk(data, header, following, repair=True, is_crc_known=False)
    problems: list[tuple[str, int]] = []  # (description, offset)
    slots: list[Slot] = []
    lost_count = 0
    try:
        for record in walk.records():
            if not record.is_valid:
                problems.append((f"record {record.number} does not match its checksum", walk.end))
                lost_count += isinstance(salvage_header(record), LostEntry)
            elif record.row.slot:
                slots.append(record.row.slot)
    except SegmentDamaged as error:
        problems.append((f"record {error.number}: {error.why}", error.offset))
    try:
        walk.check_size()
    except SegmentDamaged as error:
        problems.insert(0, (error.why, error.offset))
    first, last = header.first_number, walk.next_number - 1
    content = f"records {first} to {last}" if first <= last else "no records"
    if slots:
        content += f", slots {min(slots)} to {max(slots)}"
    if lost_count:
        content += f"; {lost_count} of them cannot be read"
    return FileReport(name, len(data), content, *(problems[0] if problems else (None, None)))
