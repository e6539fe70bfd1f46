"""Copies the attributes of a user's machine as text, to show them and to name those that differ. Only tools use it.

Dumps cannot do that job, because a dump is often the same after it has lost something: JSON writes the keys ``4`` and
``"4"`` alike.
"""

import math
import re
from collections import deque
from collections.abc import ItemsView, KeysView, Mapping, MappingView, Set, ValuesView
from dataclasses import fields, is_dataclass
from datetime import datetime
from typing import Any, NamedTuple

CHARACTERS_PER_VALUE = 200
"""A long string counts as several values."""
NOT_STATE = re.compile(r"_ServiceMachine__.*|time_ms|cluster_version")


class TooLarge(Exception):
    """A state has more values than the caller allows."""


class Outline(NamedTuple):
    """A value: its text, or its class and its parts by the suffix that selects them, such as ``[4]`` or ``.name``."""

    text: str
    parts: Mapping[str, "Outline"] | None = None

    def __str__(self) -> str:
        if self.parts is None:
            return self.text
        if self.text in ("list", "tuple", "deque", "set", "frozenset"):
            items = ", ".join(map(str, self.parts.values()))
        else:
            items = ", ".join(
                f"{k[1:]}={v}" if k[0] == "." else f"{k[1:-1]}: {v}" for k, v in self.parts.items()
            )
        literals = {"list": f"[{items}]", "tuple": f"({items})", "dict": f"{{{items}}}"}
        literals["set"] = literals["dict"] if items else "set()"
        return literals.get(self.text, f"{self.text}({items})")


def state_of(machine: object, values_max: float = math.inf) -> Outline:
    """Returns the attributes of a machine. Raises only TooLarge: a value that cannot be read becomes ``?``."""
    seen: dict[int, tuple[object, Outline]] = {
        id(machine): (machine, Outline("self"))
    }  # keeps the IDs in use

    def shape(value: Any) -> Outline:
        nonlocal values_max
        values_max -= 1 + (len(value) // CHARACTERS_PER_VALUE if isinstance(value, str | bytes) else 0)
        if values_max < 0:
            raise TooLarge
        if type(value) in (str, bytes, float) or (type(value) is int and value.bit_length() <= 64):
            return Outline(repr(value))
        if id(value) not in seen:
            seen[id(value)] = value, Outline("...")  # in a cycle
            try:
                seen[id(value)] = value, take_apart(value)
            except TooLarge:
                raise
            except Exception:
                seen[id(value)] = value, Outline("?")
        return seen[id(value)][1]

    def take_apart(value: Any) -> Outline:
        name = type(value).__name__
        if isinstance(value, Mapping):
            return Outline(name, {f"[{shape(key)}]": shape(each) for key, each in value.items()})
        if isinstance(value, list | tuple | deque | KeysView | ValuesView | ItemsView):
            name = "list" if isinstance(value, MappingView) else name
            return Outline(name, {f"[{index}]": shape(each) for index, each in enumerate(value)})
        if isinstance(value, Set):
            return Outline(name, {f"[{each}]": each for each in sorted(map(shape, value), key=str)})
        if isinstance(value, datetime):  # equal time zones have several classes
            return Outline(f"{name}({value.isoformat()})")
        if hasattr(type(value), "ListFields"):  # a protobuf message
            # ListFields omits a field that is zero, which must not look as if it were missing.
            known = {key: getattr(value, key.name) for key in value.DESCRIPTOR.fields if not key.has_presence}
            known.update(value.ListFields())
            return Outline(name, {f".{key.name}": shape(_of_field(key, each)) for key, each in known.items()})
        if attributes := _attributes_of_record(value):
            return Outline(name, {f".{key}": shape(each) for key, each in attributes.items()})
        return Outline(
            re.sub(r" at 0x\w+|\n *", lambda found: " " * (found[0][0] == "\n"), repr(value).strip())
        )

    own = getattr(machine, "__dict__", {}).items()
    return Outline("", {f".{k}": shape(v) for k, v in own if not (NOT_STATE.fullmatch(k) or callable(v))})


def _of_field(field: Any, value: Any) -> Any:
    """Returns the value of a protobuf field as a plain one. An enum gives its name."""
    if field.is_repeated:
        return dict(value) if isinstance(value, Mapping) else list(value)
    return getattr(field.enum_type and field.enum_type.values_by_number.get(value), "name", value)


def _attributes_of_record(value: Any) -> Mapping[str, Any]:
    """Returns nothing for an object whose ``repr`` says more than its attributes, such as a UUID or a logger."""
    cls: Any = type(value)
    if is_dataclass(cls):
        return {each.name: getattr(value, each.name) for each in fields(value)}
    if cls.__repr__ is object.__repr__ or cls.__hash__ is None or hasattr(cls, "model_fields"):  # pydantic
        slots = [name for name in getattr(cls, "__slots__", ()) if name[:2] != "__" and hasattr(value, name)]
        return getattr(value, "__dict__", None) or {name: getattr(value, name) for name in slots}
    return {}
