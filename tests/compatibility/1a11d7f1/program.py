"""Uses what this release added for programs, as its documentation says. Stays as it is."""

import tempfile
import time

import pytest

from paxos_rsm import AsyncClient, Server, ServerConfig
from paxos_rsm.errors import ConfigError, Unavailable
from paxos_rsm.machines.base import SimpleVersionedMachine
from paxos_rsm.testing import PortHolder


class Journal(SimpleVersionedMachine):
    code_version = 2
    count = 0

    def apply(self, command, at):
        self.count += 1
        return b"%d %d" % (self.cluster_version, self.time_ms)

    def query(self, request):
        return b"%d" % self.count

    def dump(self):
        return b"%d %d %d" % (self.cluster_version, self.time_ms, self.count)

    def load(self, state):
        self.cluster_version, self.time_ms, self.count = map(int, state.split())


async def main(endpoints: list[str]) -> None:
    async with AsyncClient(endpoints, timeout_s=30) as kv:
        assert [each.waits_for_snapshot for each in await kv.status()] == [False]
    with tempfile.TemporaryDirectory() as folder, PortHolder() as ports:
        client_url, peer_url = (f"http://127.0.0.1:{port}" for port in ports.take(2))
        config = ServerConfig(data_dir=folder, listen_client_urls=(client_url,), listen_peer_urls=(peer_url,))
        await embedded(config, count=1)
        await embedded(config, count=2)


async def embedded(config: ServerConfig, count: int) -> None:
    server = Server(config, machine=Journal())
    with pytest.raises(ConfigError):
        await server.submit(b"early")
    began_ms = int(time.time() * 1000)
    async with server:
        changes = server.leadership()
        while not await anext(changes):
            pass
        version, time_ms = map(int, (await server.submit(b"entry", timeout_s=30)).split())
        assert version == 2
        assert time_ms >= began_ms
        assert server.is_leader
        assert await server.query(b"", timeout_s=30) == b"%d" % count
        assert await server.query(b"", serializable=True) == b"%d" % count
    assert [leads async for leads in changes][-1] is False
    with pytest.raises(Unavailable):
        await server.submit(b"late")
