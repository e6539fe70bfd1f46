"""The values in the classes of a state that no dump has, and that no command may therefore change."""

import dataclasses
from collections import deque
from collections.abc import Mapping
from typing import Any

from google.protobuf.message import Message

from paxos_rsm.services.state.declared.annotations import annotations_of
from paxos_rsm.services.state.declared.built_in import SCALAR_WRITERS
from paxos_rsm.services.state.declared.classes import StateClasses
from paxos_rsm.services.state.declared.problems import GUIDE
from paxos_rsm.services.state.declared.records import (
    EnumClass,
    MessageClass,
    RecordClass,
    TextClass,
    class_attributes,
)

_CONTAINERS = (dict, list, set, deque, bytearray)


def refuse_empty_constants(owner: str, attributes: Mapping[str, Any]) -> None:
    """An empty constant is useless, so commands probably fill it. Raises TypeError."""
    for name, value in attributes.items():
        if name.isupper() and isinstance(value, _CONTAINERS) and not value:
            raise TypeError(
                f"{owner}.{name} is empty, but its name makes it a constant, which would not be saved. If it is state, "
                f"annotate it under a name in lower case. Otherwise list it in unsaved_attributes {GUIDE}"
            )


def constants_of(record: RecordClass) -> dict[str, Any]:
    """Returns the class attributes of a class inside the state that are in upper case, or annotated as ClassVar."""
    if isinstance(record, EnumClass | MessageClass | TextClass):
        return {}
    class_variables = annotations_of(record.cls).keys() - record.field_names
    attributes = class_attributes(record.cls)
    return {name: each for name, each in attributes.items() if name.isupper() or name in class_variables}


def constant_texts(classes: StateClasses, owner: str, attributes: Mapping[str, Any]) -> dict[str, str]:
    """Returns texts that change with the values. Helpers such as locks have none, because they may change freely."""
    texts = {}
    for name, value in attributes.items():
        if not name.startswith("__") and _is_data(classes, value):
            texts[f"{owner}.{name}"] = repr(value)
    return texts


def _is_data(classes: StateClasses, value: object) -> bool:
    cls = type(value)
    if cls in SCALAR_WRITERS or cls in classes.by_class or dataclasses.is_dataclass(cls):
        return True
    return isinstance(value, (*_CONTAINERS, tuple, Message))
