"""Tells from the source of one function where the value of an expression comes from.

An object that the function has made needs no write check, because only an earlier write can have stored it.
"""

import ast
import builtins
import copy
import dataclasses
import json
from collections import defaultdict
from collections.abc import Iterator, Mapping
from enum import Enum, auto
from types import FunctionType, ModuleType
from typing import Any, TypeAlias

from google.protobuf.message import Message

from paxos_rsm.services.state.declared.built_in import (
    IMMUTABLE_CONTAINERS,
    MUTABLE_CONTAINERS,
    SCALAR_WRITERS,
)

FunctionNode: TypeAlias = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
INITIALIZERS = frozenset({"__init__", "__post_init__", "model_post_init"})

_MAKERS = (sorted, copy.copy, copy.deepcopy, dataclasses.replace, dataclasses.asdict, json.loads)
_MAKING_METHODS = frozenset({"copy", "model_copy"})
_TAKING_METHODS = frozenset({"get", "values", "items", "add"})
"""Methods that return a part of their object. A repeated field's ``add`` returns the new message."""
_DISPLAYS = (
    *(ast.Constant, ast.JoinedStr, ast.BinOp, ast.UnaryOp, ast.Compare),
    *(ast.List, ast.Tuple, ast.Dict, ast.Set, ast.ListComp, ast.DictComp, ast.SetComp),
)
_IMMUTABLE_CLASSES = frozenset(map(id, (*SCALAR_WRITERS, *IMMUTABLE_CONTAINERS, range, enumerate, zip)))
_NEW_OBJECT = ast.Constant(None)
_ANY_INDEX = ast.Constant(0)


class Made(Enum):
    OBJECT = auto()
    """The object is new, but it may contain stored ones."""
    MESSAGE = auto()
    """A new message or one of its parts. A message copies whatever it gets."""


Origin: TypeAlias = Made | tuple[str, ...] | None
"""A tuple has the attributes that lead from ``self`` to the object. None: unknown."""


class ValueOrigins:
    """The names of one function. A name counts as made only if all its values do."""

    def __init__(
        self, function: FunctionNode, module: Mapping[str, Any], outer: "ValueOrigins | None"
    ) -> None:
        self._module = module
        self._outer = outer
        self._values = _values_by_name(function)
        self._known: dict[str, Origin] = {}
        self.is_initializer = getattr(function, "name", "") in INITIALIZERS

    def of(self, node: ast.expr) -> Origin:
        match node:
            case ast.Name(name):
                return self._of_name(name)
            case ast.Subscript(slice=ast.Slice()):
                return Made.OBJECT
            case ast.Attribute(whole, name):
                origin = self._of_part(whole)
                return (*origin, name) if isinstance(origin, tuple) else origin
            case ast.Subscript(whole):
                return self._of_part(whole)
            case ast.Call(callee, arguments):
                return self._of_result(callee, len(arguments))
            case ast.IfExp(_, first, second):
                return _common({self.of(first), self.of(second)})
            case ast.BoolOp(values=values):
                return _common(set(map(self.of, values)))
        return Made.OBJECT if isinstance(node, _DISPLAYS) else None

    def is_new(self, node: ast.expr) -> bool:
        """Whether this expression itself makes an object, and does not only name one."""
        if isinstance(node, ast.Subscript):
            return isinstance(node.slice, ast.Slice)
        if isinstance(node, ast.Call) and id(self.resolve(node.func)) in _IMMUTABLE_CLASSES:
            return False
        return isinstance(self.of(node), Made)

    def resolve(self, node: ast.expr) -> object:
        """Returns the present value of a global or built-in name, with or without dots. Otherwise None."""
        if isinstance(node, ast.Attribute):
            owner = self.resolve(node.value)
            return vars(owner).get(node.attr) if issubclass(type(owner), type | ModuleType) else None
        if not isinstance(node, ast.Name) or node.id in self._values:
            return None
        if self._outer is not None:
            return self._outer.resolve(node)
        return self._module.get(node.id, vars(builtins).get(node.id))

    def is_number(self, name: str) -> bool:
        """Whether a local variable begins as a number, like a sum."""
        values = self._values.get(name, [None])
        return all(isinstance(each, ast.Constant) and type(each.value) in (int, float) for each in values)

    def _of_name(self, name: str) -> Origin:
        if name not in self._values:
            if self._outer is not None:
                return self._outer._of_name(name)  # noqa: SLF001
            # A module's container is no part of the state, because a load would separate the two.
            return Made.OBJECT if type(self._module.get(name)) in MUTABLE_CONTAINERS else None
        if name == "self" and self._values[name] == [None]:
            return ()
        if name not in self._known:
            self._known[name] = None  # for a value that depends on the name itself
            origins = {None if each is None else self.of(each) for each in self._values[name]}
            self._known[name] = _common(origins)
        return self._known[name]

    def _of_part(self, whole: ast.expr) -> Origin:
        origin = self.of(whole)
        return None if origin is Made.OBJECT else origin

    def _of_result(self, callee: ast.expr, argument_count: int) -> Origin:
        value = self.resolve(callee)
        if is_message_class(value):
            return Made.MESSAGE
        if issubclass(type(value), type):
            may_return_old_object = type(value.__new__) is FunctionType or value in (type, super)
            return None if may_return_old_object else Made.OBJECT
        if any(value is each for each in _MAKERS):
            return Made.OBJECT
        if not isinstance(callee, ast.Attribute):
            return None
        origin = self._of_part(callee.value)
        if origin == ():  # a method of the user
            return None
        if callee.attr in _MAKING_METHODS:
            return Made.OBJECT
        has_default = argument_count > 1  # which may be any object
        if callee.attr in _TAKING_METHODS and not (has_default and origin is Made.MESSAGE):
            return origin
        return None


def _common(origins: set[Origin]) -> Origin:
    """An object that may come from ``self`` counts as if it did."""
    if len(origins) == 1:
        return origins.pop()
    return max((each for each in origins if isinstance(each, tuple)), default=None)


def is_message_class(value: Any) -> bool:
    return issubclass(type(value), type) and Message in value.__mro__


def _values_by_name(function: FunctionNode) -> dict[str, list[ast.expr | None]]:
    """Returns the values that each local name gets. None stands for an unknown one."""
    values: dict[str, list[ast.expr | None]] = defaultdict(list)
    assigned: dict[ast.AST, ast.expr | None] = {}
    if getattr(function, "name", "") in INITIALIZERS and function.args.args:
        assigned[function.args.args[0]] = _NEW_OBJECT
    updated = set()
    for node in _nodes_in(function):  # a statement comes before its targets
        match node:
            case ast.Name(name, ast.Store()) | ast.arg(name):
                if node not in updated:
                    values[name].append(assigned.get(node))
            case ast.Name() | ast.Attribute() | ast.Constant() | ast.Call() | ast.keyword():
                pass
            case ast.Assign([ast.Tuple(targets)], ast.Tuple(items)) if _are_pairs(targets, items):
                assigned |= zip(targets, items, strict=True)
            case ast.Assign(targets, value):
                assigned |= dict.fromkeys(targets, value)
            case ast.AnnAssign(target, value=value) | ast.NamedExpr(target, value):
                assigned[target] = value
            case ast.For(target, source) | ast.comprehension(target, source):
                last = target.elts[-1] if isinstance(target, ast.Tuple) and target.elts else target
                assigned[last] = ast.Subscript(source, _ANY_INDEX, ast.Load())
            case ast.AugAssign(target):  # it keeps the object, or makes a new one
                updated.add(target)
            case ast.Global(names) | ast.Nonlocal(names):
                for name in names:
                    values[name] += [None, None]
            case ast.alias(name, other_name):
                values[other_name or name.partition(".")[0]].append(None)
            case _:  # `except`, `match`, `def` and `class`
                bound = getattr(node, "name", None) or getattr(node, "rest", None)
                if isinstance(bound, str):
                    values[bound].append(None)
    return dict(values)


def _are_pairs(targets: list[ast.expr], items: list[ast.expr]) -> bool:
    has_star = any(isinstance(each, ast.Starred) for each in (*targets, *items))
    return len(targets) == len(items) and not has_star


def _nodes_in(function: FunctionNode) -> Iterator[ast.AST]:
    """Of an inner function or class, it yields only the definition itself and the ``nonlocal`` statements."""
    nodes = list(ast.iter_child_nodes(function))
    for node in nodes:  # this also visits what the loop appends
        yield node
        if isinstance(node, (*FUNCTIONS, ast.ClassDef)):
            yield from (each for each in ast.walk(node) if isinstance(each, ast.Nonlocal))
        else:
            nodes += ast.iter_child_nodes(node)
