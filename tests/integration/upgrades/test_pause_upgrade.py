"""An upgrade with a pause, beside a member of 0.11.0, which knows no pauses."""

import os

import pytest

from tests.integration.services import bank
from tests.integration.upgrades.releases import is_older, run_from
from tests.integration.waiting import TIMEOUT_S, eventually, same_state, status_now

pytestmark = pytest.mark.upgrade

DOUBLING = bank.OWN_DUMP | {
    bank.CLASS: f"{bank.CLASS}    code_version = oldest_compatible_version = 2\n",
    "self.cents[request.name] += request.cents": "self.cents[request.name] += 2 * request.cents",
}


@pytest.fixture
def release():
    return "3410750d"


def test_the_release_never_sees_a_pause_begin_stops_during_one_and_runs_afterwards(
    new_cluster, older, tmp_path
):
    def restart(server, code, package=None):
        if server.running:
            server.terminate(TIMEOUT_S)
        run_from(
            server, f"{package}{os.pathsep}{tmp_path / code}" if package else environments[code]["PYTHONPATH"]
        )
        server.start()

    def answers(server, cents):
        eventually(lambda: bank.balance(server) == cents, f"{cents} cents at {server.name}")

    environments = {
        "first": bank.release(tmp_path / "first", bank.OWN_DUMP),
        "second": bank.release(tmp_path / "second", DOUBLING),
    }
    cluster = new_cluster(machine="bank:Bank", environment=environments["first"])
    old, middle, new = cluster
    for server in (middle, new):
        server.environment["PAXOS_RSM_PAUSE_TIMEOUT_MS"] = "600000"
    restart(old, "first", older)
    cluster.start(timeout_s=TIMEOUT_S)
    assert (is_older(old), bank.deposit(old, 5)) == (True, 5)

    restart(new, "second")
    eventually(lambda: "msg=serving" in new.log().rpartition("msg=stopped")[2], "the new code")
    cents = 5
    while "cannot execute the log" not in new.log():
        cents = bank.deposit(old, 1)
    eventually(lambda: status_now(middle).connected_voters == 3, "all members")
    assert bank.deposit(old, 1) == cents + 1
    assert not any("will pause" in log for log in cluster.logs().values())

    restart(old, "first")
    answers(new, cents + 1)
    answers(old, cents + 1)
    restart(old, "first", older)
    assert old.wait(TIMEOUT_S) != 0
    assert "Upgrade paxos-rsm" in old.log()

    for server in (old, middle):
        restart(server, "second")
        answers(server, cents + 1)
    assert bank.deposit(middle, 1) == cents + 3
    answers(old, cents + 3)
    restart(old, "second", older)
    answers(old, cents + 3)
    assert (is_older(old), bank.deposit(old, 1)) == (True, cents + 5)
    eventually(lambda: same_state(cluster), "equal states")
