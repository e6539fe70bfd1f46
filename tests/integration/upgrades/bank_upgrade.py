"""The steps of a rolling upgrade of the bank's servers."""

import os
import shutil

from paxos_rsm import Client
from paxos_rsm.testing.bank import accounts
from tests.compatibility.record import ROOT
from tests.integration.upgrades.releases import is_older, run_from
from tests.integration.waiting import TIMEOUT_S, make_leader


def start_release(cluster, package, folder):
    """Starts the servers from the directory ``package``, with a copy of the accounts in ``folder``."""
    shutil.copy(accounts.__file__, folder)
    for server in cluster:
        run_from(server, f"{package}{os.pathsep}{folder}")
    cluster.start(timeout_s=TIMEOUT_S)


def upgrade(cluster, folder, endpoints, wait_for_orders):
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
