"""Adjusts the warnings and log records that a service causes under ``simulate`` and ``ServiceTester``."""

from collections.abc import Iterator
from contextlib import contextmanager

from paxos_rsm.machines.user_code.determinism import warn
from paxos_rsm.services.machine import dispatch, query_check, steps, undo
from paxos_rsm.services.machine.service_machine import ServiceMachine
from paxos_rsm.services.messages.calls import NO_STREAMS
from paxos_rsm.services.messages.schema import schema_of
from paxos_rsm.services.tasks import attempt


def warn_of_unserved(machine: ServiceMachine) -> None:
    """Warns if the service has methods that a real member would not serve."""
    paths = schema_of(type(machine)).unserved_paths
    names = ", ".join(path.removeprefix("/") for path in paths)
    if names:
        warn(f"members will not serve {names}: {NO_STREAMS}", UserWarning)


@contextmanager
def without_tracebacks() -> Iterator[None]:
    """Keeps services from logging the exceptions of their methods, and their undos."""
    modules = attempt, dispatch, query_check, steps, undo
    loggers = [each.log for each in modules if not each.log.disabled]
    for logger in loggers:
        logger.disabled = True
    try:
        yield
    finally:
        for logger in loggers:
            logger.disabled = False
