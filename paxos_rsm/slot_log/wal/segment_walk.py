"""Walks through the records of one segment, for a start (recovery.py, which has the rules) and for verify.py."""

from collections.abc import Iterator

from paxos_rsm.slot_log.wal.headers import RECORDS_START, SegmentHeader, segment_name
from paxos_rsm.slot_log.wal.log_records import Record, RecordFormat
from paxos_rsm.slot_log.wal.payloads import salvage_header


class SegmentDamaged(Exception):
    """A segment is damaged. ``why`` describes the record ``number`` at ``offset``, or else the whole file."""

    def __init__(self, offset: int, number: int | None, why: str) -> None:
        super().__init__(why)
        self.offset = offset
        self.number = number
        self.why = why


class SegmentWalk:
    """Reads the records of a segment in order.

    ``following`` is the header of the next segment. With ``repair``, the walk continues past damaged entries.
    """

    def __init__(
        self,
        data: bytes,
        header: SegmentHeader,
        following: SegmentHeader | None,
        *,
        repair: bool,
        is_crc_known: bool,
    ) -> None:
        self.data = data[: header.capacity]
        self._capacity = header.capacity
        self._following = following
        self._repair = repair
        self._format = RecordFormat(header.salt, header.version)
        self.end = RECORDS_START
        """Offset of the end of the records that were read."""
        self.next_number = header.first_number
        self.previous_crc = header.previous_crc
        self.is_crc_known = is_crc_known
        """False after a damaged record, whose checksum may be the damaged part."""

    def check_size(self) -> None:
        """Raises SegmentDamaged if the file was truncated."""
        if len(self.data) < self._capacity:
            why = f"it is shorter than the {self._capacity} bytes that it was created with"
            raise SegmentDamaged(len(self.data), None, why)

    def records(self) -> Iterator[Record]:
        """Yields the records; ``end`` is the offset of the current one. Stops at a torn write. Raises SegmentDamaged.

        For a record that is not valid, ``salvage_header`` returns what its header says.
        """
        following = self._following
        while following is None or self.next_number < following.first_number:
            record = self._format.read(self.data, self.end)
            if record is None or not (record.is_valid or self._can_pass(record)):
                self._check_end()
                return
            if not self._follows(record):
                raise self.damaged(f"its record {record.number} does not follow the previous one")
            yield record
            self.end, self.previous_crc, self.is_crc_known = record.end, record.crc, record.is_valid
            self.next_number += 1

    def damaged(self, why: str) -> SegmentDamaged:
        return SegmentDamaged(self.end, self.next_number, why)

    def _check_end(self) -> None:
        """Raises SegmentDamaged unless a torn write explains why the next record is missing."""
        if self._following is not None:
            cause = self._format.damage(self.data, self.end) or "it is missing"
            raise self.damaged(f"{cause}, although {segment_name(self._following.sequence)} goes on after it")
        if (why := self._format.loss(self.data, self.end, self.next_number)) is not None:
            raise self.damaged(why)

    def _can_pass(self, record: Record) -> bool:
        """Whether repair may skip a record with an invalid payload: it was synced, and its header says what is lost."""
        if not self._repair or record.end > len(self.data) or not self._follows(record):
            return False
        if self._following is None and self._format.loss(self.data, self.end, record.number) is None:
            return False
        try:
            return salvage_header(record) is not None or record.is_sync_proof
        except ValueError as error:
            raise self.damaged(str(error)) from error

    def _follows(self, record: Record) -> bool:
        """Whether the record has the next number and names the checksum of the previous record."""
        is_chained = record.previous_crc == self.previous_crc or not self.is_crc_known
        return record.number == self.next_number and is_chained
