"""Describes what functions do, so that servers can compare their code.

The text of a function is its syntax. Names that stand for a function, a constant or a class are replaced by what they
stand for. So comments, docstrings, annotations, other lines, the version of Python and the names of helpers make no
difference (``dialects.py``). But a change of a helper or of a constant does.

If the running code has no source, or the source has changed since the import, the text is the bytecode. Then it also
depends on the version of Python.
"""

import ast
import inspect
import platform
import re
import sys
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from datetime import date, time, timedelta, tzinfo
from decimal import Decimal
from enum import Enum
from functools import cached_property
from hashlib import blake2b
from types import CodeType, FunctionType, ModuleType
from typing import Any, TypeAlias
from uuid import UUID

from paxos_rsm.objects.codec.annotations import parameters_of
from paxos_rsm.objects.codec.instances import fields_of
from paxos_rsm.objects.machine.replay.dialects import STANDARD, Dialect
from paxos_rsm.objects.machine.replay.syntax import ANNOTATING, node_of
from paxos_rsm.objects.methods import METHOD
from paxos_rsm.objects.state.constants import static_attribute
from paxos_rsm.objects.state.editions import Edition
from paxos_rsm.objects.state.source_code import with_inner

Syntax: TypeAlias = list[ast.AST]
Told: TypeAlias = Callable[[str, Any], str]
"""Returns the text of a name and of what it stands for."""

MISSING: Any = type("MISSING", (), {})()
PLAIN = (bool, int, float, complex, str, bytes, Decimal, date, time, timedelta, tzinfo, UUID, re.Pattern)
"""Types whose ``repr`` is the value."""
IGNORED = frozenset(["annotation", "ctx", "kind", "returns", "type_comment", "type_params"])
OF_ALL_FIELDS = ("asdict", "astuple", "fields")
"""Functions of dataclasses, attrs and msgspec whose results change with a new field."""
OF_CLASSES = ("isinstance", "issubclass")
"""Functions for which the members of an enum do not matter."""
OURS, READY_MADE = "paxos_rsm", "paxos_rsm.recipes"
BYTECODE = "bytecode of Python " + ".".join(platform.python_version_tuple()[:2])


class FunctionTexts:
    """Describes the functions that the methods of a class call."""

    def __init__(
        self,
        cls: type,
        state: Collection[str],
        on_class: Callable[[type], str],
        dialect: Dialect = STANDARD,
        edition: Edition = Edition.PLAIN_PYTHON,
    ) -> None:
        """``state``: the attributes of the state. ``on_class`` gets each class that is used, and returns its text."""
        self._cls = cls
        self._state = state
        self._on_class = on_class
        self._dialect = dialect
        self._edition = edition
        self._packages = {each.__module__.partition(".")[0] for each in cls.__mro__} - {"builtins", "typing"}
        self.parts: dict[str, str] = {}
        """Hashes of the functions and constants that were described, by name."""
        self.named: set[str] = set()
        """Those that the last function uses."""
        self.uses_all = False
        """Whether it uses all fields of a class, or all members of an enum."""
        self.names: set[str] = set()
        """The names of all attributes and globals in the functions that were described."""

    def is_own(self, each: Any) -> bool:
        """Whether a class, function or module is in the package of the class."""
        module = each.__name__ if isinstance(each, ModuleType) else getattr(each, "__module__", None) or ""
        return self._is_own_module(module)

    def is_written(self, each: Any) -> bool:
        """Whether it is a function whose code is in that package. A wrapper has the module of what it wraps."""
        return isinstance(each, FunctionType) and self._is_own_module(each.__globals__.get("__name__", ""))

    def _is_own_module(self, module: str) -> bool:
        is_ours = module.partition(".")[0] == OURS
        return module.startswith(READY_MADE) if is_ours else module.partition(".")[0] in self._packages

    def hash_of(self, function: Any, described: str = "", decorated: Any = None) -> str:
        """Returns a hash of a function, with everything that it calls. It begins with the kind of text."""
        self.named, self.uses_all = set(), False
        order = [function if isinstance(function, FunctionType) else inspect.unwrap(function)]
        texts, kinds = [described + self._decorators(decorated, order)], set()
        for each in order:  # also goes through those that it adds
            kind, text = self._text(each, order)
            kinds.add(kind)
            texts.append(text)
        return f"{max(kinds)}:{hashed(chr(0).join(texts))}"

    def _decorators(self, decorated: Any, order: list[Any]) -> str:
        """Returns the text of the decorators above ``@command`` or ``@query``."""
        text = ""
        for wrapper in wrappers_in(decorated) if self._edition > Edition.FIRST else ():
            if self.is_written(wrapper) and wrapper not in order:
                order.append(wrapper)
            text += f"@{order.index(wrapper)}" if self.is_written(wrapper) else "@"
        return text

    def _text(self, function: Any, order: list[Any]) -> tuple[str, str]:
        if not isinstance(function, FunctionType):  # an object that can be called
            return "", type(function).__qualname__
        scope = _Scope(function, self._cls)
        self.names.update(*(each.co_names for each in with_inner(function.__code__)))

        def told(name: str, found: Any) -> str:
            if found is scope.replicated:
                return name
            return self._described(name, found, order)

        reader = _TextReader(scope, self._state, self._dialect, self._edition)
        node = node_of(function)

        def read(told: Told) -> str:
            if node is None:
                return reader.bytecode(function.__code__, function.__doc__, told)
            return "".join(reader.syntax(_bare(node), told))

        text = read(told)
        self.uses_all |= reader.uses_all
        self._keep(function.__qualname__, read(lambda _name, _found: "_"))
        defaults = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
        text += "".join(self._described("", each, order) for each in defaults)
        return BYTECODE if node is None else "", text

    def _described(self, name: str, found: Any, order: list[Any]) -> str:
        """Returns the text of what a name stands for."""
        marked = vars(found).get(METHOD) if isinstance(found, FunctionType) else None
        called = ""
        if marked is not None:
            called, found = self._decorators(found, order), marked.function
            if marked.is_command:
                called += f"{marked.name or name}@{marked.since} "
        if isinstance(found, staticmethod | classmethod):
            found = found.__func__
        elif isinstance(found, property):
            others = [each for each in (found.fset, found.fdel) if each and self._edition]
            called = "".join(self._described(name, each, order) for each in others)
            found = found.fget
        elif isinstance(found, cached_property):
            found = found.func
        if isinstance(found, type):
            return self._on_class(found) if self.is_own(found) else self._dialect.name_of(found)
        function = found if isinstance(found, FunctionType) else getattr(found, "__wrapped__", found)
        if isinstance(function, FunctionType):
            if not self.is_own(function):
                self.uses_all |= function.__name__ in OF_ALL_FIELDS
                if self._edition > Edition.FIRST and name and _is_standard(function):
                    return name  # as it is written, because a later Python may rename the function
                return self._dialect.name_of(function)
            if function not in order:
                order.append(function)
            return f"{called}#{order.index(function)}"
        text = self.value(found)
        if text and name:
            self._keep(name, text)
        return text or name

    def _keep(self, name: str, text: str) -> None:
        self.parts[name] = hashed(text)
        self.named.add(name)

    def value(self, value: Any) -> str:
        """Returns the text of a constant. Empty: it is none."""
        if value is None or isinstance(value, PLAIN):
            return self._dialect.text_of(value)
        if isinstance(value, Enum):
            return f"{self._on_class(type(value))}.{value.name}"
        if isinstance(value, Mapping):
            return f"{{{', '.join(f'{self.value(key)}: {self.value(each)}' for key, each in value.items())}}}"
        if isinstance(value, set | frozenset):
            return f"{{{', '.join(sorted(map(self.value, value)))}}}"
        if names := () if isinstance(value, type) else fields_of(value):
            # Without defaults, because the class may get more fields.
            parameters = parameters_of(type(value))
            given = {name: getattr(value, name) for name in names}
            inner = [
                f"{name}={self.value(each)}"
                for name, each in given.items()
                if name not in parameters or parameters[name].default != each
            ]
            return f"{self._on_class(type(value))}({', '.join(inner)})"
        if isinstance(value, list | tuple | deque):
            return f"({', '.join(map(self.value, value))})"
        return ""


def wrappers_in(decorated: Any) -> Iterator[Any]:
    """Yields what the decorators above ``@command`` or ``@query`` have made, from the outermost one on."""
    while hasattr(decorated, METHOD) and decorated is not getattr(decorated, METHOD).wrapper:
        yield decorated
        decorated = getattr(decorated, "__wrapped__", None)


def _is_standard(function: FunctionType) -> bool:
    return str(function.__module__).partition(".")[0] in sys.stdlib_module_names


def hashed(text: str) -> str:
    """Returns a short hash."""
    return blake2b(text.encode(errors="replace"), digest_size=8).hexdigest()


class _Super:
    """``super()`` in a method."""


class _Scope:
    """Finds what the names in a function stand for."""

    def __init__(self, function: FunctionType, cls: type) -> None:
        self._cls = cls
        self._globals = function.__globals__
        self._cells = dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=False))
        self._owner = next(
            (
                each
                for each in cls.__mro__
                if each.__module__ == function.__module__
                and function.__qualname__ == f"{each.__qualname__}.{function.__name__}"
            ),
            None,
        )
        code = function.__code__
        self.own = code.co_varnames[0] if self._owner is not None and code.co_argcount else ""
        """The name of ``self``."""
        written = [each for each in with_inner(code) if each.co_name not in ANNOTATING]
        self._locals = {name for each in written for name in (*each.co_varnames, *each.co_cellvars)}
        self.replicated = object()
        """What ``self`` stands for."""

    def named(self, name: str) -> Any:
        """Returns what a name stands for, or MISSING."""
        if name == self.own:
            return self.replicated
        if name in self._locals:
            return MISSING
        if name in self._cells:
            try:
                return self._cells[name].cell_contents
            except ValueError:  # not assigned yet
                return MISSING
        return self._globals.get(name, MISSING)

    def attribute(self, base: Any, name: str) -> Any:
        """Returns the attribute of what a name stands for, or MISSING."""
        if name.startswith("__") and not name.endswith("__") and self._owner is not None:
            name = f"_{self._owner.__name__.lstrip('_')}{name}"
        if base is self.replicated:
            return static_attribute(self._cls, name, MISSING)
        if isinstance(base, _Super) and self._owner is not None:
            above = self._cls.__mro__[self._cls.__mro__.index(self._owner) + 1 :]
            return next((static_attribute(each, name) for each in above if name in vars(each)), MISSING)
        if isinstance(base, ModuleType):
            return vars(base).get(name, MISSING)
        if isinstance(base, type) and not issubclass(base, Enum):
            return static_attribute(base, name, MISSING)
        return MISSING

    def found(self, node: ast.AST) -> Any:
        """Returns what an expression stands for, or MISSING."""
        match node:
            case ast.Name(id=name):
                return self.named(name)
            case ast.Call(func=ast.Name(id="super")):
                return _Super()
            case ast.Attribute(value=value, attr=name):
                base = self.found(value)
                return MISSING if base is MISSING else self.attribute(base, name)
        return MISSING


class _TextReader:
    """Reads the text of a function."""

    def __init__(self, scope: _Scope, state: Collection[str], dialect: Dialect, edition: Edition) -> None:
        self._scope = scope
        self._edition = edition
        self._dialect = dialect
        self._state = state
        self.uses_all = False
        """Whether a loop or a function uses all members of an enum."""

    def syntax(self, node: Any, told: Told) -> Iterator[str]:
        """Yields the text of a syntax tree."""
        scope = self._scope
        match node:
            case ast.For(iter=value) | ast.comprehension(iter=value):
                self.uses_all |= self._is_enum(value)
            case ast.Call(func=function, args=values) if getattr(function, "id", "") not in OF_CLASSES:
                self.uses_all |= any(map(self._is_enum, values))
            case ast.FormattedValue(value=value, conversion=conversion, format_spec=ast.expr() as spec):
                node = ast.FormattedValue(value, conversion, self._dialect.format_of(spec))
            case ast.Attribute(attr="model_dump" | "model_dump_json") if self._edition:
                self.uses_all = True
        if isinstance(node, list):
            for each in self._in_edition(node):
                yield from self.syntax(each, told)
                yield ","
        elif not isinstance(node, ast.AST):
            yield self._dialect.text_of(node)
        elif (
            isinstance(node, ast.Attribute)
            and node.attr in self._state
            and scope.found(node.value) is scope.replicated
        ):
            yield f"self.{node.attr}"
        elif isinstance(node, ast.Name | ast.Attribute) and (found := scope.found(node)) is not MISSING:
            yield told(node.id if isinstance(node, ast.Name) else node.attr, found)
        else:
            yield f"{type(node).__name__}("
            for name, value in self._dialect.fields_of(node):
                if name not in IGNORED:
                    yield f"{name}="
                    yield from self.syntax(value, told)
            yield ")"

    def _in_edition(self, nodes: Iterable[ast.AST]) -> Iterator[ast.AST]:
        """Yields the nodes without the branches for later editions (``Replicated._has_edition``)."""
        for node in nodes:
            match node:
                case ast.If(ast.Call(ast.Attribute(attr="_has_edition"), [ast.Attribute(attr=name)])):
                    yield from self._in_edition(node.body if self._edition >= Edition[name] else node.orelse)
                case _:
                    yield node

    def _is_enum(self, node: ast.AST) -> bool:
        found = self._scope.found(node)
        return isinstance(found, type) and issubclass(found, Enum)

    def bytecode(self, code: CodeType, doc: str | None, told: Told) -> str:
        """Returns the text of compiled code."""
        scope, names = self._scope, []
        for name in code.co_names:
            if name in self._state:
                names.append(name)
                continue
            # The bytecode does not say plainly whose attribute a name is.
            bases = [scope.replicated, *([_Super()] if "super" in code.co_names else [])]
            found = [scope.named(name), *(scope.attribute(base, name) for base in bases)]
            names += [told(name, each) for each in found if each is not MISSING] or [name]
        constants = [
            self.bytecode(each, None, told)
            if isinstance(each, CodeType)
            else f"{sorted(map(repr, each)) if isinstance(each, frozenset) else each!r}"
            for each in code.co_consts
            if each != doc or doc is None
        ]
        return f"{code.co_code!r} {names} {code.co_varnames} {constants}"


def _bare(node: ast.FunctionDef | ast.Lambda) -> Syntax:
    """Returns the syntax of a function without its name, decorators and docstring."""
    if isinstance(node, ast.Lambda):
        return [node]
    has_docstring = ast.get_docstring(node, clean=False) is not None
    return [node.args, *node.body[has_docstring:]]
