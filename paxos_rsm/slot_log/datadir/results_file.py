"""The file ``results``, which has a checksum of the results of each slot that a user's code has executed here.

::

    header    16 bytes    names the implementation of protobuf, because the two serialize a map differently
    records   16 bytes    a ring, in which the slot decides the place: checksum, weight, CRC of the entry, seal

A record is written before its results leave the member, and is never synced. So it outlasts any crash of the process,
and a power failure leaves only the last slots unchecked. The *seal* is a CRC of the record, its slot and the member's
incarnation. A record that is torn, damaged, from an earlier round of the ring or from another member counts as missing.
"""

import logging
from enum import IntEnum
from struct import Struct
from typing import NamedTuple
from zlib import crc32

from paxos_rsm.paxos.types import Batch, Entry, Slot
from paxos_rsm.slot_log.wal.files import File, FileSystem, storage_error
from paxos_rsm.util.protobuf import IMPLEMENTATION

log = logging.getLogger(__name__)

RESULTS_NAME = "results"
HEADER = f"results1 {IMPLEMENTATION}".encode().ljust(16)[:16]
RECORD = Struct("<IIII")
SEALED = Struct("<QQIII")  # incarnation, slot, and the record without its seal
RECORDS = 1 << 20
"""Number of records in the ring. A snapshot is usually due long before the log has that many slots."""

DISCARDED = (
    "%s is damaged, or is from another implementation of protobuf, so this start replays the log unchecked"
)
UNWRITTEN = "cannot write %s, so a replay after a crash would not be checked: %s"


class Weight(IntEnum):
    """What a record proves if the members' records of one slot differ. A higher weight wins."""

    TENTATIVE = 1
    """The member was catching up after its start, and had answered no call yet. The record does not bind it."""
    LATE = 2
    """The member was catching up after its start, and has served that state since."""
    GIVEN = 3
    """The member was serving, so a caller may have got these very results."""
    ACCEPTED = 4
    """The operator has deleted the file, in order to accept these results."""


class ResultRecord(NamedTuple):
    checksum: int
    weight: int
    entry_crc: int = 0
    """A copy of a running member's directory may have records beyond its log, whose slots then get other entries."""

    @property
    def is_binding(self) -> bool:
        return self.weight > Weight.TENTATIVE


def crc_of(entry: Entry | None) -> int:
    return crc32(entry.data) if type(entry) is Batch else 0


class ResultsFile:
    """Reads and writes records. A failed write only leaves a slot unchecked, so that a full disk stops no member."""

    def __init__(
        self, files: FileSystem, directory: str, incarnation: int, *, is_expected: bool = True
    ) -> None:
        """Changes nothing. Raises StorageError if the file exists, but cannot be read.

        ``is_expected``: an earlier process has kept the file here.
        """
        self._files = files
        self._directory = directory
        self.path = f"{directory}/{RESULTS_NAME}"
        self._incarnation = incarnation
        self._file: File | None = None
        """None while there is no file with our header."""
        self._has_warned = False
        self.was_deleted = False
        try:
            self._open()
        except FileNotFoundError:
            self.was_deleted = is_expected
        except OSError as error:
            self.close()
            raise storage_error(error, f"reading {self.path}") from error

    def _open(self) -> None:
        self._file = self._files.open(self.path)
        header = self._file.pread(len(HEADER), 0)
        if header != HEADER:
            if header.strip(b"\0"):
                log.warning(DISCARDED, self.path)
            self.close()

    def prepare(self) -> None:
        """Creates the file unless it is usable. Call this before the first slot."""
        if self._file is None:
            self.clear()

    def clear(self) -> None:
        """Replaces the file with one without records. Its name is durable, because a missing file has a meaning."""
        self.close()
        try:
            is_new = not self._files.exists(self.path)
            self._file = self._files.create(self.path, 0)
            if is_new:
                self._files.sync_directory(self._directory)
            self._file.pwrite(HEADER, 0)
        except OSError as error:
            self.close()
            self._warn(error)

    def write(self, slot: Slot, record: ResultRecord) -> None:
        self.prepare()  # the disk may have had no space for the file
        if self._file is None:
            return
        try:
            self._file.pwrite(RECORD.pack(*record, self._seal(slot, *record)), _offset_of(slot))
        except OSError as error:
            self._warn(error)
        else:
            self._has_warned = False

    def read(self, slot: Slot) -> ResultRecord | None:
        return self.read_all(range(slot, slot + 1)).get(slot)

    def read_all(self, slots: range) -> dict[Slot, ResultRecord]:
        """Returns the valid records of these slots. Raises StorageError."""
        records = {}
        while slots and self._file is not None:
            part = slots[: RECORDS - slots.start % RECORDS]  # up to the end of the ring
            try:
                data = self._file.pread(len(part) * RECORD.size, _offset_of(part.start))
            except OSError as error:
                raise storage_error(error, f"reading {self.path}") from error
            whole = data[: len(data) - len(data) % RECORD.size]
            for slot, (checksum, weight, entry_crc, seal) in enumerate(RECORD.iter_unpack(whole), part.start):
                if weight and seal == self._seal(slot, checksum, weight, entry_crc):
                    records[slot] = ResultRecord(checksum, weight, entry_crc)
            slots = slots[len(part) :]
        return records

    def close(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            file.close()

    def _seal(self, slot: Slot, checksum: int, weight: int, entry_crc: int) -> int:
        return crc32(SEALED.pack(self._incarnation, slot, checksum, weight, entry_crc))

    def _warn(self, error: OSError) -> None:
        if not self._has_warned:
            log.warning(UNWRITTEN, self.path, error)
        self._has_warned = True


def _offset_of(slot: Slot) -> int:
    return len(HEADER) + slot % RECORDS * RECORD.size
