"""Makes a service fail at the mistakes that a member tolerates. ``allow_exceptions=True`` turns this off."""

from collections.abc import Callable
from functools import partial, update_wrapper
from typing import Any

from google.protobuf.message import Message

from paxos_rsm.services.machine.context import ServiceContext
from paxos_rsm.services.machine.service_machine import ServiceMachine, declared_codec_of
from paxos_rsm.services.messages.schema import schema_of


def make_strict(machine: ServiceMachine) -> None:
    """Lets every exception of a method escape, and raises one if a method aborts after it has changed the state.

    A class allows such aborts by ``keep_changes_on_abort``, as in a ServiceTester. A declared state also refuses a
    field that its class does not declare.
    """
    machine.fatal_errors = (Exception,)
    declared = declared_codec_of(machine)
    if declared is not None:
        declared.is_strict = True
    listed = machine.keep_changes_on_abort
    if listed is not None and declared is not None and machine.undo_exceptions:
        return
    for each in schema_of(type(machine)).methods.values():
        if each.name not in (listed or ()):
            method = getattr(machine, each.name)
            strict = partial(_call_strictly, machine, each.name, method)
            setattr(machine, each.name, update_wrapper(strict, method))


def _call_strictly(
    machine: ServiceMachine,
    name: str,
    method: Callable[..., Any],
    request: Message,
    context: ServiceContext | None,
) -> Any:
    """Calls a method of the service. ``context`` may be None if another of its methods is the caller."""
    digest_before = machine.digest()
    try:
        return method(request, context)
    finally:
        if context and context.status and machine.digest() != digest_before:
            raise RuntimeError(f"{name} changed the state, and then aborted")
