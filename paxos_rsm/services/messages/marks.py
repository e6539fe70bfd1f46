"""Finds ``@private`` and ``@not_replicated`` below any other decorator.

A mark is an attribute of its function. A decorator without ``functools.wraps`` drops it, which would expose a private
method, or run a method's I/O on every member. So the mark is also found in two other ways:

- The wrapper holds the marked function, as nearly all do.
- The marked function has the method's qualified name. That covers a wrapper that looks it up in a table.
"""

from contextlib import suppress
from functools import partial
from inspect import isclass, isfunction
from typing import Any

_marked_names: set[tuple[str, str, str]] = set()
"""The module, the qualified name and the mark of each marked function."""


def set_mark(method: Any, mark: str) -> None:
    vars(method)[mark] = True
    if isfunction(method):
        _marked_names.add((method.__module__, method.__qualname__, mark))


def has_mark(code: object, mark: str) -> bool:
    """Whether a method, or a function that it wraps at any depth, has the mark."""
    found = [code]
    for each in found:  # this also visits what the loop appends
        if getattr(each, mark, False) is True:  # a mock has every attribute
            return True
        for held in _held_by(each):
            is_new = not any(held is other for other in found)
            if is_new and callable(held) and not isclass(held):
                found.append(held)
    return False


def has_marked_name(cls: type, name: str, mark: str) -> bool:
    """Whether a decorator has replaced a marked function that the body of ``cls`` defines as ``name``."""
    qualified_name = f"{cls.__qualname__}.{name}"
    if getattr(vars(cls)[name], "__qualname__", "") == qualified_name:
        return False  # an earlier class of the same name may have had the mark
    return (cls.__module__, qualified_name, mark) in _marked_names


def _held_by(wrapper: object) -> list[object]:
    """Returns the values among which a wrapper keeps the function that it calls."""
    if isinstance(wrapper, partial):
        return [wrapper.func, *wrapper.args, *wrapper.keywords.values()]
    held = list(getattr(wrapper, "__dict__", {}).values())
    if isfunction(wrapper):
        held += wrapper.__defaults__ or ()
        held += (wrapper.__kwdefaults__ or {}).values()
        for cell in wrapper.__closure__ or ():
            with suppress(ValueError):  # the variable has no value yet
                held.append(cell.cell_contents)
    return held
