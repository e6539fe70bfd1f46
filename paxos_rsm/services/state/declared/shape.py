"""The shape of a state: the kind, the fields and the types of each of its classes.

Members with equal shapes can load each other's dumps. So the terms and every dump have the shape of their code.
"""

from collections.abc import Iterator

Shape = dict[str, dict[str, str]]
"""By the name of a class, the type of each field as text."""
SERVICE = "self"
"""The name of the service's own class in a shape."""
KIND = "$"
"""The key of a class's kind, among its fields."""


def shape_changes(saved: Shape, own: Shape) -> list[str]:
    """Says what the code with the shape ``own`` does to the saved one, such as "removes Product.reserved".

    A class that only one shape has is no change, so that a fix can add to ``state_classes`` under the same version. If
    an annotation names that class, the annotation has changed too.
    """
    changes: list[str] = []
    for name, saved_fields in saved.items():
        if name in own:
            changes.extend(_class_changes(name, saved_fields, own[name]))
    return changes


def only_grows(saved: Shape, own: Shape) -> bool:
    """Whether each class that both shapes have keeps its kind, and all its fields with their types."""
    return all(fields.items() <= own[name].items() for name, fields in saved.items() if name in own)


def _class_changes(class_name: str, saved: dict[str, str], own: dict[str, str]) -> Iterator[str]:
    for name in saved | own:
        subject = class_name if name == KIND else f"{class_name}.{name}"
        if name not in own:
            yield f"removes {subject}"
        elif name not in saved:
            yield f"adds {subject}"
        elif saved[name] != own[name]:
            yield f"changes {subject} from {saved[name]} to {own[name]}"
    if saved.keys() == own.keys() and list(saved) != list(own):
        yield f"reorders the fields of {class_name}"
