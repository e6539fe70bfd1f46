"""Finds code and types that would not give the results of plain Python, because of how the state is stored."""

import ast
import json
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Iterator
from functools import cache
from inspect import get_annotations
from types import FunctionType
from typing import Any

from msgspec import inspect

from paxos_rsm.objects.analysis.lost_changes import ADDING, REMEDY, STORING, following
from paxos_rsm.objects.analysis.repeated_hooks import repeated_changes
from paxos_rsm.objects.analysis.used_code import used_code
from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.pitfalls import place_of
from paxos_rsm.objects.state.encodings import Encoding, fields_of, kinds_in
from paxos_rsm.objects.state.models import is_model, unsupported_in
from paxos_rsm.objects.state.nondeterministic_exceptions import value_of
from paxos_rsm.objects.state.shapes import Shape
from paxos_rsm.objects.state.source_code import is_ignored, node_of
from paxos_rsm.objects.state.variants import is_constant

IN_C = ("marshal", "msgpack", "msgspec", "orjson", "ujson", "yaml")
"""Packages that only accept real lists and dicts, and have no adapter (``stdlib_adapters.py``)."""
READING = ("merge", "nlargest", "nsmallest")
"""The functions of heapq that accept any iterable."""
CHANGING = (*ADDING, "clear", "discard", "pop", "popleft", "remove", "reverse", "sort", "subtract")
VARYING = ("next", "__next__", "now", "random", "uuid4")
"""Names in a factory that returns another value each time."""
RESERVED = frozenset(["_has_edition", "_is_lease", "_own_journal", "_timers", "_timers_made"])
"""Private names of Replicated."""
FACTORY = "a defaultdict in the state needs a constant default; write `defaultdict(lambda: VALUE)`, or use setdefault"


@cache
def object_to_unlike_python(definition: Definition) -> None:
    """Adds the findings to the objections of a class, once."""
    code = used_code(definition)
    definition.object_to(*_in_declarations(definition))
    records = {cls for shape in definition.shapes.values() for cls in _classes_in(shape.encoded)}
    found = [each for cls in code.values for each in repeated_changes(cls) if code.is_written(each[0])]
    for function in filter(code.is_written, code.of_all):
        if isinstance(node := node_of(function), ast.FunctionDef):
            check = _FunctionCheck(definition, records, function, node)
            found += [(function, *each) for each in check.problems()]
    for function, where, told in found:
        if not is_ignored(function, where):
            place = f"{function.__code__.co_filename}:{where.lineno}"
            definition.object_to(f"{function.__qualname__}: {told} ({place})")


def _classes_in(annotation: Any) -> list[Any]:
    classes = [kind.cls for kind in kinds_in(annotation) if hasattr(kind, "cls")]
    return [cls.cls if isinstance(cls, type) and issubclass(cls, Encoding) else cls for cls in classes]


def _in_declarations(definition: Definition) -> Iterator[str]:
    for cls in [each for each in definition.cls.__mro__ if hasattr(each, "_own_journal")][:-1]:  # subclasses
        for name in sorted(RESERVED & {*vars(cls), *get_annotations(cls)}):
            yield f"{cls.__name__}.{name}: Replicated uses this name; choose another one"
    for name, shape in definition.shapes.items():
        factory = getattr(getattr(definition.cls, name, None), "default_factory", None)
        if factory and not is_constant(factory):
            yield f"{definition.name}.{name}: {FACTORY}"
        for cls in _classes_in(shape.encoded):
            yield from unsupported_in(cls, is_stored=True)
    for method in definition.methods.values():
        where = place_of(method.function)
        if any(BaseExceptionGroup in getattr(each, "__mro__", ()) for each in method.raises):
            yield f"{method.title}: an ExceptionGroup cannot be sent; raise one exception with a list ({where})"
        for annotation in (method.returned, *(each.annotation for each in method.parameters)):
            for kind in kinds_in(annotation):
                if isinstance(kind, inspect.CustomType) and issubclass(kind.cls, Encoding):
                    yield from unsupported_in(kind.cls.cls, is_stored=False)
                elif isinstance(kind, inspect.CustomType) and kind.cls is not object:
                    yield (
                        f"{method.title}: a {kind.cls.__name__} cannot be sent; declare a dataclass, a pydantic model, "
                        f"or a built-in type such as str or list[int] ({where})"
                    )


class _FunctionCheck:
    """Checks one function. A *path* is the source of a part of the state, such as ``self.rows[key]``."""

    def __init__(
        self, definition: Definition, records: set[Any], function: FunctionType, node: ast.FunctionDef
    ) -> None:
        self._cls, self._shapes = definition.cls, definition.shapes
        self._records = records
        self._function = function
        self._is_query = any(m.written is function and not m.is_command for m in definition.methods.values())
        self._nodes = list(ast.walk(node))
        owners = {each.__qualname__ for each in definition.cls.__mro__}
        is_method = function.__qualname__.rpartition(".")[0] in owners
        self._self = node.args.args[0].arg if is_method and node.args.args else ""
        stores = Counter(
            each.id for each in self._nodes if isinstance(each, ast.Name) and type(each.ctx) is ast.Store
        )
        assigned = filter(None, map(_assigned_by, self._nodes))
        self._variables = {name: value for name, value in assigned if stores[name] == 1}
        """The values of the variables that are assigned once."""
        self._imported = {
            alias.asname or alias.name
            for each in self._nodes
            if isinstance(each, ast.Import | ast.ImportFrom)
            for alias in each.names
            if getattr(each, "module", alias.name) in ("heapq", "json")
        }
        """The names that the function itself imports from these modules. They have no adapters."""

    def problems(self) -> Iterator[tuple[Any, str]]:
        for node in self._nodes:
            match node:
                case ast.Attribute(ast.Name(owner), name, ast.Store()) if owner == self._self:
                    is_private = name.startswith("__")  # its real name has that of the class
                    if not (is_private or self._path(node) or hasattr(getattr(self._cls, name, 0), "fset")):
                        yield node, f"{name} has no declared type; write `{name}: TYPE = ...` in the class"
                case ast.Attribute(_, name, ast.Del()) if self._path(node):
                    yield node, f"{name} cannot be deleted from the state; store None or an empty value"
                case ast.Call(called, arguments) if any(map(self._has_collection, arguments)):
                    # Of `Encoder().encode(...)`, the class.
                    used = value_of(self._function, getattr(getattr(called, "value", None), "func", called))
                    package, text = (
                        str(getattr(used, "__module__", "")).partition(".")[0],
                        ast.unparse(called),
                    )
                    if used is json.JSONEncoder or package in IN_C:
                        yield node, f"{text} does not accept the state; pass copy.deepcopy(...) of it"
                    elif text.partition(".")[0] in self._imported and not text.endswith(READING):
                        yield (
                            node,
                            f"{text} only accepts the state if it is imported at the top of the module",
                        )
            if value := self._stored_by(node):
                yield from ((node, told) for told in self._of_stored(value, node))
            for name in self._left_behind_by(node):
                yield node, f"`{name}` is changed after this line copied it; read it from the state again"
            if self._is_query and self._changes_state(node):
                yield node, "a query cannot change the state; change a copy, or write `@command`"

    def _changes_state(self, node: ast.AST) -> bool:
        match node:
            case ast.Attribute(ctx=ast.Store()) | ast.Subscript(ctx=ast.Store() | ast.Del()):
                return self._path(node) is not None
            case ast.Call(ast.Attribute(whole, name)) if name in CHANGING:
                return self._collection(whole) is not None
        return False

    def _left_behind_by(self, statement: Any) -> Iterator[str]:
        """Yields the variables that are changed after a statement has replaced their collections with copies."""
        match statement:
            case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)):
                stores = list(zip(targets, values, strict=False))
            case ast.Assign([target], _) | ast.Expr(ast.Call(target)) if value := self._stored_by(statement):
                stores = [(target, value)]
            case _:
                return
        later = [node for each in following(statement, self._nodes) for node in ast.walk(each)]
        assigned = dict(filter(None, map(_assigned_by, later)))
        for name in sorted((self._variables.keys() - assigned.keys()) & set(map(_changed_by, later))):
            source = self._variables[name]
            was_removed = getattr(getattr(source, "func", None), "attr", "") in ("pop", "popleft")
            if not was_removed and (path := self._collection(source)):
                yield from {name for target, value in stores if self._replaces(target, value, path[0])}

    def _replaces(self, target: ast.expr, value: ast.expr, path: str) -> bool:
        """Whether a store moves the collection at a path, or rebuilds one around it: ``self.a = sorted(self.a)``."""
        if isinstance(target, ast.Name) or isinstance(value, ast.Name):
            return False  # `_of_stored` checks stored variables
        if moved := self._collection(value):
            return self._is_released(moved[0]) and f"{path}[".startswith(f"{moved[0]}[")
        whole = self._collection(target)
        used = [self._path(each) for each in ast.walk(value) if isinstance(each, ast.expr)]
        return whole is not None and whole in used and path.startswith(f"{whole[0]}[")

    def _stored_by(self, node: ast.AST) -> ast.expr | None:
        match node.value if isinstance(node, ast.Expr) else node:
            case ast.Assign([*_, target], value) | ast.AnnAssign(target, _, value):
                return value if not isinstance(target, ast.Name) and self._path(target) else None
            case ast.Call(ast.Attribute(owner, name), [*_, value]) if name in STORING:
                return value if self._path(owner) else None
        return None

    def _of_stored(self, value: ast.expr, statement: Any) -> Iterator[str]:
        source = self._variables.get(value.id, value) if isinstance(value, ast.Name) else value
        made = value_of(self._function, source.func) if isinstance(source, ast.Call) else None
        if made is defaultdict and any(map(self._varies, getattr(source, "args", ())[:1])):
            yield FACTORY
        elif isinstance(made, type) and made not in self._records:
            for base in self._records.intersection(made.__mro__):
                if fields_of(base) or is_model(base):
                    name = base.__name__
                    yield f"a {made.__name__} would be stored as a {name}; declare `{name} | {made.__name__}`"
        match source:
            case ast.BinOp(ast.List([ast.List() | ast.Dict() | ast.BinOp(ast.List())]), ast.Mult()):
                yield "`*` repeats one collection, but the state has no shared parts; write a comprehension"
        path = self._collection(value)
        if path and not self._is_released(path[0]):
            yield f"`{path[0]}` would be in the state twice, which has no shared parts; store a copy"
        if isinstance(value, ast.Name) and (path or made in (Counter, OrderedDict)):
            later = [node for each in following(statement, self._nodes) for node in ast.walk(each)]
            if value.id in map(_changed_by, later):
                yield f"`{value.id}` is changed after it was stored: {REMEDY}"

    def _path(self, node: ast.expr, depth: int = 0) -> tuple[str, Shape] | None:
        """Returns the path and the shape of an expression. None: it is not known to be a part of the state."""
        match node:
            case ast.Attribute(ast.Name(owner), name) if owner == self._self and name in self._shapes:
                return f"{owner}.{name}", self._shapes[name]
            case ast.Name(id=name) if name in self._variables and depth < len(self._variables):
                return self._path(self._variables[name], depth + 1)
            case ast.Subscript(value=whole, slice=key) if not isinstance(key, ast.Slice):
                keys = [key]
            case ast.Call(ast.Attribute(whole, "get" | "setdefault" | "pop" | "popleft"), keys):
                pass
            case _:
                return None
        found = self._path(whole, depth)
        if found is None or found[1].inner is None:
            return None
        return f"{found[0]}[{''.join(map(ast.unparse, keys[:1]))}]", found[1].inner

    def _collection(self, node: ast.expr) -> tuple[str, Shape] | None:
        found = self._path(node)
        return found if found and found[1].is_collection else None

    def _has_collection(self, node: ast.expr) -> bool:
        """Whether it is a collection of the state, or a shallow copy that contains some."""
        match node:
            case ast.Call(ast.Name("dict" | "list"), [whole]) | ast.Call(ast.Attribute(whole, "copy")):
                node = ast.Subscript(whole, ast.Constant(0))
        return self._collection(node) is not None

    def _is_released(self, path: str) -> bool:
        """Whether the function removes or replaces a part of the state, so that storing it only moves it."""
        released = []
        for node in self._nodes:
            match node:
                case ast.Attribute(ctx=ast.Store() | ast.Del()) | ast.Subscript(ctx=ast.Store() | ast.Del()):
                    released += [found[0] for found in [self._path(node)] if found]
                case ast.Call(func=ast.Attribute(attr="pop" | "popleft")):
                    released += [found[0] for found in [self._path(node)] if found]
                case ast.Call(func=ast.Attribute(value=owner, attr="clear")):
                    released += [f"{found[0]}[" for found in [self._path(owner)] if found]
        return any(path == each or path.startswith(f"{each.removesuffix('[')}[") for each in released)

    def _varies(self, factory: ast.expr) -> bool:
        """Whether a factory uses the object, except for its constants, or counts or draws."""
        return any(
            name in VARYING or (ast.unparse(node) == f"{self._self}.{name}" and not name.isupper())
            for node in ast.walk(factory)
            if (name := getattr(node, "attr", None) or getattr(node, "id", None))
        )


def _assigned_by(node: ast.AST) -> tuple[str, ast.expr] | None:
    """Returns the variable that a statement assigns, with its value."""
    match node:
        case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, ast.expr() as value):
            return name, value
        case ast.For(ast.Tuple([key, ast.Name(name)]), ast.Call(ast.Attribute(whole, "items"))):
            return name, ast.Subscript(whole, key)
        case ast.For(target, ast.Call(ast.Name("list" | "sorted"), [pairs])):
            return _assigned_by(ast.For(target, pairs, [], []))
    return None


def _changed_by(node: ast.AST) -> str:
    """Returns the variable whose collection an expression changes. Empty: there is none."""
    match node:
        case ast.Attribute(ast.Name(owner), name) if name in CHANGING:
            return owner
        case ast.Subscript(ast.Name(owner), _, ast.Store() | ast.Del()):
            return owner
    return ""
