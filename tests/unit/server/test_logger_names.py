"""Operators filter by the names of the server's loggers, so a module that moves must keep its logger's name."""

import logging
import pkgutil
from importlib import import_module

PACKAGES = "api", "core.replica", "objects.hosting", "server", "servicer"
RELEASED = (
    "api.differences",
    *(f"server.{name}" for name in ("app", "assembly", "service_manager")),
    *(f"servicer.{name}" for name in ("child_dump", "hosting", "json_messages", "unreplicated")),
    *(f"services.{name}" for name in ("health", "own_sessions", "queries", "rpc", "waiting_queries")),
    *(f"services.servicer.{name}" for name in ("calls", "machine", "port", "receipts", "terms")),
    *(f"server.objects.{name}" for name in ("contained", "worker")),
    *(f"core.replica.{name}" for name in ("file_watch", "founding", "loop", "roster", "snapshot_keeper")),
)


def test_the_released_loggers_keep_their_names():
    packages = [import_module(f"paxos_rsm.{name}") for name in PACKAGES]
    found = [
        each
        for package in packages
        for each in pkgutil.walk_packages(package.__path__, f"{package.__name__}.")
    ]
    values = [value for each in found for value in vars(import_module(each.name)).values()]
    names = {value.name for value in values if isinstance(value, logging.Logger)}
    assert names >= {f"paxos_rsm.{name}" for name in RELEASED}
