"""Finds state that several machines of one process share by mistake.

The usual cases are a mutable class attribute, a mutable default argument, and a container in a module. Real servers
have separate copies, but the machines of a test share them. A change alone is no error, because it may be a harmless
cache. It is reported only when machines differ.
"""

import inspect
import itertools
import sys
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

CONTAINERS = (dict, list, set, bytearray, deque)
COMPARED_TYPES = (*CONTAINERS, itertools.count, int, float, str, bytes, tuple, frozenset)
"""The types whose ``repr`` shows their content. Immutable ones count too, because a name can be assigned again."""
FRAMEWORK_PACKAGES = ("builtins", "abc", "typing", "paxos_rsm")
"""Base classes from these packages hold none of the user's state."""
TEXT_MAX = 100_000
"""Maximum characters of a value that are compared."""


def shared_values(machine: object) -> dict[str, str]:
    """Returns the values in the class of ``machine``, in its bases and in their modules, as text by place."""
    texts: dict[str, str] = {}
    for cls in type(machine).__mro__:
        if cls.__module__.partition(".")[0] in FRAMEWORK_PACKAGES:
            continue
        for place, value in itertools.chain(_values_in_class(cls), _values_in_module(cls.__module__)):
            if isinstance(value, COMPARED_TYPES):
                with suppress(Exception):  # a user's __repr__ has failed, so the value cannot be compared
                    texts[place] = repr(value)[:TEXT_MAX]
    return texts


def changed_values(before: dict[str, str], after: dict[str, str]) -> list[str]:
    """Returns the places that are new or different in the second of two results of :func:`shared_values`."""
    return [place for place, text in after.items() if before.get(place) != text]


def _values_in_class(cls: type) -> Iterator[tuple[str, object]]:
    for name, value in vars(cls).items():
        if name.startswith("__") and name != "__init__":
            continue
        if inspect.isfunction(value):
            yield f"a default argument of {cls.__qualname__}.{name}", _mutable_defaults(value)
        else:
            yield f"the class attribute {cls.__qualname__}.{name}", value


def _values_in_module(module_name: str) -> Iterator[tuple[str, object]]:
    module = sys.modules.get(module_name)
    if module is None:
        return
    for name, value in vars(module).items():
        if not name.startswith("__"):
            yield f"the global {name} of {module_name}", value


def _mutable_defaults(function: Any) -> list[object]:
    positional = function.__defaults__ or ()
    by_keyword = function.__kwdefaults__ or {}
    return [value for value in (*positional, *by_keyword.values()) if isinstance(value, CONTAINERS)]
