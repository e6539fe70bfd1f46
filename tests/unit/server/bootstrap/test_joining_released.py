"""A server of this release joins servers of one without forms. They must not get a form, which would stop them."""

import asyncio

import pytest

from paxos_rsm import AsyncClient, Replicated, Server, ServerConfig, command
from paxos_rsm.errors import MachineFailed
from paxos_rsm.lab.local.in_process import HOST
from paxos_rsm.machines.base import VERSION, NewForm, Timeout
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.testing import InProcessCluster


class Total(Replicated):
    total: int = 0

    @command
    def add(self, number: int) -> int:
        self.total += number
        return self.total


class Released(ObjectMachine):
    """Does what a release without forms does."""

    def __init__(self) -> None:
        super().__init__(Total())
        self.forms = {VERSION: 0}

    def announcement(self, timer, version, others, *, is_alone=True):
        return Timeout(timer, version)

    def time_out(self, timeouts, at):
        if any(isinstance(each, NewForm) for each in timeouts):
            raise MachineFailed("the cluster uses version 2147483649 of Total, and this server has version 1")
        super().time_out(timeouts, at)


@pytest.mark.slow
async def test_a_client_calls_the_new_server_before_it_has_caught_up():
    async with InProcessCluster(3, machine=Released) as cluster, cluster.client() as client:
        total = client.object(Total)
        await asyncio.gather(*[total.call(Total.add, 1) for _ in range(1000)])
        client_port, peer_port = cluster._ports.take(2)
        url = f"http://{HOST}:{peer_port}"
        members = [f"{each.name}={each.config.listen_peer_urls[0]}" for each in cluster]
        config = ServerConfig(
            name="n4",
            data_dir=str(cluster.directory / "n4"),
            listen_client_urls=(f"http://{HOST}:{client_port}",),
            listen_peer_urls=(url,),
            initial_cluster=",".join([*members, f"n4={url}"]),
            initial_cluster_state="existing",
        )
        await client.member_add(url)
        async with AsyncClient([f"{HOST}:{client_port}"]) as early:
            call = asyncio.create_task(early.object(Total).call(Total.add, 1))
            async with Server(config, machine=Total()):
                assert await call == 1001
                assert await total.call(Total.add, 1) == 1002
