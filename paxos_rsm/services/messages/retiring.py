"""Removes a service's ``retired_names`` from the protos in its terms. Members then refuse or drop them."""

from typing import Any

PARTS = "method", "field", "value"
"""What can be retired, by its name in descriptor.proto."""
SCOPES = "service", "message_type", "nested_type", "enum_type"
"""What can contain such parts, or other scopes."""


def retire(scope: Any, scope_name: str, names: frozenset[str]) -> set[str]:
    """Removes the parts with these full names from a FileDescriptorProto, or from a scope in it.

    Returns the names that it has found.
    """
    found = set()
    for kind in PARTS:
        parts = getattr(scope, kind, [])
        for part in list(parts):
            name = _full_name(scope_name, part.name)
            if name in names:
                parts.remove(part)
                found.add(name)
    for kind in SCOPES:
        for inner in getattr(scope, kind, []):
            found |= retire(inner, _full_name(scope_name, inner.name), names)
    if hasattr(scope, "oneof_decl"):
        _remove_empty_oneofs(scope)
    return found


def _full_name(scope_name: str, name: str) -> str:
    """The scope of a file without a package has no name."""
    return f"{scope_name}.{name}" if scope_name else name


def _remove_empty_oneofs(message: Any) -> None:
    """An empty oneof is invalid. Fields refer to their oneof by its index, so the later ones are renumbered."""
    for index in reversed(range(len(message.oneof_decl))):
        is_used = any(field.HasField("oneof_index") and field.oneof_index == index for field in message.field)
        if is_used:
            continue
        del message.oneof_decl[index]
        for field in message.field:
            if field.oneof_index > index:
                field.oneof_index -= 1
