"""Finds hooks, such as ``__post_init__``, that may change a value again each time it is decoded.

Decoding runs these hooks, so a server that restores a snapshot runs them once more than its peers. Therefore a hook may
compute a field from its old value only with operations that are known to be idempotent.
"""

import ast
from collections import defaultdict
from collections.abc import Iterator
from types import FunctionType
from typing import Any, NamedTuple

from paxos_rsm.objects.state.nondeterministic_exceptions import value_of
from paxos_rsm.objects.state.source_code import node_of

HOOKS = ("__post_init__", "__attrs_post_init__", "model_post_init")
SETTERS = ("__setattr__", "force_setattr", "setattr")
GROWING = ("append", "appendleft", "extend", "insert")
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
    conditions: tuple[ast.expr, ...]
    """The tests of the enclosing ``if`` statements."""


def repeated_changes(cls: type) -> Iterator[tuple[FunctionType, ast.stmt, str]]:
    """Yields the function, the statement and a message for each such change by the hooks that a class defines."""
    functions = [vars(cls).get(name) for name in HOOKS]
    for function in functions:  # grows by the helpers that get the instance
        node = node_of(function) if isinstance(function, FunctionType) else None
        if isinstance(function, FunctionType) and isinstance(node, ast.FunctionDef) and node.args.args:
            hook = _Hook(function, node)
            functions += [each for each in hook.helpers(cls) if each not in functions]
            for write in filter(hook.may_repeat, hook.writes):
                told = f"{write.field} may change again in each copy or restore; {REMEDY}"
                yield function, write.node, told


class _Hook:
    """A function whose first parameter is the instance."""

    def __init__(self, function: FunctionType, node: ast.FunctionDef) -> None:
        self._function, self._node, self._self = function, node, node.args.args[0].arg
        self._variables: dict[str, list[ast.expr]] = defaultdict(list)
        """All values that are assigned to each local variable. A loop variable has the iterable."""
        self.writes: list[FieldWrite] = []
        self._collect(node, ())

    def _collect(self, node: Any, conditions: tuple[ast.expr, ...]) -> None:
        assigned: list[tuple[ast.expr, ast.expr]] = []
        match node:
            case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)):
                assigned = list(zip(targets, values, strict=False))
            case ast.Assign(targets, value):
                assigned = [(each, value) for each in targets]
            case ast.AugAssign(target, operator, value):
                assigned = [(target, ast.BinOp(target, operator, value))]
            case ast.AnnAssign(target, _, ast.expr() as value) | ast.For(target, value):
                assigned = [(target, value)]
            case ast.comprehension(target, value):
                assigned = [(target, value)]
            case ast.Expr(ast.Call(called, [*_, ast.Constant(str(name)), value])) if _name(called) in SETTERS:
                assigned = [(ast.Attribute(ast.Name(self._self), name), value)]
            case ast.Expr(ast.Call(ast.Attribute(ast.Attribute() as target, name)) as call) if (
                name in GROWING
            ):
                assigned = [(target, call)]
            case ast.If(test):
                conditions = (*conditions, test)
        for target, value in assigned:
            for each in getattr(target, "elts", [target]):
                if isinstance(each, ast.Name):
                    self._variables[each.id].append(value)
                elif field := self._field(each):
                    self.writes.append(FieldWrite(node, field, value, conditions))
        for child in ast.iter_child_nodes(node):
            self._collect(child, conditions)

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
        if not write.conditions and any(self._reads(write.value, each) for each in later):
            return True
        is_guarded = any(self._examines(test, write.field) for test in write.conditions)
        return not is_guarded and not self._is_idempotent(write.value, write.field)

    def _field(self, node: ast.AST) -> str:
        match node:
            case ast.Attribute(ast.Name(self._self), name):
                return name
        return ""

    def _reads(self, node: ast.AST, field: str, seen: tuple[str, ...] = ()) -> bool:
        if isinstance(node, ast.Name) and node.id not in seen:
            return any(self._reads(each, field, (*seen, node.id)) for each in self._variables[node.id])
        parts = ast.iter_child_nodes(node)
        return self._field(node) == field or any(self._reads(each, field, seen) for each in parts)

    def _examines(self, test: ast.expr, field: str) -> bool:
        """Whether a condition looks at the field's content, as ``not self.url.endswith("/")`` does."""
        return any(isinstance(each, ast.Call) and self._reads(each, field) for each in ast.walk(test))

    def _is_idempotent(self, node: ast.expr, field: str, seen: tuple[str, ...] = ()) -> bool:
        """Whether an expression is known to give the same result if the field has its previous result."""
        if self._field(node) or not self._reads(node, field):
            return True
        match node:
            case ast.Name(name):
                parts, seen = [] if name in seen else self._variables[name], (*seen, name)
            case ast.BoolOp(_, parts):
                pass
            case ast.IfExp(test, first, second):
                parts = [] if self._examines(test, field) else [first, second]
            case ast.GeneratorExp(part) | ast.ListComp(part) | ast.SetComp(part):
                parts = [part]
            case ast.Subscript(part, ast.Slice(None, ast.Constant() | ast.Name() | ast.Attribute(), None)):
                parts = [part]
            case ast.BinOp(part, ast.Mod() | ast.BitAnd() | ast.BitOr(), other) if not self._reads(
                other, field
            ):
                parts = [part]
            case ast.Call(ast.Attribute(_, "replace"), [ast.Constant(str(old)), ast.Constant(str(new))]) if (
                old in new
            ):
                return False
            case ast.Call(ast.Attribute(owner, name), arguments) if name in IDEMPOTENT_METHODS:
                parts = [owner, *arguments]
            case ast.Call(called, parts):
                function = value_of(self._function, called)
                is_conversion = isinstance(function, type) and not issubclass(function, NO_CONVERSIONS)
                if not is_conversion and function not in IDEMPOTENT_FUNCTIONS:
                    return False
            case _:
                return False
        return all(self._is_idempotent(each, field, seen) for each in parts)


def _name(called: ast.expr) -> str:
    return called.attr if isinstance(called, ast.Attribute) else getattr(called, "id", "")
