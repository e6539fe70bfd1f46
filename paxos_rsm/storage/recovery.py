"""Reads the log after a restart. Returns everything that was acknowledged, or raises LogDamaged.

Each record must have the next number and the checksum of the one before. The log ends at the first place without such a
record. The reason decides what to do (Alagappan et al., *Protocol-Aware Recovery for Consensus-Based Storage*, FAST
2018):

1. **There is a later segment.** It was created after everything before it was synced, and its header has the number of
   its first record. If the log ends before that record, it is damaged.
2. **The segment is sealed.** A durable next segment is missing: damaged.
3. **A later record of the segment proves that the missing one was synced** by its ``durable_through``: damaged.
4. Otherwise the missing record belongs to the last group, whose sync may have been acknowledged. If the record **was
   written completely and has changed since** (log_records.py), or does not follow the one before: damaged.
5. The only remaining case is **a torn write**. It is dropped with everything behind it, even valid records, because the
   system writes pages in any order.

If only the entry of a record is damaged, ``repair`` makes its slot *unreadable* (``Recovered.unreadable``) and
continues. Peers still have the entry if it was decided. All other damage raises LogDamaged, because votes may be lost.

Even readable records of the last group may not be durable: the process may have died before the sync, or the sync may
have failed. So :class:`Tail` says what to write again and sync before the log is used.
"""

import contextlib
from dataclasses import field

from paxos_rsm.errors import IdentityMismatch, LogDamaged
from paxos_rsm.ground.structs import mutable
from paxos_rsm.paxos.ready import WriteAccepted, WriteDecided
from paxos_rsm.paxos.types import Ballot, Slot
from paxos_rsm.storage.base import REPLACE_MEMBER, Recovered
from paxos_rsm.storage.files import FileSystem, names_in
from paxos_rsm.storage.headers import (
    HEADER_BYTES,
    RECORDS_START,
    SEAL_BYTES,
    SEAL_START,
    SegmentHeader,
    decode_header,
    segment_name,
    segment_sequence,
)
from paxos_rsm.storage.log_records import Record, RecordFormat
from paxos_rsm.storage.payloads import decode_write, left_of
from paxos_rsm.storage.start import START_NAME, WHOLE, LogStart, decode_start

LOG_NAME = "log"
"""Name of the log's directory in a data directory."""
WHAT_TO_DO = (
    "Votes of this server may be lost, so it does not start. Restore the disk as it was at the last stop, or "
    f"{REPLACE_MEMBER}; do not edit or delete the file"
)

_EMPTY_BLOCK = bytes(4096)


@mutable
class SegmentContent:
    """Summary of a segment: the promise at its start, the highest slot of its entries, and the end of its records.

    ``seen_end`` is the end of its records when the running server last looked at the file.
    """

    sequence: int
    promised: Ballot
    newest_slot: Slot = 0
    end: int = RECORDS_START
    seen_end: int = RECORDS_START


@mutable
class Tail:
    """How to continue a log after recovery.

    Before the next record is written at ``end``, ``rewrite`` must be written at ``rewrite_start`` and synced. It has
    the records that may not be durable, and zeros over everything that was dropped. ``left_over`` are segments that a
    compaction has not removed yet.
    """

    header: SegmentHeader
    previous_crc: int
    contents: list[SegmentContent]
    start: LogStart = WHOLE
    end: int = RECORDS_START
    next_number: int = 1
    ends_in_mark: bool = False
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
    everything = segment_sequences(files, directory)
    if start is None and not everything:
        return None
    first = start.first_segment if start is not None else 1
    sequences = [sequence for sequence in everything if sequence >= first]
    if not sequences:
        path = f"{directory}/{segment_name(first)}"
        raise _damaged(path, 0, None, f"the segment is missing, and {START_NAME} names it")
    for at, sequence in enumerate(sequences, first):
        if sequence != at:
            path = f"{directory}/{segment_name(at)}"
            raise _damaged(path, 0, None, f"the segment is missing, although {segment_name(sequence)} exists")
    headers = [_read_header(files, directory, sequence, owner) for sequence in sequences]
    left_over = [sequence for sequence in everything if sequence < first]
    return _Reader(files, directory, headers, start or WHOLE, repair).read(left_over)


class _Reader:
    def __init__(
        self,
        files: FileSystem,
        directory: str,
        headers: list[SegmentHeader],
        start: LogStart,
        repair: bool,
    ) -> None:
        self._files = files
        self._directory = directory
        self._headers = headers
        self._format = RecordFormat(headers[0].salt, headers[0].version)
        self._start = start
        self._repair = repair
        self._recovered = Recovered(
            start.promised, decided_through=start.compacted_through, compacted_through=start.compacted_through
        )
        self._contents: list[SegmentContent] = []
        is_whole = start.first_segment == 1
        self._next_number = 1 if is_whole else headers[0].first_number
        self._previous_crc = self._format.seed if is_whole else headers[0].previous_crc
        self._believes_any_crc = False  # whether the record before is damaged: its checksum is unknown
        self._ends_in_mark = False
        self._proven = 0  # records up to this number were synced, according to a later one

    def read(self, left_over: list[int]) -> tuple[Recovered, Tail]:
        for header, following in zip(self._headers, self._headers[1:], strict=False):
            self._read_full(header, following)
        return self._recovered, self._read_last(self._headers[-1], left_over)

    def _read_full(self, header: SegmentHeader, following: SegmentHeader) -> None:
        path, data = self._load(header)
        at = RECORDS_START
        while self._next_number < following.first_number:
            end = self._next(path, data, at, is_proven=True)
            if end is None:
                why = self._format.damage(data, at) or "it is missing"
                why += f", although {segment_name(following.sequence)} goes on after it"
                raise _damaged(path, at, self._next_number, why)
            at = end
        self._proven = self._next_number - 1
        self._contents[-1].end = at

    def _read_last(self, header: SegmentHeader, left_over: list[int]) -> Tail:
        path, data = self._load(header)
        if any(data[SEAL_START : SEAL_START + SEAL_BYTES]):
            missing = segment_name(header.sequence + 1)
            raise _damaged(
                path, SEAL_START, None, f"it was sealed, but the next segment, {missing}, is missing"
            )
        at = RECORDS_START
        unproven: list[tuple[int, int]] = []  # numbers and offsets of records that may not have been synced
        while (end := self._next(path, data, at, is_proven=False)) is not None:
            unproven.append((self._next_number - 1, at))
            at = end
            if self._proven >= unproven[0][0]:
                unproven = [each for each in unproven if each[0] > self._proven]
        if (why := self._format.loss(data, at, self._next_number)) is not None:
            raise _damaged(path, at, self._next_number, why)
        self._contents[-1].end = at
        torn_bytes = _torn_bytes(data, at)
        start = unproven[0][1] if unproven else at
        return Tail(
            header=header,
            start=self._start,
            end=at,
            next_number=self._next_number,
            previous_crc=self._previous_crc,
            ends_in_mark=self._ends_in_mark,
            rewrite=data[start:at] + bytes(torn_bytes),
            rewrite_start=start,
            contents=self._contents,
            left_over=left_over,
        )

    def _next(self, path: str, data: bytes, at: int, *, is_proven: bool) -> int | None:
        """Replays the record at ``at``. Returns where it ends, or None if there is no next record.

        ``is_proven``: the record was synced, so only damage can have changed it.
        """
        record = self._format.read(data, at)
        if record is not None and record.is_valid:
            return self._take(path, at, record)
        if record is None or not self._repair or record.end > len(data) or not self._follows(record):
            return None
        if not is_proven and self._format.loss(data, at, record.number) is None:
            return None
        try:
            left = left_of(record)
        except ValueError as error:
            raise _damaged(path, at, record.number, str(error)) from error
        if left is None and not record.is_mark:
            return None
        if isinstance(left, tuple):
            self._recovered.lose(*left)
            self._contents[-1].newest_slot = max(self._contents[-1].newest_slot, left[0])
        elif left is not None:
            self._recovered.apply(left)
        self._step(record)
        self._believes_any_crc = True
        return record.end

    def _take(self, path: str, at: int, record: Record) -> int:
        if not self._follows(record):
            why = f"its record {record.number} does not follow the previous one"
            raise _damaged(path, at, self._next_number, why)
        if not record.is_mark:
            try:
                write = decode_write(record.row)
            except ValueError as error:
                raise _damaged(path, at, record.number, str(error)) from error
            self._recovered.apply(write)
            if isinstance(write, WriteAccepted | WriteDecided):
                content = self._contents[-1]
                content.newest_slot = max(content.newest_slot, write.slot)
        self._step(record)
        return record.end

    def _follows(self, record: Record) -> bool:
        is_chained = self._believes_any_crc or record.previous_crc == self._previous_crc
        return record.number == self._next_number and is_chained

    def _step(self, record: Record) -> None:
        self._next_number += 1
        self._previous_crc = record.crc
        self._believes_any_crc = False
        self._ends_in_mark = record.is_mark
        self._proven = max(self._proven, record.durable_through)

    def _load(self, header: SegmentHeader) -> tuple[str, bytes]:
        path = f"{self._directory}/{segment_name(header.sequence)}"
        self._format = RecordFormat(header.salt, header.version)
        is_chained = self._believes_any_crc or header.previous_crc == self._previous_crc
        if header.first_number != self._next_number or not is_chained:
            why = f"it starts with record {header.first_number}, which does not follow the segment before"
            raise _damaged(path, 0, self._next_number, why)
        self._contents.append(SegmentContent(header.sequence, self._recovered.promised))
        data = self._files.read(path)
        if len(data) < header.capacity:
            raise _damaged(
                path,
                len(data),
                None,
                f"it is shorter than the {header.capacity} bytes that it was created with",
            )
        return path, data[: header.capacity]


def _torn_bytes(data: bytes, at: int) -> int:
    """Returns the number of bytes from ``at`` to the last one that is not zero.

    Most of the last segment is empty. Skips blocks of zeros first, because ``rstrip`` alone needs 0.4 s for 64 MiB.
    """
    end = len(data)
    while data.endswith(_EMPTY_BLOCK, at, end):
        end -= len(_EMPTY_BLOCK)
    return len(data[at:end].rstrip(b"\0"))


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
