"""Checks the segments of a running server, and writes the log again from memory (kept_writes.py).

The new log is one segment. The numbers of segments and records continue.

1. The segment becomes durable under a temporary name.
2. ``start`` names it. After a crash before this step, the directory is as the other program left it.
3. The segment gets its name. After a crash, the next start does that (:func:`finish_rewrite`).
"""

from contextlib import ExitStack, closing

from paxos_rsm.paxos.ready import WriteAccepted, WriteDecided
from paxos_rsm.paxos.types import NO_BALLOT
from paxos_rsm.slot_log.wal.files import File, FileSystem, discard, names_in
from paxos_rsm.slot_log.wal.headers import (
    HEADER_BYTES,
    RECORDS_START,
    SegmentHeader,
    decode_header,
    encode_header,
    segment_name,
)
from paxos_rsm.slot_log.wal.kept_writes import KeptWrites
from paxos_rsm.slot_log.wal.log_records import RecordFormat, record_bytes
from paxos_rsm.slot_log.wal.payloads import encode_write
from paxos_rsm.slot_log.wal.recovery import SegmentContent, Tail, read_start
from paxos_rsm.slot_log.wal.start import LogStart, write_start

_REWRITTEN = ".anew"
_REWRITE_BYTES = 1 << 20
"""Bytes that are written at a time."""


def is_segment_whole(files: FileSystem, path: str, owner: int, content: SegmentContent) -> bool:
    """Whether a segment still has its header, its size and its records. Updates ``content.seen_end``.

    Records are checked only at their current end and at the end that the last check saw; neither may be zero. An older
    copy that was written over the open segment lacks the earlier end, even if the log has continued.
    """
    with closing(files.open(path)) as file:
        header = decode_header(file.pread(HEADER_BYTES, 0))
        ends = {content.seen_end, content.end} - {RECORDS_START}
        is_whole = (
            header is not None
            and (header.owner, header.sequence) == (owner, content.sequence)
            and file.size() >= header.capacity
            and all(any(file.pread(8, end - 8)) for end in ends)
        )
    if is_whole:
        content.seen_end = content.end
    return is_whole


def rewritten_bytes(kept: KeptWrites) -> int:
    """Returns the size of the records of the new segment."""
    return sum(record_bytes(len(encode_write(write).payload)) for write, _ in kept.replay())


def rewrite_log(
    files: FileSystem, directory: str, header: SegmentHeader, kept: KeptWrites
) -> tuple[File, Tail]:
    """Writes the log as one new segment (steps 1 to 3). Returns the open file and its tail. Raises OSError."""
    path = f"{directory}/{segment_name(header.sequence)}"
    with ExitStack() as undo:
        undo.callback(discard, files, path + _REWRITTEN)
        file = undo.enter_context(closing(files.create(path + _REWRITTEN, header.capacity)))
        tail = _fill(file, header, kept)
        file.fdatasync()
        files.sync_directory(directory)
        write_start(files, directory, tail.start)
        files.rename(path + _REWRITTEN, path)
        files.sync_directory(directory)
        undo.pop_all()
    return file, tail


def finish_rewrite(files: FileSystem, directory: str) -> None:
    """Performs step 3 if a crash came after step 2, and otherwise undoes step 1."""
    for name in names_in(files, directory):
        if name.endswith(_REWRITTEN):
            path, start = f"{directory}/{name}", read_start(files, directory)
            if start is not None and name == segment_name(start.first_segment) + _REWRITTEN:
                files.rename(path, path.removesuffix(_REWRITTEN))
            else:
                files.remove(path)


def _fill(file: File, header: SegmentHeader, kept: KeptWrites) -> Tail:
    """Writes the header and all kept writes."""
    file.pwrite(encode_header(header), 0)
    records, content = RecordFormat(header.salt), SegmentContent(header.sequence, NO_BALLOT)
    number, crc, written = header.first_number, header.previous_crc, RECORDS_START
    parts: list[bytes] = []
    for write, is_readable in kept.replay():
        row = encode_write(write)
        crc = records.encode(parts, row, number, number - 1, crc)
        if not is_readable:
            parts[-1] = b"\xff" * len(parts[-1])  # its checksum and its end
        if isinstance(write, WriteAccepted | WriteDecided):
            content.newest_slot = max(content.newest_slot, write.slot)
        number += 1
        content.end += record_bytes(len(row.payload))
        if content.end - written >= _REWRITE_BYTES:
            file.pwrite(b"".join(parts), written)
            parts, written = [], content.end
    file.pwrite(b"".join(parts), written)
    start = LogStart(header.sequence, kept.compacted_through, NO_BALLOT)
    return Tail(header, crc, [content], start, content.end, number)
