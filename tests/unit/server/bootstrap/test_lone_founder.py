"""Servers that were started before their settings were written."""

import asyncio
from dataclasses import replace

import pytest

from paxos_rsm.client import AsyncClient
from paxos_rsm.config import ServerConfig
from paxos_rsm.errors import ConfigError
from paxos_rsm.server.app import Server
from paxos_rsm.slot_log.datadir.identity import Identity
from paxos_rsm.testing import InProcessCluster
from tests.unit.cli.helpers import run


@pytest.fixture
async def pair(tmp_path):
    """Two servers with the right settings, not started yet."""
    cluster = InProcessCluster(2, directory=tmp_path)
    yield cluster
    await cluster.close()


def unedited(server):
    """Returns the server's settings with the default name and no initial cluster, so that it runs alone."""
    return replace(server.config, name="default", initial_cluster="")


async def used_alone(server, config, use):
    """Runs a server, calls ``use`` with a client, and stops the server. Returns its cluster id."""
    async with Server(config) as running, AsyncClient(server.endpoint) as client:
        await client.get("a")
        await use(client)
        return running.config.cluster_id


@pytest.mark.slow
async def test_empty_single_member_directories_are_set_aside_for_the_configured_cluster(pair, tmp_path):
    with_object = replace(unedited(pair["n2"]), objects=("counter=paxos_rsm.recipes:Counter",))
    async with Server(unedited(pair["n1"])), Server(with_object):
        for command in ("status", "doctor"):
            result = await asyncio.to_thread(run, command, "--endpoints", ",".join(pair.endpoints))
            assert result.exit_code == 1
            assert "the endpoints belong to 2 different clusters" in result.output
        for server in pair:
            async with AsyncClient(server.endpoint) as client:
                await client.get("a")
    await pair.start()
    async with pair.client() as client:
        assert [each.name for each in await client.members()] == ["n1", "n2"]
    assert (tmp_path / "n1/set-aside/1/identity").exists()
    assert (tmp_path / "n2/set-aside/1/machine").exists()


@pytest.mark.slow
async def test_a_single_member_with_data_refuses_new_cluster_settings_but_still_runs_alone(pair, tmp_path):
    n1 = pair["n1"]
    await used_alone(n1, unedited(n1), lambda client: client.put("a", "1"))
    with pytest.raises(ConfigError, match=r"go on alone, start without --initial-cluster.*snapshot restore"):
        await n1.start()
    async with Server(unedited(n1)), AsyncClient(n1.endpoint) as client:
        assert (await client.get("a")).value == b"1"
    assert not (tmp_path / "n1/set-aside").exists()


@pytest.mark.slow
async def test_an_empty_single_member_directory_is_set_aside_to_join_a_cluster(pair, tmp_path):
    n1, n2 = pair
    await used_alone(n2, unedited(n2), lambda client: client.get("a"))
    async with Server(replace(n1.config, initial_cluster="")), AsyncClient(n1.endpoint) as client:
        await client.member_add(n2.config.peer_url)
        async with Server(replace(n2.config, initial_cluster_state="existing")) as joined:
            assert joined.config.cluster_id == (await client.status())[0].cluster_id
    assert (tmp_path / "n2/set-aside/1/identity").exists()


@pytest.mark.slow
@pytest.mark.parametrize("story", ["it was founded with the setting", "it has had another member"])
async def test_a_deliberately_founded_or_changed_cluster_ignores_a_later_initial_cluster(pair, story):
    n1, is_planned = pair["n1"], "setting" in story

    async def use(client):
        if not is_planned:
            await client.member_remove((await client.member_add(pair["n2"].config.peer_url)).id)

    first = replace(n1.config, initial_cluster=f"n1={n1.config.peer_url}" if is_planned else "")
    founded = await used_alone(n1, first, use)
    async with Server(n1.config) as server:
        assert server.config.cluster_id == founded


def test_a_directory_of_an_earlier_release_may_be_set_aside_only_if_it_had_default_settings():
    two = ServerConfig(name="n1", initial_cluster="n1=http://h1:1,n2=http://h2:2")
    assert Identity(ServerConfig().cluster_id, 1, "default", 1).may_give_way(two)
    assert not Identity(ServerConfig(name="n1").cluster_id, 1, "n1", 1).may_give_way(two)


def test_a_member_that_has_joined_such_a_cluster_keeps_its_directory():
    """Its log may still lack the entry that added it."""
    two = ServerConfig(name="n2", initial_cluster="default=http://h1:1,n2=http://h2:2")
    assert not Identity(ServerConfig().cluster_id, 2, "n2", 2, joined=True).may_give_way(two)
