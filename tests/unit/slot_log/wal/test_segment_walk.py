"""A start and a check of the files take the same walk. test_recovery.py and test_repair.py have its rules."""

from paxos_rsm.slot_log.datadir.verify import DirectoryVerdict, verify
from paxos_rsm.slot_log.wal.headers import RECORDS_START, decode_header, segment_name
from paxos_rsm.slot_log.wal.log_records import RecordFormat
from tests.unit.slot_log.datadir.helpers import PATH
from tests.unit.slot_log.datadir.used_directory import FIRST, used


def test_a_record_that_a_start_refuses_is_the_problem_of_its_file():
    """The record is valid by itself, but has the wrong checksum of the one before."""
    files = used()
    data = files.read(FIRST)
    header = decode_header(data)
    records = RecordFormat(header.salt)
    first = records.read(data, RECORDS_START)
    second, parts = records.read(data, first.end), []
    records.encode(parts, second.row, second.number, second.durable_through, first.crc ^ 1)
    files.open(FIRST).pwrite(b"".join(parts), first.end)
    report = verify(files, PATH)
    problem, why = report.first_problem, "record 6: its record 6 does not follow the previous one"
    assert (problem.name, problem.offset, problem.problem) == (f"log/{segment_name(3)}", first.end, why)
    assert report.verdict is DirectoryVerdict.REFUSED
    assert f"{FIRST} at byte {first.end}, {why}" in report.meaning[0]
