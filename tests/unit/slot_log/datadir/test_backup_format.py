"""Backup files: round trips, and refusal of damaged, truncated and newer files."""

import hashlib
import json

import pytest

from paxos_rsm.errors import IdentityMismatch, SnapshotDamaged
from paxos_rsm.slot_log.datadir.backup_format import (
    END,
    HEAD_BYTES,
    SLICE_HEAD,
    BackupHead,
    check_backup,
    decode_backup_head,
    encode_head,
    padding,
    read_slices,
)
from paxos_rsm.testing.engine.memory import MemoryFiles
from tests.unit.slot_log.datadir.helpers import backup_bytes

SLICES = [b"one", b"\0" * 700, b"x"]


def read(data):
    """Checks these bytes as a backup file. Returns the backup and its slices."""
    file = MemoryFiles().create("/b", 0)
    file.pwrite(data, 0)
    backup = check_backup(file, "/b")
    return backup, list(read_slices(file, backup))


def sealed(data):
    """Appends the right checksum."""
    return data[:-32] + hashlib.sha256(data[:-32]).digest()


@pytest.mark.parametrize("slices", [[], [b"a"], SLICES, [b"\xff" * 4, b"", END]])
def test_slices_and_head_round_trip(slices):
    data = backup_bytes(slices)
    backup, found = read(data)
    slices = [each for each in slices if each]
    assert found == slices
    assert (backup.size, backup.sha256) == (len(data), data[-32:].hex())
    assert backup.head == BackupHead(
        sum(4 + len(each) for each in slices) + 4, 0xC1, 0x31, 17, 9, "m:M", keys=3
    )
    assert len(data) % 512 == 32


@pytest.mark.slow
def test_every_flipped_bit_and_every_cut_is_found():
    data = backup_bytes(SLICES)
    for at in range(len(data)):
        changed = bytearray(data)
        changed[at] ^= 1 << at % 8
        with pytest.raises((SnapshotDamaged, IdentityMismatch), match="/b"):
            read(bytes(changed))
    for size in range(len(data)):
        with pytest.raises(SnapshotDamaged, match="the backup /b is damaged: "):
            read(data[:size])
    with pytest.raises(SnapshotDamaged, match="it was cut off or extended"):
        read(data + b"\0")


def test_another_format_is_refused_and_named():
    for version in ("3", "0", "77777777777"):
        data = backup_bytes(SLICES).replace(b"snapshot 2\n", f"snapshot {version}\n".encode(), 1)
        with pytest.raises(IdentityMismatch, match=rf"has format {version}, .* up to 2"):
            read(sealed(data))


def test_version_1_has_no_lengths():
    head = encode_head(BackupHead(6, 1, 2, 3, 4, "m:M")).replace(b"snapshot 2\n", b"snapshot 1\n", 1)
    head = head.replace(b', "keys": null', b" " * 14)
    backup, slices = read(sealed(head + b"state!" + padding(6) + bytes(32)))
    assert (backup.head.version, backup.head.keys, slices) == (1, None, [b"state!"])


@pytest.mark.parametrize(
    "state",
    [
        SLICE_HEAD.pack(0) + END,  # slices are never empty
        SLICE_HEAD.pack(9) + b"short" + END,
        SLICE_HEAD.pack(1) + b"a",  # no end
        END + END,
    ],
)
def test_slices_that_do_not_add_up_are_refused_under_a_right_checksum(state):
    head = encode_head(BackupHead(len(state), 1, 2, 3, 4, "m:M"))
    with pytest.raises(SnapshotDamaged, match="no slice begins at byte"):
        read(sealed(head + state + padding(len(state)) + bytes(32)))


@pytest.mark.parametrize(
    "head_json",
    [
        b"",
        b"[]",
        b"{}",
        b'{"bytes": -1}',
        b"[" * 400,
        b'{"bytes":4,"cluster_id":1,"member_id":1,"applied_slot":1,"revision":1,"machine":7}',
        b'{"bytes":4,"cluster_id":true,"member_id":1,"applied_slot":1,"revision":1,"machine":""}',
        b'{"bytes":4,"cluster_id":1,"member_id":1,"applied_slot":1,"revision":1,"machine":"","more":1}',
    ],
)
def test_a_head_that_cannot_be_read_is_refused(head_json):
    head = (b"paxos_rsm snapshot 2\n" + head_json).ljust(HEAD_BYTES)
    with pytest.raises(SnapshotDamaged, match="its head cannot be read"):
        read(sealed(head + END + padding(4) + bytes(32)))


def test_a_head_has_its_length_whatever_the_machine_is_called():
    head = BackupHead(1, 2**64 - 1, 2**64 - 1, 2**63, 2**63, "\U0001f980" * 300, 9)
    assert len(encode_head(head)) == HEAD_BYTES


def test_ancestors_need_no_new_entry_in_the_head_and_never_shorten_the_name():
    """Earlier releases refuse a head with an unknown entry, and overwrite ``version``."""
    ancestors = tuple(2**63 - number for number in range(1, 7))
    for machine, all_fit in (("a:B", True), ("a:" + "B" * 198, False)):
        head = BackupHead(2**40, 2**62, 2**62, 2**40, 2**40, machine, 2**30, ancestors=ancestors)
        data = encode_head(head)
        assert json.loads(data.partition(b"\n")[2]).keys() == {
            *("bytes", "cluster_id", "member_id", "applied_slot", "revision", "machine", "keys", "version")
        }
        found = decode_backup_head(data, "/b")
        assert (found.machine, found.ancestors) == (machine, ancestors[: len(found.ancestors)])
        assert (len(found.ancestors) == 6) == all_fit
