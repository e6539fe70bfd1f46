"""Other files in the data directory: the start of the log, and snapshots, which peers also send."""

import struct
from zlib import crc32

from paxos_rsm.errors import SnapshotDamaged
from paxos_rsm.slot_log.datadir.snapshot_files import SnapshotStore, snapshot_name, snapshot_slot
from paxos_rsm.slot_log.datadir.snapshot_format import (
    SnapshotEncoder,
    SnapshotMeta,
    SnapshotScan,
    decode_header,
    encode_header,
    has_end,
)
from paxos_rsm.slot_log.wal.start import START_NAME, LogStart, decode_start, write_start
from paxos_rsm.testing.engine.memory import MemoryFiles
from tests.campaigns.fuzz import values
from tests.campaigns.fuzz.target import Target, codec, mend_payload, name_target, require

DIRECTORY = "/snapshots"
_START_PAYLOAD = 24
_SNAPSHOT_HEAD = 12


# ---- where the log starts ------------------------------------------------------------------------------------


def _encode_start(start):
    files = MemoryFiles()
    files.mkdir("/log")
    write_start(files, "/log", start)
    return files.read(f"/log/{START_NAME}")


def _start(rng):
    return LogStart(values.number(rng), values.number(rng), values.promise_or_none(rng))


# ---- snapshots -----------------------------------------------------------------------------------------------


def _meta(rng):
    slot = values.number(rng)
    return SnapshotMeta(values.number(rng), slot, values.number(rng, 1, slot), values.configuration(rng))


def _mend_header(data):
    payload = data[_SNAPSHOT_HEAD + 4 :]
    head = data[:8] + struct.pack("<I", len(payload))
    return head + struct.pack("<I", crc32(payload, crc32(head))) + payload


def _decode_header(data):
    file = MemoryFiles().create("/snapshot", len(data))
    file.pwrite(data, 0)
    head = decode_header(file)
    if head is None:
        return None
    require(head.end <= len(data), "a header beyond its file")
    require(0 < head.meta.changed_in <= head.meta.slot, f"slot {head.meta.slot}")
    return head.meta


def _make_snapshot(rng):
    """Returns a complete file as a peer sends it."""
    meta = _meta(rng)
    slices = [values.blob(rng) for _ in range(rng.choice((0, 1, 3, 8)))]
    encoder = SnapshotEncoder(meta)
    parts = [encoder.header]
    for each in slices:
        parts += encoder.slice(each)
    return (meta, slices), b"".join([*parts, encoder.end()])


def _fetch_snapshot(data):
    """Fetches a snapshot in two parts, with an interruption. The result is refused or has the right content."""
    files = MemoryFiles()
    store = SnapshotStore.open(files, DIRECTORY)
    file = MemoryFiles().create("/snapshot", len(data))
    file.pwrite(data, 0)
    head = decode_header(file)
    slot = head.meta.slot if head is not None else 1
    cut = crc32(data) % (len(data) + 1)
    fetch = store.fetch(slot, len(data))
    require(fetch.write(0, data[:cut]), "the next bytes are refused")
    fetch.close()
    fetch = SnapshotStore.open(files, DIRECTORY).fetch(slot, len(data))
    # The new file is filled with zeros. So it can be complete although the next bytes are missing.
    require(not any(data[cut : fetch.offset]) or not _is_sound(file), "the file has more than was fetched")
    require(fetch.write(fetch.offset, data[fetch.offset :]), "the next bytes are refused")
    try:
        info = fetch.finish()
    except SnapshotDamaged:
        require(files.names(DIRECTORY) == [], "files of a refused snapshot remain")
        raise
    require(has_end(file, len(data)), "a complete snapshot has no end")
    meta, slices = SnapshotStore.open(files, DIRECTORY).read(info.slot)
    return meta, list(slices)


def _is_sound(file):
    try:
        SnapshotScan(file, "/snapshot").check()
    except SnapshotDamaged:
        return False
    return True


TARGETS = (
    codec(
        "log-start",
        _start,
        _encode_start,
        decode_start,
        is_proto=False,
        proto_from=_START_PAYLOAD,
        mend=mend_payload(_START_PAYLOAD),
        blows_up=False,
    ),
    codec(
        "snapshot-header",
        _meta,
        lambda meta: encode_header(meta)[0],
        _decode_header,
        is_proto=False,
        proto_from=_SNAPSHOT_HEAD + 4,
        mend=_mend_header,
    ),
    Target(
        "snapshot-file", _make_snapshot, _fetch_snapshot, (SnapshotDamaged,), is_proto=False, blows_up=False
    ),
    name_target("snapshot-name", snapshot_name, snapshot_slot),
)
