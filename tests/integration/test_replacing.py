"""`paxos-rsm member replace`, with servers in this process."""

import asyncio
import shutil
from dataclasses import replace

import pytest

from paxos_rsm.core.paxos.configuration_changes import ReplaceMember
from paxos_rsm.core.transport import transport
from paxos_rsm.core.transport.handshake import LEVEL, LEVEL_OF
from paxos_rsm.errors import LogDamaged, RefusedByCluster
from paxos_rsm.server.app import Server
from paxos_rsm.server.bootstrap import substitute
from paxos_rsm.testing import InProcessCluster, PortHolder
from tests.integration.waiting import until_voter
from tests.unit.cli.helpers import run


@pytest.fixture
async def cluster(tmp_path):
    async with InProcessCluster(3, directory=tmp_path) as cluster:
        async with cluster.client() as client:
            await client.put("greeting", "hello")
        yield cluster


async def member(cluster, *arguments):
    return await asyncio.to_thread(run, "member", *arguments, "--endpoints", cluster["n1"].endpoint)


async def replaced(cluster, which):
    """Repeats the command until the leader misses the member."""
    while "is running" in (result := await member(cluster, "replace", which)).stderr:
        pass
    assert result.exit_code == 0, result.stderr
    return result.stdout


async def start_until_it_votes(cluster, name):
    await cluster[name].start()
    async with cluster.client() as client:
        await until_voter(client, name)
        assert [each.name for each in await client.members()] == cluster.names
    await cluster.wait_for_leader(everyone=True)


async def refusal(config):
    with pytest.raises(RefusedByCluster) as caught:
        async with Server(config) as server:
            await server.wait()
    return str(caught.value)


async def test_a_refused_server_returns_with_the_settings_that_it_has(cluster, tmp_path):
    n3, directory = cluster["n3"], tmp_path / "n3"
    assert "member 'n3' is running" in (await member(cluster, "replace", "n3")).stderr

    await n3.stop()
    shutil.rmtree(directory)
    assert "`paxos-rsm member replace n3`" in await refusal(n3.config)
    said = await replaced(cluster, "n3")
    assert "replaces n3 in cluster" in said
    for which in ("n3", f"{n3.config.member_id:x}"):
        again = await replaced(cluster, which)
        assert again.split()[1] == said.split()[1], "a repetition finds the same new member"
    for command in ("status", "doctor"):
        shown = await asyncio.to_thread(run, command, "--endpoints", ",".join(cluster.endpoints))
        assert "quorum" not in shown.output
        assert "Add a third" not in shown.output
        assert "n3" in shown.output
    await start_until_it_votes(cluster, "n3")

    await n3.stop()
    (directory / "identity").write_bytes(b"damaged")
    with pytest.raises(LogDamaged, match="paxos-rsm member replace"):
        await n3.start()
    await replaced(cluster, "n3")
    await start_until_it_votes(cluster, "n3")
    assert (directory / "set-aside/2/identity").read_bytes() == b"damaged"

    await n3.restart()
    await cluster.wait_for_leader(everyone=True)
    assert sorted(each.name for each in (directory / "set-aside").iterdir()) == ["1", "2"]
    async with cluster.client() as client:
        await cluster["n2"].stop()
        assert (await client.get("greeting")).value == b"hello"


async def test_a_machine_that_was_set_back_never_forms_a_quorum_without_the_writes(cluster, tmp_path):
    n1, n2, n3 = cluster["n1"], cluster["n2"], cluster["n3"]
    await n2.stop()
    async with cluster.client() as client:
        await client.put("greeting", "before the snapshot")
        shutil.copytree(tmp_path / "n3", tmp_path / "snapshot")
        await client.put("greeting", "only at n1 and n3")
    await n3.stop()
    shutil.rmtree(tmp_path / "n3")
    (tmp_path / "snapshot").rename(tmp_path / "n3")
    said = await refusal(n3.config)
    assert "old copy" in said
    assert "`paxos-rsm member replace n3`" in said

    await n1.stop()
    await n2.start()  # it cannot tell that n3 lacks a vote
    assert "start the old leader first" in await refusal(n3.config)

    await n1.start()
    await replaced(cluster, "n3")
    await start_until_it_votes(cluster, "n3")
    async with cluster.client() as client:
        assert (await client.get("greeting")).value == b"only at n1 and n3"


async def test_a_clone_and_a_removed_member_stay_out(cluster, tmp_path, monkeypatch):
    n3 = cluster["n3"]
    await n3.stop()
    shutil.copytree(tmp_path / "n3", tmp_path / "clone")
    await replaced(cluster, "n3")
    with PortHolder() as ports:
        clients, peers = ((f"http://127.0.0.1:{port}",) for port in ports.take(2))
        clone = replace(
            n3.config, data_dir=str(tmp_path / "clone"), listen_client_urls=clients, listen_peer_urls=peers
        )
        with monkeypatch.context() as patch:
            patch.setattr(substitute, "CALLED_S", 0.3)
            assert "have not reached this server" in await refusal(clone)
        await start_until_it_votes(cluster, "n3")
        assert "was removed" in await refusal(clone)
    assert not (tmp_path / "clone/set-aside").exists()
    assert list((tmp_path / "n3/set-aside/1/log").glob("*.log"))

    await n3.stop()
    await member(cluster, "remove", "n3")
    await member(cluster, "add", "n3", "--peer-urls", n3.config.peer_url)
    assert "was removed" in await refusal(n3.config)
    assert not (tmp_path / "n3/set-aside/2").exists()


async def test_without_a_quorum_the_missing_members_come_first(cluster):
    await cluster["n2"].stop()
    await cluster["n3"].stop()
    said = (await member(cluster, "replace", "n3", "--command-timeout", "0.3s")).stderr
    assert "there is no quorum: 1 of 3 members answers" in said
    assert "Start the other missing members first" in said


async def test_no_request_goes_to_a_leader_that_may_not_know_it(cluster, monkeypatch):
    monkeypatch.setattr(transport, "LEVEL_OF", {**LEVEL_OF, ReplaceMember: LEVEL + 1})
    assert "Upgrade it first" in (await member(cluster, "replace", "n3")).stderr
