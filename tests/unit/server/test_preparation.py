from paxos_rsm.config import ServerConfig
from paxos_rsm.server.preparation import prepared
from paxos_rsm.storage.files import RealFiles


async def test_a_start_completes_what_a_crash_has_left_half_set_aside(tmp_path):
    (tmp_path / "set-aside/1").mkdir(parents=True)
    (tmp_path / "setting-aside").touch()
    (tmp_path / "identity").write_text("old")
    config = ServerConfig(data_dir=str(tmp_path))
    assert await prepared(config, RealFiles()) == config
    assert (tmp_path / "set-aside/1/identity").read_text() == "old"
    assert not (tmp_path / "setting-aside").exists()
