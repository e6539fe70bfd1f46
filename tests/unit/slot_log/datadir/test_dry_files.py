"""Commands that only look at a data directory leave no trace in it."""

from contextlib import closing

import pytest

from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.datadir.dry_files import DryFiles
from paxos_rsm.slot_log.wal.files import RealFiles
from tests.unit.cli.helpers import run


def test_a_dry_start_changes_no_file(tmp_path):
    def start(files):
        ids = {"cluster_id": 1, "member_id": 2, "name": "n1", "segment_bytes": 65_536}
        DataDirectory.open(tmp_path, files, draw_bits=lambda bits: 7, **ids).close()

    def content():
        return {
            each: (each.stat().st_mtime_ns, each.is_file() and each.read_bytes())
            for each in tmp_path.rglob("*")
        }

    start(RealFiles())
    for is_bare in (False, True):
        if is_bare:
            (tmp_path / "LOCK").unlink()
            (tmp_path / "snapshots").rmdir()
        before = content()
        start(DryFiles())
        assert run("verify", str(tmp_path)).exit_code == 0
        assert content() == before


def test_a_dry_run_cannot_lock_the_directory_of_a_running_server(tmp_path):
    path = str(tmp_path / "LOCK")
    with closing(RealFiles().lock(path, b"1")), pytest.raises(BlockingIOError):
        DryFiles().lock(path, b"2")
