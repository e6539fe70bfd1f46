"""A client in memory for commands that connect to servers."""

import importlib
import pkgutil

import pytest

from paxos_rsm import cli
from paxos_rsm._proto.admin_pb2 import StatusResponse
from paxos_rsm.cli import connect, direct
from paxos_rsm.testing import PortHolder
from tests.unit.cli.fake_client import FakeClient

# Commands are loaded when they are first used. Under a fixture, they would import its replacements and keep them.
for module in pkgutil.iter_modules(cli.__path__):
    if module.name != "__main__":
        importlib.import_module(f"paxos_rsm.cli.{module.name}")


@pytest.fixture
def client(monkeypatch):
    """Replaces the connection to servers by an empty store in memory."""

    async def dial(*args):
        pass

    async def ask(endpoint, method, timeout_s):
        if method != "Admin/Status":
            raise NotImplementedError(method)
        return StatusResponse(cluster_id=11, member_id=22, ballot={"round": 33})

    FakeClient.reset()
    monkeypatch.setattr("paxos_rsm.client.AsyncClient", FakeClient)
    monkeypatch.setattr(connect, "dial", dial)
    monkeypatch.setattr(direct, "ask", ask)
    return FakeClient


@pytest.fixture
def nobody():
    """An endpoint without a server."""
    with PortHolder() as holder:
        yield f"127.0.0.1:{holder.take(1)[0]}"
