"""Removes a service's ``retired_names`` from the protos in its terms. Members then refuse or drop them."""

from typing import Any

PARTS = "method", "field", "value"
"""What can be retired, by its name in descriptor.proto."""
SCOPES = "service", "message_type", "nested_type", "enum_type"


def retire(scope: Any, prefix: str, names: set[str]) -> None:
    """Removes the parts with these full names from a FileDescriptorProto or a scope in it, and from ``names``."""
    for kind in (*PARTS, *SCOPES):
        for part in list(parts := getattr(scope, kind, [])):
            name = f"{prefix}.{part.name}".lstrip(".")
            if kind in SCOPES:
                retire(part, name, names)
            elif name in names:
                names.remove(name)
                parts.remove(part)
    for index in reversed(range(len(getattr(scope, "oneof_decl", ())))):  # an empty oneof is invalid
        if not any(field.HasField("oneof_index") and field.oneof_index == index for field in scope.field):
            del scope.oneof_decl[index]
            for field in scope.field:
                if field.oneof_index > index:
                    field.oneof_index -= 1
