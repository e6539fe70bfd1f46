"""Refuses a command or query of a method with :func:`not_replicated` that uses a field before the cluster knows it.

During an upgrade without a pause, an upgraded member runs the new code of such a method at once. But its commands and
queries follow the terms in the log, which would drop every field that the older proto lacks.
"""

from collections.abc import Iterator
from typing import Any

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.callers.channel import rpc_error
from paxos_rsm.services.machine.service_machine import ServiceMachine, upgrades_of
from paxos_rsm.services.machine.terms import terms_of
from paxos_rsm.services.messages.calls import decode_call
from paxos_rsm.services.messages.schema import Descriptor, is_map, schema_of
from paxos_rsm.util.protobuf import DECODE_ERRORS

NEW_FIELD = "not all members have {}. Check self.cluster_version before you use it"


def refuse_new_fields(machine: ServiceMachine, command_or_query: bytes) -> None:
    """Raises grpc.RpcError, as for a new method. Costs almost nothing unless the terms are older than this code."""
    terms = upgrades_of(machine).serving
    # In the other phases, no command runs before the log has new terms.
    if terms is None or terms.code_version >= machine.code_version:
        return
    call = decode_call(command_or_query)
    logged_method = terms.methods.get(call.path)
    # Unlike the proto, this code's terms lack the retired fields, which are meant to be dropped.
    next_method = terms_of(machine, schema_of(type(machine))).methods.get(call.path)
    if logged_method is None or next_method is None:
        return
    try:
        request = next_method.request_type.FromString(call.request)
    except DECODE_ERRORS:  # it nests too deeply, so the call fails
        return
    new_name = next(_fields_beyond(request, logged_method.request_type.DESCRIPTOR), None)
    if new_name is not None:
        raise rpc_error(StatusCode.UNIMPLEMENTED, NEW_FIELD.format(new_name))


def _fields_beyond(message: Any, logged_type: Descriptor) -> Iterator[str]:
    """Yields the full names of the fields that are set in a message, at any depth, and that ``logged_type`` lacks.

    A new value of a closed enum, as in proto2, counts too, because its field would be dropped with it.
    """
    for field, value in message.ListFields():
        if field.is_extension:
            continue
        logged_field = logged_type.fields_by_number.get(field.number)
        if logged_field is None:
            yield field.full_name
            continue
        if is_map(field):
            logged_field = logged_field.message_type.fields_by_name["value"]
            items = value.values()
        else:
            items = value if field.is_repeated else [value]
        if logged_field.message_type is not None:
            for item in items:
                yield from _fields_beyond(item, logged_field.message_type)
        elif logged_field.enum_type is not None and logged_field.enum_type.is_closed:
            for number in items:
                if number not in logged_field.enum_type.values_by_number:
                    yield f"the value {number} of {field.full_name}"
