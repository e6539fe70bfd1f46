"""Lets ``simulate`` see a query that writes, although the service takes that change back."""

from paxos_rsm.services.machine.observer import CallObserver
from paxos_rsm.services.machine.service_machine import ServiceMachine, local_state_of
from paxos_rsm.services.messages.schema import UserMethod


class QueryWrote(Exception):
    """Leaves a query that has changed an attribute of a declared state. The message names the attribute."""


class _RaisingObserver(CallObserver):
    def note_writing_query(self, method: UserMethod, attribute: str) -> None:
        raise QueryWrote(f"self.{attribute}")


def watch_service(machine: ServiceMachine) -> None:
    """Also lets each command run, because the checks take snapshots within a slot, which a member never does."""
    local = local_state_of(machine)
    local.observer = _RaisingObserver()
    local.limits_undos = False
