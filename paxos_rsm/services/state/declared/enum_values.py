"""The enums whose values a state stores instead of their names: those of protobuf, and of ``use_enum_values``.

The shape in the terms has an entry for each, such as ``"=Status": {"PAID": "2"}``. The shape in a dump has none. Only
entries on both sides are compared, so terms from before these entries never look changed.
"""

import enum
from collections.abc import Iterator
from typing import Any

from paxos_rsm.services.state.declared.built_in import SCALAR_WRITERS
from paxos_rsm.services.state.declared.classes import StateClasses, TypeHint
from paxos_rsm.services.state.declared.document import json_text
from paxos_rsm.services.state.declared.records import message_name, pydantic_config
from paxos_rsm.services.state.declared.shape import Shape

MARK = "="
"""Begins the name of such an entry."""
OTHER_VALUE = "a value"
"""Stands for a value whose text may differ between processes."""


def enum_entries(classes: StateClasses) -> Shape:
    entries = {}
    for descriptor in classes.proto_enums:
        numbers = {each.name: str(each.number) for each in descriptor.values}
        entries[MARK + message_name(descriptor)] = dict(sorted(numbers.items()))
    for record in classes.by_name.values():
        if not pydantic_config(record.cls).get("use_enum_values"):
            continue
        for cls in _enums_under_config(classes, record.name):
            values = {name: _value_text(each.value) for name, each in cls.__members__.items()}
            entries[MARK + cls.__name__] = dict(sorted(values.items()))
    return dict(sorted(entries.items()))


def _value_text(value: object) -> str:
    if type(value) not in SCALAR_WRITERS:
        return OTHER_VALUE
    return json_text(SCALAR_WRITERS[type(value)](value))


def _enums_under_config(classes: StateClasses, owner: str) -> Iterator[Any]:
    """Pydantic applies the configuration of a class also to the plain dataclasses and named tuples inside it."""
    seen = {owner}
    waiting = list(classes.hints[owner].values())
    while waiting:
        for cls in waiting.pop().classes():
            record = classes.by_class.get(cls)
            if record is None or record.name in seen:
                continue
            seen.add(record.name)
            if issubclass(cls, enum.Enum):
                yield cls
            elif not hasattr(cls, "__pydantic_validator__"):
                waiting.extend(classes.hints[record.name].values())


def stores_enum_values(owner: type, hint: TypeHint) -> bool:
    """Whether a field holds the values of an enum instead of its members, as pydantic's ``use_enum_values`` orders."""
    if not pydantic_config(owner).get("use_enum_values"):
        return False
    return any(issubclass(cls, enum.Enum) for cls in hint.classes())


def value_changes(saved: Shape, own: Shape) -> list[str]:
    """Says which stored values would mean something else to the code with the entries ``own``."""
    changes = []
    for entry, own_values in own.items():
        enum_name = entry.removeprefix(MARK)
        is_proto = enum_name.startswith(".")
        for name, value in saved.get(entry, {}).items():
            if name in own_values and own_values[name] != value:
                changes.append(f"changes {enum_name}.{name} from {value} to {own_values[name]}")
            elif name not in own_values and not is_proto:  # a proto may rename and retire its values
                changes.append(f"removes {enum_name}.{name}")
    return changes
