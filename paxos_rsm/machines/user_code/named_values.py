"""Finds the values outside the state that the commands of a class use, by following the names in their bytecode.

A find may stop a deployment, so a value counts only if a function spells out the way to it, as in ``ids.last`` or
``self.generator``. The search runs none of the user's code, and skips libraries and the class's ``local_modules``.
"""

import dataclasses
import dis
import itertools
import sys
from collections import deque
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from functools import cached_property, partial, partialmethod, singledispatchmethod
from inspect import getattr_static
from types import (
    BuiltinMethodType,
    CodeType,
    FunctionType,
    GeneratorType,
    MethodType,
    MethodWrapperType,
    ModuleType,
)
from typing import Any, NamedTuple

from paxos_rsm.machines.user_code.programs.libraries import Libraries
from paxos_rsm.machines.user_code.programs.modules import ModuleFinder, is_within
from paxos_rsm.machines.user_code.programs.parts import local_modules_of
from paxos_rsm.util.plain_code import plain_code

ITERATORS = (GeneratorType, itertools.count, itertools.cycle, type(iter(range(0))))
CONSTRUCTORS = ("__init__", "__post_init__", "__attrs_post_init__", "model_post_init")
ATTRIBUTE_READS = ("LOAD_ATTR", "LOAD_METHOD")
UNKNOWN: Any = object()


class NamedValue(NamedTuple):
    use: str
    """Says where it is named, as in ``Shop.new_id (shop.py:7) uses order_ids``. It never has the value."""
    value: Any
    is_counter: bool
    is_reseeded: bool
    """Whether a command calls its ``seed`` or ``setstate``."""


def named_values(
    owner: Any, commands: Iterable[Any], records: Iterable[type], state: Collection[str]
) -> list[NamedValue]:
    """Returns what ``commands`` and the constructors of ``records`` use, in the order of the search.

    ``owner`` is the ``self`` of the commands, or its class. Its attributes ``state`` do not count.
    """
    search = _Search(owner, state)
    for each in commands:
        search.follow(each, owner)
    for cls in records:
        search.add_class(cls)
    search.run()
    return search.values()


class _UsersModules:
    """The modules whose code the search reads."""

    def __init__(self, cls: type) -> None:
        self._finder = ModuleFinder()
        self._homes = {each.__module__ for each in cls.__mro__ if not is_within(each.__module__, "paxos_rsm")}
        self._libraries = Libraries(filter(None, map(self._finder.find, self._homes)))
        self._home = cls.__module__
        self._local = local_modules_of(cls)

    def __contains__(self, name: object) -> bool:
        if not isinstance(name, str) or is_within(name, "paxos_rsm") or self._is_local(name):
            return False
        module = self._finder.find(name)
        if module is None or not module.path:
            return name == self._home
        return not self._libraries.contain(module)

    def local_values(self) -> set[int]:
        """Returns the IDs of the values in ``local_modules``, which other modules may have imported by name."""
        modules = [module for name, module in list(sys.modules.items()) if self._is_local(name)]
        return {id(value) for module in modules for value in getattr(module, "__dict__", {}).values()}

    def _is_local(self, name: str) -> bool:
        return name != self._home and any(is_within(name, local) for local in self._local)


class _Search:
    """Reads each function once for each ``self``. The attributes of a record class count by their names alone."""

    def __init__(self, owner: Any, state: Collection[str]) -> None:
        self._owner = owner
        self._state = state
        self._modules = _UsersModules(_class_of(owner))
        self._local_values = self._modules.local_values()
        self._waiting: deque[tuple[FunctionType, Any]] = deque()
        self._followed: dict[tuple[int, int], Any] = {}
        """Keeps each value alive, so that no other gets its ID."""
        self._classes: list[type] = []
        self._attribute_names = set(CONSTRUCTORS)
        self._uses: dict[int, tuple[str, Any]] = {}
        self._reseeded: set[int] = set()
        self._counters: dict[tuple[int, str], NamedValue] = {}
        """The integers that a function assigns with ``global``, by their module and name."""

    def run(self) -> None:
        while True:
            while self._waiting:
                self._read(*self._waiting.popleft())
            for cls in list(self._classes):
                for name in sorted(self._attribute_names.intersection(dir(cls))):
                    self._note(f"a command uses {cls.__name__}.{name}", getattr_static(cls, name, None), cls)
            if not self._waiting:
                return

    def values(self) -> list[NamedValue]:
        values = [
            NamedValue(use, value, type(value) in ITERATORS, id(value) in self._reseeded)
            for use, value in self._uses.values()
        ]
        return [*self._counters.values(), *values]

    def add_class(self, cls: type) -> None:
        """A constructor uses the defaults of the fields without naming them."""
        if cls in self._classes or cls is _class_of(self._owner) or cls.__module__ not in self._modules:
            return
        self._classes.append(cls)
        for name, default in _defaults_of(cls):
            self._note(f"a command uses the default of {cls.__name__}.{name}", default, UNKNOWN)

    def follow(self, value: Any, receiver: Any) -> None:
        """Finds the functions that a call of ``value`` runs. ``receiver`` is the object whose attribute it is."""
        if (id(value), id(receiver)) in self._followed:
            return
        self._followed[id(value), id(receiver)] = value
        cls = type(value)  # `isinstance` would ask a proxy, and so run its code
        if cls is FunctionType:
            self._waiting.append((value, receiver))
        elif cls is MethodType:
            self.follow(value.__func__, value.__self__)
        elif cls in (staticmethod, classmethod):
            self.follow(value.__func__, receiver if cls is classmethod else UNKNOWN)
        elif cls is property:
            self.follow(value.fget, receiver)
        elif cls in (partial, partialmethod, cached_property, singledispatchmethod):
            self.follow(value.func, receiver)
        elif callable(value) and not issubclass(cls, type) and not is_within(cls.__module__, "paxos_rsm"):
            self.follow(getattr_static(value, "__wrapped__", None), receiver)  # as of `functools.cache`
            self.follow(getattr_static(cls, "__call__", None), value)

    def _note(self, use: str, value: Any, receiver: Any) -> None:
        if value is UNKNOWN or id(value) in self._local_values:
            return
        self._uses.setdefault(id(value), (use, value))
        self.follow(value, receiver)
        cls = type(value)
        if issubclass(cls, type):
            self.add_class(value)
        elif cls in (MethodType, BuiltinMethodType, MethodWrapperType):  # such as `count().__next__`
            self._note(use, value.__self__, UNKNOWN)
        elif cls is partial:
            for each in (value.func, *value.args, *value.keywords.values()):
                self._note(use, each, UNKNOWN)

    def _read(self, function: FunctionType, receiver: Any) -> None:
        code = plain_code(function)
        variables = _closure_of(function, code)
        if function.__globals__.get("__name__") not in self._modules or code.co_filename.startswith("<"):
            for each in variables.values():  # a decorator has the user's function there
                if type(each) is FunctionType:
                    self.follow(each, receiver)
            return
        for each in (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()):
            self._note(
                f"{_place_of(code, code.co_firstlineno)} uses the default of a parameter", each, UNKNOWN
            )
        if code.co_argcount and receiver is not UNKNOWN:
            variables[code.co_varnames[0]] = receiver
        if "super" in code.co_names and receiver is not UNKNOWN:
            for base in _class_of(receiver).__mro__:
                self.follow(vars(base).get(code.co_name), receiver)
        for each in _with_inner(code):
            self._read_code(each, function.__globals__, variables, receiver)

    def _read_code(
        self, code: CodeType, names: dict[str, Any], variables: dict[str, Any], receiver: Any
    ) -> None:
        path, value = "", UNKNOWN  # what the latest instructions have loaded
        for each in dis.get_instructions(code):
            place = _place_of(code, each.positions and each.positions.lineno)
            owner = UNKNOWN
            if each.opname == "EXTENDED_ARG":
                continue
            if each.opname == "LOAD_GLOBAL":
                path, value = each.argval, names.get(each.argval, UNKNOWN)
            elif each.opname == "LOAD_DEREF" or "LOAD_FAST" in each.opname:
                path = each.argval[-1] if type(each.argval) is tuple else each.argval  # Python 3.13 loads two
                value, owner = variables.get(path, UNKNOWN), receiver
            elif each.opname in ATTRIBUTE_READS:
                owner = value
                path, value = f"{path}.{each.argval}", self._attribute_of(owner, each.argval)
            else:
                if each.opname == "STORE_GLOBAL" and type(names.get(each.argval)) is int:
                    counter = NamedValue(
                        f"{place} uses {each.argval}", None, is_counter=True, is_reseeded=False
                    )
                    self._counters.setdefault((id(names), each.argval), counter)
                value = UNKNOWN
            if value is not self._owner:
                self._note(f"{place} uses {path}", value, owner)

    def _attribute_of(self, owner: Any, name: str) -> Any:
        self._attribute_names.add(name)
        if name in ("seed", "setstate"):
            self._reseeded.add(id(owner))
        if owner is UNKNOWN or id(owner) in self._local_values:
            return UNKNOWN
        if (owner is self._owner or owner is _class_of(self._owner)) and name in self._state:
            return UNKNOWN
        module = vars(owner).get("__name__") if type(owner) is ModuleType else _class_of(owner).__module__
        return getattr_static(owner, name, UNKNOWN) if module in self._modules else UNKNOWN


def _class_of(value: Any) -> type:
    cls: type = value if issubclass(type(value), type) else type(value)
    return cls


def _defaults_of(cls: Any) -> Iterator[tuple[str, Any]]:
    """Yields the defaults and the default factories of a record class."""
    fields = getattr(cls, "__pydantic_fields__", {})
    if not fields and dataclasses.is_dataclass(cls):
        fields = {each.name: each for each in dataclasses.fields(cls)}
    for name, field in fields.items():
        yield name, field.default
        yield name, field.default_factory
    for field in getattr(cls, "__attrs_attrs__", ()):
        yield field.name, getattr(field.default, "factory", field.default)
    yield from getattr(cls, "_field_defaults", {}).items()


def _closure_of(function: FunctionType, code: CodeType) -> dict[str, Any]:
    variables = {}
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # the cell is empty
            variables[name] = cell.cell_contents
    return variables


def _with_inner(code: CodeType) -> Iterator[CodeType]:
    yield code
    for each in code.co_consts:
        if isinstance(each, CodeType):
            yield from _with_inner(each)


def _place_of(code: CodeType, line: int | None) -> str:
    return f"{code.co_qualname} ({code.co_filename}:{line or code.co_firstlineno})"
