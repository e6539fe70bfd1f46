"""Reads the log after a restart. Returns everything that was acknowledged, or raises LogDamaged.

Each record must have the next number and the checksum of the one before. The log ends where there is no such
record. The reason decides what to do (Alagappan et al., *Protocol-Aware Recovery for Consensus-Based Storage*, FAST
2018):

1. **There is a later segment.** It was created after everything before it was synced, and its header has the number of
   its first record. If the log ends before that record, it is damaged.
2. **The segment is sealed.** A durable next segment is missing: damaged.
3. **A later record of the segment proves that the missing one was synced** by its ``durable_through``: damaged.
4. Otherwise the missing record belongs to the last group, whose sync may have been acknowledged. If the record **was
   written completely and has changed since** (log_records.py), or does not follow the one before: damaged.
5. The only remaining case is **a torn write**. It is dropped with everything behind it, even valid records, because the
   system writes pages in any order. The log continues in a new segment and never overwrites these bytes: after a failed
   sync, the page cache would show zeros where the disk still has them.

If only the entry of a record is damaged, ``repair`` makes its slot *unreadable* (``Recovered.unreadable``) and
continues. Peers still have the entry if it was decided. All other damage raises LogDamaged, because votes may be lost.

Even readable records of the last group may not be durable: the process may have died before the sync, or the sync may
have failed. So :class:`Tail` says what to write again and sync before the log is used.
"""

import contextlib
from collections import deque
from dataclasses import field
from itertools import zip_longest

from paxos_rsm.errors import IdentityMismatch, LogDamaged
from paxos_rsm.paxos.ready import WriteAccepted, WriteDecided
from paxos_rsm.paxos.types import Ballot, Slot
from paxos_rsm.slot_log.wal.base import REPLACE_MEMBER, Recovered
from paxos_rsm.slot_log.wal.files import FileSystem, names_in
from paxos_rsm.slot_log.wal.headers import (
    HEADER_BYTES,
    RECORDS_START,
    SEAL_BYTES,
    SEAL_START,
    SegmentHeader,
    decode_header,
    segment_name,
    segment_sequence,
)
from paxos_rsm.slot_log.wal.log_records import Record, RecordFormat
from paxos_rsm.slot_log.wal.payloads import LostEntry, decode_write, salvage_header
from paxos_rsm.slot_log.wal.segment_walk import SegmentDamaged, SegmentWalk
from paxos_rsm.slot_log.wal.start import START_NAME, WHOLE, LogStart, decode_start
from paxos_rsm.util.structs import mutable

LOG_NAME = "log"
"""Name of the log's directory in a data directory."""
WHAT_TO_DO = (
    "Votes of this server may be lost, so it does not start. Restore the disk as it was at the last stop, or "
    f"{REPLACE_MEMBER}; do not edit or delete the file"
)

_WITH_ENTRY = WriteAccepted | WriteDecided | LostEntry


@mutable
class SegmentContent:
    """Summary of a segment: the promise at its start, the highest slot of its entries, and the end of its records.

    ``seen_end`` is the end of its records when the running server last found the file whole.
    """

    sequence: int
    promised: Ballot
    newest_slot: Slot = 0
    end: int = RECORDS_START
    seen_end: int = RECORDS_START


@mutable
class Tail:
    """How to continue a log after recovery.

    Before the next record is written, ``rewrite`` must be written at ``rewrite_start`` and synced. It has the records
    that may not be durable. ``is_torn``: there are dropped bytes behind ``end``. ``left_over`` are segments that a
    compaction has not removed yet.
    """

    header: SegmentHeader
    previous_crc: int
    contents: list[SegmentContent]
    start: LogStart = WHOLE
    end: int = RECORDS_START
    next_number: int = 1
    ends_in_sync_proof: bool = False
    is_torn: bool = False
    rewrite: bytes = b""
    rewrite_start: int = RECORDS_START
    left_over: list[int] = field(default_factory=list)


def read_log(
    files: FileSystem, directory: str, owner: int, *, repair: bool = False
) -> tuple[Recovered, Tail] | None:
    """Reads the log in ``directory``. Returns None if there is none. Writes nothing.

    With ``repair``, a damaged entry makes its slot unreadable instead of raising LogDamaged. Also raises
    IdentityMismatch if the log does not belong to the incarnation ``owner``, UnknownEntry if a newer version wrote it,
    InvariantViolation if a bug wrote it, and OSError.
    """
    start = read_start(files, directory)
    present = segment_sequences(files, directory)
    if start is None and not present:
        return None
    first = start.first_segment if start is not None else 1
    sequences = [sequence for sequence in present if sequence >= first]
    if not sequences:
        path = f"{directory}/{segment_name(first)}"
        raise _damaged(path, 0, None, f"the segment is missing, and {START_NAME} names it")
    for expected, sequence in enumerate(sequences, first):
        if sequence != expected:
            path = f"{directory}/{segment_name(expected)}"
            raise _damaged(path, 0, None, f"the segment is missing, although {segment_name(sequence)} exists")
    headers = [_read_header(files, directory, sequence, owner) for sequence in sequences]
    left_over = [sequence for sequence in present if sequence < first]
    replay = _SegmentReplay(start or WHOLE, headers[0], repair)
    for header, following in zip_longest(headers, headers[1:]):
        path = f"{directory}/{segment_name(header.sequence)}"
        try:
            walk = replay.read(files.read(path), header, following)
        except SegmentDamaged as error:
            raise _damaged(path, error.offset, error.number, error.why) from error
    return replay.recovered, replay.tail(walk, headers[-1], left_over)


class _SegmentReplay:
    """Applies the records of all segments, in order."""

    def __init__(self, start: LogStart, first: SegmentHeader, repair: bool) -> None:
        self._start = start
        self._repair = repair
        self.recovered = Recovered(
            start.promised, decided_through=start.compacted_through, compacted_through=start.compacted_through
        )
        self._contents: list[SegmentContent] = []
        is_whole = start.first_segment == 1
        self._next_number = 1 if is_whole else first.first_number
        self._previous_crc: int | None = RecordFormat(first.salt).seed if is_whole else first.previous_crc
        """Checksum of the last record of the segments so far; None if that record is damaged."""
        self._ends_in_sync_proof = False
        self._unproven: deque[tuple[int, int]] = deque()
        """Numbers and offsets of the records in the present segment that may not have been synced."""

    def read(self, data: bytes, header: SegmentHeader, following: SegmentHeader | None) -> SegmentWalk:
        """Replays the next segment. Raises SegmentDamaged."""
        if header.first_number != self._next_number or self._previous_crc not in (None, header.previous_crc):
            why = f"it starts with record {header.first_number}, which does not follow the segment before"
            raise SegmentDamaged(0, self._next_number, why)
        is_crc_known = self._previous_crc is not None
        walk = SegmentWalk(data, header, following, repair=self._repair, is_crc_known=is_crc_known)
        walk.check_size()
        if following is None and any(data[SEAL_START : SEAL_START + SEAL_BYTES]):
            why = f"it was sealed, but the next segment, {segment_name(header.sequence + 1)}, is missing"
            raise SegmentDamaged(SEAL_START, None, why)
        content = SegmentContent(header.sequence, self.recovered.promised)
        unproven = self._unproven = deque()
        for record in walk.records():
            content.newest_slot = max(content.newest_slot, self._take(record, walk))
            self._ends_in_sync_proof = record.is_sync_proof
            unproven.append((record.number, walk.end))
            while unproven and unproven[0][0] <= record.durable_through:
                unproven.popleft()
        content.end = walk.end
        self._contents.append(content)
        self._next_number = walk.next_number
        self._previous_crc = walk.previous_crc if walk.is_crc_known else None
        return walk

    def _take(self, record: Record, walk: SegmentWalk) -> Slot:
        """Applies a record. Returns the slot of its entry, or 0 if it has none."""
        if record.is_valid and record.is_sync_proof:
            return 0
        try:
            write = decode_write(record.row) if record.is_valid else salvage_header(record)
        except ValueError as error:
            raise walk.damaged(str(error)) from error
        if isinstance(write, LostEntry):
            self.recovered.lose(*write)
        elif write is not None:
            self.recovered.apply(write)
        return write.slot if isinstance(write, _WITH_ENTRY) else 0

    def tail(self, walk: SegmentWalk, header: SegmentHeader, left_over: list[int]) -> Tail:
        """Returns how to continue after the last segment, through which ``walk`` has gone."""
        # Offset of the first record that may not have been synced.
        start = self._unproven[0][1] if self._unproven else walk.end
        return Tail(
            header=header,
            start=self._start,
            end=walk.end,
            next_number=walk.next_number,
            previous_crc=walk.previous_crc,
            ends_in_sync_proof=self._ends_in_sync_proof,
            # Nonzero bytes follow the last record.
            is_torn=not walk.data.endswith(bytes(len(walk.data) - walk.end)),
            rewrite=walk.data[start : walk.end],
            rewrite_start=start,
            contents=self._contents,
            left_over=left_over,
        )


def segment_sequences(files: FileSystem, directory: str) -> list[int]:
    """Returns the numbers of the segments in a directory, in order. Raises OSError."""
    sequences = map(segment_sequence, names_in(files, directory))
    return [sequence for sequence in sequences if sequence is not None]


def _damaged(path: str, offset: int, number: int | None, why: str) -> LogDamaged:
    record = "" if number is None else f", record {number}"
    return LogDamaged(f"the log is damaged in {path} at byte {offset}{record}: {why}. {WHAT_TO_DO}")


def read_start(files: FileSystem, directory: str) -> LogStart | None:
    """Reads the start of a log. Returns None if the file does not exist. Raises LogDamaged and OSError."""
    path = f"{directory}/{START_NAME}"
    try:
        data = files.read(path)
    except FileNotFoundError:
        return None
    start = decode_start(data)
    if start is None:
        raise _damaged(
            path, 0, None, "it does not match its checksum, and it has the promise of the removed segments"
        )
    return start


def _read_header(files: FileSystem, directory: str, sequence: int, owner: int) -> SegmentHeader:
    path = f"{directory}/{segment_name(sequence)}"
    with contextlib.closing(files.open(path)) as file:
        header = decode_header(file.pread(HEADER_BYTES, 0))
    if header is None:
        raise _damaged(path, 0, None, "its header does not match its checksum")
    if header.capacity < RECORDS_START:
        raise _damaged(path, 0, None, f"its header says that it is {header.capacity} bytes long")
    if header.sequence != sequence:
        raise _damaged(path, 0, None, f"it is {segment_name(header.sequence)} under another name")
    if header.owner != owner:
        raise IdentityMismatch(
            f"{path} belongs to another member: it was written by incarnation {header.owner}, but the identity file "
            f"is of incarnation {owner}. Restore the files that belong together; do not mix data directories"
        )
    return header
