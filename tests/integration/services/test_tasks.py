"""Tasks in real threads and processes: embedded, with TLS and named callers, and through a crash."""

import asyncio
import decimal
import threading

import grpc
import pytest

from paxos_rsm import Server
from paxos_rsm.testing import LocalCluster, PortHolder
from tests.integration.services.bank import CHANNEL_OPTIONS
from tests.integration.services.courier import Courier
from tests.integration.services.doors import Doors
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.project.sources import ROOT
from tests.stage import until
from tests.support.vault import Order, call_of, stubs

MACHINE = "tests.integration.services.courier:Courier"


@pytest.fixture
def file(tmp_path):
    (path := tmp_path / "attempts").touch()
    return path


@pytest.fixture
def doors(tmp_path):
    with PortHolder() as holder:
        yield Doors(tmp_path, holder.take_row(3))


def call(server, method, text=""):
    with grpc.insecure_channel(str(server.endpoint), CHANNEL_OPTIONS) as channel:
        function = getattr(stubs.VaultStub(channel), method)
        return function(Order(text=text), timeout=TIMEOUT_S, wait_for_ready=True).text


async def test_an_embedded_server_with_tls_runs_the_task_of_a_named_caller(doors, file):
    machine = Courier()
    async with Server(doors.config, machine), doors.channel(doors.service, "ann") as channel:
        request = Order(text=str(file)).SerializeToString()
        await channel.unary("/vault.Vault/DoOther", request, timeout_s=TIMEOUT_S)
        await until(lambda: machine.seen)
        assert machine.seen[0] == "ann"
    await until(lambda: all(each.name != "deliver" for each in threading.enumerate()))


@pytest.mark.parametrize("path", ["/paxos_rsm.Tasks/Start", "/paxos_rsm.Tasks/Finish"])
async def test_no_port_serves_the_commands_of_tasks(doors, path):
    async with Server(doors.config, Courier()):
        assert await doors.call(doors.service, "ann", path) == "UNIMPLEMENTED"
        assert await doors.call(doors.client, "root", path) == "UNIMPLEMENTED"


async def test_an_attempt_has_real_clocks_the_decimals_of_commands_and_no_context_of_an_earlier_one(
    doors, file
):
    machine = Courier()
    with decimal.localcontext(prec=7):
        async with Server(doors.config, machine) as server:
            await asyncio.gather(
                *(server.submit(call_of("Do", f"{file} context"), timeout_s=TIMEOUT_S) for _ in range(3))
            )
            await until(lambda: len(machine.seen) == 3)
    assert machine.seen == ["clean-True-7"] * 3


def test_a_task_that_crashes_its_member_learns_of_that_in_its_next_attempt(file):
    with LocalCluster(3, machine=MACHINE, environment={"PYTHONPATH": str(ROOT)}) as cluster:
        call(cluster["n1"], "Do", f"{file} crash")
        eventually(lambda: len(cluster.running) == 2, "crash")
        assert eventually(lambda: call(cluster.running[0], "Ask"), "result") == "again"
        cluster.start()
        assert [call(each, "Ask") for each in cluster] == ["again"] * 3
        assert len({line.split()[0] for line in file.read_text().splitlines()}) == 1


def test_an_attempt_that_waits_for_a_pool_and_a_child_does_not_keep_its_member_from_stopping(file):
    options, environment = {"shutdown-grace-ms": 100}, {"PYTHONPATH": str(ROOT)}
    with LocalCluster(1, machine=MACHINE, options=options, environment=environment) as cluster:
        call(cluster["n1"], "Do", f"{file} pools")
        eventually(file.read_text, "attempt")
        assert cluster["n1"].terminate(TIMEOUT_S) == 0
