"""The start of a log whose first slots were deleted, and the order in which they are deleted.

The file ``start`` in the log's directory exists since the log was first compacted or rewritten. It names the first
segment that is still part of the log, the last compacted slot, and the promise at the end of the deleted segments. If
the file is damaged, the promise is lost, so the server does not start.

After a crash between two of these steps, the server still has its state and its votes:

1. The snapshot of the compacted slot, or of a later one, becomes durable, then its name (snapshot_files.py). Only now
   may the log get ``WriteCompacted``.
2. All earlier writes to the log are synced (segments.py).
3. ``start`` is replaced durably. From now on, segments before the first one that it names are not part of the log.
4. These segments are removed, in any order. If a crash undoes a removal, the next start repeats it.
"""

from typing import NamedTuple

from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Slot
from paxos_rsm.slot_log.codec.entries import ballot_from_pb, ballot_to_pb
from paxos_rsm.slot_log.codec.messages import NUMBER_MAX
from paxos_rsm.slot_log.wal.files import FileSystem
from paxos_rsm.slot_log.wal.small_files import payload_of, replace_file
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.v1 import storage_pb2

START_NAME = "start"
_MAGIC = b"paxos_rsm start\n"


class LogStart(NamedTuple):
    """Start of a log. ``promised`` is the promise at the end of the segments before ``first_segment``."""

    first_segment: int
    compacted_through: Slot
    promised: Ballot


WHOLE = LogStart(1, 0, NO_BALLOT)
"""Start of a log from which nothing was deleted."""


def decode_start(data: bytes) -> LogStart | None:
    """Decodes the file. Returns None if it is invalid."""
    payload = payload_of(data, _MAGIC)
    if payload is None:
        return None
    try:
        message = storage_pb2.LogStart.FromString(payload)
    except DECODE_ERRORS:
        return None
    start = LogStart(message.first_segment, message.compacted_through, ballot_from_pb(message.promised))
    numbers = (start.first_segment, *(() if start.promised == NO_BALLOT else start.promised))
    is_valid = start.compacted_through <= NUMBER_MAX and all(0 < number <= NUMBER_MAX for number in numbers)
    # A log from which nothing was deleted has no such file.
    return start if is_valid and start[:2] != WHOLE[:2] else None


def write_start(files: FileSystem, directory: str, start: LogStart) -> None:
    """Replaces the file, atomically and durably. Raises OSError."""
    payload = storage_pb2.LogStart(
        first_segment=start.first_segment,
        compacted_through=start.compacted_through,
        promised=ballot_to_pb(start.promised),
    ).SerializeToString(deterministic=True)
    replace_file(files, directory, START_NAME, (_MAGIC, payload), temporary="start.new")
