"""Finds the code that the methods of a class may run.

It follows the names in compiled code, so it needs no source. It may find more than a method runs: an attribute of an
unknown object stands for all members with this name.
"""

import decimal
import inspect
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cache, partial, partialmethod, singledispatchmethod
from inspect import signature
from types import FunctionType, MethodType, ModuleType
from typing import Any, TypeGuard

from msgspec.inspect import DecimalType

from paxos_rsm.objects.codec.annotations import signature_of
from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.leasing import END
from paxos_rsm.objects.machine.caches import EXACT, is_memoized
from paxos_rsm.objects.machine.replay.forms import own_form
from paxos_rsm.objects.machine.replay.function_text import PLAIN
from paxos_rsm.objects.machine.replay.nondeterministic_exceptions import (
    catches_accidents,
    sets_recursion_limit,
)
from paxos_rsm.objects.methods import Method
from paxos_rsm.objects.old_encoding.encodings import Encoding, fields_in, known
from paxos_rsm.objects.old_encoding.old_call_encoding import old_method
from paxos_rsm.objects.replicated import Replicated
from paxos_rsm.objects.state.editions import Edition
from paxos_rsm.objects.state.source_code import with_inner

INNER = ("__wrapped__", "__func__", "fget", "func")
"""The attributes in which decorators keep a function."""
WRAPPERS = (
    FunctionType,
    MethodType,
    partial,
    partialmethod,
    singledispatchmethod,
    property,
    staticmethod,
    classmethod,
)
BY_HAND = frozenset(["vars", "__dict__", "__setattr__"])
"""Names by which code can set an attribute that is not part of the state."""


class UsedCode:
    """The code of a class of replicated objects, of its values, and of their helpers."""

    def __init__(self, definition: Definition) -> None:
        self._definition = definition
        self._is_in_package = own_form(definition).is_own
        self.constants = own_form(definition).content.constants.keys()
        """The class constants whose values the log says."""
        self.values = list(dict.fromkeys(classes_in(definition)))
        """The classes in the types of the state and of arguments, with their bases."""
        classes = [*filter(self._is_own, definition.cls.__mro__), *self.values]
        self.of_all = self.of(*(member for cls in classes for _, member in _members(cls)))
        """What any method may use, also a helper."""
        self.has_decimals = any(each is decimal or each is decimal.Decimal for each in self.of_all)
        """Whether a method may calculate with the context of ``decimal``."""
        self.catching = self._methods_using(catches_accidents)
        """The methods that may catch an accident."""
        self.setting_limit = self._methods_using(sets_recursion_limit)
        """The methods that may change Python's recursion limit."""

    def _methods_using(self, is_wanted: Callable[[FunctionType], bool]) -> set[str]:
        """Returns the names of the methods that may run a function of some kind."""
        wanted = {id(each) for each in self.of_all if self.is_written(each) and is_wanted(each)}
        names = {
            name
            for name, method in self._definition.methods.items()
            if wanted and not wanted.isdisjoint(map(id, self.of(method.function, _decorated(method))))
        }
        return names and names | {END}  # which calls any command

    def _is_own(self, each: Any) -> bool:
        """Whether it is in the package of the class, or in a module without a package, such as ``helpers.py``."""
        name = each.__name__ if isinstance(each, ModuleType) else str(getattr(each, "__module__", None))
        is_single = "." not in name and name in sys.modules and not hasattr(sys.modules[name], "__path__")
        return self._is_in_package(each) or (is_single and name not in sys.stdlib_module_names)

    def is_written(self, each: Any) -> TypeGuard[FunctionType]:
        """Whether it is a function of the package, or wraps one. Python's and our own wrappers are harmless."""
        if not isinstance(each, FunctionType) or not self._is_own(each):
            return False
        module = str(each.__globals__.get("__name__"))
        return module != Replicated.__module__ and module.partition(".")[0] not in sys.stdlib_module_names

    def of(self, *functions: Any) -> list[Any]:
        """Returns the functions, their wrappers and the classes that some functions may use."""
        found = {id(each): each for each in (*functions, *self._definition.cls.__mro__, *self.values)}
        waiting = list(found.values())
        names: set[str] = set()
        members: list[tuple[str, Any]] = []
        while waiting:
            each = waiting.pop()
            more = list(self._parts(each))
            if self.is_written(each):
                used = {name for code in with_inner(each.__code__) for name in code.co_names}
                more += [each.__globals__.get(name) for name in sorted(used)]
                names |= used
            elif isinstance(each, type) and self._is_own(each):
                members += _members(each)
            elif isinstance(each, ModuleType) and self._is_own(each):
                members += [pair for pair in vars(each).items() if not pair[0].startswith("__")]
            if not waiting:  # all names so far are known
                is_dynamic = "getattr" in names
                more += [value for name, value in members if is_dynamic or name in names or name[:2] == "__"]
            for value in more:
                if id(value) not in found:
                    found[id(value)] = value
                    waiting.append(value)
        return list(found.values())

    def _parts(self, each: Any) -> Iterable[Any]:
        """Returns what a wrapper, a table of functions or a closure contains, and the classes of an instance."""
        if isinstance(each, type):
            return each.__mro__
        if type(each) in PLAIN:
            return ()
        if isinstance(each, dict | list | tuple):
            return [*filter(callable, each.values() if isinstance(each, dict) else each)]
        parts: list[Any] = [type(each)] if self._is_own(type(each)) else []
        read = getattr if isinstance(each, WRAPPERS) else inspect.getattr_static
        parts += [read(each, name, None) for name in INNER]
        if isinstance(each, FunctionType):
            for cell in each.__closure__ or ():
                with suppress(ValueError):  # not assigned yet
                    parts.append(cell.cell_contents)
        return parts


@cache
def used_code(definition: Definition) -> UsedCode:
    """Returns the code of a class. Reads the source, so only servers need it."""
    return UsedCode(definition)


def _decorated(method: Method) -> Any:
    return (old_method(method, Edition.PLAIN_PYTHON) if method.is_command else method).decorated


def _members(cls: type) -> list[tuple[str, Any]]:
    """Returns the members of a class, without the function for its annotations, which refers to all others."""
    return [pair for pair in vars(cls).items() if not pair[0].startswith("__annotat")]


@cache
def sets_attributes(used: UsedCode) -> bool:
    codes = [code for each in filter(used.is_written, used.of_all) for code in with_inner(each.__code__)]
    return any(BY_HAND.intersection(code.co_names) for code in codes if not code.co_name.startswith("__"))


@cache
def memoized_in(used: UsedCode) -> list[Any]:
    """Returns the functions whose caches may change a result."""
    return [each for each in used.of_all if is_memoized(each) and not _is_pure(each, used)]


def _is_pure(memoized: Any, used: UsedCode) -> bool:
    """Whether the cache of a function cannot change a result, as that of ``compiled(pattern: str)``.

    Its arguments cannot lead to the state, it reads no constant that the log may change, it does not shorten its own
    recursion, and it cannot cache a result of an accident.
    """
    function = getattr(memoized, "__wrapped__", None)
    if not isinstance(function, FunctionType) or function.__closure__:
        return False
    called = list(filter(used.is_written, used.of(function)))
    names = {name for each in called for code in with_inner(each.__code__) for name in code.co_names}
    if any(map(catches_accidents, called)) or not names.isdisjoint(used.constants):
        return False
    try:
        parameters = signature(function).parameters.values()
    except NameError:  # in an annotation
        return False
    is_recursive = any(function.__name__ in each.co_names for each in with_inner(function.__code__))
    return not is_recursive and all(each.annotation in EXACT for each in parameters)


def classes_in(definition: Definition) -> Iterator[type]:
    """Yields the classes in the types of the state, of arguments and of results, with their bases."""
    annotations = list(definition.annotations.values())
    for method in definition.methods.values():
        parameters, returned = signature_of(method.function, definition.cls)
        annotations += [returned, *(each.annotation for each in parameters)]
    for annotation in annotations:
        for kind, _ in fields_in(known(annotation)):
            cls: Any = decimal.Decimal if isinstance(kind, DecimalType) else getattr(kind, "cls", None)
            if isinstance(cls, type) and issubclass(cls, Encoding):
                cls = cls.cls
            yield from getattr(getattr(cls, "__origin__", cls), "__mro__", ())
