"""The terms of a version: the proto and the limits that all members follow, whatever their own code has added.

In gRPC it is safe to add a field or a method. Here, old and new members would execute such a call differently. So the
log has the terms, and every member *normalizes* requests and responses with the logged proto.
"""

import logging
from collections.abc import Mapping
from functools import cache

from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message

from paxos_rsm._proto.servicer_pb2 import ServiceTerms
from paxos_rsm.errors import MachineFailed
from paxos_rsm.servicer.messages.compatibility import lacking
from paxos_rsm.servicer.messages.schema import Descriptor, UserMethod, inner_messages, is_map

log = logging.getLogger("paxos_rsm.services.servicer.terms")  # operators filter by this name

FIRST_FORMAT, FORMAT = 1, 2
"""Numbers of the rules by which calls are executed. Anything that changes a result or a snapshot needs a new one.

Release 0.8.0 has only format 1. In format 2, commands get a ServiceContext instead of a FirstContext.
"""
DISCARD_DEPTH = 60
"""Levels of nesting that ``DiscardUnknownFields`` is sure to reach. Its C implementation silently skips deeper ones."""
RESTART = "and start the server again. Only if it then refuses the code as changed, delete the file `machine`"
RENAMED = (
    "this code renames %s, so callers that use JSON can lose those values without an error. If you have such callers, "
    "keep the old JSON name (docs/reference/state-machines.md#changes-that-need-no-new-version)"
)


class Terms:
    """Decoded ServiceTerms. Their message classes are in a separate pool, so they do not depend on the local code."""

    def __init__(self, encoded: bytes) -> None:
        message = ServiceTerms.FromString(encoded)
        if not FIRST_FORMAT <= message.format <= FORMAT:
            raise MachineFailed(f"this service's data has format {message.format}. Upgrade paxos-rsm")
        self.encoded = encoded
        self.format = message.format
        self.code_version = message.code_version
        self.idempotency_ms = message.idempotency_ms
        self.idempotency_bytes = message.idempotency_bytes
        pool = DescriptorPool()
        files = [pool.AddSerializedFile(file) for file in message.files]
        services = [service for file in files for service in file.services_by_name.values()]
        methods = [UserMethod(method) for service in services for method in service.methods]
        self.methods: Mapping[str, UserMethod] = {method.path: method for method in methods}

    def check_code(self, own: "Terms", implemented: Mapping[str, UserMethod]) -> None:
        """Raises MachineFailed if code with the terms ``own`` cannot follow these, or has forgotten its new version.

        Unlike ``own``, ``implemented`` includes the retired names.
        """
        if own.encoded == self.encoded:
            return
        if names := ", ".join(sorted({*lacking(self.methods, implemented)})):
            raise MachineFailed(
                f"the cluster uses {names}, which this code lacks or changes. Put it back, {RESTART}. To remove it, "
                "first run a version that lists it in retired_names, and stop that cleanly. For any other change, stop "
                "all members, and raise both code_version and oldest_compatible_version (docs/build/changing-code.md)"
            )
        if names := ", ".join(sorted({*lacking(self.methods, implemented, in_json=True)})):
            log.warning(RENAMED, names)
        if own.code_version != self.code_version:
            return
        if names := ", ".join(sorted({*lacking(own.methods, self.methods)})):
            raise MachineFailed(f"this code adds {names}. Raise code_version, {RESTART}")
        if names := ", ".join(sorted({*lacking(self.methods, own.methods)})):
            raise MachineFailed(f"this code retires {names}. Raise code_version, {RESTART}")
        if (own.idempotency_ms, own.idempotency_bytes) != (self.idempotency_ms, self.idempotency_bytes):
            log.warning("the new idempotency limits have no effect until you raise code_version")


decode_terms = cache(Terms)


def normalized(message_type: type[Message], data: bytes) -> bytes:
    """Returns a serialized message with only the fields of ``message_type``, and with sorted maps."""
    message = message_type.FromString(data)
    _discard_unknown_fields(message)
    return message.SerializePartialToString(deterministic=True)


def _discard_unknown_fields(message: Message) -> None:
    message.DiscardUnknownFields()
    if _can_nest_deeply(message.DESCRIPTOR) and len(message.SerializePartialToString()) > DISCARD_DEPTH:
        for field, value in message.ListFields():
            items = value.values() if is_map(field) else value
            for inner in items if field.is_repeated else [value]:
                if isinstance(inner, Message):
                    _discard_unknown_fields(inner)


@cache
def _can_nest_deeply(message: Descriptor) -> bool:
    level = {message}
    for _ in range(DISCARD_DEPTH):
        level = inner_messages(level)
    return bool(level)
