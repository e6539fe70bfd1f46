"""A service beside members of 0.9.0, which have no ``paxos_rsm.logged``."""

import os

import pytest

from tests.integration.services import bank
from tests.integration.upgrades.releases import is_older, run_from
from tests.integration.waiting import TIMEOUT_S, eventually, same_state

pytestmark = pytest.mark.upgrade

DEPOSIT = "        self.cents[request.name] += request.cents\n"
WITH_IDS = bank.OWN_DUMP | {
    "import ServiceContext,": "import new_uuid, ServiceContext,",
    DEPOSIT: f"{DEPOSIT}        self.cents[new_uuid(context).hex] = self.time_ms\n",
}


@pytest.fixture
def release():
    return "dcc0f1c2"


def test_a_mixed_cluster_keeps_equal_digests_and_its_old_log_replays(new_cluster, older, tmp_path):
    environment = bank.release(tmp_path / "code", WITH_IDS)
    cluster = new_cluster(machine="bank:Bank", environment=environment)
    run_from(old := cluster["n1"], f"{older}{os.pathsep}{tmp_path / 'code'}")
    cluster.start(timeout_s=TIMEOUT_S)
    assert [is_older(each) for each in cluster] == [True, False, False]
    for number, server in enumerate(cluster):
        assert bank.deposit(server, 5, key=f"key {number}") > 0
        delayed = bank.pb.TransferRequest(source="ann", target="bob", cents=1, delay_ms=20)
        assert bank.call(server, "Transfer", delayed) > 0
    eventually(lambda: bank.balance(old, "bob") == 3, "deadlines")
    eventually(lambda: same_state(cluster), "equal states")

    old.kill()
    old.environment |= environment
    cluster.start(timeout_s=TIMEOUT_S)
    assert not is_older(old)
    eventually(lambda: same_state(cluster), "equal states after the replay")


def test_an_old_member_fails_at_the_import_instead_of_diverging(new_cluster, older, tmp_path):
    bank.release(tmp_path / "code", {"import grpc\n": "import grpc\nfrom paxos_rsm import logged\n"})
    (old,) = new_cluster(size=1, machine="bank:Bank")
    run_from(old, f"{older}{os.pathsep}{tmp_path / 'code'}")
    old.start()
    assert old.wait(TIMEOUT_S) != 0
    assert "logged" in old.log()
