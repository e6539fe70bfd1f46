"""The lists, deques and sets of the records and arguments that are decoded for a call.

A collection of the state cannot tell ``lines + self.items`` from ``lines += self.items``, so it refuses a built-in left
operand (``state/lookalikes.py``). These subclasses perform the in-place form themselves, so both forms work with them.
Their copies have the built-in classes.
"""

from collections import deque
from collections.abc import Callable
from contextvars import ContextVar
from copy import copy
from typing import Any

_IS_IN_PLACE = ContextVar("is in place", default=False)


def _subclass(plain: Any, *operators: str) -> type:
    """Returns a subclass of ``plain`` whose in-place ``operators`` also accept the collections of the state."""

    def in_place(name: str) -> Callable[[Any, Any], Any]:
        operate = getattr(plain, name)
        return lambda self, other: operate(self, plain(other) if isinstance(other, plain) else other)

    members = {
        "__slots__": (),
        "__class__": plain,  # like the collections of the state
        "__new__": lambda _, *arguments, **named: plain(*arguments, **named),  # as in dataclasses.asdict
        "__reduce__": lambda self: (copy, (self.copy(),)),
        "__repr__": lambda self: repr(self.copy()),
    }
    return type(plain.__name__, (plain,), members | {name: in_place(name) for name in operators})


IN_PLACE = {
    list: _subclass(list, "__iadd__"),
    deque: _subclass(deque, "__iadd__"),
    set: _subclass(set, "__ior__", "__iand__", "__isub__", "__ixor__"),
}


def new_collection(cls: Any, *arguments: Any) -> Any:
    """Returns ``cls(*arguments)``. Within :func:`with_in_place`, a list, deque or set gets its IN_PLACE subclass."""
    if cls not in IN_PLACE or not _IS_IN_PLACE.get():
        return cls(*arguments)
    return _new(cls, *arguments)


def _new(cls: Any, *arguments: Any) -> Any:
    cls.__init__(collection := cls.__new__(IN_PLACE[cls]), *arguments)
    return collection


def as_in_place(value: Any) -> Any:
    """Copies a built-in list, deque or set to its IN_PLACE subclass. Returns any other value unchanged."""
    if type(value) is deque:
        return _new(deque, value, value.maxlen)
    return _new(type(value), value) if type(value) in IN_PLACE else value


def with_in_place(load: Callable[[Any], Any], content: Any) -> Any:
    """Returns ``load(content)``, decoding lists, deques and sets as their IN_PLACE subclasses.

    With those, ``record.lines += self.items`` changes the list in place, as it does in plain Python.
    """
    token = _IS_IN_PLACE.set(True)
    try:
        return load(content)
    finally:
        _IS_IN_PLACE.reset(token)
