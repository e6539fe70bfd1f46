"""Finds hooks, such as ``__post_init__``, that may change a value again each time it is decoded.

Decoding runs these hooks, so a server that restores a snapshot runs them once more than its peers. Therefore a hook may
compute a field from its old value only with operations that are known to be idempotent.
"""

import ast
from collections import defaultdict
from collections.abc import Iterable, Iterator
from types import FunctionType
from typing import Any, NamedTuple

from paxos_rsm.objects.state.nondeterministic_exceptions import value_of
from paxos_rsm.objects.state.source_code import node_of

HOOKS = ("__post_init__", "__attrs_post_init__", "model_post_init")
SETTERS = ("__setattr__", "force_setattr", "setattr")
MUTATORS = ("append", "appendleft", "extend", "insert", "pop", "reverse")
IDEMPOTENT_FUNCTIONS = (abs, max, min, round, sorted)
TEXT_METHODS = (
    "capitalize",
    "casefold",
    "join",
    "lower",
    "lstrip",
    "rstrip",
    "split",
    "strip",
    "title",
    "upper",
)
IDEMPOTENT_METHODS = (*TEXT_METHODS, "astimezone", "copy", "fromkeys", "normalize", "quantize", "replace")
NO_CONVERSIONS = (Iterator, BaseException)
"""Such as ``map`` and ``reversed``. :func:`value_of` returns BaseException for an unknown name."""
REMEDY = "compute it in a classmethod, or append `# paxos_rsm: ignore` if a second run changes nothing"


class FieldWrite(NamedTuple):
    node: ast.stmt
    field: str
    value: ast.expr
    conditions: list[ast.expr]
    """The tests of the enclosing ``if`` statements."""


def repeated_changes(cls: type) -> Iterator[tuple[FunctionType, ast.stmt, str]]:
    """Yields the function, the statement and a message for each such change by the hooks that a class defines."""
    functions = [vars(cls).get(name) for name in HOOKS]
    for function in functions:  # grows by the helpers that get the instance
        node = node_of(function) if isinstance(function, FunctionType) else None
        if isinstance(function, FunctionType) and isinstance(node, ast.FunctionDef) and node.args.args:
            if function.__name__ == "__post_init__" and node.args.args[1:]:
                yield function, node, "an InitVar is not stored; compute the fields in a classmethod"
            hook = _Hook(function, node)
            functions += [each for each in hook.helpers(cls) if each not in functions]
            for write in filter(hook.may_repeat, hook.writes):
                told = f"{write.field} may change again in each copy or restore; {REMEDY}"
                yield function, write.node, told


class _Hook:
    """A function whose first parameter is the instance. Nothing here recurses, so any function can be checked."""

    def __init__(self, function: FunctionType, node: ast.FunctionDef) -> None:
        self._function, self._node, self._self = function, node, node.args.args[0].arg
        self._variables: dict[str, list[ast.expr]] = defaultdict(list)
        """All values that are assigned to each local variable. A loop variable has the iterable."""
        self.writes: list[FieldWrite] = []
        branches = [(each.test, set(ast.walk(each))) for each in ast.walk(node) if isinstance(each, ast.If)]
        for part in ast.walk(node):
            for target, value in self._assigned_by(part):
                for each in getattr(target, "elts", [target]):
                    if isinstance(each, ast.Name):
                        self._variables[each.id].append(value)
                    elif isinstance(part, ast.stmt) and (field := self._field(each)):
                        conditions = [test for test, inner in branches if part in inner]
                        self.writes.append(FieldWrite(part, field, value, conditions))

    def _assigned_by(self, node: ast.AST) -> Iterable[tuple[ast.expr, ast.expr]]:
        """Returns the targets of an assignment or of a call that changes a field, each with its new value."""
        match node:
            case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)):
                return zip(targets, values, strict=False)
            case ast.Assign(targets, value):
                return [(each, value) for each in targets]
            case ast.AugAssign(target, operator, value):
                return [(target, ast.BinOp(target, operator, value))]
            case ast.AnnAssign(target, _, ast.expr() as value) | ast.NamedExpr(target, value):
                return [(target, value)]
            case ast.For(target, value) | ast.comprehension(target, value):
                return [(target, value)]
            case ast.Expr(ast.Call(called, [*_, key, value])) if _name(called) in SETTERS:
                return [(ast.Attribute(ast.Name(self._self), _field_named(key)), value)]
            case ast.Expr(ast.Call(ast.Attribute(ast.Attribute(owner, "__dict__"), "update"), _, named)):
                return [(ast.Attribute(owner, each.arg or ""), each.value) for each in named]
            case ast.Expr(ast.Call(ast.Attribute(ast.Attribute() as target, name)) as call) if (
                name in MUTATORS
            ):
                return [(target, call)]
        return []

    def helpers(self, cls: type) -> Iterator[Any]:
        for node in ast.walk(self._node):
            match node:
                case ast.Call(called) if self._field(called):
                    yield getattr(cls, _name(called), None)
                case ast.Call(called, [ast.Name(self._self), *_]):
                    yield value_of(self._function, called)

    def may_repeat(self, write: FieldWrite) -> bool:
        """Whether a second run may assign another value."""
        later = {each.field for each in self.writes if each.node.lineno >= write.node.lineno} - {write.field}
        if not write.conditions and not later.isdisjoint(self._fields_in(write.value)):
            return True
        if any(self._guards(test, write.value, write.field) for test in write.conditions):
            return False
        waiting, seen = [write.value], set()
        while waiting:
            node = waiting.pop()
            if node not in seen and not self._field(node) and write.field in self._fields_in(node):
                seen.add(node)
                operands = self._operands_if_idempotent(node, write.field)
                if operands is None:
                    return True
                waiting += operands
        return False

    def _field(self, node: ast.AST) -> str:
        """Returns the field that an expression names or indexes, if any."""
        match node:
            case ast.Subscript(_, ast.Slice()):
                pass
            case ast.Subscript(ast.Attribute(ast.Name(self._self), "__dict__"), key):
                return _field_named(key)
            case ast.Call(ast.Name("getattr"), [ast.Name(self._self), key, *_]):
                return _field_named(key)
            case ast.Attribute(ast.Name(self._self), name):
                return name
            case ast.Subscript(ast.Attribute(ast.Name(self._self), name)):
                return name
        return ""

    def _fields_in(self, node: ast.AST) -> set[str]:
        """Returns the fields that an expression reads, also through variables."""
        parts, names = list(ast.walk(node)), set()
        for part in parts:  # grows by the values of variables
            if isinstance(part, ast.Name) and part.id not in names:
                names.add(part.id)
                parts += [each for value in self._variables[part.id] for each in ast.walk(value)]
        return set(map(self._field, parts))

    def _guards(self, test: ast.expr, value: ast.expr, field: str) -> bool:
        """Whether a condition presumably prevents a second change.

        A method does, as in ``not self.url.endswith("/")``. A function such as ``isinstance`` does before a conversion.
        """
        calls = [
            each for each in ast.walk(test) if isinstance(each, ast.Call) and field in self._fields_in(each)
        ]
        return any(isinstance(each.func, ast.Attribute) or isinstance(value, ast.Call) for each in calls)

    def _operands_if_idempotent(self, node: ast.expr, field: str) -> list[ast.expr] | None:
        """Returns the operands of an operation that is known to be idempotent, and None for any other."""
        match node:
            case ast.Name(name):
                return self._variables[name]
            case ast.BoolOp(_, operands):
                return operands
            case ast.IfExp(test, first, second):
                return [each for each in (first, second) if not self._guards(test, each, field)]
            case ast.GeneratorExp(element) | ast.ListComp(element) | ast.SetComp(element):
                return [element]
            case ast.Subscript(whole, ast.Slice(None, ast.Constant() | ast.Name() | ast.Attribute(), None)):
                return None if isinstance(whole, ast.Call) else [whole]  # `strip()[:6]` may end with a space
            case ast.BinOp(left, ast.Mod() | ast.BitAnd() | ast.BitOr(), right):
                return None if field in self._fields_in(right) else [left]
            case ast.Call(
                ast.Attribute(_, "replace"), [ast.Constant(str(old)), ast.Constant(str(new)), *_]
            ) if old in new:
                return None
            case ast.Call(ast.Attribute(owner, name), arguments) if name in IDEMPOTENT_METHODS:
                return [owner, *arguments]
            case ast.Call(called, arguments):
                function = value_of(self._function, called)
                is_conversion = isinstance(function, type) and not issubclass(function, NO_CONVERSIONS)
                if is_conversion or any(function is each for each in IDEMPOTENT_FUNCTIONS):
                    return arguments
        return None


def _name(called: ast.expr) -> str:
    return called.attr if isinstance(called, ast.Attribute) else getattr(called, "id", "")


def _field_named(key: ast.expr) -> str:
    return str(key.value) if isinstance(key, ast.Constant) else "a field"
