"""Writes the log: append-only segments with group commit. recovery.py reads it.

The log is a directory of segment files (headers.py) with records (log_records.py), each with one write of the protocol
(payloads.py).

- *Each record has the number of the last synced one* (``durable_through``), so each group proves that the one before
  was synced. An orderly close appends a sync proof, an empty record, which proves the last group.
- *A record never spans two segments; a group may.* The full segment is synced, the new one becomes durable, then the
  seal of the full one. Only then is the new one written to. So data in a later segment proves everything before it.
- *Segments are preallocated, and zeros are written ahead of the records*, so that a sync changes no metadata.
- *Segments of an older version or with a torn write* get no more records. The log continues in a new one.
- *A full disk is waited out* if ``wait_for_space`` allows it. The step that found no space is repeated as a whole. File
  systems that copy on write (btrfs, ZFS) need space even to overwrite preallocated bytes. Every other error, and every
  one of a sync of records, is final, because the system reports a failed sync only once (files.py).
- *Old segments are removed* in the order of start.py, one between two groups, because that takes some 20 ms.
- *Deleted files are written again* from memory (lost_files.py). If they were moved or changed, the log waits as for a
  full disk. Before each group with a vote, it checks that its open segment exists.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import NoReturn, TypeVar

from paxos_rsm.errors import InvariantViolation, LogDamaged, LogIOError, StorageError
from paxos_rsm.paxos.ready import (
    Write,
    WriteAccepted,
    WriteCompacted,
    WriteDecided,
    WriteDecidedThrough,
    WritePromise,
)
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Slot
from paxos_rsm.slot_log.wal.base import DrawBits, Recovered
from paxos_rsm.slot_log.wal.files import (
    File,
    FileSystem,
    discard,
    is_lost,
    is_no_space,
    missing,
    needs_operator,
    storage_error,
)
from paxos_rsm.slot_log.wal.headers import (
    RECORDS_START,
    SEAL_START,
    VERSION,
    SegmentHeader,
    encode_header,
    encode_seal,
    segment_name,
)
from paxos_rsm.slot_log.wal.kept_writes import KeptWrites
from paxos_rsm.slot_log.wal.log_records import (
    NOTHING,
    PAYLOAD_BYTES_MAX,
    SYNC_PROOF,
    RecordFormat,
    Row,
    record_bytes,
)
from paxos_rsm.slot_log.wal.lost_files import finish_rewrite, is_segment_whole, rewrite_log, rewritten_bytes
from paxos_rsm.slot_log.wal.payloads import encode_write
from paxos_rsm.slot_log.wal.recovery import WHAT_TO_DO, SegmentContent, Tail, read_log, segment_sequences
from paxos_rsm.slot_log.wal.start import START_NAME, WHOLE, LogStart, decode_start, write_start

SEGMENT_BYTES = 64 << 20
"""Size of a segment. A larger record gets a larger one."""
SEGMENT_BYTES_MIN = 16 << 10
_ZEROS_AHEAD = bytes(256 << 10)
_TEMPORARY = ".new"
_WITH_BALLOT = WriteAccepted | WritePromise
_WITH_ENTRY = WriteAccepted | WriteDecided

T = TypeVar("T")


class SegmentLog:
    """A log in a directory of segments, for one thread. After an error, only :meth:`close` may be called.

    Invariants: records up to ``durable_through`` are durable; ``promised`` never decreases.
    """

    def __init__(
        self, files: FileSystem, directory: str, segment_bytes: int, recovered: Recovered, tail: Tail
    ) -> None:
        self._files = files
        self._directory = directory
        self._segment_bytes = segment_bytes
        self._format = RecordFormat(tail.header.salt)
        self._continue_at(tail, recovered.promised)
        self._file: File | None = None
        self._failure: StorageError | None = None
        self.wait_for_space: Callable[[], bool] = lambda: False
        """Called repeatedly while the disk is full. Waits a while, and returns whether to try again."""
        self._kept = KeptWrites(recovered)
        self._inode = files.inode(directory)
        self._is_cut_short = False
        """Whether a missing file has interrupted a group, so that the log must be written again."""
        self._last_rewritten = 0
        """Number of the segment of the last try to rewrite the log."""
        self.on_lost: Callable[[], None] = self.repair
        """Called by :meth:`append` if it misses a file. It must call :meth:`repair` if there are lost files."""
        self.before_append: Callable[[Sequence[Write]], None] = lambda writes: None
        """Called with each group before it is written, and again if it finds the disk full."""
        self.pause: Callable[[], object] = lambda: None
        """Gives a program that is deleting the whole data directory the time to finish."""
        self.blocked_by = ""
        """Why the log waits for its files; empty if it does not. Any thread may read it."""

    def _continue_at(self, tail: Tail, promised: Ballot) -> None:
        """Sets the write position to the end of a recovered or rewritten log."""
        self._promised = promised
        self._start = tail.start
        self._contents = tail.contents
        self._left_over = tail.left_over
        self._header = tail.header
        self._open_path = self._path(tail.header.sequence)
        self._next_number = tail.next_number
        self._previous_crc = tail.previous_crc
        self._durable_through = tail.next_number - 1
        self.durable_record = self._durable_through - tail.ends_in_sync_proof
        """Number of the last durable record, except a final sync proof. Never decreases. Any thread may read it."""
        self._end = tail.end
        self._zeros_end = tail.end
        self._ends_in_sync_proof = tail.ends_in_sync_proof
        self._limit = 0 if tail.is_torn or tail.header.version != VERSION else tail.header.capacity
        """Offset up to which the open segment takes records."""

    @classmethod
    def open(
        cls,
        files: FileSystem,
        directory: str,
        *,
        owner: int,
        draw_bits: DrawBits,
        create: bool = False,
        segment_bytes: int = SEGMENT_BYTES,
        repair: bool = False,
    ) -> tuple["SegmentLog", Recovered]:
        """Opens the log in ``directory``. Also returns its recovered state, which is durable.

        ``owner`` is the incarnation of the member. ``create`` allows a missing log. For ``repair`` and the errors see
        recovery.py. Also raises LogIOError and DiskFull.
        """
        try:
            finish_rewrite(files, directory)
            found = read_log(files, directory, owner, repair=repair)
        except OSError as error:
            raise storage_error(error, f"reading the log in {directory}") from error
        if found is None and not create:
            raise LogDamaged(
                f"the log is missing from {directory}, although this member has used it before. {WHAT_TO_DO}"
            )
        recovered, tail = found or (Recovered(), _new_log(owner, draw_bits(64), segment_bytes))
        log = cls(files, directory, segment_bytes, recovered, tail)
        try:
            with log._io("opening"):
                if found is None:
                    log._file = log._make_segment(tail.header)
                else:
                    log._make_durable(tail)
                    while log._left_over:
                        log._remove_one()
        except BaseException:
            log.close()
            raise
        return log, recovered

    @property
    def bytes_on_disk(self) -> int:
        """Used size of the log's segments, without preallocated space."""
        return sum(content.end for content in self._contents[:-1]) + self._end

    def append(self, writes: Sequence[Write]) -> None:
        """Writes a group in order. Raises LogIOError and DiskFull.

        A ``WriteCompacted`` deletes the slots that it names, so a snapshot of them must be durable before. The writes
        before it are durable afterwards. Raises InvariantViolation, with nothing written, if a promise would go down.
        """
        self._require_usable()
        rows = self._encode(writes)
        try:  # not _io(): a context manager is too slow for the path of every write
            # A lone watermark is no vote, and follows most commands. It needs no check.
            is_watermark = len(writes) == 1 and type(writes[0]) is WriteDecidedThrough
            if not is_watermark and not self._files.exists(self._open_path):
                self.on_lost()
            self._kept.add(writes)
            try:
                self._with_space(partial(self.before_append, writes))
                self._append_group(writes, rows)
            except FileNotFoundError:
                self._is_cut_short = True
                self.on_lost()
        except BaseException as error:
            self._fail("writing", error)

    def sync(self) -> None:
        """Makes all appended writes durable. Raises LogIOError and DiskFull."""
        self._require_usable()
        try:
            self._sync()
        except BaseException as error:
            self._fail("syncing", error)

    def close(self) -> None:
        """Appends a sync proof for the last group, syncs, and closes the file. After an error, it only closes."""
        file, has_failed = self._file, self._failure is not None
        if file is None:
            return
        try:
            if not has_failed:
                with self._io("closing"):
                    self._sync()
                    self.wait_for_space = lambda: False
                    try:
                        self._append_sync_proof()
                    except OSError as error:
                        if not is_no_space(error):  # a missing sync proof does no harm
                            raise
        finally:
            file.close()
            self._file = None
            if self._failure is None:
                self._failure = LogIOError("the log is closed")

    # ---- writing ---------------------------------------------------------------------------------------------

    def _encode(self, writes: Sequence[Write]) -> list[Row]:
        """Converts writes to rows. Raises InvariantViolation if a ballot goes down or a payload is too large."""
        promised = self._promised
        rows: list[Row] = []
        for write in writes:
            if isinstance(write, _WITH_BALLOT):
                if write.ballot < promised:
                    raise InvariantViolation(
                        f"the log got a write of ballot {write.ballot} after a promise of {promised} (rule 3)"
                    )
                promised = write.ballot
            row = NOTHING if isinstance(write, WriteCompacted) else encode_write(write)
            if len(row.payload) > PAYLOAD_BYTES_MAX:
                raise InvariantViolation(
                    f"the log got a write of {len(row.payload)} bytes, but its maximum is {PAYLOAD_BYTES_MAX}; "
                    "entries must be bounded before they are proposed"
                )
            rows.append(row)
        return rows

    def _append_group(self, writes: Sequence[Write], rows: Sequence[Row]) -> None:
        """Appends the records, compacting at each WriteCompacted. Then removes at most one old segment."""
        first = 0
        for at, write in enumerate(writes):
            if isinstance(write, WriteCompacted):
                self._append(writes[first:at], rows[first:at])
                self._compact(write.slot)
                first = at + 1
        self._append(writes[first:], rows[first:])
        if self._left_over:
            self._remove_one()

    def _append(self, writes: Sequence[Write], rows: Sequence[Row]) -> None:
        """Writes a record for each write, and starts a new segment whenever the open one is full."""
        parts: list[bytes] = []
        end = self._end
        for write, row in zip(writes, rows, strict=True):
            size = record_bytes(len(row.payload))
            if end + size > self._limit:
                self._write(parts, end)
                self._roll(size)
                parts, end = [], self._end
            self._previous_crc = self._format.encode(
                parts, row, self._next_number, self._durable_through, self._previous_crc
            )
            self._next_number += 1
            end += size
            if isinstance(write, _WITH_BALLOT):
                self._promised = write.ballot
            if isinstance(write, _WITH_ENTRY):
                content = self._contents[-1]
                content.newest_slot = max(content.newest_slot, write.slot)
        if parts:
            self._ends_in_sync_proof = False
            self._write(parts, end)

    def _write(self, parts: list[bytes], end: int) -> None:
        """Writes encoded records, which end at the offset ``end``, and keeps zeros written ahead of them."""
        file = self._open_file()
        if parts:
            self._with_space(partial(file.pwrite, b"".join(parts), self._end))
        self._end = end
        if end > self._zeros_end:
            zeros_end = min(end + len(_ZEROS_AHEAD), self._header.capacity)
            self._with_space(partial(file.pwrite, _ZEROS_AHEAD[: zeros_end - end], end))
            self._zeros_end = zeros_end

    def _sync(self) -> None:
        last = self._next_number - 1
        if self._durable_through < last:
            self._open_file().fdatasync()
            self._durable_through = last
            self.durable_record = last - self._ends_in_sync_proof

    def _append_sync_proof(self) -> None:
        """Proves the last sync with an empty record. If the segment is full, the next group proves it instead."""
        fits = self._end + record_bytes(0) <= self._limit
        if fits and self._next_number > 1 and not self._ends_in_sync_proof:
            parts: list[bytes] = []
            self._previous_crc = self._format.encode(
                parts, NOTHING, self._next_number, self._durable_through, self._previous_crc, SYNC_PROOF
            )
            self._next_number += 1
            self._ends_in_sync_proof = True
            self._write(parts, self._end + record_bytes(0))
            self._sync()

    def _compact(self, through: Slot) -> None:
        """Forgets the slots up to ``through``, in the order of start.py. Old segments are removed later."""
        if through <= self._start.compacted_through:
            return
        self._sync()
        dropped = 0
        while dropped < len(self._contents) - 1 and self._contents[dropped].newest_slot <= through:
            dropped += 1
        first = self._contents[dropped]
        start = LogStart(first.sequence, through, first.promised)
        self._with_space(partial(write_start, self._files, self._directory, start))
        self._start = start
        self._left_over += [content.sequence for content in self._contents[:dropped]]
        del self._contents[:dropped]

    def _remove_one(self) -> None:
        with suppress(FileNotFoundError):
            self._with_space(partial(self._files.remove, self._path(self._left_over[0])))
        del self._left_over[0]

    def _roll(self, record_size: int) -> None:
        """Syncs and seals the open segment, and continues in a new one that fits a record of this size."""
        self._sync()
        full = self._open_file()
        header = self._next_header(self._header.sequence + 1, record_size)
        self._file = self._with_space(partial(self._make_segment, header))
        with closing(full):
            self._with_space(partial(_seal, full, header.sequence))
        self._contents[-1].end = self._end
        self._contents.append(SegmentContent(header.sequence, self._promised))
        self._header, self._open_path = header, self._path(header.sequence)
        self._end = self._zeros_end = RECORDS_START
        self._limit = header.capacity

    def _next_header(self, sequence: int, records_bytes: int) -> SegmentHeader:
        """Returns the header of a segment that continues the log, with space for at least these bytes."""
        return self._header._replace(
            sequence=sequence,
            capacity=max(self._segment_bytes, RECORDS_START + records_bytes),
            first_number=self._next_number,
            previous_crc=self._previous_crc,
            version=VERSION,
        )

    def _make_segment(self, header: SegmentHeader) -> File:
        """Creates a segment, which gets its final name once its header is durable. Returns the open file."""
        path = self._path(header.sequence)
        try:
            file = self._files.create(path + _TEMPORARY, header.capacity)
            try:
                file.pwrite(encode_header(header), 0)
                file.fdatasync()
                self._files.rename(path + _TEMPORARY, path)
                self._files.sync_directory(self._directory)
            except BaseException:
                file.close()
                raise
        except OSError:
            discard(self._files, path + _TEMPORARY)
            raise
        return file

    def _with_space(self, step: Callable[[], T]) -> T:
        """Performs a step, and repeats it until the disk has space for it."""
        while True:
            try:
                return step()
            except OSError as error:
                if not is_no_space(error) or not self.wait_for_space():
                    raise
            # An operator may try to free space by deleting segments.
            if any(is_lost(self._is_whole, content) for content in self._contents):
                raise missing(self._directory, "a segment is lost")

    def _make_durable(self, tail: Tail) -> None:
        """Writes the tail again, and completes an interrupted change of segments."""
        sequence = tail.header.sequence
        self._file = self._files.open(self._path(sequence))
        if tail.rewrite:
            self._file.pwrite(tail.rewrite, tail.rewrite_start)
        self._file.fdatasync()
        self._files.sync_directory(self._directory)
        if sequence > tail.start.first_segment:
            with closing(self._files.open(self._path(sequence - 1))) as full:
                _seal(full, sequence)

    # ---- lost files ------------------------------------------------------------------------------------------

    def lost_files(self) -> list[str]:
        """Returns the files of the log that are missing or changed. Reads a few bytes of each."""
        self._contents[-1].end = self._end
        if is_lost(self._open_file().is_at, self._open_path):
            return [self._open_path]
        lost = [self._path(seg.sequence) for seg in self._contents if is_lost(self._is_whole, seg)]
        if self._start != WHOLE and is_lost(self._has_start):
            lost.append(f"{self._directory}/{START_NAME}")
        return lost or ([self._directory] if self._is_cut_short else [])

    def repair(self, require_intact: Callable[[], None] = lambda: None) -> None:
        """Waits until the lost files are back, or writes the log again if they were deleted.

        ``require_intact`` raises FileNotFoundError while the rest of the data directory forbids that. This process may
        have the only copy, so it waits as for a full disk. Raises LogIOError, DirectoryUnusable and DiskFull.
        """
        self._require_usable()
        self.pause()
        with self._io("repairing"):
            while True:
                try:
                    require_intact()
                    if lost := self.lost_files():
                        self._require_deleted(lost)
                        self._rewrite()
                    break
                except OSError as error:
                    if not needs_operator(error):
                        raise
                    self.blocked_by = f"{error.filename or self._directory}: {error.strerror}"
                    if not self.wait_for_space():
                        raise
        self.blocked_by = ""

    def _require_deleted(self, lost: list[str]) -> None:
        """Raises FileNotFoundError if the lost files were moved or changed, because only deleted ones are rewritten."""
        file = self._open_file()
        if is_lost(file.is_at, self._open_path):
            # A hard link of a backup keeps a segment alive that was deleted here.
            if not file.is_deleted() and is_lost(lambda: self._files.inode(self._directory) == self._inode):
                raise missing(self._directory, "it was moved or unmounted")
        elif changed := [path for path in lost if path != self._directory and self._files.exists(path)]:
            raise missing(changed[0], "it was truncated or overwritten; delete it to have it written again")

    def _has_start(self) -> bool:
        return decode_start(self._files.read(f"{self._directory}/{START_NAME}")) == self._start

    def _is_whole(self, content: SegmentContent) -> bool:
        return is_segment_whole(self._files, self._path(content.sequence), self._header.owner, content)

    def _rewrite(self) -> None:
        """Writes the whole log into one new segment, and continues there."""
        self._files.mkdir(self._directory)
        self._files.sync_directory(os.path.dirname(self._directory))
        self._inode = self._files.inode(self._directory)
        old = segment_sequences(self._files, self._directory)
        # Each try needs a new number, because ``start`` may already name the segment of the one before.
        sequence = self._last_rewritten = max(self._header.sequence, self._last_rewritten, *old) + 1
        header = self._next_header(sequence, rewritten_bytes(self._kept))
        file, tail = rewrite_log(self._files, self._directory, header, self._kept)
        self._open_file().close()
        self._file, self._is_cut_short = file, False
        tail.left_over = old
        self._continue_at(tail, self._kept.promised)

    # ---- helpers ---------------------------------------------------------------------------------------------

    def _path(self, sequence: int) -> str:
        return f"{self._directory}/{segment_name(sequence)}"

    def _open_file(self) -> File:
        if self._file is None:
            raise LogIOError("the log is closed")
        return self._file

    def _require_usable(self) -> None:
        if self._failure is not None:
            raise type(self._failure)(f"the log takes no more writes: {self._failure}") from self._failure

    @contextmanager
    def _io(self, doing: str) -> Iterator[None]:
        try:
            yield
        except BaseException as error:
            self._fail(doing, error)

    def _fail(self, doing: str, error: BaseException) -> NoReturn:
        """Refuses all further writes, and raises the error. An OSError becomes a StorageError."""
        what = f"{doing} the log in {self._directory}"
        if isinstance(error, OSError):
            self._failure = storage_error(error, what)
            raise self._failure from error
        self._failure = LogIOError(f"{what} was cut short: {error!r}")
        raise error


def _seal(full: File, next_sequence: int) -> None:
    full.pwrite(encode_seal(next_sequence), SEAL_START)
    full.fdatasync()


def _new_log(owner: int, salt: int, segment_bytes: int) -> Tail:
    seed = RecordFormat(salt).seed
    header = SegmentHeader(1, segment_bytes, owner, salt, first_number=1, previous_crc=seed)
    return Tail(header, seed, [SegmentContent(1, NO_BALLOT)])
