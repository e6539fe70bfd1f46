"""A service of 0.11.0, which has its own dump, moves to a declared state with its data, under load."""

import json
import os

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.grpcio import ServiceChannel
from tests.compatibility.declared.record import dump_of
from tests.integration.load import Load
from tests.integration.services import bank
from tests.integration.upgrades.releases import is_older, run_from
from tests.integration.waiting import TIMEOUT_S, eventually, same_state

pytestmark = pytest.mark.upgrade

DECLARED = {
    "from collections import": "import json\nfrom collections import",
    bank.CLASS: f"""\
def declare(dump):
    cents, delayed = json.loads(dump)
    return {{"cents": Counter(cents), "delayed": [tuple(each) for each in delayed]}}


{bank.CLASS}    code_version = oldest_compatible_version = 2
    migrations = {{2: declare}}
""",
}
DAY_MS = 86_400_000


def depositor(endpoints):
    async def work(load):
        # A deposit waits for the whole pause.
        async with AsyncClient(endpoints, timeout_s=3 * TIMEOUT_S) as client:
            stub = bank.BankStub(ServiceChannel(client))
            while not load.stopping:
                account = await stub.Deposit(bank.pb.DepositRequest(name="ann", cents=1))
                await load.note("balances", account.cents)

    return work


@pytest.mark.timeout(300)
@pytest.mark.parametrize("release", ["3410750d"], ids=["0.11.0"])
def test_a_service_with_its_own_dump_moves_to_a_declared_state(new_cluster, older, tmp_path):
    def deploy(path):
        for server in cluster:
            assert server.terminate(TIMEOUT_S) == 0
            run_from(server, path)
            cluster.start(timeout_s=TIMEOUT_S)
            eventually(lambda at=server: bank.balance(at, "bob") == 60, f"a query at {server.name}")
        load.wait_for(3)

    own_dump = bank.release(tmp_path / "own", bank.OWN_DUMP)["PYTHONPATH"]
    declared = bank.release(tmp_path / "declared", DECLARED)["PYTHONPATH"]
    cluster = new_cluster(machine="bank:Bank", environment={"PAXOS_RSM_PAUSE_TIMEOUT_MS": "600000"})
    for server in cluster:
        run_from(server, f"{older}{os.pathsep}{own_dump}")
    cluster.start(timeout_s=TIMEOUT_S)
    assert all(map(is_older, cluster))
    assert bank.deposit(cluster["n1"], 100, key="first", name="bob") == 100
    transfer = bank.pb.TransferRequest(source="bob", target="cat", cents=40, delay_ms=DAY_MS)
    assert bank.call(cluster["n1"], "Transfer", transfer) == 60
    _, [delayed] = json.loads(dump_of(cluster))

    with Load(depositor(cluster.endpoints), pause_s=0.1) as load:
        load.wait_for(3)
        deploy(own_dump)
        assert not any(map(is_older, cluster))
        deploy(declared)

    balances = load.of("balances")
    assert balances == list(range(1, len(balances) + 1))
    assert bank.deposit(cluster["n2"], 100, key="first", name="bob") == 100
    assert json.loads(dump_of(cluster))["state"] == {
        "cents": {"$": "Counter", "value": {"bob": 60, "ann": len(balances)}},
        "delayed": [{"$": "tuple", "value": delayed}],
    }
    eventually(lambda: same_state(cluster), "equal states")
