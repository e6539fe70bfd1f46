"""Writes the log: append-only segments with group commit. recovery.py reads it.

The log is a directory of segment files (headers.py) with records (log_records.py), each with one write of the protocol
(payloads.py).

- *Each record has the number of the last synced one* (``durable_through``), so each group proves that the one before
  was synced. An orderly close appends a mark, an empty record, which proves the last group.
- *A record never spans two segments; a group may.* The full segment is synced, the new one becomes durable, then the
  seal of the full one. Only then is the new one written to. So data in a later segment proves everything before it.
- *Segments are preallocated, and zeros are written ahead of the records*, so that a sync changes no metadata.
- *Segments of an older version* are read but never written to. The log continues in a new one.
- *A full disk is waited out* if ``wait_for_space`` allows it. The step that found no space is repeated as a whole. File
  systems that copy on write (btrfs, ZFS) need space even to overwrite preallocated bytes. Every other error, and every
  one of a sync of records, is final, because the system reports a failed sync only once (files.py).
- *Old segments are removed* in the order of start.py, one between two groups, because that takes some 20 ms.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import TypeVar

from paxos_rsm.errors import InvariantViolation, LogDamaged, LogIOError, StorageError
from paxos_rsm.paxos.ready import Write, WriteAccepted, WriteCompacted, WriteDecided, WritePromise
from paxos_rsm.paxos.types import NO_BALLOT, Slot
from paxos_rsm.storage.base import DrawBits, Recovered
from paxos_rsm.storage.files import File, FileSystem, is_no_space, storage_error
from paxos_rsm.storage.headers import (
    RECORDS_START,
    SEAL_START,
    VERSION,
    SegmentHeader,
    encode_header,
    encode_seal,
    segment_name,
)
from paxos_rsm.storage.log_records import MARK, NOTHING, PAYLOAD_BYTES_MAX, RecordFormat, Row, record_bytes
from paxos_rsm.storage.payloads import encode_write
from paxos_rsm.storage.recovery import WHAT_TO_DO, SegmentContent, Tail, read_log
from paxos_rsm.storage.start import LogStart, write_start

SEGMENT_BYTES = 64 << 20
"""Size of a segment. A larger record gets a larger one."""
SEGMENT_BYTES_MIN = 16 << 10
_ZEROS_AHEAD = bytes(256 << 10)
_TEMPORARY = ".new"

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
        self._promised = recovered.promised
        self._start = tail.start
        self._contents = tail.contents
        self._left_over = tail.left_over
        self._header = tail.header
        self._format = RecordFormat(tail.header.salt)
        self._next_number = tail.next_number
        self._previous_crc = tail.previous_crc
        self._durable_through = tail.next_number - 1
        self.durable_record = self._durable_through - tail.ends_in_mark
        """Number of the last durable record, not counting a final mark. Never decreases. Any thread may read it."""
        self._end = tail.end
        self._zeros_end = tail.end
        self._ends_in_mark = tail.ends_in_mark
        self._file: File | None = None
        self._failure: StorageError | None = None
        self.wait_for_space: Callable[[], bool] = lambda: False
        """Called repeatedly while the disk is full. Waits a while, and returns whether to try again."""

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
        self._check()
        rows = self._encode(writes)
        with self._io("writing"):
            first = 0
            for at, write in enumerate(writes):
                if isinstance(write, WriteCompacted):
                    self._append(writes[first:at], rows[first:at])
                    self._compact(write.slot)
                    first = at + 1
            self._append(writes[first:], rows[first:])
            if self._left_over:
                self._remove_one()

    def sync(self) -> None:
        """Makes all appended writes durable. Raises LogIOError and DiskFull."""
        self._check()
        with self._io("syncing"):
            self._sync()

    def close(self) -> None:
        """Appends a mark that proves the last group, syncs, and closes the file. After an error, it only closes."""
        file, has_failed = self._file, self._failure is not None
        if file is None:
            return
        try:
            if not has_failed:
                with self._io("closing"):
                    self._sync()
                    self.wait_for_space = lambda: False
                    try:
                        self._leave_mark()
                    except OSError as error:
                        if not is_no_space(error):  # a missing mark does no harm
                            raise
        finally:
            file.close()
            self._file = None
            if self._failure is None:
                self._failure = LogIOError("the log is closed")

    # ---- writing ---------------------------------------------------------------------------------------------

    def _encode(self, writes: Sequence[Write]) -> list[Row]:
        promised = self._promised
        rows: list[Row] = []
        for write in writes:
            if isinstance(write, WriteAccepted | WritePromise):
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

    def _append(self, writes: Sequence[Write], rows: Sequence[Row]) -> None:
        parts: list[bytes] = []
        end = self._end
        for write, row in zip(writes, rows, strict=True):
            size = record_bytes(len(row.payload))
            if end + size > self._header.capacity or self._header.version != VERSION:
                self._write(parts, end)
                self._roll(size)
                parts, end = [], self._end
            self._previous_crc = self._format.encode(
                parts, row, self._next_number, self._durable_through, self._previous_crc
            )
            self._next_number += 1
            end += size
            if isinstance(write, WriteAccepted | WritePromise):
                self._promised = write.ballot
            if isinstance(write, WriteAccepted | WriteDecided):
                content = self._contents[-1]
                content.newest_slot = max(content.newest_slot, write.slot)
        if parts:
            self._ends_in_mark = False
            self._write(parts, end)

    def _write(self, parts: list[bytes], end: int) -> None:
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
            self.durable_record = last - self._ends_in_mark

    def _leave_mark(self) -> None:
        """Appends a mark that proves the last sync. Not if the segment is full: the next group proves it then."""
        fits = self._end + record_bytes(0) <= self._header.capacity and self._header.version == VERSION
        if fits and self._next_number > 1 and not self._ends_in_mark:
            parts: list[bytes] = []
            self._previous_crc = self._format.encode(
                parts, NOTHING, self._next_number, self._durable_through, self._previous_crc, MARK
            )
            self._next_number += 1
            self._ends_in_mark = True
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
        self._with_space(partial(self._files.remove, self._path(self._left_over[0])))
        del self._left_over[0]

    def _roll(self, record_size: int) -> None:
        self._sync()
        full = self._open_file()
        header = self._header._replace(
            sequence=self._header.sequence + 1,
            capacity=max(self._segment_bytes, RECORDS_START + record_size),
            first_number=self._next_number,
            previous_crc=self._previous_crc,
            version=VERSION,
        )
        self._file = self._with_space(partial(self._make_segment, header))
        with closing(full):
            self._with_space(partial(_seal, full, header.sequence))
        self._contents[-1].end = self._end
        self._contents.append(SegmentContent(header.sequence, self._promised))
        self._header = header
        self._end = self._zeros_end = RECORDS_START

    def _make_segment(self, header: SegmentHeader) -> File:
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
            with suppress(OSError):  # a partial file would take up the space that becomes free
                self._files.remove(path + _TEMPORARY)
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

    def _make_durable(self, tail: Tail) -> None:
        """Writes the tail again, clears what recovery dropped, and completes an interrupted change of segments."""
        sequence = tail.header.sequence
        self._file = self._files.open(self._path(sequence))
        if tail.rewrite:
            self._file.pwrite(tail.rewrite, tail.rewrite_start)
        self._file.fdatasync()
        self._files.sync_directory(self._directory)
        if sequence > tail.start.first_segment:
            with closing(self._files.open(self._path(sequence - 1))) as full:
                _seal(full, sequence)

    def _path(self, sequence: int) -> str:
        return f"{self._directory}/{segment_name(sequence)}"

    def _open_file(self) -> File:
        if self._file is None:
            raise LogIOError("the log is closed")
        return self._file

    def _check(self) -> None:
        if self._failure is not None:
            raise type(self._failure)(f"the log takes no more writes: {self._failure}") from self._failure

    @contextmanager
    def _io(self, doing: str) -> Iterator[None]:
        what = f"{doing} the log in {self._directory}"
        try:
            yield
        except OSError as error:
            self._failure = storage_error(error, what)
            raise self._failure from error
        except BaseException as error:
            self._failure = LogIOError(f"{what} was cut short: {error!r}")
            raise


def _seal(full: File, next_sequence: int) -> None:
    full.pwrite(encode_seal(next_sequence), SEAL_START)
    full.fdatasync()


def _new_log(owner: int, salt: int, segment_bytes: int) -> Tail:
    seed = RecordFormat(salt).seed
    header = SegmentHeader(1, segment_bytes, owner, salt, first_number=1, previous_crc=seed)
    return Tail(header, seed, [SegmentContent(1, NO_BALLOT)])
