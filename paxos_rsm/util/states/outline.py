"""Copies the attributes of a user's machine as a tree of texts, which later calls cannot change.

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
"""A string counts as one more value for each run of this many characters."""
NOT_STATE = re.compile(r"_ServiceMachine__.*|time_ms|cluster_version")
"""The attributes that this package sets on a user's machine."""
WITHOUT_KEYS = ("list", "tuple", "deque", "set", "frozenset")
"""The classes whose parts are written without their suffixes."""
ADDRESS_OR_LINE_BREAK = re.compile(r" at 0x\w+|\n *")


class TooLarge(Exception):
    """A state has more values than the caller allows."""


class Outline(NamedTuple):
    """The copy of one value. ``str`` writes it on one line, much as ``repr`` writes the value."""

    text: str
    """The whole value if it has no parts, and otherwise the name of its class."""
    parts: Mapping[str, "Outline"] | None = None
    """The items or attributes, each by the suffix that selects it in Python, such as ``[4]`` or ``.name``."""

    def __str__(self) -> str:
        if self.parts is None:
            return self.text
        if self.text in WITHOUT_KEYS:
            items = ", ".join(map(str, self.parts.values()))
        else:
            items = ", ".join(f"{_label_of(suffix)}{part}" for suffix, part in self.parts.items())
        match self.text:
            case "list":
                return f"[{items}]"
            case "tuple":
                return f"({items})"
            case "dict":
                return f"{{{items}}}"
            case "set" if items:
                return f"{{{items}}}"
            case _:
                return f"{self.text}({items})"


def _label_of(suffix: str) -> str:
    """Turns ``.name`` into ``name=``, and ``[4]`` into ``4:``."""
    if suffix.startswith("."):
        return f"{suffix[1:]}="
    return f"{suffix[1:-1]}: "


def state_of(machine: object, values_max: float = math.inf) -> Outline:
    """Returns the attributes of a machine. Raises only TooLarge: a value that cannot be read becomes ``?``."""
    copier = _StateCopier(values_max)
    copier.remember(machine, Outline("self"))
    parts = {}
    for name, value in getattr(machine, "__dict__", {}).items():
        if not NOT_STATE.fullmatch(name) and not callable(value):
            parts[f".{name}"] = copier.copy(value)
    return Outline("", parts)


def outline_of(value: object) -> Outline:
    """Returns the copy of any value, however large it is."""
    return _StateCopier(math.inf).copy(value)


class _StateCopier:
    """One walk through a state. It takes each object apart only once, so it ends even if the state has a cycle."""

    def __init__(self, values_max: float) -> None:
        self._values_left = values_max
        self._copies: dict[int, Outline] = {}
        """The outline of each visited object, by its ID."""
        self._visited: list[object] = []
        """Keeps the visited objects alive, so that Python does not reuse their IDs."""

    def remember(self, value: object, outline: Outline) -> None:
        """Makes every further reference to ``value`` appear as ``outline``."""
        self._visited.append(value)
        self._copies[id(value)] = outline

    def copy(self, value: Any) -> Outline:
        self._count(value)
        if _is_plain(value):
            return Outline(repr(value))
        if id(value) in self._copies:
            return self._copies[id(value)]
        self.remember(value, Outline("..."))  # for a part that refers back to this value
        try:
            outline = self._take_apart(value)
        except TooLarge:
            raise
        except Exception:
            outline = Outline("?")
        self._copies[id(value)] = outline
        return outline

    def _count(self, value: object) -> None:
        self._values_left -= 1
        if isinstance(value, str | bytes):
            self._values_left -= len(value) // CHARACTERS_PER_VALUE
        if self._values_left < 0:
            raise TooLarge

    def _take_apart(self, value: Any) -> Outline:
        name = type(value).__name__
        if isinstance(value, Mapping):
            return Outline(name, {f"[{self.copy(key)}]": self.copy(item) for key, item in value.items()})
        if isinstance(value, list | tuple | deque | KeysView | ValuesView | ItemsView):
            if isinstance(value, MappingView):
                name = "list"
            return Outline(name, {f"[{index}]": self.copy(item) for index, item in enumerate(value)})
        if isinstance(value, Set):
            items = sorted(map(self.copy, value), key=str)
            return Outline(name, {f"[{item}]": item for item in items})
        if isinstance(
            value, datetime
        ):  # its repr names the time zone's class, which differs between equal zones
            return Outline(f"{name}({value.isoformat()})")
        attributes = _attributes_of(value)
        if attributes is None:
            return Outline(_stable_repr(value))
        return Outline(name, {f".{key}": self.copy(item) for key, item in attributes.items()})


def _is_plain(value: Any) -> bool:
    """Whether the ``repr`` of a value is exact, and cannot raise. That of a huge integer can."""
    if type(value) is int:
        return value.bit_length() <= 64
    return type(value) in (str, bytes, float)


def _attributes_of(value: Any) -> Mapping[str, Any] | None:
    """Returns None for an object whose ``repr`` says more than its attributes, such as a UUID or a logger."""
    cls: Any = type(value)
    if hasattr(cls, "ListFields"):
        return _fields_of_message(value)
    if is_dataclass(cls):
        attributes = {field.name: getattr(value, field.name) for field in fields(value)}
    elif _is_record_class(cls):
        attributes = getattr(value, "__dict__", None) or _slots_of(value)
    else:
        attributes = {}
    return attributes or None


def _is_record_class(cls: Any) -> bool:
    has_default_repr = cls.__repr__ is object.__repr__
    is_compared_by_value = cls.__hash__ is None
    is_pydantic_model = hasattr(cls, "model_fields")
    return has_default_repr or is_compared_by_value or is_pydantic_model


def _slots_of(value: object) -> dict[str, Any]:
    names = getattr(type(value), "__slots__", ())
    return {
        name: getattr(value, name) for name in names if not name.startswith("__") and hasattr(value, name)
    }


def _fields_of_message(message: Any) -> dict[str, Any]:
    """Returns the fields of a protobuf message. ListFields alone would omit a zero, which then looks missing."""
    values = {}
    for field in message.DESCRIPTOR.fields:
        if not field.has_presence:
            values[field] = getattr(message, field.name)
    values.update(message.ListFields())
    return {field.name: _plain_value_of(field, value) for field, value in values.items()}


def _plain_value_of(field: Any, value: Any) -> Any:
    """Turns protobuf's containers into those of Python, and the number of an enum into its name."""
    if field.is_repeated:
        return dict(value) if isinstance(value, Mapping) else list(value)
    if field.enum_type is None:
        return value
    known = field.enum_type.values_by_number.get(value)
    return value if known is None else known.name


def _stable_repr(value: object) -> str:
    """Returns the ``repr`` on one line, and without memory addresses, which differ between equal states."""

    def replacement(found: re.Match[str]) -> str:
        return " " if found[0].startswith("\n") else ""

    return ADDRESS_OR_LINE_BREAK.sub(replacement, repr(value).strip())
