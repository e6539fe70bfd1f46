"""A data directory of etcd is refused, with a pointer to the migration guide."""

import pytest

from paxos_rsm.errors import DirectoryUnusable
from paxos_rsm.slot_log.datadir.etcd_directory import refuse_etcd_directory
from paxos_rsm.slot_log.datadir.restore import restore_directory
from paxos_rsm.slot_log.wal.files import RealFiles
from tests.unit.cli.helpers import refusal, refused


@pytest.fixture
def etcd(tmp_path):
    """A directory with the files of an etcd member."""
    for name in ("snap/db", "wal/0000000000000000-0000000000000000.wal"):
        (tmp_path / "member" / name).parent.mkdir(parents=True)
        (tmp_path / "member" / name).touch()
    return tmp_path


@pytest.mark.parametrize("inner", ["", "member", "member/snap", "member/wal"])
def test_each_folder_of_an_etcd_is_refused(etcd, inner):
    said = refusal(DirectoryUnusable, refuse_etcd_directory, RealFiles(), str(etcd / inner))
    assert "docs/operate/etcd.md" in said
    assert f"{etcd}/member/snap/db" in said


def test_a_directory_that_we_use_already_and_other_folders_are_accepted(etcd):
    (etcd / "identity").touch()
    (etcd / "other").mkdir()
    (etcd / "other/member").touch()
    for directory in (etcd, etcd / "other", etcd / "new"):
        refuse_etcd_directory(RealFiles(), str(directory))


def test_every_command_refuses_an_etcd_directory_and_writes_nothing(etcd):
    assert "operate/etcd.md" in refused("verify", str(etcd), code=3)
    assert "operate/etcd.md" in refused("server", "--data-dir", str(etcd), "--force-new-cluster", code=1)
    with pytest.raises(DirectoryUnusable, match=r"operate/etcd\.md"):
        restore_directory(RealFiles(), etcd, None, name="n1", member_id=1, cluster_id_of=None, draw_bits=None)
    assert [each.name for each in etcd.iterdir()] == ["member"]
