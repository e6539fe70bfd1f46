"""A server without data founds a cluster only if that cannot be the second one."""

import sys
from contextlib import AsyncExitStack
from dataclasses import replace
from shutil import rmtree

import pytest

from paxos_rsm.cli.admin.snapshot import restore_to
from paxos_rsm.client import AsyncClient
from paxos_rsm.config import ServerConfig, load_config
from paxos_rsm.errors import ConfigError, RefusedByCluster
from paxos_rsm.server.app import Server
from paxos_rsm.server.bootstrap import founding
from paxos_rsm.server.bootstrap.local_members import announced, may_run_here
from paxos_rsm.server.bootstrap.preparation import prepared
from paxos_rsm.slot_log.wal.files import RealFiles
from paxos_rsm.testing import InProcessCluster, LocalCluster
from tests.unit.cli.helpers import run

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="other systems have no abstract sockets")


@pytest.fixture
async def pair(tmp_path):
    """Two servers with the settings of one cluster, not started yet."""
    cluster = InProcessCluster(2, directory=tmp_path)
    yield cluster
    await cluster.close()


@pytest.fixture
def backup(tmp_path):
    """A backup of an unrelated cluster."""
    with LocalCluster(1) as cluster:
        result = run("snapshot", "save", str(tmp_path / "backup.db"), "--endpoints", cluster.endpoints[0])
    assert result.exit_code == 0, result.output
    return tmp_path / "backup.db"


def alone(server):
    return replace(server.config, initial_cluster=f"{server.name}={server.config.peer_url}")


def permit(config):
    config.directory.mkdir()
    (config.directory / "new-cluster").touch()


async def check_that_a_wiped_founder_is_refused(pair, config, monkeypatch):
    n1, n2 = pair
    async with AsyncExitStack() as second:
        async with Server(config), AsyncClient(n1.endpoint, timeout_s=60) as client:
            await client.member_add(n2.config.peer_url)
            await second.enter_async_context(Server(replace(n2.config, initial_cluster_state="existing")))
            async with AsyncClient(n2.endpoint, timeout_s=60) as joined:
                await joined.get("a")
        rmtree(config.directory)
        monkeypatch.setattr(founding, "LOOPBACK_LISTEN_S", 5)  # for a loaded machine
        with pytest.raises(RefusedByCluster, match="member replace n1"):
            await prepared(config, RealFiles())


@pytest.mark.slow
async def test_the_wiped_founder_of_a_grown_cluster_is_refused(pair, monkeypatch):
    await check_that_a_wiped_founder_is_refused(pair, alone(pair["n1"]), monkeypatch)


@pytest.mark.slow
async def test_a_wiped_founder_without_an_initial_cluster_is_refused(pair, monkeypatch):
    config = replace(pair["n1"].config, initial_cluster="")
    await check_that_a_wiped_founder_is_refused(pair, config, monkeypatch)


@pytest.mark.slow
async def test_a_wiped_founder_of_a_restored_cluster_is_refused(pair, backup, monkeypatch):
    config = alone(pair["n1"])
    restore_to(config, backup)
    await check_that_a_wiped_founder_is_refused(pair, config, monkeypatch)


@on_linux
async def test_a_server_for_development_does_not_listen(pair, monkeypatch):
    monkeypatch.delattr(founding, "is_called")
    config = replace(pair["n1"].config, initial_cluster="")
    assert await prepared(config, RealFiles()) == config


@on_linux
async def test_a_cluster_is_announced_until_its_last_member_has_stopped(pair):
    n1, n2 = (each.config for each in pair)
    ancestor = alone(pair["n1"]).cluster_id
    with announced(replace(n1, ancestors=(ancestor,))):
        with announced(n2):
            assert may_run_here(ancestor)
        assert may_run_here(n1.cluster_id)
    assert not may_run_here(n1.cluster_id)


@pytest.mark.slow
async def test_the_permission_overrides_existing_once(pair):
    config = replace(alone(pair["n1"]), initial_cluster_state="existing")
    permit(config)
    async with Server(config):
        assert not (config.directory / "new-cluster").exists()
    rmtree(config.directory)
    with pytest.raises(ConfigError, match="new-cluster"):
        await prepared(config, RealFiles())


@pytest.mark.slow
async def test_a_founder_that_restarts_before_the_cluster_has_formed_is_still_a_founder(pair):
    """A joining member would skip the checks of new classes, and the choice of a quota."""
    config = replace(pair["n1"].config, initial_cluster_state="existing")
    permit(config)
    for _ in range(2):
        async with Server(config) as server:
            assert not server.config.joins


@pytest.mark.slow
@pytest.mark.parametrize("set_aside", [False, True])
def test_a_restore_deletes_the_permission(tmp_path, backup, set_aside):
    config = ServerConfig(data_dir=str(tmp_path / "data"))
    permit(config)
    restore_to(config, backup, set_aside=set_aside)
    assert not (config.directory / "new-cluster").exists()


@pytest.mark.parametrize(
    ("name", "variable"),
    [
        ("server.toml", "PAXOS_RSM_CONFIG_FILE"),
        ("server.yaml", "PAXOS_RSM_CONFIG_FILE"),
        ("server.env", "PAXOS_RSM_CONFIG_FILE"),
        ("server.yaml", "ETCD_CONFIG_FILE"),
    ],
)
def test_an_empty_configuration_file_needs_data_or_an_initial_cluster(tmp_path, name, variable):
    (tmp_path / name).write_text("# generated\n")
    flags, environ = {"data_dir": str(tmp_path)}, {variable: str(tmp_path / name)}
    with pytest.raises(ConfigError, match="no settings"):
        load_config(flags, environ)
    load_config(flags | {"initial_cluster": "default=http://127.0.0.1:2380"}, environ)
    (tmp_path / "identity").touch()
    load_config(flags, environ)
