"""The lists, deques and sets of the records and arguments that are decoded for a command.

A collection of the state is not a built-in one, so Python computes ``lines += self.items`` as a new list, and the
record misses the change. These subclasses change in place. Their copies have the built-in classes.
"""

from collections import deque
from collections.abc import Callable
from contextvars import ContextVar
from copy import copy
from typing import Any

_IS_FOR_COMMAND = ContextVar("is for command", default=False)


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
    """Returns ``cls(*arguments)``. Within :func:`for_command`, a list, deque or set gets its IN_PLACE subclass."""
    if cls not in IN_PLACE or not _IS_FOR_COMMAND.get():
        return cls(*arguments)
    cls.__init__(collection := cls.__new__(IN_PLACE[cls]), *arguments)
    return collection


def for_command(load: Callable[[Any], Any], content: Any) -> Any:
    """Returns ``load(content)``, decoding lists, deques and sets as their IN_PLACE subclasses.

    With those, ``record.lines += self.items`` changes the list in place, as it does in plain Python.
    """
    token = _IS_FOR_COMMAND.set(True)
    try:
        return load(content)
    finally:
        _IS_FOR_COMMAND.reset(token)
