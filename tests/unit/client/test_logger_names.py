"""Programs filter by the names of the client's loggers, so a module that moves must keep its logger's name."""

import logging
import pkgutil
from importlib import import_module

from paxos_rsm import client
from paxos_rsm.store.locking import kept_alive

RELEASED = (
    "coordination.acquisition",
    "coordination.follower",
    "coordination.group",
    "coordination.hold",
    "coordination.hold_key",
    "coordination.intervals",
    "coordination.lock_state",
    "coordination.owners",
    "coordination.runner",
    "coordination.view",
    "core",
    "leases",
    "transport.outage",
    "transport.own_cluster",
    "transport.stream",
)


def test_the_released_loggers_keep_their_names():
    found = pkgutil.walk_packages(client.__path__, "paxos_rsm.client.")
    modules = [kept_alive, *(import_module(each.name) for each in found)]
    names = {
        each.name for module in modules for each in vars(module).values() if isinstance(each, logging.Logger)
    }
    assert names >= {f"paxos_rsm.client.{name}" for name in RELEASED}
