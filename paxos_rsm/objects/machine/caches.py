"""Keeps values that methods cache, with ``cached_property`` or ``lru_cache``, from outliving the state they came from.

A cache is not part of the state, and an effect does not update it. So each command and each effect empties the caches.
Queries run on a *shadow*: a second instance with the same state and separate caches. It lasts until the next change.

In old logs without the strict rules (``replay/``), the caches that commands fill stay, as they did then.
"""

import sys
from collections.abc import Callable, Iterator, MutableMapping, MutableSequence, MutableSet
from contextlib import suppress
from copy import deepcopy
from functools import partial
from inspect import getattr_static, signature
from itertools import chain
from types import FunctionType, GetSetDescriptorType, MemberDescriptorType, ModuleType
from typing import Any, TypeAlias

from paxos_rsm.objects.codec.records import RecordNode
from paxos_rsm.objects.codec.scalars import EnumNode
from paxos_rsm.objects.definition import Definition, definition_of
from paxos_rsm.objects.state.constants import static_attribute
from paxos_rsm.objects.state.journal import Journal
from paxos_rsm.objects.state.source_code import functions_in
from paxos_rsm.objects.state.value_caches import FILLED, empty, note_fillings, without_filling

Run: TypeAlias = Callable[..., bytes]
"""See :attr:`Method.run`."""

NOT_CACHING = (FunctionType, staticmethod, classmethod, property, GetSetDescriptorType, MemberDescriptorType)
MUTABLE = (MutableMapping, MutableSequence, MutableSet)
EXACT = ("str", "bytes", "int", str, bytes, int)
"""Argument types whose equal values are interchangeable as cache keys, unlike 1 and 1.0."""


class Caches:
    """Finds and clears the caches that a class's methods may fill, such as ``cached_property`` and ``lru_cache``.

    Caches are not replicated, and neither an effect nor an undo updates them. Clearing them keeps a call from seeing a
    value that was computed from an earlier or undone state.
    """

    def __init__(self, replicated: Any) -> None:
        """Inspects ``replicated`` and its class for caches. The object must be new, so that none is filled yet."""
        definition = definition_of(type(replicated))
        value_classes = list(dict.fromkeys(classes_in(definition)))
        members = {name: static_attribute(type(replicated), name) for name in dir(type(replicated))}
        cached = {name for name, each in members.items() if _may_cache(each) and not name.startswith("__")}
        self._attributes = frozenset(vars(replicated).keys() - cached)
        """The attributes of a new object. All other attributes are caches."""
        undeclared = self._attributes - definition.shapes.keys() - {"_journal"}
        self._undeclared = {name: vars(replicated)[name] for name in undeclared}
        """The initial values of the attributes that ``__init__`` has set beside the state."""
        names = [name for name, each in self._undeclared.items() if isinstance(each, MUTABLE) and not each]
        self._empty = {name: deepcopy(self._undeclared[name]) for name in names}
        """The undeclared attributes that begin as empty collections. Each command gets new ones."""
        self._own_functions = list(filter(is_memoized, self._undeclared.values()))
        self._of_values: list[tuple[Any, str]] = []
        """The cached properties of values that commands have filled."""
        self._shadow: tuple[Any, Any] = None, None
        """The object of the last query, and its shadow."""
        self._noted = [cls for cls in value_classes if note_fillings(cls)]
        """The classes of values with cached properties."""
        self._has_attributes = bool(cached or self._empty or self._noted)
        self._near_class = _memoized_near([type(replicated), *value_classes])
        self.watch(list(filter(_may_receive_state, self._near_class)))

    def watch_near_class(self, *, has_other_constants: bool) -> None:
        """Clears the memoized functions in and around the class, and selects those that :meth:`clear` will clear.

        Normally these are the functions whose arguments may be part of the state. While a deployment changes class
        constants (``has_other_constants``), any result may depend on those, so all functions are selected.
        """
        for function in self._near_class:
            function.cache_clear()
        self.watch([each for each in self._near_class if has_other_constants or _may_receive_state(each)])

    def watch(self, functions: list[Any], *, sets_attributes: bool = False) -> None:
        """Sets the memoized functions that :meth:`clear` empties.

        ``sets_attributes`` means that methods may also cache values in undeclared attributes of the object.
        """
        self._functions = functions + self._own_functions
        self.exist = bool(self._has_attributes or self._functions or sets_attributes)
        """Whether there may be any caches. If not, calls need nothing of this class."""

    def command(self, run: Run) -> Run:
        """Wraps a command so that it starts and ends with empty caches, under the strict rules."""

        def run_command(replicated: Any, data: bytes) -> bytes:
            journal: Journal = vars(replicated)["_journal"]
            if journal.is_strict:
                self.clear(replicated)  # the application may have read the object
            token = FILLED.set(self._of_values)
            try:
                return run(replicated, data)
            finally:
                FILLED.reset(token)
                self._shadow = None, None
                if journal.is_strict:
                    self.clear(replicated)

        return run_command

    def query(self, run: Run) -> Run:
        """Wraps a query so that it runs on the shadow, a shallow copy of the object that takes the query's caches.

        The shadow is dropped if the query has read the time.
        """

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
        """Empties the memoized functions, the caches of stored values, and the cached attributes of this object."""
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
        """Gives the attributes that are not part of the state their initial values again."""
        for name in self._undeclared.keys() & state.keys():  # objects in a folder lack them
            state[name] = deepcopy(self._empty[name]) if name in self._empty else self._undeclared[name]


def _may_cache(member: Any) -> bool:
    """Whether a member of a class may be a cached property, also that of another package."""
    return hasattr(type(member), "__get__") and not isinstance(member, NOT_CACHING)


def is_memoized(value: Any) -> bool:
    """Whether a value has the interface of an ``lru_cache`` function, and is not from the standard library."""
    if isinstance(value, type) or not callable(value) or getattr_static(value, "cache_clear", None) is None:
        return False
    if isinstance(value.cache_clear, FunctionType) and value.cache_clear.__code__.co_argcount:
        return False  # It needs an object, which has the cache in an attribute.
    return str(value.__module__).partition(".")[0] not in sys.stdlib_module_names


def _memoized_near(classes: list[type]) -> list[Any]:
    """Returns the memoized functions in some classes, in their modules, and in the modules that those import."""
    modules = [sys.modules.get(cls.__module__) for each in classes for cls in each.__mro__]
    members = [each for module in filter(_is_app, dict.fromkeys(modules)) for each in vars(module).values()]
    members += [each for module in filter(_is_app, members) for each in vars(module).values()]
    members += [each for cls in classes for _, each in functions_in(cls)]
    for each in members:  # also goes through those that it adds
        if type(each) is FunctionType and hasattr(each, "__wrapped__"):
            members.append(each.__wrapped__)
    return list({id(each): each for each in members if is_memoized(each)}.values())


def _is_app(module: Any) -> bool:
    """Whether a value is a module outside of paxos_rsm and the standard library."""
    package = module.__name__.partition(".")[0] if type(module) is ModuleType else None
    return package not in (None, "paxos_rsm") and package not in sys.stdlib_module_names


def _may_receive_state(memoized: Any) -> bool:
    """Whether a memoized function's arguments may refer to the state, so that its cached results can become stale.

    False only if every parameter is declared as str, bytes or int, as in ``compiled(pattern: str)``.
    """
    with suppress(NameError, ValueError):  # in an annotation, or there is no signature
        return any(each.annotation not in EXACT for each in signature(memoized).parameters.values())
    return True


def classes_in(definition: Definition) -> Iterator[type]:
    """Yields the classes of records and enums in the types of the state, arguments and results, with their bases."""
    roots = list(definition.nodes.values())
    for method in definition.methods.values():
        roots += [method.result_node, *method.binding.nodes.values()]
    for node, _ in chain.from_iterable(root.walk() for root in roots):
        if isinstance(node, RecordNode | EnumNode):
            yield from node.cls.__mro__
