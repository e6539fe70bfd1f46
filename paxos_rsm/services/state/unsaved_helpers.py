"""Refuses a service whose unsaved attributes refer to its declared state.

Each load replaces the objects of the state, and leaves the unsaved attributes alone. A helper would go on with the
old objects, so its writes would vanish, and its reads would differ between members.
"""

import gc
from collections.abc import Callable, Iterable, Iterator
from datetime import tzinfo
from functools import cached_property
from inspect import getattr_static
from logging import Logger
from types import FrameType, FunctionType, ModuleType

from google.protobuf.message import Message

from paxos_rsm.errors import ConfigError
from paxos_rsm.services.state.declared.declaration import StateDeclaration
from paxos_rsm.services.state.declared.problems import GUIDE
from paxos_rsm.services.state.declared.records import may_change

NOT_FOLLOWED = (type, ModuleType, FrameType, Logger, Message)
"""Their references lead to the rest of the process, and not to what a helper keeps."""


def check_unsaved_helpers(service: object, declaration: StateDeclaration) -> None:
    """Raises ConfigError. A helper may refer to the service itself, through which it always finds the present state."""
    attribute_of: dict[int, str] = {}
    for name, value in declaration.state_of(service).items():
        for part in _reachable(value, _parts_of_state, excluded=[service]):
            if _is_mutable(part):
                attribute_of.setdefault(id(part), name)

    for name in _unsaved_names(type(service)):
        if isinstance(getattr_static(type(service), name, None), cached_property):
            continue  # each load drops it
        helper = getattr_static(service, name, None)
        for part in _reachable(helper, _references_of, excluded=[service, vars(service)]):
            if id(part) in attribute_of:
                raise ConfigError(
                    f"self.{name} refers to an object of self.{attribute_of[id(part)]}, which a restart replaces, so "
                    f"writes would be lost. Make {name} a functools.cached_property. If it only supplies initial "
                    f"values, give the state a copy.deepcopy of them {GUIDE}"
                )


def _unsaved_names(cls: type) -> list[str]:
    return sorted({name for base in cls.__mro__ for name in vars(base).get("unsaved_attributes", ())})


def _reachable(
    root: object, neighbours_of: Callable[[object], Iterable[object]], excluded: Iterable[object]
) -> Iterator[object]:
    seen = {id(each): each for each in excluded}  # the values keep their IDs from being reused
    waiting = [root]
    while waiting:
        value = waiting.pop()
        if id(value) not in seen:
            seen[id(value)] = value
            yield value
            waiting.extend(neighbours_of(value))


def _is_mutable(value: object) -> bool:
    return may_change(value) and not isinstance(value, tzinfo)


def _parts_of_state(value: object) -> Iterable[object]:
    """An immutable value, such as an enum's member, may be shared. So its internals are left out."""
    if isinstance(value, tuple) or _is_mutable(value):
        return _references_of(value)
    return ()


def _references_of(value: object) -> Iterable[object]:
    if isinstance(value, NOT_FOLLOWED):
        return ()
    if isinstance(value, FunctionType):  # without the globals of its module
        return (value.__closure__, value.__defaults__, value.__kwdefaults__, vars(value))
    return gc.get_referents(value)
