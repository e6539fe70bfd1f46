"""Keeps what methods cache between calls out of the results of commands.

A cache is not part of the state, and an effect does not update it. So each command and each effect empties the caches.
Queries use a shadow of the object, which has the same state and separate caches. It lasts until the next change.

Before the strict rules (``replay/``), the caches that commands fill stay, as in the releases that wrote such logs.
"""

import decimal
import sys
from collections.abc import Callable, Iterator, MutableMapping, MutableSequence, MutableSet
from contextlib import suppress
from copy import deepcopy
from functools import partial
from inspect import getattr_static, signature
from types import FunctionType, GetSetDescriptorType, MemberDescriptorType, ModuleType
from typing import Any, TypeAlias

from msgspec.inspect import DecimalType

from paxos_rsm.objects.definition import Definition, definition_of
from paxos_rsm.objects.state.annotations import signature_of
from paxos_rsm.objects.state.constants import static_attribute
from paxos_rsm.objects.state.encodings import Encoding, fields_in, known
from paxos_rsm.objects.state.journal import Journal
from paxos_rsm.objects.state.shapes import EventsShape
from paxos_rsm.objects.state.source_code import functions_in
from paxos_rsm.objects.state.value_caches import FILLED, empty, note_fillings, without_filling

Run: TypeAlias = Callable[..., bytes]
"""See :attr:`Method.run`."""

NOT_CACHING = (FunctionType, staticmethod, classmethod, property, GetSetDescriptorType, MemberDescriptorType)
EXACT = ("str", "bytes", "int", str, bytes, int)
"""Annotations of arguments that are alike if they are equal, unlike 1 and 1.0."""


class Caches:
    """The caches that the objects of a class may use."""

    def __init__(self, replicated: Any) -> None:
        """``replicated``: a new object."""
        definition = definition_of(type(replicated))
        values = list(dict.fromkeys(classes_in(definition)))
        members = {name: static_attribute(type(replicated), name) for name in dir(type(replicated))}
        cached = {name for name, each in members.items() if _may_cache(each) and not name.startswith("__")}
        self._attributes = frozenset(vars(replicated).keys() - cached)
        """Those of a new object. Others are caches."""
        undeclared = self._attributes - definition.shapes.keys() - {"_journal"}
        self._undeclared = {name: vars(replicated)[name] for name in undeclared}
        """The first values of the attributes that ``__init__`` has set beside the state."""
        self._empty = {name: deepcopy(each) for name, each in self._undeclared.items() if _is_empty(each)}
        """Those that are empty collections. Each command gets new ones."""
        self._own_functions = list(filter(is_memoized, self._undeclared.values()))
        self._of_values: list[tuple[Any, str]] = []
        """The cached properties of values that commands have filled."""
        self._shadow: tuple[Any, Any] = None, None
        """The object of the last query, and its shadow."""
        self._noted = [cls for cls in values if note_fillings(cls)]
        """The classes of values with cached properties."""
        self._has_attributes = bool(cached or self._empty or self._noted)
        self._near_class = _memoized_near([type(replicated), *values])
        self.watch(list(filter(_may_get_state, self._near_class)))

    def watch_near_class(self, *, has_other_constants: bool) -> None:
        """Begins a form. While the log has other constants than the class, every memoized function may be outdated."""
        for function in self._near_class:
            function.cache_clear()
        self.watch([each for each in self._near_class if has_other_constants or _may_get_state(each)])

    def watch(self, functions: list[Any], *, sets_attributes: bool = False) -> None:
        """Says which memoized functions to empty from now on."""
        self._functions = functions + self._own_functions
        self.exist = bool(self._has_attributes or self._functions or sets_attributes)
        """Whether there may be any caches. If not, calls need nothing of this class."""

    def command(self, run: Run) -> Run:
        """Returns what executes a command without the caches of other calls."""

        def run_command(replicated: Any, data: bytes) -> bytes:
            journal: Journal = vars(replicated)["_journal"]
            if journal.is_strict:
                self.clear(replicated)  # the application may have read the object
            before = FILLED.set(self._of_values)
            try:
                return run(replicated, data)
            finally:
                FILLED.reset(before)
                self._shadow = None, None
                if journal.is_strict:
                    self.clear(replicated)

        return run_command

    def query(self, run: Run) -> Run:
        """Returns what executes a query, and leaves no cache to commands."""

        def run_query(replicated: Any, data: bytes, *, waits: bool = False) -> bytes:
            state = vars(replicated)
            if self._shadow[0] is not replicated:
                if state["_journal"].is_strict:
                    self.clear(replicated)  # frees earlier shadows
                self._shadow = replicated, object.__new__(type(replicated))
                vars(self._shadow[1]).update({name: state[name] for name in self._attributes & state.keys()})
                self._reset_undeclared(vars(self._shadow[1]))
            try:
                if self._noted:
                    return without_filling(partial(run, self._shadow[1], data, waits=waits))
                return run(self._shadow[1], data, waits=waits)
            finally:
                if state["_journal"].has_read_time:
                    self._shadow = None, None

        return run_query

    def end_queries(self) -> None:
        """Empties the caches of queries, because the state has changed."""
        self._shadow = None, None

    def clear(self, replicated: Any) -> None:
        """Empties all caches, but the cached attributes only of this object."""
        state = vars(replicated)
        if self._undeclared or len(state) > len(self._attributes):
            for name in state.keys() - self._attributes:
                del state[name]
            self._reset_undeclared(state)
        for function in self._functions:
            function.cache_clear()
        if self._of_values:
            empty(self._of_values)
        self._shadow = None, None

    def _reset_undeclared(self, state: dict[str, Any]) -> None:
        for name in self._undeclared.keys() & state.keys():  # objects in a folder lack them
            state[name] = deepcopy(self._empty[name]) if name in self._empty else self._undeclared[name]


def _is_empty(value: Any) -> bool:
    """Whether it is an empty collection that can be filled."""
    return isinstance(value, MutableMapping | MutableSequence | MutableSet) and not value


def _may_cache(member: Any) -> bool:
    """Whether a member of a class may be a cached property, also that of another package."""
    return hasattr(type(member), "__get__") and not isinstance(member, NOT_CACHING)


def is_memoized(each: Any) -> bool:
    """Whether it is a function with the interface of ``lru_cache``, and not one of the standard library."""
    if isinstance(each, type) or not callable(each) or getattr_static(each, "cache_clear", None) is None:
        return False
    if isinstance(each.cache_clear, FunctionType) and each.cache_clear.__code__.co_argcount:
        return False  # It needs an object, which has the cache in an attribute.
    return str(each.__module__).partition(".")[0] not in sys.stdlib_module_names


def _memoized_near(classes: list[type]) -> list[Any]:
    """Returns the memoized functions of some classes, their modules, and modules in those."""
    modules = [sys.modules.get(cls.__module__) for each in classes for cls in each.__mro__]
    members = [each for module in filter(_is_users, dict.fromkeys(modules)) for each in vars(module).values()]
    members += [each for module in filter(_is_users, members) for each in vars(module).values()]
    members += [each for cls in classes for _, each in functions_in(cls)]
    for each in members:  # also goes through those that it adds
        if type(each) is FunctionType and hasattr(each, "__wrapped__"):
            members.append(each.__wrapped__)
    return list({id(each): each for each in members if is_memoized(each)}.values())


def _is_users(module: Any) -> bool:
    package = module.__name__.partition(".")[0] if type(module) is ModuleType else "paxos_rsm"
    return package != "paxos_rsm" and package not in sys.stdlib_module_names


def _may_get_state(memoized: Any) -> bool:
    """Whether a function may get a part of the state, unlike ``compiled(pattern: str)``."""
    with suppress(NameError, ValueError):  # in an annotation, or there is no signature
        return any(each.annotation not in EXACT for each in signature(memoized).parameters.values())
    return True


def classes_in(definition: Definition) -> Iterator[type]:
    """Yields the classes in the types of the state, of arguments and of results, with their bases."""
    annotations = [
        shape.event if isinstance(shape, EventsShape) else definition.annotations[name]
        for name, shape in definition.shapes.items()
    ]
    for method in definition.methods.values():
        parameters, returned = signature_of(method.function, definition.cls)
        annotations += [returned, *(each.annotation for each in parameters)]
    for annotation in annotations:
        for kind, _ in fields_in(known(annotation)):
            cls: Any = decimal.Decimal if isinstance(kind, DecimalType) else getattr(kind, "cls", None)
            if isinstance(cls, type) and issubclass(cls, Encoding):
                cls = cls.cls
            yield from getattr(getattr(cls, "__origin__", cls), "__mro__", ())
