"""The terms of a version: the proto, limits and shape that all members follow, whatever their own code has added.

In gRPC it is safe to add a field or a method. Here, old and new members would execute such a call differently. So the
log has the terms, and every member *normalizes* requests and responses with the logged proto.
"""

import logging
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import cache

from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.upgrade import FIRST_FORMAT, FORMAT, THIRD_FORMAT, TermsName
from paxos_rsm.services.machine.service import UsersService
from paxos_rsm.services.messages.compatibility import lacking_names
from paxos_rsm.services.messages.schema import Descriptor, ServiceSchema, UserMethod, inner_messages, is_map
from paxos_rsm.v1.servicer_pb2 import ServiceTerms

log = logging.getLogger(__name__)

DISCARD_DEPTH = 60
"""Levels of nesting that ``DiscardUnknownFields`` is sure to reach. Its C implementation silently skips deeper ones."""
RESTART = "and start the server again"
RENAMED = (
    "this code renames or removes %s, which breaks callers that use JSON. If you have such callers, keep the old JSON "
    "name (docs/reference/changed-code.md#what-needs-a-gate)"
)


class Terms:
    """Decoded ServiceTerms. They never change, so :func:`decode_terms` shares them.

    Their message classes are in a separate pool, and do not depend on the local code.
    """

    def __init__(self, encoded: bytes) -> None:
        message = ServiceTerms.FromString(encoded)
        if not FIRST_FORMAT <= message.format <= FORMAT:
            raise MachineFailed(f"this service's data has format {message.format}. Upgrade paxos-rsm")
        self.encoded = encoded
        self.format = message.format
        self.code_version = message.code_version
        self.idempotency_ms = message.idempotency_ms
        self.idempotency_bytes = message.idempotency_bytes
        self.shape = message.shape
        self.name = TermsName(
            message.code_version, message.serial, message.format, message.program, message.conversion
        )
        self.undoes_exceptions = message.undo_exceptions
        self.methods = _methods_in(message.files)
        self.kept_aborts = frozenset(message.kept_aborts) if message.undo_aborts else None
        """The names of the methods whose aborts keep their changes. None: all do, as before format 4."""
        self.undone_aborts = frozenset(
            path
            for path, method in self.methods.items()
            if self.kept_aborts is not None and method.name not in self.kept_aborts
        )
        """The paths of the other methods."""

    def check_code(self, local_terms: "Terms", implemented: Mapping[str, UserMethod]) -> None:
        """Raises MachineFailed if code with ``local_terms`` cannot follow these, or has forgotten its new version.

        Unlike ``local_terms``, ``implemented`` includes the retired names.
        """
        if local_terms.encoded == self.encoded:
            return
        self._check_implemented(implemented)
        if local_terms.code_version == self.code_version:
            self._check_unchanged(local_terms)

    def _check_implemented(self, implemented: Mapping[str, UserMethod]) -> None:
        missing = lacking_names(self.methods, implemented)
        if missing:
            raise MachineFailed(
                f"the cluster uses {missing}, which this code lacks or changes. Put it back, {RESTART}. To remove it, "
                "first run a version that lists it in retired_names, and stop that cleanly. For any other change, "
                "raise code_version, and leave oldest_compatible_version unset (docs/services/change.md)"
            )
        self.warn_of_json_names(implemented)

    def warn_of_json_names(self, implemented: Mapping[str, UserMethod]) -> None:
        renamed = lacking_names(self.methods, implemented, in_json=True)
        if renamed:
            log.warning(RENAMED, renamed)

    def _check_unchanged(self, local_terms: "Terms") -> None:
        """Finds a change that the program does not show, as in a library's proto. It would never take effect."""
        added = lacking_names(local_terms.methods, self.methods)
        if added:
            raise MachineFailed(f"this code adds {added}. Raise code_version, {RESTART}")
        retired = lacking_names(self.methods, local_terms.methods)
        if retired:
            raise MachineFailed(f"this code retires {retired}. Raise code_version, {RESTART}")
        if (
            local_terms.idempotency_ms != self.idempotency_ms
            or local_terms.idempotency_bytes != self.idempotency_bytes
        ):
            log.warning("the new idempotency limits have no effect until you raise code_version")


decode_terms = cache(Terms)


def _methods_in(files: Iterable[bytes]) -> Mapping[str, UserMethod]:
    """Returns the methods of serialized protos, by path. Each file must follow those that it imports."""
    pool = DescriptorPool()
    file_descriptors = [pool.AddSerializedFile(file) for file in files]
    methods = {}
    for file in file_descriptors:
        for service in file.services_by_name.values():
            for descriptor in service.methods:
                method = UserMethod(descriptor)
                methods[method.path] = method
    return methods


def terms_of(
    machine: UsersService,
    schema: ServiceSchema,
    name: TermsName | None = None,
    shape: bytes = b"",
    earlier: Terms | None = None,
) -> Terms:
    """Returns the terms that the local code would log. A caller that needs only their methods can omit the rest.

    It reads only settings, so a class will do as ``machine``.
    """
    name = name or TermsName(machine.code_version, format=FORMAT)
    undoes_exceptions = name.format >= THIRD_FORMAT and bool(shape) and machine.undo_exceptions
    kept_aborts = _kept_aborts(machine, earlier) if undoes_exceptions and name.format >= FORMAT else None
    message = ServiceTerms(
        format=name.format,
        code_version=name.version,
        serial=name.serial,
        program=name.program,
        conversion=name.conversion,
        files=schema.files,
        idempotency_ms=machine.idempotency_ms,
        idempotency_bytes=machine.idempotency_bytes,
        shape=shape,
        undo_exceptions=undoes_exceptions,
        undo_aborts=kept_aborts is not None,
        kept_aborts=sorted(kept_aborts or ()),
    )
    return decode_terms(message.SerializeToString())


def _kept_aborts(machine: UsersService, earlier: Terms | None) -> Collection[str] | None:
    """A class without a list inherits that of the cluster. So neither an upgrade nor a rollback changes it."""
    if machine.keep_changes_on_abort is not None:
        return set(machine.keep_changes_on_abort)
    return () if earlier is None else earlier.kept_aborts


def normalized(message_type: type[Message], data: bytes) -> bytes:
    """Returns a serialized message with only the fields of ``message_type``, and with sorted maps."""
    message = message_type.FromString(data)
    if len(data) <= DISCARD_DEPTH:  # most calls take this shortcut
        message.DiscardUnknownFields()
    else:
        _discard_unknown_fields(message)
    return message.SerializePartialToString(deterministic=True)


def _discard_unknown_fields(message: Message) -> None:
    message.DiscardUnknownFields()
    # Each level takes at least one byte, so a short message is not deep.
    if _can_nest_deeply(message.DESCRIPTOR) and len(message.SerializePartialToString()) > DISCARD_DEPTH:
        for inner in _messages_in(message):
            _discard_unknown_fields(inner)


def _messages_in(message: Message) -> Iterator[Message]:
    """Yields the messages that are one level below ``message``."""
    for field, value in message.ListFields():
        if is_map(field):
            items = value.values()
        elif field.is_repeated:
            items = value
        else:
            items = [value]
        yield from (item for item in items if isinstance(item, Message))


@cache
def _can_nest_deeply(message: Descriptor) -> bool:
    """Whether a message of this type can have more than DISCARD_DEPTH levels."""
    level = {message}
    for _ in range(DISCARD_DEPTH):
        level = inner_messages(level)
    return bool(level)
