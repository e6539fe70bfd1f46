"""Files of the log: rows, segments, whole logs, and the identity."""

import struct
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from random import Random
from zlib import crc32

from paxos_rsm.errors import IdentityMismatch, InvariantViolation, LogDamaged, UnknownEntry
from paxos_rsm.paxos.ready import Write, WriteAccepted, WriteDecided, WritePromise
from paxos_rsm.paxos.types import join_frames, split_frames
from paxos_rsm.slot_log.codec.entries import ballot_to_pb, entry_to_pb
from paxos_rsm.slot_log.datadir.identity import IDENTITY_NAME, Identity, read_identity, write_identity
from paxos_rsm.slot_log.wal.base import Recovered
from paxos_rsm.slot_log.wal.headers import (
    HEADER_BYTES,
    RECORDS_START,
    VERSION,
    SegmentHeader,
    decode_header,
    encode_header,
    segment_name,
    segment_sequence,
)
from paxos_rsm.slot_log.wal.log_records import PAYLOAD_BYTES_MAX, RecordFormat, Row
from paxos_rsm.slot_log.wal.payloads import decode_write, encode_write, salvage_header
from paxos_rsm.slot_log.wal.recovery import read_log
from paxos_rsm.slot_log.wal.segments import SEGMENT_BYTES_MIN, SegmentLog
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles
from paxos_rsm.v1 import paxos_pb2, storage_pb2
from tests.campaigns.fuzz import values
from tests.campaigns.fuzz.target import Answered, Target, codec, mend_payload, name_target, require

LOG = "/log"
OWNER = 0x5EED
IMAGES = 32
FLIPS_MAX = 4
"""Maximum number of flipped bits that recovery must always notice. More of them may look like a torn write."""


def _disk(contents):
    """Returns a disk with these files in one directory. All are durable."""
    files = MemoryFiles()
    files.mkdir(LOG)
    files.sync_directory("/")
    for name, data in contents.items():
        file = files.create(f"{LOG}/{name}", len(data))
        file.pwrite(data, 0)
        file.fdatasync()
        file.close()
    files.sync_directory(LOG)
    return files


def _open(files, *, create=False):
    return SegmentLog.open(
        files,
        LOG,
        owner=OWNER,
        draw_bits=Random(1).getrandbits,
        create=create,
        segment_bytes=SEGMENT_BYTES_MIN,
    )


# ---- one row -------------------------------------------------------------------------------------------------


_ROW = struct.Struct("<BQQQ")


def _row_bytes(row):
    return _ROW.pack(*row[:4]) + row.payload


def _row(data):
    """Returns a row for any bytes."""
    kind, slot, round_, node = _ROW.unpack(data[: _ROW.size].ljust(_ROW.size, b"\0"))
    return Row(kind, slot, round_, node, data[_ROW.size :])


def _make_write(rng):
    write = values.write(rng)
    if rng.random() < 0.2:
        return write, _row_bytes(Row(0, 0, 0, 0, _version_1(write)))
    return write, _row_bytes(encode_write(write))


def _version_1(write):
    """Returns the payload of format 1, which contains the whole record."""
    record = storage_pb2.LogRecord()
    match write:
        case WriteAccepted(slot, ballot, entry):
            record.accepted.CopyFrom(
                paxos_pb2.SlotEntry(slot=slot, ballot=ballot_to_pb(ballot), entry=entry_to_pb(entry))
            )
        case WritePromise(ballot):
            record.promise.CopyFrom(ballot_to_pb(ballot))
        case WriteDecided(slot, entry):
            record.decided.CopyFrom(paxos_pb2.SlotEntry(slot=slot, entry=entry_to_pb(entry)))
        case _:
            record.decided_through = write.slot
    return record.SerializeToString()


def _decode_write(data):
    write = decode_write(_row(data))
    slot = getattr(write, "slot", 0)
    require(0 <= slot <= values.NUMBER_MAX, f"slot {slot}")
    require(decode_write(encode_write(write)) == write, "it changes when it is written again")
    return write


_FORMAT = RecordFormat(0x1234)


def _make_record(rng):
    payload = rng.randbytes(rng.randint(0, 900)) if rng.random() < 0.7 else bytes(rng.randint(0, 2_000))
    parts = []
    slot, round_, node = [values.counter(rng) for _ in range(3)]
    row = Row(rng.getrandbits(8), slot, round_, node, payload)
    _FORMAT.encode(
        parts, row, values.number(rng), values.watermark(rng), rng.getrandbits(32), rng.choice((0, 256))
    )
    data = b"".join(parts)
    return _FORMAT.read(data, 0), data


def _mend_record(data):
    if len(data) < 72:
        return data
    head = crc32(data[:56], _FORMAT.seed)
    length = int.from_bytes(data[4:8], "little")
    end = 64 + length + -length % 8
    body = data[64:end]
    data = data[:56] + struct.pack("<I", head) + data[60:]
    if end + 8 <= len(data):
        data = data[:end] + struct.pack("<I", crc32(body, head)) + data[end + 4 :]
    return data


def _decode_record(data):
    record = _FORMAT.read(data, 0)
    for offset, later in _FORMAT.later(data, 0, 0):
        require(0 < offset < later.end <= len(data), "a record beyond its segment")
    if record is not None:
        with suppress(ValueError):
            salvage_header(record)
    if record is None or not record.is_valid:
        raise Answered("torn" if _FORMAT.damage(data, 0) is None else "damaged")
    require(
        record.end <= len(data) and len(record.row.payload) <= PAYLOAD_BYTES_MAX,
        "a record beyond its segment",
    )
    return record


def _make_header(rng):
    sequence, capacity, owner, salt, first = [values.counter(rng) for _ in range(5)]
    header = SegmentHeader(
        sequence, capacity, owner, salt, first, rng.getrandbits(32), rng.choice((1, VERSION))
    )
    return header, encode_header(header)


def _mend_header(data):
    return data[: HEADER_BYTES - 4] + struct.pack("<I", crc32(data[: HEADER_BYTES - 4]))


def _decode_header(data):
    header = decode_header(data)
    if header is None:
        raise Answered("None")
    require(encode_header(header) == data[:HEADER_BYTES], "it changes when it is written again")
    return header


# ---- the identity --------------------------------------------------------------------------------------------

_IDENTITY_PAYLOAD = 28


def _identity(rng):
    name, boots = values.text(rng), rng.randint(0, 2**40)
    cluster, member, incarnation = [values.number(rng) for _ in range(3)]
    return Identity(cluster, member, name, incarnation, boots, restored_from=rng.choice(("", "ab" * 32)))


def _encode_identity(identity):
    files = _disk({})
    write_identity(files, LOG, identity)
    return files.read(f"{LOG}/{IDENTITY_NAME}")


def _check_identity(identity):
    require(0 < identity.incarnation <= values.NUMBER_MAX, f"incarnation {identity.incarnation}")


# ---- a whole log, damaged ------------------------------------------------------------------------------------


@dataclass(frozen=True)
class _Image:
    """A log that was written and synced. ``counts[n]`` is the number of writes in the first n records."""

    contents: dict[str, bytes]
    writes: tuple[Write, ...]
    counts: tuple[int, ...]
    used: dict[str, int]

    @cache  # noqa: B019 (only IMAGES logs are kept)
    def replayed(self, records):
        """Returns the state after this number of records."""
        recovered = Recovered()
        for write in self.writes[: self.counts[records]]:
            recovered.apply(write)
        return recovered

    def __hash__(self):
        return id(self)


@cache
def _image(number):
    """Returns one of some different logs, with one to four segments, closed or not, opened once or several times."""
    rng = Random(number)
    files = _disk({})
    writes = []
    counts = [0]
    log, _ = _open(files, create=True)
    history = values.history(rng, rng.choice((1, 3, 10, 40, 60)), rng.choice((10, 300, 900)))
    while history:
        group, history = history[: (size := rng.randint(1, 6))], history[size:]
        log.append(group)
        log.sync()
        counts += range(len(writes) + 1, len(writes) + len(group) + 1)
        writes += group
        if rng.random() < 0.15 or (not history and rng.random() < 0.5):
            log.close()
            counts += [len(writes)] * (log._next_number - len(counts))
            if history:
                log, _ = _open(files)
    contents = {name: files.read(f"{LOG}/{name}") for name in files.names(LOG)}
    used = {name: len(data.rstrip(b"\0")) for name, data in contents.items()}
    return _Image(contents, tuple(writes), tuple(counts), used)


_CASE = struct.Struct(">H")
_EDIT = struct.Struct(">BII")
_FLIP_KINDS = 5
_KINDS = 13
_TOLD_BY_ITSELF = {*range(_FLIP_KINDS), 6, 10}
"""Edits that a seal or a header reveals if they happen alone: flipped bits, and a truncated or removed file."""


def _make_case(rng):
    """Draws a log and edits. An edit has a kind, a place and a number."""
    number = rng.randrange(IMAGES)
    only_flips = rng.random() < 0.5
    edits = [
        _EDIT.pack(
            rng.randrange(_FLIP_KINDS if only_flips else _KINDS), rng.getrandbits(32), rng.getrandbits(32)
        )
        for _ in range(rng.choice((0, 1, 1, 1, 1, 2, 3, FLIPS_MAX)))
    ]
    image = _image(number)
    real = image.replayed(len(image.counts) - 1) if not edits else None
    return real, _CASE.pack(number) + b"".join(edits)


def _place(image, names, where):
    """Returns a file and an offset in it, usually within its records."""
    name = names[where % len(names)]
    where //= len(names)
    used, at = image.used[name], where >> 3
    match where & 7:
        case 0:
            return name, at % len(image.contents[name])
        case 1:
            return name, at % (HEADER_BYTES + 8)
        case 2:
            return name, 4096 + at % 24
        case 3:
            return name, max(RECORDS_START, used - 1 - at % 120)
        case _:
            return name, RECORDS_START + at % max(1, used - RECORDS_START)


def _edit(image, contents, kind, where, value):
    names = sorted(contents)
    if not names:
        return
    name, at = _place(image, sorted(image.contents), where)
    data = contents.get(name, b"")
    match kind:
        case 5:
            new = data[:at] + bytes((value & 0xFF,)) + data[at + 1 :]
        case 6:
            new = data[:at]
        case 7:
            size = value % 1_500
            new = data[:at] + bytes(min(size, max(0, len(data) - at))) + data[at + size :]
        case 8:
            new = data[:at] + bytes(value % 40) + data[at:]
        case 9:
            new = data[:at] + data[at + value % 40 :]
        case 10:
            contents.pop(name, None)
            return
        case 11:
            new = contents[names[value % len(names)]]
        case 12:
            new = (
                data[:at]
                + struct.pack("<I", values.INTERESTING_32[value % len(values.INTERESTING_32)])
                + data[at + 4 :]
            )
        case _:
            if at >= len(data):
                return
            new = data[:at] + bytes((data[at] ^ 1 << value % 8,)) + data[at + 1 :]
    contents[name] = new


def _recover_case(case):
    """Recovers a damaged log.

    Damage is reported, or the log has what was written: all of it if only a few bits were flipped, otherwise a
    prefix.
    """
    if len(case) < _CASE.size:
        raise Answered("no case")
    image = _image(_CASE.unpack_from(case)[0] % IMAGES)
    contents = dict(image.contents)
    rest = case[_CASE.size :]
    edits = [_EDIT.unpack_from(rest, at) for at in range(0, len(rest) - _EDIT.size + 1, _EDIT.size)][:8]
    for kind, where, value in edits:
        _edit(image, contents, kind % _KINDS, where, value)
    files = _disk(contents)
    try:
        found = read_log(files, LOG, OWNER)
    except LogDamaged:
        _repair_case(image, files, edits)
        raise
    if found is None:
        require(not contents, "an existing log counts as missing")
        raise Answered("no log")
    recovered, tail = found
    kinds = {kind % _KINDS for kind, _, _ in edits}
    if kinds <= _TOLD_BY_ITSELF:
        whole = all(len(contents.get(name, b"")) >= len(data) for name, data in image.contents.items())
        require(whole, "a part of the log is missing without an error")
    records = tail.next_number - 1
    everything = len(image.counts) - 1
    require(
        records <= everything and recovered == image.replayed(records),
        "the log has writes that never happened",
    )
    if len(edits) <= FLIPS_MAX and kinds <= set(range(_FLIP_KINDS)):
        lost = everything - records
        require(recovered == image.replayed(everything), f"the last {lost} records are lost without an error")
    log, opened = _open(files)
    require(opened == recovered, "opening the log and reading it give different states")
    log.close()
    files.crash(Random(1), CrashMode.DROP)
    again = read_log(files, LOG, OWNER)
    require(again is not None and again[0] == recovered, "a start has used writes that are not durable")
    return recovered


def _repair_case(image, files, edits):
    """After a few flipped bits the promise is still there, and every lost slot is reported as unreadable."""
    if len(edits) > FLIPS_MAX or any(kind % _KINDS >= _FLIP_KINDS for kind, _, _ in edits):
        return
    try:
        found = read_log(files, LOG, OWNER, repair=True)
    except LogDamaged:
        return
    require(found is not None, "an existing log counts as missing")
    recovered = found[0] if found is not None else Recovered()
    real = image.replayed(len(image.counts) - 1)
    require(recovered.promised == real.promised, "the promise is lower than before")
    require(recovered.decided_through == real.decided_through, "the watermark is lower than before")
    require(
        recovered.slots.keys() | recovered.unreadable == real.slots.keys(), "a slot is gone without a message"
    )
    require(not recovered.slots.keys() & recovered.unreadable, "a slot is both readable and unreadable")
    for slot, held in recovered.slots.items():
        require(held == real.slots[slot], f"slot {slot} has another entry")


# ---- a whole log whose rows are wrong, and its checksums right -----------------------------------------------


def _make_rows(rng):
    history = values.history(rng, rng.randint(0, 8), 60)
    recovered = Recovered()
    for write in history:
        recovered.apply(write)
    return recovered, join_frames(_row_bytes(encode_write(write)) for write in history)


def _recover_rows(data):
    header = SegmentHeader(1, RECORDS_START + 2 * len(data) + (64 << 10), OWNER, 5, 1, RecordFormat(5).seed)
    form = RecordFormat(header.salt)
    parts = [encode_header(header).ljust(RECORDS_START, b"\0")]
    crc = header.previous_crc
    for number, each in enumerate(list(split_frames(data))[:1_000], 1):
        crc = form.encode(parts, _row(each), number, number - 1, crc)
    segment = b"".join(parts)
    header = header._replace(capacity=len(segment) + 512)
    files = _disk({segment_name(1): encode_header(header) + segment[HEADER_BYTES:] + bytes(512)})
    found = read_log(files, LOG, OWNER)
    require(found is not None, "an existing log counts as missing")
    recovered, _ = found or (Recovered(), None)
    require(
        recovered.decided_through == 0 or recovered.decided_through in recovered.slots,
        "decided, and not there",
    )
    return recovered


TARGETS = (
    Target(
        "log-row",
        _make_write,
        _decode_write,
        (UnknownEntry, ValueError),
        is_proto=False,
        proto_from=_ROW.size,
    ),
    Target(
        "log-rows",
        _make_rows,
        _recover_rows,
        (LogDamaged, UnknownEntry, InvariantViolation, ValueError),
        is_joined=True,
        blows_up=False,
    ),
    Target("log-record", _make_record, _decode_record, is_proto=False, mend=_mend_record),
    Target("segment-header", _make_header, _decode_header, is_proto=False, mend=_mend_header, blows_up=False),
    name_target("segment-name", segment_name, segment_sequence),
    Target(
        "recovery", _make_case, _recover_case, (LogDamaged, IdentityMismatch), is_proto=False, blows_up=False
    ),
    codec(
        "identity",
        _identity,
        _encode_identity,
        lambda data: read_identity(_disk({IDENTITY_NAME: data}), LOG),
        (LogDamaged, IdentityMismatch),
        check=_check_identity,
        is_proto=False,
        proto_from=_IDENTITY_PAYLOAD,
        mend=mend_payload(_IDENTITY_PAYLOAD),
        blows_up=False,
    ),
)
