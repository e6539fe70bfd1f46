"""Finds state that several machines of one process share by mistake.

The usual cases are a mutable class attribute, a mutable default argument, and a container in a module. Real servers
have separate copies, but the machines of a test share them. A change alone is no error, because it may be a harmless
cache. It is reported when replicas differ.
"""

import inspect
import itertools
import sys
from collections import deque
from typing import Any

CONTAINERS = (dict, list, set, bytearray, deque)
CHANGEABLE = (*CONTAINERS, itertools.count, int, float, str, bytes, tuple, frozenset)
TEXT_MAX = 100_000


def shared_values(machine: object) -> dict[str, str]:
    """Returns the values in the class of ``machine``, its bases and their modules as text, by where they are."""
    values: dict[str, str] = {}
    for owner in type(machine).__mro__:
        if owner.__module__.partition(".")[0] in ("builtins", "abc", "typing", "paxos_rsm"):
            continue
        module = sys.modules.get(owner.__module__)
        for name, value in vars(owner).items():
            if name.startswith("__") and name != "__init__":
                continue
            if inspect.isfunction(value):
                where = f"a default argument of {owner.__qualname__}.{name}"
                _add(values, where, _defaults(value), CONTAINERS)
            else:
                _add(values, f"the class attribute {owner.__qualname__}.{name}", value, CHANGEABLE)
        for name, value in vars(module).items() if module is not None else ():
            if not name.startswith("__"):
                _add(values, f"the global {name} of {owner.__module__}", value, CHANGEABLE)
    return values


def changed_values(before: dict[str, str], after: dict[str, str]) -> list[str]:
    return [name for name, text in after.items() if before.get(name) != text]


def _defaults(function: Any) -> list[Any]:
    values = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
    return [value for value in values if isinstance(value, CONTAINERS)]


def _add(values: dict[str, str], name: str, value: Any, kinds: tuple[type, ...]) -> None:
    if isinstance(value, kinds):
        try:
            values[name] = repr(value)[:TEXT_MAX]
        except Exception:  # a user's __repr__ failed: the value cannot be compared
            return
