"""Lets the steps and queries of a service see each set in an order that follows from its members.

Sets stay plain, and nothing is remembered beyond one call. Under older terms, and in any other code, each hook returns
its value unchanged. The order and the tables are part of format 4.
"""

import dataclasses
import functools
import heapq
import itertools
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from contextvars import ContextVar
from datetime import timedelta
from decimal import Decimal
from enum import Enum, IntEnum, auto
from operator import attrgetter
from types import BuiltinMethodType, MethodType
from typing import Any
from uuid import UUID

from paxos_rsm.machines.upgrade import FORMAT
from paxos_rsm.services.state.declared.built_in import BUILT_IN
from paxos_rsm.services.write_checks.origins import is_message_class
from paxos_rsm.services.write_checks.search import is_field
from paxos_rsm.util.running import RUNNING

__tracebackhide__ = True  # pytest: show only the user's lines

SETS = frozenset({set, frozenset})
SMALL_SET = 100
"""An iteration over a larger set finds the least member first, and sorts only if it goes on."""

_FIRST, _SECOND, _ALL = range(1), range(1, 2), range(256)
_CONSUMERS: dict[Any, range] = {
    **dict.fromkeys((list, tuple, dict, bytes, bytearray, deque, Counter, OrderedDict), _FIRST),
    **dict.fromkeys((iter, enumerate, sum, sorted, min, max, str, repr, ascii, format), _FIRST),
    **dict.fromkeys((itertools.islice, itertools.cycle, itertools.accumulate, itertools.pairwise), _FIRST),
    **dict.fromkeys((itertools.groupby, itertools.combinations, itertools.permutations), _FIRST),
    **dict.fromkeys((itertools.compress, itertools.combinations_with_replacement), _FIRST),
    **dict.fromkeys((filter, functools.reduce, heapq.nsmallest, heapq.nlargest), _SECOND),
    **dict.fromkeys(
        (itertools.filterfalse, itertools.takewhile, itertools.dropwhile, itertools.starmap), _SECOND
    ),
    **dict.fromkeys((zip, map, itertools.chain, itertools.product, itertools.zip_longest), _ALL),
}
"""The positions of the arguments that each only iterates over or shows. It may keep others, which must stay sets."""
if hasattr(itertools, "batched"):
    _CONSUMERS[itertools.batched] = _FIRST
_POSITIONS = {id(function): positions for function, positions in _CONSUMERS.items()}
CONSUMER_NAMES = frozenset(each.__name__ for each in _CONSUMERS)
WITH_KEY = frozenset({"sorted", "min", "max"})
"""The order shows only in ties of their ``key``."""
METHODS = frozenset({"join", "extend", "extendleft", "fromkeys", "update", "format", "add", "pop"})
_OWNERS = frozenset(BUILT_IN.values()) - SETS

_popping: ContextVar[dict[int, tuple[set[Any], Iterator[Any]]]] = ContextVar("popping")
"""By ID, each set that this call has popped, with the members that come next. Every call has its own context."""


# ---- the hooks -----------------------------------------------------------------------------------------------


def items(value: Any) -> Any:
    """Gets whatever is about to be iterated over."""
    if type(value) not in SETS or RUNNING.format < FORMAT:
        return value
    if len(value) <= SMALL_SET:
        return _ordered(sorted, value)
    return itertools.chain.from_iterable(_least_and_rest(list(value)))


def ordered_copy(value: Any) -> Any:
    """Gets the operand of ``+=``, or of an assignment to a slice. The user's class may need a real set there."""
    if type(value) not in SETS or RUNNING.format < FORMAT:
        return value
    return _OrderedCopy(value)


def text(value: Any) -> Any:
    """Gets whatever is about to be shown."""
    if type(value) not in SETS or RUNNING.format < FORMAT or not value:
        return value
    members = "{" + ", ".join(repr(text(each)) for each in _ordered(sorted, value)) + "}"
    return _SetText(members if type(value) is set else f"frozenset({members})")


def texts(value: Any) -> Any:
    """Gets the right side of ``"..." % value``."""
    return tuple(map(text, value)) if type(value) is tuple else text(value)


def argument(value: Any, callee: object, position: int) -> Any:
    """Gets an argument of a call with one of CONSUMER_NAMES."""
    if type(value) not in SETS or position not in _POSITIONS.get(id(callee), ()):
        return value
    if callee in (str, repr, ascii, format):
        return text(value)
    return items(value) if callee in (iter, itertools.islice) else _listed(value)


def field(value: Any, callee: object) -> Any:
    """Gets a named argument of what may be the class of a message."""
    return _listed(value) if type(value) in SETS and is_message_class(callee) else value


def method(callee: Any) -> Any:
    """Gets a method with one of the names in METHODS."""
    if (type(callee) is not BuiltinMethodType and type(callee) is not MethodType) or RUNNING.format < FORMAT:
        return callee
    owner, name = callee.__self__, getattr(callee, "__name__", "")
    if name == "pop":
        return OrderedMethod(callee, _pop) if type(owner) is set else callee
    if name == "format":
        return OrderedMethod(callee, _call_with_texts) if type(owner) is str else callee
    if (owner if type(owner) is type else type(owner)) in _OWNERS:
        return OrderedMethod(callee, _call_with_first_listed)
    return OrderedMethod(callee, _call_with_all_listed) if is_field(owner) else callee


class OrderedMethod(functools.partial[Any]):
    """Stands in for a method. The write checks need the real one."""

    def __new__(cls, real: Any, caller: Callable[..., Any]) -> "OrderedMethod":
        return super().__new__(cls, caller, real)

    @property
    def method(self) -> Any:
        return self.args[0]


def _call_with_texts(real: Any, /, *arguments: Any, **options: Any) -> Any:
    return real(*map(text, arguments), **{name: text(value) for name, value in options.items()})


def _call_with_first_listed(real: Any, /, *arguments: Any, **options: Any) -> Any:
    if arguments and type(arguments[0]) in SETS:
        arguments = _listed(arguments[0]), *arguments[1:]
    return real(*arguments, **options)


def _call_with_all_listed(real: Any, /, *arguments: Any, **options: Any) -> Any:
    return real(*map(_listed, arguments), **{name: _listed(value) for name, value in options.items()})


def _pop(real: Any) -> Any:
    """Members that a call adds between its pops come last. Otherwise emptying a set would take quadratic time."""
    members = real.__self__
    popping = _popping.get(None)
    if popping is None:
        popping = {}
        _popping.set(popping)
    if not members:
        return real()  # raises KeyError
    if id(members) in popping:
        _, upcoming = popping[id(members)]
        for each in upcoming:
            if each in members:
                members.remove(each)
                return each
    upcoming = iter(items(members))
    popping[id(members)] = members, upcoming
    least = next(upcoming)
    members.remove(least)
    return least


class _SetText(str):
    __slots__ = ()
    __repr__ = str.__str__


class _OrderedCopy(set[Any]):
    def __iter__(self) -> Iterator[Any]:
        return iter(_ordered(sorted, list(super().__iter__())))


# ---- the order -----------------------------------------------------------------------------------------------


class _Kind(IntEnum):
    NONE = auto()
    NUMBER = auto()
    TEXT = auto()
    BYTES = auto()
    TUPLE = auto()
    SET = auto()
    ENUM = auto()
    DURATION = auto()
    RECORD = auto()
    OTHER = auto()
    UNORDERED = auto()


def _listed(value: Any) -> Any:
    return _ordered(sorted, value) if type(value) in SETS and RUNNING.format >= FORMAT else value


def _least_and_rest(members: list[Any]) -> Iterator[list[Any]]:
    yield [_ordered(min, members)]
    yield _ordered(sorted, members)[1:]


def _ordered(function: Callable[..., Any], members: Collection[Any]) -> Any:
    """Calls ``sorted`` or ``min``. The shortcuts agree with :func:`_key`."""
    classes = set(map(type, members))
    if classes == {UUID}:
        return function(members, key=attrgetter("int"))
    if classes == {tuple}:
        classes = set(map(type, itertools.chain.from_iterable(members)))
    if classes <= {str, int, bytes}:
        with suppress(TypeError):  # two kinds have met
            return function(members)
    return function(members, key=_key)


def _key(value: Any) -> tuple[Any, ...]:
    """Orders by kind, and then by content. It never uses a class's own ``<``, which may be partial."""
    cls: Any = type(value)
    if value is None:
        return (_Kind.NONE,)
    if isinstance(value, str):
        return _Kind.TEXT, str.__str__(value)
    if isinstance(value, int | float | Decimal) and value == value:  # a NaN has no order
        return _Kind.NUMBER, +value if isinstance(value, int) else value
    if isinstance(value, bytes):
        return _Kind.BYTES, value
    if isinstance(value, tuple | list):
        return _Kind.TUPLE, *map(_key, value)
    if isinstance(value, set | frozenset):
        return _Kind.SET, *sorted(map(_key, value))
    if isinstance(value, Enum):
        return _Kind.ENUM, cls.__name__, _key(value.value), value.name or ""
    if isinstance(value, timedelta):
        return _Kind.DURATION, value
    if cls.__hash__ is object.__hash__:  # no state can have it in a set, so it keeps Python's order
        return (_Kind.UNORDERED,)
    if dataclasses.is_dataclass(cls):
        names = [each.name for each in dataclasses.fields(cls) if each.compare]
    else:
        names = list(getattr(cls, "__pydantic_fields__", ()))
    if names:
        return _Kind.RECORD, cls.__name__, *(_key(getattr(value, name)) for name in names)
    has_text = cls.__repr__ is not object.__repr__ or cls.__str__ is not object.__str__
    return _Kind.OTHER, cls.__name__, str(value) if has_text else ""  # the default text has an address
