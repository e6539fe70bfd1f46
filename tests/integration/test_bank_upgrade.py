"""A rolling upgrade from 0.3.0 under the workload of the bank."""

import asyncio
import os
import shutil
from random import Random

import pytest

from paxos_rsm import AsyncClient, Client
from paxos_rsm.errors import CommandFailed
from paxos_rsm.lab.bank import accounts
from paxos_rsm.lab.bank.customers import Customers
from paxos_rsm.lab.bank.features import Feature
from paxos_rsm.machines.sessions import DIGEST_SLOTS
from tests.integration.conftest import ROOT
from tests.integration.test_mixed_versions import is_older, older, run_from  # noqa: F401
from tests.integration.waiting import TIMEOUT_S, eventually, same_state, status_now

pytestmark = pytest.mark.upgrade

BROKEN_IN_RELEASE = {Feature.TRANSFERS, Feature.LARGE_INITIAL_VALUES}
"""A leader of 0.3.0 loses the second call of a transaction, and its servers keep different large initial values."""


def has_agreed(cluster, forms):
    """Whether both objects have begun this form. A server that gets it in a snapshot does not log that."""
    logs = cluster.logs().values()
    return any(log.count(f"class=Account number={forms}") >= 2 for log in logs)


def upgrade(cluster, folder, bank):
    """Upgrades one server at a time. On the way, each version leads the other one, and a leader is killed."""

    def wait_for_orders():
        """Waits for enough orders that the servers make several digests, which they compare every second."""
        slot = max(status_now(server).applied_slot for server in cluster) + 2 * DIGEST_SLOTS
        eventually(lambda: all(status_now(server).applied_slot > slot for server in cluster), "further slots")

    def lead(server):
        with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as client:
            client.move_leader(server.name)
        wait_for_orders()

    def restart(server, stop):
        stop()
        run_from(server, f"{ROOT}{os.pathsep}{folder}")
        cluster.start()

    first, second, third = cluster
    wait_for_orders()
    restart(first, first.kill)  # replays the old log
    lead(first)
    restart(second, second.terminate)
    lead(third)
    assert [is_older(server) for server in cluster] == [False, False, True]
    restart(third, third.kill)
    bank.source.features |= {Feature.TRANSFERS}
    eventually(lambda: has_agreed(cluster, 2), "new edition")
    wait_for_orders()


async def audit_of_upgrade(cluster, folder):
    bank = Customers(set(Feature) - BROKEN_IN_RELEASE)
    upgrading = asyncio.create_task(asyncio.to_thread(upgrade, cluster, folder, bank))

    async def send(client, order):
        try:
            await bank.send(client, order)
        except CommandFailed:
            assert any(posting.fails for posting in order.postings)

    async def customer(rnd):
        async with AsyncClient(cluster.endpoints, timeout_s=TIMEOUT_S) as client:
            while not upgrading.done():
                await asyncio.gather(*(send(client, bank.draw(rnd)) for _ in range(bank.burst)))
                await bank.read(client, rnd)

    await asyncio.gather(upgrading, customer(Random(1)), customer(Random(2)))
    async with AsyncClient(cluster.endpoints, timeout_s=TIMEOUT_S) as client:
        return await bank.audit(client)


@pytest.mark.parametrize("release", ["70f679be"])
def test_an_upgrade_loses_nothing_and_raises_no_alarm(new_cluster, older, tmp_path):  # noqa: F811
    shutil.copy(accounts.__file__, tmp_path)
    cluster = new_cluster(objects=dict.fromkeys(accounts.FIRST, "accounts:Account"))
    for server in cluster:
        run_from(server, f"{older}{os.pathsep}{tmp_path}")
    cluster.start()
    eventually(lambda: has_agreed(cluster, 1), "objects")

    assert asyncio.run(audit_of_upgrade(cluster, tmp_path)) == []
    eventually(lambda: same_state(cluster), "equal states")
    lines = "".join(cluster.logs().values()).splitlines()
    assert [line for line in lines if "different digest" in line or "quarantin" in line] == []
