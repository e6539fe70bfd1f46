"""Mounting a small disk, and the errors on systems without one."""

import os
import sys

import pytest

from paxos_rsm.testing import FaultUnavailable, LocalClusterError
from paxos_rsm.testing.local import disks
from paxos_rsm.testing.local.disks import SmallDisk

SIZE_BYTES = 4 << 20


@pytest.fixture
def disk(tmp_path):
    """A mounted disk of 4 MiB. Skips the test if this machine cannot mount one."""
    small = SmallDisk(tmp_path / "disk", SIZE_BYTES)
    try:
        small.mount()
    except FaultUnavailable as error:
        pytest.skip(str(error))
    yield small
    small.unmount()


def test_mount_and_unmount_are_idempotent_and_unmount_drops_the_files(disk):
    (disk.path / "file").write_bytes(b"x")
    disk.mount()
    assert (disk.path / "file").exists()
    with (disk.path / "file").open("rb"):  # the file is still open
        disk.unmount()
    assert not disk.mounted
    assert list(disk.path.iterdir()) == []
    disk.unmount()
    with pytest.raises(LocalClusterError, match="not mounted"):
        disk.fill()


def test_a_missing_requirement_is_reported(tmp_path, monkeypatch):
    disk = SmallDisk(tmp_path / "disk", SIZE_BYTES)
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(FaultUnavailable, match=r"takes root, and this is user 1000.*faults\.no_space"):
        disk.mount()
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(disks, "_run", lambda *command: "permission denied")
    with pytest.raises(FaultUnavailable, match=r"permission denied.*CAP_SYS_ADMIN"):
        disk.mount()
    monkeypatch.setattr(sys, "platform", "darwin")
    with pytest.raises(FaultUnavailable, match="needs Linux"):
        disk.mount()
