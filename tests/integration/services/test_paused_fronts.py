"""Callers of both kinds of front during an upgrade with a pause."""

from contextlib import ExitStack

from tests.integration.services import bank
from tests.integration.services.fronts import KINDS, Bank, front
from tests.integration.waiting import TIMEOUT_S, eventually

DOUBLING = {
    bank.CLASS: f"{bank.CLASS}    code_version = oldest_compatible_version = 2\n",
    "self.cents[request.name] += request.cents": "self.cents[request.name] += 2 * request.cents",
}
CLIENT_TIMEOUT_S = 4
"""Shorter than the pause, and longer than an election."""


def test_a_front_waits_until_its_callers_deadline_and_otherwise_for_its_clients_timeout(
    new_cluster, tmp_path
):
    def deploy(server):
        server.terminate(TIMEOUT_S)
        server.environment |= later
        server.start()
        eventually(lambda: bank.balance(server) == 5, f"a query at {server.name}")

    later = bank.release(tmp_path / "later", DOUBLING)
    environment = bank.release(tmp_path / "earlier")
    cluster = new_cluster(machine="bank:Bank", environment=environment, options={"pause-timeout-ms": 600_000})
    cluster.start(timeout_s=TIMEOUT_S)
    first, *others = cluster
    assert bank.deposit(first, 5) == 5
    deploy(first)
    eventually(lambda: all("commands wait" in log for log in cluster.logs().values()), "the pause")

    with ExitStack() as stack:
        fronts = [
            stack.enter_context(front(kind, Bank, cluster, timeout_s=CLIENT_TIMEOUT_S)) for kind in KINDS
        ]
        deposits = [bank.BankStub(channel).Deposit for _, channel in fronts]
        request = bank.pb.DepositRequest(name="ann", cents=1)
        patient = [each.future(request, timeout=10 * TIMEOUT_S) for each in deposits]
        for call in [each.future(request) for each in deposits]:
            assert (call.code().name, "not executed" in call.details()) == ("UNAVAILABLE", True)
        deploy(others[0])
        others[1].terminate(TIMEOUT_S)
        others[1].environment |= later
        others[1].start()
        assert sorted(each.result().cents for each in patient) == [7, 9]
