"""Puts the hooks into the functions of one module. Lines, names and docstrings stay as they were.

=====================================  ==================================================
the source                             with write checks
=====================================  ==================================================
``x.a = v``, ``x[k] += v``, ``del``    ``edit(x).a = v``
``x += v``                             ``x += operand(x, v)``
``f(y)``                               ``call(f)(y)``
``[]``, ``Order()``                    ``made([])``, so that a helper may change it unnoted
``x[k]``                               ``read(x)[k]``, because a defaultdict may add a key
=====================================  ==================================================

A statement with a write check is compiled twice, as ``if commands: <with checks> else: <without>``. So the checks cost
almost nothing after a command's first write, and in other code. Both forms have the hooks of sets and loose values.
"""

import ast
from collections.abc import Collection, Mapping
from enum import IntEnum
from typing import Any, TypeVar

from paxos_rsm.services.write_checks import callees, sorted_sets
from paxos_rsm.services.write_checks.origins import (
    FUNCTIONS,
    INITIALIZERS,
    FunctionNode,
    Made,
    ValueOrigins,
    is_message_class,
)

N = TypeVar("N", bound=ast.AST)

CHECKS, SETS, LOOSE_VALUES, COMPILING = "\0hooks", "\0sorted_sets", "\0loose_values", "\0compiling"
"""Constants that stand for modules until the code is compiled. So the user's module gets no new name."""

_SIMPLE_STATEMENTS = (
    *(ast.Assign, ast.AugAssign, ast.AnnAssign, ast.Delete),
    *(ast.Expr, ast.Return, ast.Raise, ast.Assert),
)
_NEVER_SETS = (
    *(ast.Constant, ast.JoinedStr, ast.Starred, ast.Lambda),
    *(ast.List, ast.Tuple, ast.Dict, ast.ListComp, ast.DictComp, ast.GeneratorExp),
)
_MAKING_NODES = (
    ast.List,
    ast.Dict,
    ast.Set,
    ast.ListComp,
    ast.DictComp,
    ast.SetComp,
    ast.Call,
    ast.Subscript,
)
_UNTOUCHED_FIELDS = frozenset({"annotation", "returns", "type_params", "pattern", "ctx", "op", "ops"})
_CACHES = frozenset({"cache", "lru_cache", "cached_property"})


class _Need(IntEnum):
    """Who needs the write checks of a statement."""

    NOBODY = 0
    COMMANDS = 1
    READERS = 2
    QUERIES_TOO = 3


_FLAGS = {_Need.COMMANDS: "commands", _Need.READERS: "readers", _Need.QUERIES_TOO: "watches"}


def rewrite_module(
    tree: ast.Module, file_name: str, module: Mapping[str, Any], field_names: Collection[str]
) -> None:
    """Changes the tree in place. ``field_names`` are those of the repeated fields in the service's messages."""

    def rewrite_below(node: ast.AST, outer: ValueOrigins | None) -> None:
        origins = ValueOrigins(node, module, outer) if isinstance(node, FUNCTIONS) else outer
        for child in ast.iter_child_nodes(node):
            rewrite_below(child, origins)
        if isinstance(node, FUNCTIONS) and origins is not None:
            _FunctionRewriter(origins, file_name, field_names).rewrite(node)

    rewrite_below(tree, None)


class _FunctionRewriter:
    """Gives one function a new body. It copies the nodes, because it needs the original ones again."""

    def __init__(self, origins: ValueOrigins, file_name: str, field_names: Collection[str]) -> None:
        self._origins = origins
        self._file_name = file_name
        self._field_names = field_names
        self._adds_checks = self._is_in_comprehension = False
        self._need = _Need.NOBODY

    def rewrite(self, function: FunctionNode) -> None:
        if isinstance(function, ast.Lambda):
            function.body = self._guarded(function.body)
            return
        start = 0 if ast.get_docstring(function, clean=False) is None else 1
        body = self._block(function.body[start:])
        if body and _is_cached(function):
            unwatched = ast.withitem(_hook(CHECKS, "unwatched", body[0]))
            body = [_at_start_of(body[0], ast.With([unwatched], body))]
        function.body[start:] = body

    # ---- statements ----------------------------------------------------------------------------------------

    def _block(self, statements: list[ast.stmt]) -> list[ast.stmt]:
        block: list[ast.stmt] = []
        for each in statements:
            if isinstance(each, _SIMPLE_STATEMENTS):
                block.append(self._guarded(each))
            elif isinstance(each, ast.Import | ast.ImportFrom):
                block += [each, _at_start_of(each, ast.Expr(_hook(COMPILING, "after_import", each)))]
            elif isinstance(each, (*FUNCTIONS, ast.ClassDef)):
                block.append(each)
            else:
                block.append(self._compound(each))
        return block

    def _compound(self, node: Any) -> Any:
        """Rewrites a statement that has blocks, or a part of one."""
        if isinstance(node, ast.expr):
            return self._guarded(node)
        new = _copy_of(node)
        for name, value in ast.iter_fields(node):
            if name in _UNTOUCHED_FIELDS:
                continue
            if isinstance(node, ast.For) and name == "iter":
                new.iter = _in_order("items", value, self._guarded(value, is_consumed=True))
            elif isinstance(value, ast.AST):
                setattr(new, name, self._compound(value))
            elif isinstance(value, list) and value and isinstance(value[0], ast.stmt):
                setattr(new, name, self._block(value))
            elif isinstance(value, list) and value and isinstance(value[0], ast.AST):
                setattr(new, name, [self._compound(each) for each in value])
        return new

    def _guarded(self, node: Any, *, is_consumed: bool = False) -> Any:
        """Returns a simple statement or an expression that chooses between its two forms."""
        rewrite = self._consumed if is_consumed else self._node
        self._adds_checks, self._need = True, _Need.NOBODY
        checked = rewrite(node)
        self._adds_checks = False
        is_target = isinstance(getattr(node, "ctx", None), ast.Store)
        if not self._need or is_target:
            return checked
        flag = _member(CHECKS, _FLAGS[self._need], node)
        if isinstance(node, ast.stmt):
            return _at_start_of(node, ast.If(flag, [checked], [rewrite(node)]))
        return ast.copy_location(ast.IfExp(flag, checked, rewrite(node)), node)

    # ---- expressions ---------------------------------------------------------------------------------------

    def _node(self, node: Any) -> Any:
        new = self._plain_node(node)
        if not self._adds_checks or self._is_in_comprehension or not isinstance(node, _MAKING_NODES):
            return new
        if isinstance(getattr(node, "ctx", None), ast.Store | ast.Del) or not self._origins.is_new(node):
            return new
        self._need = _Need.QUERIES_TOO
        return _hook(CHECKS, "made", node, new)

    def _plain_node(self, node: Any) -> Any:
        match node:
            case ast.Name() | ast.Constant() | ast.Lambda():
                return node
            case ast.Attribute(attr=name, ctx=ast.Load()) if name in self._field_names:
                return _hook(LOOSE_VALUES, "loose", node, self._part(node))
            case ast.Attribute() | ast.Subscript():
                return self._part(node)
            case ast.Call():
                return self._call(node)
            case ast.AugAssign():
                return self._update(node)
            case ast.Compare():
                return self._with_children(node, self._consumed)
            case ast.Return(ast.Call() as value) if self._origins.of(value) is Made.MESSAGE:
                return self._with_children(node, self._consumed)
            case ast.ListComp() | ast.SetComp() | ast.DictComp() | ast.GeneratorExp():
                outer, self._is_in_comprehension = self._is_in_comprehension, True
                new = self._with_children(node, self._node)
                self._is_in_comprehension = outer
                return new
        new = self._with_children(node, self._node)
        match node:
            case ast.comprehension(is_async=0):
                new.iter = _in_order("items", node.iter, self._consumed(node.iter))
            case ast.Starred(ctx=ast.Load()) | ast.YieldFrom() | ast.Assign([ast.Tuple() | ast.List()]):
                new.value = _in_order("items", node.value, new.value)
            case ast.Assign([ast.Subscript(slice=ast.Slice())]):
                new.value = _in_order("ordered_copy", node.value, new.value)
            case ast.FormattedValue() if node.format_spec is None or node.conversion != -1:
                new.value = _in_order("text", node.value, new.value)
            case ast.BinOp(left, ast.Mod()) if _may_be_template(left):
                new.right = _hook(SETS, "texts", node.right, new.right)
        return new

    def _consumed(self, node: Any) -> Any:
        """Rewrites an expression whose value cannot be stored."""
        return self._part(node) if isinstance(node, ast.Attribute) else self._plain_node(node)

    def _with_children(self, node: N, rewrite: Any) -> Any:
        new = _copy_of(node)
        for name, value in ast.iter_fields(node):
            if name in _UNTOUCHED_FIELDS:
                continue
            if isinstance(value, ast.AST):
                setattr(new, name, rewrite(value))
            elif isinstance(value, list):
                setattr(new, name, [each and rewrite(each) for each in value])  # a dict's key may be None
        return new

    def _part(self, node: ast.Attribute | ast.Subscript, *, is_update: bool = False) -> Any:
        new = self._with_children(node, self._consumed)
        is_read = isinstance(node.ctx, ast.Load)
        if is_read and (isinstance(node, ast.Attribute) or isinstance(node.slice, ast.Slice)):
            return new
        origin = self._origins.of(node.value)
        if origin is Made.OBJECT and is_update:  # the operator may change a stored list in it
            new.value = self._check("edit_made", node.value, _Need.QUERIES_TOO, new.value)
        elif isinstance(origin, Made):
            pass
        elif is_read:
            new.value = self._check("read", node.value, _Need.READERS, new.value)
        else:
            new.value = self._check("edit", node.value, _Need.QUERIES_TOO, new.value)
        return new

    def _update(self, node: ast.AugAssign) -> ast.AugAssign:
        new, target = _copy_of(node), node.target
        new.value = self._node(node.value)
        is_sum = isinstance(target, ast.Name) and self._origins.is_number(target.id)
        if isinstance(node.op, ast.Add) and not is_sum:
            new.value = _in_order("ordered_copy", node.value, new.value)
        if not isinstance(target, ast.Name):
            new.target = self._part(target, is_update=True)
        elif self._adds_checks and not isinstance(self._origins.of(target), Made):
            variable = ast.copy_location(ast.Name(target.id, ast.Load()), target)
            new.value = self._check("operand", target, _Need.QUERIES_TOO, new.value, variable)
        return new

    def _check(self, hook: str, subject: ast.expr, need: _Need, value: ast.expr, *more: ast.expr) -> ast.expr:
        """Wraps ``value`` in a write check. ``subject`` is the object that may be changed."""
        if not self._adds_checks:
            return value
        self._need = max(self._need, need)
        origin = self._origins.of(subject)
        site = (self._file_name, subject.lineno, subject.col_offset, origin if type(origin) is tuple else ())
        return _hook(CHECKS, hook, value, value, _constant(site, subject), *more)

    # ---- calls ---------------------------------------------------------------------------------------------

    def _call(self, node: ast.Call) -> ast.expr:
        callee = node.func
        name = callee.attr if isinstance(callee, ast.Attribute) else getattr(callee, "id", "")
        known = self._origins.resolve(callee)
        only_reads_arguments = is_message_class(known) or id(known) in callees.COPYING_BUILTINS
        rewrite = self._consumed if only_reads_arguments else self._node

        new = _copy_of(node)
        new.func = self._consumed(callee)
        new.args = [rewrite(each) for each in node.args]
        new.keywords = [self._with_children(each, rewrite) for each in node.keywords]
        self._order_arguments(node, new, name, known)
        if isinstance(callee, ast.Attribute) and name in callees.MAKERS:
            new.func = self._check("making", callee, _Need.QUERIES_TOO, new.func)
        elif not self._is_harmless(node, name, known):
            self._check_call(node, new, name)
        if isinstance(callee, ast.Attribute) and callee.end_lineno not in (None, node.lineno):
            new.lineno = callee.end_lineno or 0  # Python shows the line of a method's name
            new.col_offset = 0
        return _hook(LOOSE_VALUES, "loose", node, new) if name == "defaultdict" else new

    def _is_harmless(self, node: ast.Call, name: str, known: object) -> bool:
        """Whether a call certainly writes to nothing that is stored, except through code that has checks."""
        if is_message_class(known):
            return True
        if id(known) in callees.READING_BUILTINS:
            return not any(
                each.arg == "key" and not isinstance(each.value, ast.Lambda) for each in node.keywords
            )
        if name in ("setattr", "__setattr__") and node.args and self._origins.is_initializer:
            return isinstance(self._origins.of(node.args[0]), Made)
        if not isinstance(node.func, ast.Attribute):
            return False
        if name in INITIALIZERS:
            return self._origins.is_initializer
        origin = self._origins.of(node.func.value)
        if origin is Made.MESSAGE:
            return name != "MergeMessage"  # that of a FieldMask writes to an argument
        return name in callees.READERS or (origin is Made.OBJECT and name in callees.WRITERS)

    def _check_call(self, node: ast.Call, new: ast.Call, name: str) -> None:
        if name in callees.WRITING_FUNCTIONS and node.args:
            if isinstance(self._origins.of(node.args[0]), Made):
                return
            subject, need = node.args[0], _Need.QUERIES_TOO
        elif name in callees.WRITERS and isinstance(node.func, ast.Attribute):
            subject, need = node.func.value, _Need.QUERIES_TOO
        else:
            subject, need = node.func, _Need.COMMANDS
        hook = "call_initializer" if name in INITIALIZERS else "call"
        unstored = tuple(key for key, value in _arguments_of(node) if self._has_nothing_stored(value))
        new.func = self._check(hook, subject, need, new.func, _constant(unstored, node))

    def _has_nothing_stored(self, node: ast.expr) -> bool:
        if isinstance(node, ast.List | ast.Set):
            return all(isinstance(each, ast.Constant | ast.JoinedStr) for each in node.elts)
        if isinstance(node, ast.Dict):
            return all(isinstance(each, ast.Constant | ast.JoinedStr) for each in node.values)
        return self._origins.of(node) is Made.MESSAGE

    def _order_arguments(self, node: ast.Call, new: ast.Call, name: str, known: Any) -> None:
        """The hooks look at the actual callee. ``known`` only spares those that would do nothing."""
        callee = node.func
        may_get_set = any(not isinstance(value, _NEVER_SETS) for _, value in _arguments_of(node))
        if isinstance(callee, ast.Attribute) and name in sorted_sets.METHODS:
            is_any_member = name == "pop" and not node.args
            takes_items = name != "pop" and (name != "add" or bool(node.keywords))
            if is_any_member or (takes_items and may_get_set):
                new.func = _hook(SETS, "method", callee, new.func)
            return
        if not _is_dotted_name(callee):  # evaluating it again might have an effect
            return
        if name in sorted_sets.WITH_KEY and not (len(node.args) == 1 and node.keywords):
            return
        if name in sorted_sets.CONSUMER_NAMES:
            for position, value in _arguments_of(node):
                if isinstance(position, int):
                    place = _constant(position, value)
                    new.args[position] = _in_order("argument", value, new.args[position], callee, place)
        elif name[:1].isupper() and (known is None or is_message_class(known)):
            for old, option in zip(node.keywords, new.keywords, strict=True):
                field = known and known.DESCRIPTOR.fields_by_name.get(old.arg or "")
                if old.arg and (known is None or (field is not None and field.is_repeated)):
                    option.value = _in_order("field", old.value, option.value, callee)


def _arguments_of(call: ast.Call) -> list[tuple[int | str, ast.expr]]:
    """Returns the arguments whose position or name is certain."""
    arguments: list[tuple[int | str, ast.expr]] = []
    for position, value in enumerate(call.args):
        if isinstance(value, ast.Starred):
            break
        arguments.append((position, value))
    return arguments + [(each.arg, each.value) for each in call.keywords if each.arg]


def _may_be_template(node: ast.expr) -> bool:
    if isinstance(node, ast.Constant):
        return type(node.value) is str
    return (getattr(node, "id", "") or getattr(node, "attr", "")).isupper()


def _is_dotted_name(node: ast.expr) -> bool:
    return isinstance(node, ast.Name) or (isinstance(node, ast.Attribute) and _is_dotted_name(node.value))


def _is_cached(function: ast.FunctionDef | ast.AsyncFunctionDef) -> bool:
    decorators = [each.func if isinstance(each, ast.Call) else each for each in function.decorator_list]
    names = {getattr(each, "attr", None) or getattr(each, "id", None) for each in decorators}
    if names.isdisjoint(_CACHES):
        return False
    return not any(isinstance(each, ast.Yield | ast.YieldFrom | ast.Await) for each in ast.walk(function))


def _in_order(hook: str, original: ast.expr, rewritten: ast.expr, *more: ast.expr) -> ast.expr:
    if isinstance(original, _NEVER_SETS):
        return rewritten
    return _hook(SETS, hook, original, rewritten, *more)


def _hook(module: str, name: str, place: ast.AST, *arguments: ast.expr) -> ast.expr:
    return ast.copy_location(ast.Call(_member(module, name, place), list(arguments), []), place)


def _member(module: str, name: str, place: ast.AST) -> ast.expr:
    return _at_start_of(place, ast.Attribute(_constant(module, place), name, ast.Load()))


def _constant(value: Any, place: ast.AST) -> ast.expr:
    return _at_start_of(place, ast.Constant(value))


def _at_start_of(place: Any, node: N) -> N:
    """With the whole extent of ``place``, a tracer would see its last line too early."""
    line, column = place.lineno, place.col_offset
    vars(node).update(lineno=line, end_lineno=line, col_offset=column, end_col_offset=column)
    return node


def _copy_of(node: N) -> N:
    """Is several times as fast as ``copy.copy``."""
    new = ast.AST.__new__(type(node))
    vars(new).update(vars(node))
    return new
