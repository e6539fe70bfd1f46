import pytest

from paxos_rsm.config import ServerConfig
from paxos_rsm.errors import DirectoryUnusable
from paxos_rsm.server.bootstrap.preparation import prepared
from paxos_rsm.slot_log.wal.files import RealFiles


async def test_a_start_completes_what_a_crash_has_left_half_set_aside(tmp_path):
    (tmp_path / "set-aside/1").mkdir(parents=True)
    (tmp_path / "setting-aside").touch()
    (tmp_path / "identity").write_text("old")
    config = ServerConfig(data_dir=str(tmp_path))
    assert await prepared(config, RealFiles()) == config
    assert (tmp_path / "set-aside/1/identity").read_text() == "old"
    assert not (tmp_path / "setting-aside").exists()


async def test_the_data_of_an_etcd_is_found_where_etcd_puts_it_without_a_flag(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "n1.etcd/member/snap").mkdir(parents=True)
    (tmp_path / "n1.etcd/member/snap/db").touch()
    for directory in ("", "n1.etcd"):
        with pytest.raises(DirectoryUnusable, match=r"n1\.etcd has the data of an etcd"):
            await prepared(ServerConfig(name="n1", data_dir=directory), RealFiles())
    await prepared(ServerConfig(name="n1", data_dir="n1.paxos"), RealFiles())
