"""A rolling upgrade from 0.3.0 under the workload of the bank."""

import asyncio
from random import Random

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.errors import CommandFailed
from paxos_rsm.lab.bank import accounts
from paxos_rsm.lab.bank.customers import Customers
from paxos_rsm.lab.bank.features import Feature
from paxos_rsm.machines.sessions import DIGEST_SLOTS
from tests.integration.upgrades.bank_upgrade import start_release, upgrade
from tests.integration.waiting import TIMEOUT_S, eventually, same_state, status_now

pytestmark = pytest.mark.upgrade

RELEASE = "70f679be"
BROKEN_IN_RELEASE = {Feature.TRANSFERS, Feature.LARGE_INITIAL_VALUES}
"""A leader of 0.3.0 loses the second call of a transaction, and its servers keep different large initial values."""


def has_agreed(cluster, forms):
    """Whether both objects have begun this form. A server that gets it in a snapshot does not log that."""
    logs = cluster.logs().values()
    return any(log.count(f"class=Account number={forms}") >= 2 for log in logs)


async def audit_of_upgrade(cluster, folder):
    def wait_for_orders():
        """Waits for enough orders that the servers make several digests, which they compare every second."""
        slot = max(status_now(server).applied_slot for server in cluster) + 2 * DIGEST_SLOTS
        eventually(lambda: all(status_now(server).applied_slot > slot for server in cluster), "further slots")

    def upgrade_servers():
        upgrade(cluster, folder, cluster.endpoints, wait_for_orders)
        bank.source.features |= {Feature.TRANSFERS}
        eventually(lambda: has_agreed(cluster, 2), "new edition")
        wait_for_orders()

    bank = Customers(set(Feature) - BROKEN_IN_RELEASE)
    upgrading = asyncio.create_task(asyncio.to_thread(upgrade_servers))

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


@pytest.mark.parametrize("release", [RELEASE])
def test_an_upgrade_loses_nothing_and_raises_no_alarm(new_cluster, older, tmp_path):
    cluster = new_cluster(objects=dict.fromkeys(accounts.FIRST, "accounts:Account"))
    start_release(cluster, older, tmp_path)
    eventually(lambda: has_agreed(cluster, 1), "objects")

    assert asyncio.run(audit_of_upgrade(cluster, tmp_path)) == []
    eventually(lambda: same_state(cluster), "equal states")
    lines = "".join(cluster.logs().values()).splitlines()
    assert [line for line in lines if "different digest" in line or "quarantin" in line] == []
