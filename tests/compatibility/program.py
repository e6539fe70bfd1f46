"""Uses the APIs that 0.12.0 added, as documented. Later releases must run this program unchanged."""

import asyncio
import json
import subprocess
import sysconfig
import tempfile
import threading
from dataclasses import dataclass
from decimal import Decimal
from functools import cached_property
from importlib import import_module
from pathlib import Path

import grpc
import pytest

from paxos_rsm import Server, ServerConfig
from paxos_rsm.config import Tuning
from paxos_rsm.errors import MachineFailed
from paxos_rsm.grpcio import CallContext, FailoverChannel, ServiceMachine, no_side_effects, not_replicated
from paxos_rsm.testing import PortHolder, ServiceTester
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package baking;
service Bakery {
  rpc Order(Loaf) returns (Loaf);
  rpc Find(Loaf) returns (Loaf);
  rpc Greet(Loaf) returns (Loaf);
  rpc Refuse(Loaf) returns (Loaf);
}
message Loaf { string name = 1; int32 count = 2; }
"""
DIRECT = [("grpc.enable_http_proxy", 0)]
TIMEOUT_S = 60
COMMAND = Path(sysconfig.get_path("scripts"), "paxos-rsm")
STATE = {
    "shelf": {
        "rye": {"$": "Bread", "price": {"$": "Decimal", "value": "2.50"}, "ordered": 3},
        "cake": {"$": "Cake", "price": {"$": "Decimal", "value": "9"}, "ordered": 1},
    }
}

stubs = compiled("baking", PROTO)
Loaf = import_module("baking_pb2").Loaf
greeting_ended = threading.Event()


@dataclass
class Bread:
    price: Decimal = Decimal("2.50")
    ordered: int = 0


@dataclass
class Cake(Bread):
    price: Decimal = Decimal(9)


class Bakery(ServiceMachine, stubs.BakeryServicer):
    state_classes = (Cake,)
    unsaved_attributes = ("sign",)

    shelf: dict[str, Bread] = {}  # noqa: RUF012

    def __init__(self):
        self.sign = "open"

    @cached_property
    def kinds(self):
        return {"cake": Cake}

    def Order(self, request, context):
        bread = self.shelf.setdefault(request.name, self.kinds.get(request.name, Bread)())
        bread.ordered += request.count
        return Loaf(name=request.name, count=bread.ordered)

    @no_side_effects
    def Find(self, request, context):
        return Loaf(name=self.sign, count=self.shelf[request.name].ordered)

    @not_replicated
    def Greet(self, request, context: CallContext):
        assert context.add_callback(greeting_ended.set)
        assert (context.code(), context.details(), context.trailing_metadata()) == (None, None, None)
        context.set_compression(grpc.Compression.Gzip)
        context.disable_next_message_compression()
        context.send_initial_metadata([("door", "open")])
        context.set_trailing_metadata([("door", "closed")])
        return Loaf(name=context.peer(), count=self.cluster_version)

    @not_replicated
    def Refuse(self, request, context):
        context.cancel()
        return Loaf()


def rename_shelf(state):
    state["counter"] = state.pop("shelf")
    return state


def bakery_of_version_2(migration):
    class Bakery(ServiceMachine, stubs.BakeryServicer):
        code_version = oldest_compatible_version = 2
        migrations = {2: migration}  # noqa: RUF012
        state_classes = (Cake,)

        counter: dict[str, Bread] = {}  # noqa: RUF012
        customers: int = 0

        @no_side_effects
        def Find(self, request, context):
            return Loaf(count=self.counter[request.name].ordered)

    return Bakery


def order(channel) -> None:
    bakery = stubs.BakeryStub(channel)
    assert bakery.Order(Loaf(name="rye", count=3), timeout=TIMEOUT_S).count == 3
    assert bakery.Order(Loaf(name="cake", count=1), timeout=TIMEOUT_S).count == 1
    assert bakery.Find(Loaf(name="rye"), timeout=TIMEOUT_S) == Loaf(name="open", count=3)


def assert_migrated(tester: ServiceTester) -> None:
    tester.upgrade()
    assert tester.machine.cluster_version == 2
    assert tester.machine.counter == {"rye": Bread(ordered=3), "cake": Cake(ordered=1)}
    assert tester.machine.customers == 0


def use_tester() -> None:
    tester = ServiceTester(Bakery)
    order(tester.channel())
    dump = tester.machine.dump()
    assert json.loads(dump)["state"] == STATE
    assert ServiceTester(Bakery, dump=dump).machine.shelf == tester.machine.shelf
    assert not ServiceTester(Bakery).machine.shelf
    assert_migrated(ServiceTester(bakery_of_version_2(rename_shelf), dump=dump, dump_version=1))
    with pytest.raises(MachineFailed, match="shelf"):
        ServiceTester(bakery_of_version_2(lambda state: state), dump=dump, dump_version=1)
    with pytest.raises(AttributeError, match="shlef"):
        tester.machine.shlef = {}


class Recorder(grpc.UnaryUnaryClientInterceptor):
    def __init__(self):
        self.methods = []

    def intercept_unary_unary(self, continuation, details, request):
        self.methods.append(details.method)
        return continuation(details, request)


def use_service(port: int, closed_port: int) -> None:
    with (
        grpc.insecure_channel(f"127.0.0.1:{closed_port}", DIRECT) as down,
        grpc.insecure_channel(f"127.0.0.1:{port}", DIRECT) as up,
    ):
        failover, recorder = FailoverChannel([down, up]), Recorder()
        order(grpc.intercept_channel(failover, recorder))
        assert recorder.methods == ["/baking.Bakery/Order", "/baking.Bakery/Order", "/baking.Bakery/Find"]

        greeting, call = stubs.BakeryStub(failover).Greet.with_call(Loaf(), timeout=TIMEOUT_S)
        assert (greeting.name.rpartition(":")[0], greeting.count) == ("ipv4:127.0.0.1", 1)
        assert dict(call.initial_metadata())["door"] == "open"
        assert dict(call.trailing_metadata())["door"] == "closed"
        assert greeting_ended.wait(TIMEOUT_S)

        with pytest.raises(grpc.RpcError) as refused:
            stubs.BakeryStub(up).Refuse(Loaf(), timeout=TIMEOUT_S)
    assert refused.value.code() == grpc.StatusCode.CANCELLED


def use_commands(port: int, backup: Path) -> None:
    def printed(*arguments: str) -> bytes:
        command = COMMAND, "--endpoints", f"127.0.0.1:{port}", *arguments
        return subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout

    assert json.loads(printed("state"))["state"] == STATE
    printed("snapshot", "save", str(backup))
    assert printed("state", str(backup)) == printed("state")
    printed("state", "--diff", str(backup), str(backup))
    assert_migrated(ServiceTester(bakery_of_version_2(rename_shelf), backup=backup))


async def main(endpoints: list[str]) -> None:
    use_tester()
    with tempfile.TemporaryDirectory() as folder, PortHolder() as ports:
        client_port, peer_port, service_port, closed_port = ports.take(4)
        config = ServerConfig(
            data_dir=f"{folder}/data",
            listen_client_urls=(f"http://127.0.0.1:{client_port}",),
            listen_peer_urls=(f"http://127.0.0.1:{peer_port}",),
            listen_service_urls=(f"http://127.0.0.1:{service_port}",),
            tuning=Tuning(pause_timeout_ms=120_000),
        )
        async with Server(config, machine=Bakery()):
            await asyncio.to_thread(use_service, service_port, closed_port)
            await asyncio.to_thread(use_commands, client_port, Path(folder, "bakery.db"))
