"""Syncing and allocating files. The tests replace the calls of this system by those of others."""

import errno
import os
from types import SimpleNamespace

import pytest

from paxos_rsm.util.os import file_io


@pytest.fixture
def opened(tmp_path):
    """Returns the descriptor of an empty file."""
    fd = os.open(tmp_path / "file", os.O_RDWR | os.O_CREAT)
    yield fd
    os.close(fd)


def test_macos_syncs_with_f_fullfsync(monkeypatch, opened):
    calls = []
    fake = SimpleNamespace(F_FULLFSYNC=51, fcntl=lambda fd, command: calls.append((fd, command)))
    monkeypatch.setattr(file_io, "fcntl", fake)
    monkeypatch.delattr(os, "fdatasync")
    file_io.sync_data(opened)
    file_io.sync(opened)
    assert calls == [(opened, 51), (opened, 51)]


def test_sync_falls_back_to_fsync_only_if_f_fullfsync_is_unsupported(monkeypatch, opened):
    def refuse(_fd, _command):
        raise OSError(number, os.strerror(number))

    synced = []
    monkeypatch.setattr(file_io, "fcntl", SimpleNamespace(F_FULLFSYNC=51, fcntl=refuse))
    monkeypatch.setattr(os, "fsync", synced.append)
    number = errno.ENOTSUP
    file_io.sync(opened)
    assert synced == [opened]
    number = errno.EIO
    with pytest.raises(OSError) as raised:
        file_io.sync(opened)
    assert raised.value.errno == errno.EIO
    assert synced == [opened]


def test_allocate_returns_false_without_posix_fallocate(monkeypatch, opened):
    assert file_io.allocate(opened, 4096)
    monkeypatch.delattr(os, "posix_fallocate")
    assert not file_io.allocate(opened, 4096)
