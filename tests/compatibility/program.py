"""Uses the APIs that 0.13.0 added, as documented. Later releases must run this program unchanged."""

import asyncio
import subprocess
import sysconfig
import tempfile
import threading
from datetime import UTC, datetime
from importlib import import_module
from pathlib import Path

import grpc
import pytest

from paxos_rsm import AsyncClient, InvalidArgument, Op, Server, ServerConfig
from paxos_rsm.grpcio import ServiceMachine, TaskCall, no_side_effects, scheduled, task
from paxos_rsm.testing import PortHolder, ServiceTester
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package baking;
service Bakery {
  rpc Order(Loaf) returns (Loaf);
  rpc Spoil(Loaf) returns (Loaf);
  rpc Find(Loaf) returns (Loaf);
}
message Loaf { string name = 1; int32 count = 2; }
"""
DIRECT = [("grpc.enable_http_proxy", 0)]
TIMEOUT_S = 60
COMMAND = Path(sysconfig.get_path("scripts"), "paxos-rsm")

stubs = compiled("baking", PROTO)
Loaf = import_module("baking_pb2").Loaf
attempts: list[TaskCall] = []
delivered = threading.Event()


class Bakery(ServiceMachine, stubs.BakeryServicer):
    shelf: dict[str, int] = {}  # noqa: RUF012
    ordered_at: datetime | None = None
    nights: int = 0

    def Order(self, request, context):
        self.ordered_at = datetime.now(UTC)
        self.bake.schedule(request.name, request.count, after=1)
        return request

    def Spoil(self, request, context):
        self.shelf.clear()
        raise ValueError("the flour is damp")

    @no_side_effects
    def Find(self, request, context):
        return Loaf(name=request.name, count=self.shelf.get(request.name, 0))

    @scheduled
    def bake(self, name: str, count: int) -> None:
        self.shelf[name] = self.shelf.get(name, 0) + count
        self.deliver.schedule(name)

    @scheduled(every="0 3 * * *", tz="Europe/Berlin")
    def clean(self) -> None:
        self.nights += 1

    @task(timeout=30, backoff=[0.1, 1], concurrency=2)
    def deliver(self, call: TaskCall, name: str) -> None:
        attempts.append(call)
        if call.attempt == 1:
            raise ConnectionError("the van is away")
        delivered.set()


def check_baked(bakery) -> None:
    """The order has been baked and delivered, and a command that raises changes nothing."""
    first, last = attempts[0], attempts[-1]
    assert (first.attempt, first.id) == (1, last.id)
    assert attempts[1].error == "ConnectionError"
    with pytest.raises((grpc.RpcError, ValueError)):
        bakery.Spoil(Loaf(), timeout=TIMEOUT_S)
    assert bakery.Find(Loaf(name="rye"), timeout=TIMEOUT_S).count == 3


def use_tester() -> None:
    tester = ServiceTester(Bakery, time_ms=1_800_000_000_000)
    bakery = stubs.BakeryStub(tester.channel())
    bakery.Order(Loaf(name="rye", count=3))
    assert int(tester.machine.ordered_at.timestamp()) == 1_800_000_000
    assert not tester.machine.shelf
    tester.advance(24 * 3600)
    assert tester.machine.nights == 1
    check_baked(bakery)


def use_service(port: int) -> None:
    attempts.clear()
    delivered.clear()
    with grpc.insecure_channel(f"127.0.0.1:{port}", DIRECT) as channel:
        bakery = stubs.BakeryStub(channel)
        bakery.Order(Loaf(name="rye", count=3), timeout=TIMEOUT_S)
        assert delivered.wait(TIMEOUT_S)
        check_baked(bakery)


async def use_store(endpoints: list[str]) -> None:
    async with AsyncClient(endpoints, timeout_s=TIMEOUT_S) as kv:
        for name in "abc":
            await kv.put(f"bakery/{name}", name)
        with pytest.raises((InvalidArgument, TypeError)):
            await kv.delete("bakery/a", "bakery/c")
        await kv.txn([], [Op.delete("bakery/a", end="bakery/b")])
        command = COMMAND, "--endpoints", ",".join(endpoints), "del", "bakery/b", "--prev-kv"
        assert b"bakery/b" in await asyncio.to_thread(subprocess.check_output, command)
        assert [each.text for each in await kv.range(prefix="bakery/")] == ["c"]


async def main(endpoints: list[str]) -> None:
    await use_store(endpoints)
    use_tester()
    with tempfile.TemporaryDirectory() as folder, PortHolder() as ports:
        client_port, peer_port, service_port = ports.take(3)
        config = ServerConfig(
            data_dir=f"{folder}/data",
            listen_client_urls=(f"http://127.0.0.1:{client_port}",),
            listen_peer_urls=(f"http://127.0.0.1:{peer_port}",),
            listen_service_urls=(f"http://127.0.0.1:{service_port}",),
        )
        async with Server(config, machine=Bakery()):
            await asyncio.to_thread(use_service, service_port)
