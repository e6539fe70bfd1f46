"""Finds the cached properties that a call fills in the frozen values of the state, so that they can be emptied.

Otherwise a query on one server would change what that server encodes for an attrs class, and with it the digest.
"""

from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import cached_property
from typing import Any, TypeVar

T = TypeVar("T")

FILLED: ContextVar[list[tuple[Any, str]] | None] = ContextVar("filled", default=None)
"""The values whose cached properties the running call has filled, with their names. None outside of calls."""


def without_filling(function: Callable[[], T]) -> T:
    """Returns ``function()``, and clears any cached property that it has computed on a value of the state."""
    filled: list[tuple[Any, str]] = []
    token = FILLED.set(filled)
    try:
        return function()
    finally:
        FILLED.reset(token)
        empty(filled)


def empty(filled: list[tuple[Any, str]]) -> None:
    """Deletes the cached attribute of each pair of value and name, and clears the list."""
    for value, name in filled:
        with suppress(AttributeError):
            object.__delattr__(value, name)
    filled.clear()


def note_fillings(cls: Any) -> bool:
    """Patches the cached properties of a class to report each use to FILLED. Returns whether the class has any.

    Searching the state for filled caches would take too long.
    """
    properties = [each for each in vars(cls).values() if isinstance(each, cached_property)]
    for each in properties:
        if type(each) is cached_property:
            each.__class__ = _NotedProperty
    # In a class with slots, attrs turns them into slots that `__getattr__` fills.
    fill = vars(cls).get("__getattr__") if hasattr(cls, "__attrs_attrs__") else None
    if fill is not None and fill.__module__ != __name__:

        def noted(value: Any, name: str) -> Any:
            result = fill(value, name)
            _note(value, name)
            return result

        cls.__getattr__ = noted
    return bool(properties or fill)


class _NotedProperty(cached_property[Any]):
    """A cached property that reports to FILLED when it is computed, so that its cache can be emptied later."""

    def __get__(self, value: Any, owner: type | None = None) -> Any:
        if value is not None:
            _note(value, str(self.attrname))
        return super().__get__(value, owner)


def _note(value: Any, name: str) -> None:
    if (filled := FILLED.get()) is not None:
        filled.append((value, name))
