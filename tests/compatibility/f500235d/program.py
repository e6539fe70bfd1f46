"""Uses the APIs that 0.7.0 added, as documented. Later releases must run this program unchanged."""

import json
import tempfile

import pytest

from paxos_rsm import AsyncClient, Server, ServerConfig
from paxos_rsm.errors import InvalidArgument
from paxos_rsm.machines.base import SimpleTimedMachine
from paxos_rsm.testing import PortHolder


class Alarm(SimpleTimedMachine):
    due_ms = None
    rang_ms = None

    def apply(self, command, at):
        self.due_ms = self.time_ms + int(command)
        return b"%d" % self.due_ms

    def next_deadline_ms(self):
        return self.due_ms

    def on_deadline(self, at):
        self.due_ms, self.rang_ms = None, self.time_ms

    def query(self, request):
        return b"" if self.rang_ms is None else b"%d" % self.rang_ms

    def dump(self):
        return json.dumps([self.cluster_version, self.time_ms, self.due_ms, self.rang_ms]).encode()

    def load(self, state):
        self.cluster_version, self.time_ms, self.due_ms, self.rang_ms = json.loads(state)


async def main(endpoints: list[str]) -> None:
    async with AsyncClient(endpoints, timeout_s=30) as kv:
        assert await kv.increment("increment/orders") == 1
        assert await kv.increment("increment/orders", amount=-3, timeout_s=30) == -2
        await kv.put("increment/title", "shop")
        with pytest.raises(InvalidArgument):
            await kv.increment("increment/title")
        await kv.delete("increment/", end="increment0")
        assert (await kv.get("increment/orders")).value is None
    with tempfile.TemporaryDirectory() as folder, PortHolder() as ports:
        client_url, peer_url = (f"http://127.0.0.1:{port}" for port in ports.take(2))
        config = ServerConfig(data_dir=folder, listen_client_urls=(client_url,), listen_peer_urls=(peer_url,))
        async with Server(config, machine=Alarm()) as server:
            due_ms = int(await server.submit(b"500", timeout_s=30))
        async with Server(config, machine=Alarm()) as server:
            assert int(await server.query(b"", wait_s=30, timeout_s=60)) >= due_ms
