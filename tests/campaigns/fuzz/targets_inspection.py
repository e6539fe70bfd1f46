"""What ``paxos-rsm state`` reads: backups, the snapshots of services in them, and any two dumps."""

import json
from hashlib import sha256

from paxos_rsm.errors import ConfigError, IdentityMismatch, MachineFailed, SnapshotDamaged
from paxos_rsm.machines.user_code.states.dump_text import change_lines
from paxos_rsm.machines.user_code.states.dumps import compare_dumps
from paxos_rsm.testing.engine.memory import MemoryFiles
from paxos_rsm.testing.inspection.dumps import dump_in
from paxos_rsm.testing.inspection.saved_state import read_backup
from tests.campaigns.fuzz.target import Answered, Target, require
from tests.support.shelves import filled
from tests.unit.slot_log.datadir.helpers import backup_bytes

SCALARS = [None, True, 0, 1, -1.5, 1 << 70, float("inf"), "", "a b", "\x1b[2J", "\ud800"]
CHECKSUM_BYTES = sha256().digest_size


def _document(rng, depth=3):
    if depth == 0:
        return rng.choice(SCALARS)
    items = [_document(rng, rng.randrange(depth)) for _ in range(rng.randrange(7))]
    if rng.random() < 0.5:
        return items
    return {str(rng.choice(SCALARS)): item for item in items}


def _make_dumps(rng):
    """Returns two dumps, one on each line."""
    return None, "\n".join(json.dumps(_document(rng)) for _ in range(2)).encode()


def _compare(data):
    old, _, new = data.partition(b"\n")
    changes = compare_dumps(old, new)
    require(bool(changes) == (old != new), "different bytes count as equal")
    lines = change_lines(changes, len(changes))
    require(all(line.isprintable() for line in lines), "a line has a control character")
    try:
        json.loads(old), json.loads(new)
    except (ValueError, RecursionError):
        raise Answered from None  # the comparison has fallen back on bytes


def _make_snapshot(rng):
    machine = filled(**{f"item{n}": rng.randrange(100) for n in range(rng.randrange(4))})
    return machine.dump(), b"".join(machine.snapshot())


def _make_backup(rng):
    dump, snapshot = _make_snapshot(rng)
    middle = rng.randrange(len(snapshot))
    return dump, backup_bytes([snapshot[:middle], snapshot[middle:]])


def _dump_of_backup(data):
    file = MemoryFiles().create("/b", 0)
    file.pwrite(data, 0)
    return dump_in(read_backup(file, "/b").slices).data


def _with_checksum(data):
    content = data[:-CHECKSUM_BYTES]
    return content + sha256(content).digest()


_BYTES = {"is_proto": False, "blows_up": False}
_BACKUP_ERRORS = (SnapshotDamaged, IdentityMismatch, ConfigError, MachineFailed)
TARGETS = (
    Target("dump-comparison", _make_dumps, _compare, **_BYTES),
    Target("dump-of-snapshot", _make_snapshot, lambda data: dump_in([data]).data, (MachineFailed,), **_BYTES),
    Target("dump-of-backup", _make_backup, _dump_of_backup, _BACKUP_ERRORS, mend=_with_checksum, **_BYTES),
)
