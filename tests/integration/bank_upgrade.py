"""The steps of a rolling upgrade of the bank's servers from 0.3.0."""

import os
import shutil

from paxos_rsm import Client
from paxos_rsm.lab.bank import accounts
from paxos_rsm.lab.bank.features import Feature
from tests.compatibility.record import ROOT
from tests.integration.releases import is_older, run_from
from tests.integration.waiting import TIMEOUT_S, eventually, make_leader

RELEASE = "70f679be"
BROKEN_IN_RELEASE = {Feature.TRANSFERS, Feature.LARGE_INITIAL_VALUES}
"""A leader of 0.3.0 loses the second call of a transaction, and its servers keep different large initial values."""


def has_agreed(cluster, forms):
    """Whether both objects have begun this form. A server that gets it in a snapshot does not log that."""
    logs = cluster.logs().values()
    return any(log.count(f"class=Account number={forms}") >= 2 for log in logs)


def start_release(cluster, package, folder):
    """Starts the servers from the directory ``package``, with a copy of the accounts in ``folder``."""
    shutil.copy(accounts.__file__, folder)
    for server in cluster:
        run_from(server, f"{package}{os.pathsep}{folder}")
    cluster.start(timeout_s=TIMEOUT_S)
    eventually(lambda: has_agreed(cluster, 1), "objects")


def upgrade(cluster, folder, bank, endpoints, wait_for_orders):
    """Upgrades one server at a time. On the way, each version leads the other one, and a leader is killed."""

    def lead(server):
        with Client(endpoints, timeout_s=TIMEOUT_S) as client:
            make_leader(client, server)
        wait_for_orders()

    def restart(server, stop):
        stop()
        run_from(server, f"{ROOT}{os.pathsep}{folder}")
        cluster.start(timeout_s=TIMEOUT_S)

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
