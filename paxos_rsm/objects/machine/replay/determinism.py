"""Finds code whose result differs between servers: clocks, random numbers, the order of sets.

This follows values through the source of a function, and of the functions of the same modules that it calls. The
verdict decides which decorators and setters run for an old log, so it must not change, even where it is wrong.
"""

import ast
import builtins
import datetime
import inspect
import os
import random
import secrets
import time
import uuid
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import MISSING, fields, is_dataclass, replace
from functools import cache, reduce
from importlib import import_module
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any, TypeAlias

from paxos_rsm.objects.codec.models import is_model, pydantic_fields
from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.machine.replay.function_text import FunctionTexts, wrappers_in
from paxos_rsm.objects.machine.replay.syntax import is_ignored, node_of
from paxos_rsm.objects.old_encoding.old_call_encoding import old_method
from paxos_rsm.objects.state.editions import Edition
from paxos_rsm.util.structs import record

SOURCES: tuple[tuple[Any, Iterable[str], bool], ...] = (
    (time, ("time", "time_ns", "monotonic", "monotonic_ns"), True),
    (time, ("perf_counter", "perf_counter_ns", "process_time"), True),
    (datetime.datetime, ("now", "utcnow", "today"), True),
    (datetime.date, ("today",), True),
    (random, random.__all__, True),
    (uuid, ("uuid1", "uuid4"), True),
    (secrets, secrets.__all__, True),
    (os, ("urandom",), True),
    (os, ("environ", "getenv", "getpid", "listdir"), False),
    (builtins, ("open",), False),
)
"""Functions that give other values on each server: their owner, their names, and whether that is certain."""

WITHOUT_ORDER = (len, sum, min, max, any, all, sorted, bool, set, frozenset)
"""Functions whose results do not depend on the order of an argument."""
IN_ORDER = (list, tuple, dict, deque, enumerate, filter, iter, map, next, repr, reversed, str, zip)
"""Functions whose results depend on it."""
OF_SETS = ("union", "intersection", "difference", "symmetric_difference", "copy")
"""Methods of sets that return a set."""
FILES = ("read_text", "read_bytes", "write_text", "write_bytes")
"""Methods of paths."""
STORING = (
    "add",
    "append",
    "appendleft",
    "at",
    "after",
    "extend",
    "extendleft",
    "insert",
    "lease",
    "send",
    "setdefault",
    "update",
)
REMOVING = ("cancel", "clear", "discard", "pop", "popitem", "popleft", "remove")


@record
class Source:
    """A place where a value comes from that may differ between servers."""

    function: CodeType
    line: int
    what: Any
    is_certain: bool
    is_order: bool
    """Whether only the order of elements differs."""


@record
class Value:
    """What is known of a value."""

    sources: frozenset[Source] = frozenset()
    is_set: bool = False
    """Whether it is a set of Python, whose order depends on the process."""
    is_state: bool = False
    """Whether it belongs to the state of the object."""
    known: Any = None
    """The object itself, for modules, classes and functions."""


NOTHING = Value()
SELF = object()
THIS = Value(is_state=True, known=SELF)
Names: TypeAlias = dict[str, Value]


@cache
def leave_out_differences(definition: Definition) -> set[str]:
    """Keeps ``Edition.PLAIN_PYTHON`` from running code that surely differs between servers, as 0.2.0 did.

    That is code in decorators above ``@command``, in setters, and in the constructors of exceptions. Returns the
    properties that commands cannot set or delete.
    """
    is_written = FunctionTexts(definition.cls, (), repr).is_written

    def differs(functions: Iterable[Any], raised: Iterable[Source] = ()) -> bool:
        reader = _CommandReader(definition.cls)
        reader.store(Value(frozenset(raised)))
        with suppress(Exception):  # an error of the check must not keep a server from starting
            for function in filter(is_written, functions):
                reader.store(reader.read(function, (THIS,)))
        return any(each.is_certain for each in reader.stored)

    unused_setters = {name for name, each in definition.properties.items() if differs([each.fset, each.fdel])}
    for newest in [each for each in definition.methods.values() if each.is_command]:
        method = old_method(newest, Edition.PLAIN_PYTHON)
        if newest.decorated is None or differs(wrappers_in(method.decorated)):
            method.decorated = None
        inside = _CommandReader(definition.cls)
        with suppress(Exception):
            for function in (method.function, *filter(is_written, wrappers_in(method.decorated))):
                inside.store(inside.read(function, (THIS,)))
        made = [base for cls in inside.exceptions if issubclass(cls, method.raises) for base in cls.__mro__]
        constructors = [vars(cls).get(name) for cls in made for name in ("__init__", "__post_init__")]
        method.sends_details = not (method.raises and differs(constructors, inside.raised))
    return unused_setters


class _CommandReader:
    """Reads all functions that the commands of a class use."""

    def __init__(self, cls: type) -> None:
        self.cls = cls
        self.stored: set[Source] = set()
        """The sources of values that are stored or returned."""
        self.raised: set[Source] = set()
        """The sources of values in exceptions."""
        self.exceptions: set[type] = set()
        """The classes of the exceptions that are made."""
        self._modules = {each.__module__ for each in cls.__mro__[:-1]} - {"paxos_rsm.objects.replicated"}
        self._read: dict[Any, Value] = {}
        self.named = {
            _identity(getattr(owner, name)): is_certain
            for owner, names, is_certain in SOURCES
            for name in names
            if name not in ("compare_digest", "Random")
        }

    def store(self, value: Value) -> None:
        """A value is stored or returned."""
        self.stored |= value.sources

    def is_own(self, function: Any) -> bool:
        return isinstance(function, FunctionType) and function.__module__ in self._modules

    def read(self, function: Any, arguments: tuple[Value, ...], named: Names | None = None) -> Value:
        """Reads a function that is called with these arguments. Returns its result."""
        given: dict[Any, Value] = {**dict(enumerate(arguments)), **(named or {})}
        key = function, *((name, each.sources, each.is_set, each.is_state) for name, each in given.items())
        if key not in self._read:
            self._read[key] = NOTHING  # for recursive calls
            node = node_of(function)
            if node is not None:
                self._read[key] = _Function(self, function, node).run(arguments, named or {})
        return self._read[key]


class _Function:
    """Reads one function."""

    def __init__(self, reader: _CommandReader, function: FunctionType, node: Any) -> None:
        self._reader = reader
        self._function = function
        self._node = node
        self._closure = dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))
        self._conditions: frozenset[Source] = frozenset()
        """The sources that decide whether the present statement is executed."""
        self._result = NOTHING

    def run(self, arguments: tuple[Value, ...], named: Names) -> Value:
        given = self._node.args
        names: Names = {}
        parameters = [*given.posonlyargs, *given.args]
        for each in (*parameters, *given.kwonlyargs):
            kind = ast.unparse(each.annotation) if each.annotation else ""
            names[each.arg] = named.get(each.arg) or Value(
                is_set=kind.partition("[")[0] in ("set", "frozenset")
            )
        for parameter, value in zip(parameters, arguments, strict=False):
            names[parameter.arg] = value
        if isinstance(self._node, ast.Lambda):
            return self._value(self._node.body, names)
        self._run(self._node.body, names)
        return self._result

    # ---- statements ----------------------------------------------------------------------------------------

    def _run(self, statements: list[ast.stmt], names: Names) -> None:
        for each in statements:
            self._statement(each, names)

    def _statement(self, node: ast.stmt, names: Names) -> None:
        match node:
            case ast.Assign(targets=targets, value=value):
                self._assign(targets, self._value(value, names), names)
            case ast.AnnAssign(target=target, value=value) if value is not None:
                self._assign([target], self._value(value, names), names)
            case ast.AugAssign(target=target, value=value):
                added = self._value(value, names)
                if not isinstance(value, ast.List | ast.JoinedStr | ast.Constant):
                    added = _without_order(added)  # probably numbers
                self._assign([target], _joined(added, self._value(target, names)), names, is_update=True)
            case ast.Delete(targets=targets):
                self._assign(targets, NOTHING, names, is_update=True)
            case ast.Return(value=value):
                result = _joined(self._value(value, names), Value(self._conditions))
                self._result = _joined(self._result, result)
            case ast.Raise():
                self._reader.store(Value(self._conditions))
                self._reader.raised |= self._children(node, names).sources
            case ast.If(test=test, body=body, orelse=orelse) | ast.While(test=test, body=body, orelse=orelse):
                self._branch(self._value(test, names), [body, orelse], names)
                if isinstance(node, ast.While):
                    self._branch(self._value(test, names), [body], names)
            case ast.For(target=target, iter=iterable, body=body, orelse=orelse):
                for _ in range(2):  # the second time with what the first has assigned
                    self._assign([target], self._element(self._value(iterable, names), iterable), names)
                    self._branch(NOTHING, [body, orelse], names)
            case ast.Try(body=body, handlers=handlers, orelse=orelse, finalbody=final):
                self._run(body, names)
                self._branch(NOTHING, [orelse, *(each.body for each in handlers)], names)
                self._run(final, names)
            case ast.With(items=items, body=body):
                for item in items:
                    entered = self._value(item.context_expr, names)
                    self._assign([item.optional_vars], entered, names)
                self._run(body, names)
            case ast.Match(subject=subject, cases=cases):
                self._branch(self._value(subject, names), [each.body for each in cases], names)
            case ast.Import(names=modules) | ast.ImportFrom(names=modules):
                self._import(node, modules, names)
            case ast.FunctionDef(name=name, body=body):
                result, self._result = self._result, NOTHING
                self._run(body, dict(names))
                names[name], self._result = self._result, result
            case _:
                self._children(node, names)

    def _branch(self, test: Value, branches: list[list[ast.stmt]], names: Names) -> None:
        """Reads statements of which only some may be executed."""
        before = self._conditions
        self._conditions |= _without_order(test).sources
        after = []
        for each in branches:
            after.append(dict(names))
            self._run(each, after[-1])
        self._conditions = before
        for name in {name: None for each in after for name in each}:
            names[name] = reduce(_joined, [each.get(name, NOTHING) for each in after])

    def _assign(self, targets: list[Any], value: Value, names: Names, *, is_update: bool = False) -> None:
        for target in targets:
            match target:
                case ast.Name(id=name):
                    names[name] = value
                case ast.Tuple(elts=parts) | ast.List(elts=parts):
                    self._assign(parts, replace(value, is_set=False, known=None), names)
                case ast.Starred(value=part):
                    self._assign([part], value, names)
                case ast.Attribute(value=owner) | ast.Subscript(value=owner):
                    whole = _joined(value, Value(self._conditions))
                    if isinstance(target, ast.Subscript):
                        key = self._value(target.slice, names)
                        whole = _joined(whole, _without_order(key) if is_update else key)
                    self._change(owner, whole, names)

    def _change(self, owner: ast.expr, stored: Value, names: Names) -> None:
        """Something is stored in a container or an object."""
        if self._value(owner, names).is_state:
            self._reader.store(stored)
        elif isinstance(owner, ast.Name):
            names[owner.id] = _joined(names.get(owner.id, NOTHING), Value(stored.sources))

    def _import(self, node: Any, modules: list[ast.alias], names: Names) -> None:
        for each in modules:
            source = getattr(node, "module", None) or each.name
            if source in {owner.__name__ for owner, *_ in SOURCES}:
                module = import_module(source)
                is_from = isinstance(node, ast.ImportFrom)
                names[each.asname or each.name] = Value(
                    known=getattr(module, each.name) if is_from else module
                )

    # ---- expressions ---------------------------------------------------------------------------------------

    def _children(self, node: ast.AST, names: Names) -> Value:
        found = [
            self._value(each, names) for each in ast.iter_child_nodes(node) if isinstance(each, ast.expr)
        ]
        return Value(frozenset().union(*(each.sources for each in found)))

    def _value(self, node: Any, names: Names) -> Value:
        match node:
            case ast.Name(id=name):
                return names[name] if name in names else self._named(self._global(name), node)
            case ast.Attribute(value=owner, attr=name):
                return self._attribute(self._value(owner, names), name, node)
            case ast.Call():
                return self._call(node, names)
            case ast.Subscript(value=owner):
                return replace(self._children(node, names), is_state=self._value(owner, names).is_state)
            case ast.Set():
                return replace(self._children(node, names), is_set=True)
            case ast.BinOp(left=left, right=right):
                is_set = self._value(left, names).is_set and self._value(right, names).is_set
                return replace(self._children(node, names), is_set=is_set)
            case ast.IfExp(test=test, body=body, orelse=orelse):
                found = _joined(self._value(body, names), self._value(orelse, names))
                return _joined(found, Value(self._value(test, names).sources))
            case ast.BoolOp(values=values):
                return reduce(_joined, [self._value(each, names) for each in values])
            case ast.NamedExpr(target=target, value=value):
                self._assign([target], self._value(value, names), names)
                return self._value(value, names)
            case ast.FormattedValue(value=value):
                return Value(self._element(self._value(value, names), node).sources)
            case ast.Lambda(body=body):
                return self._value(body, names)
            case ast.ListComp() | ast.GeneratorExp() | ast.DictComp() | ast.SetComp():
                return self._comprehension(node, dict(names))
        return self._children(node, names) if isinstance(node, ast.expr) else NOTHING

    def _comprehension(self, node: Any, names: Names) -> Value:
        found = NOTHING
        for each in node.generators:
            element = self._element(self._value(each.iter, names), each.iter)
            self._assign([each.target], element, names)
            found = reduce(_joined, [self._value(test, names) for test in each.ifs], _joined(found, element))
        found = replace(_joined(found, self._children(node, names)), is_state=False)
        return replace(_without_order(found), is_set=True) if isinstance(node, ast.SetComp) else found

    def _global(self, name: str) -> Any:
        if name in self._closure:
            return self._closure[name].cell_contents
        return self._function.__globals__.get(name, getattr(builtins, name, None))

    def _named(self, known: Any, node: ast.expr) -> Value:
        """Returns the value of an object that is known."""
        if known is os.environ:
            return Value(self._named_source(node, known))
        return Value(known=known)

    def _attribute(self, owner: Value, name: str, node: ast.expr) -> Value:
        if owner.known is SELF:
            found = inspect.getattr_static(self._reader.cls, name, None)
            if isinstance(found, property):
                getter: Any = found.fget
                return self._reader.read(getter, (owner,)) if self._reader.is_own(getter) else NOTHING
            if isinstance(found, staticmethod):
                return Value(known=found.__func__)
            function: Any = getattr(found, "__func__", found)  # of a class method
            if isinstance(function, FunctionType):
                return Value(known=inspect.unwrap(function), is_state=True)
            return Value(is_state=True)
        if isinstance(owner.known, ModuleType | type):
            return self._named(getattr(owner.known, name, None), node)
        return replace(owner, is_set=False, known=None)

    def _call(self, node: ast.Call, names: Names) -> Value:
        function = self._value(node.func, names)
        arguments = [self._value(getattr(each, "value", each), names) for each in node.args]
        named = {each.arg or "": self._value(each.value, names) for each in node.keywords}
        given = reduce(_joined, [*arguments, *named.values()], NOTHING)
        known = function.known
        if isinstance(known, type) and issubclass(known, Exception):
            self._reader.exceptions.add(known)
        if known is not None and _identity(known) in self._reader.named:
            return Value(self._named_source(node, known))
        if known is random.Random and not node.args:
            return Value(self._source(node, known, True))
        if any(known is each for each in WITHOUT_ORDER):
            return Value(_without_order(given).sources, is_set=known is set or known is frozenset)
        if self._reader.is_own(known):
            first = (THIS,) if function.is_state else ()
            return _joined(self._reader.read(known, (*first, *arguments), named), Value(function.sources))
        if isinstance(node.func, ast.Attribute):
            return self._method(node, node.func, names, [*arguments, *named.values()])
        is_in_order = any(known is each for each in IN_ORDER)
        in_order = [self._element(each, node) for each in arguments if is_in_order]
        made = (
            self._defaults(node, known, named)
            if is_model(known) or (is_dataclass(known) and isinstance(known, type))
            else frozenset()
        )
        return Value(reduce(_joined, in_order, given).sources | function.sources | made)

    def _method(self, node: ast.Call, called: ast.Attribute, names: Names, given: list[Value]) -> Value:
        """Returns the result of a method that is not in the source."""
        owner, name = self._value(called.value, names), called.attr
        all_given = reduce(_joined, given, NOTHING)
        if name == "join":
            texts = [self._element(each, node, is_certain=True) for each in given]
            return Value(reduce(_joined, texts, NOTHING).sources)
        if name in FILES:
            return Value(self._source(node, name, False))
        if owner.is_set:
            if name == "pop":
                return self._element(owner, node)
            return Value(owner.sources | all_given.sources, is_set=name in OF_SETS)
        if name in STORING or name in REMOVING:
            stored = all_given if name in STORING else _without_order(all_given)
            self._change(called.value, _joined(stored, Value(self._conditions)), names)
        in_order = [self._element(each, node) for each in given] if name == "fromkeys" else given
        return Value(reduce(_joined, in_order, owner).sources, is_state=owner.is_state and name != "copy")

    def _defaults(self, node: ast.Call, cls: Any, named: Names) -> frozenset[Source]:
        """Returns the sources in factories for fields of a dataclass or model that are not given."""
        found: frozenset[Source] = frozenset()
        declared = pydantic_fields(cls) if is_model(cls) else {field.name: field for field in fields(cls)}
        for name, field in list(declared.items())[len(node.args) :]:
            factory: Any = field.default_factory
            if factory in (MISSING, None) or name in named:
                continue
            if _identity(factory) in self._reader.named:
                found |= self._named_source(node, factory)
            elif isinstance(factory, FunctionType):
                found |= self._reader.read(factory, ()).sources
        return found

    # ---- sources -------------------------------------------------------------------------------------------

    def _element(self, value: Value, node: ast.expr, *, is_certain: bool = False) -> Value:
        """Returns an element of a value, in the order of the value."""
        if not value.is_set:
            return replace(value, known=None)
        return Value(value.sources | self._source(node, set, is_certain, is_order=True))

    def _named_source(self, node: ast.expr, known: Any) -> frozenset[Source]:
        return self._source(node, _identity(known), self._reader.named[_identity(known)])

    def _source(
        self, node: ast.expr, what: Any, is_certain: bool, is_order: bool = False
    ) -> frozenset[Source]:
        source = Source(self._function.__code__, node.lineno, what, is_certain, is_order)
        return frozenset(() if is_ignored(self._function, node) else [source])


def _joined(one: Value, other: Value) -> Value:
    """Returns what is known of a value that is one of two, or depends on both."""
    known = one.known if one.known is other.known else None
    return Value(
        one.sources | other.sources, one.is_set or other.is_set, one.is_state or other.is_state, known
    )


def _without_order(value: Value) -> Value:
    return replace(value, sources=frozenset(each for each in value.sources if not each.is_order))


def _identity(known: Any) -> Any:
    """Returns the same for each reference to a function, also for methods, which are made at each access."""
    if isinstance(known, BuiltinFunctionType | MethodType):
        return id(known.__self__), known.__name__
    return id(known)
