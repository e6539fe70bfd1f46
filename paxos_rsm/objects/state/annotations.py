"""Reads the types that a class declares, for its attributes and for the arguments of its methods."""

import ast
import inspect
import re
import sys
import textwrap
import typing
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from types import GenericAlias
from typing import Any, ClassVar, Final, TypeVar

from paxos_rsm.objects.state.models import is_model

AT_TOP = "Types must be defined at the top level of a module"


def attributes_of(cls: type) -> dict[str, Any]:
    """Returns the types of the attributes, by name, in alphabetical order: those in the class and in ``__init__``.

    Raises TypeError for an empty collection without a type. Its author expects the servers to fill it.
    """
    found: dict[str, Any] = {}
    in_class = _hints(cls, cls.__qualname__)
    for each in reversed(cls.__mro__[:-1]):
        if "__init__" in vars(each):
            for name, annotation in _annotated_in(vars(each)["__init__"], each).items():
                mangled = re.sub(r"^(?=__)(?!.*__$)", f"_{each.__name__.lstrip('_')}", name)  # `self.__count`
                # If the class body declares it too, existing snapshots have both names.
                found[name if mangled in in_class else mangled] = annotation
    found |= in_class
    for name in dir(cls):
        value = getattr(cls, name)
        is_constant = name in found or name.startswith("__") or name.isupper()
        if not is_constant and isinstance(value, dict | list | set | deque) and not value:
            kind = type(value).__name__
            raise TypeError(
                f"{cls.__qualname__}.{name}: a {kind} without a type is not replicated; write `{name}: {kind}[...]`"
            )
    bound = _bound(cls)
    return {
        name: _filled(annotation, bound)
        for name, annotation in sorted(found.items())
        if annotation is not Final and ClassVar not in (annotation, typing.get_origin(annotation))
    }


def signature_of(function: Callable[..., Any], cls: type) -> tuple[list[inspect.Parameter], Any]:
    """Returns the parameters of a method after ``self``, with their types, and the type of its result."""
    title = function.__qualname__
    owner = next((each for each in cls.__mro__ if function.__name__ in vars(each)), cls)
    hints, bound = _hints(function, title, _variables_of(owner) or None), _bound(cls)
    found = []
    for each in list(inspect.signature(function).parameters.values())[1:]:
        if each.name not in hints:
            remedy = f"write `{each.name}: TYPE`" + ", or use functools.wraps in a decorator" * (
                "<locals>" in title
            )
            raise TypeError(f"{title}: the argument {each.name} has no type; {remedy}")
        annotation = _filled(hints[each.name], bound)
        if each.kind is each.VAR_POSITIONAL:
            annotation = GenericAlias(tuple, (annotation, ...))
        elif each.kind is each.VAR_KEYWORD:
            is_unpacked = typing.get_origin(annotation) is typing.Unpack
            annotation = (
                typing.get_args(annotation)[0] if is_unpacked else GenericAlias(dict, (str, annotation))
            )
        found.append(each.replace(annotation=annotation))
    return found, _filled(hints.get("return", Any), bound)


def parameters_of(cls: type) -> Mapping[str, inspect.Parameter]:
    """Returns the parameters of a constructor, also if some of their types are not defined."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        return inspect.signature(cls, annotation_format=Format.FORWARDREF).parameters
    return inspect.signature(cls).parameters


def unaliased(annotation: Any) -> Any:
    """Returns what a ``type`` statement of Python 3.12 stands for. Any other annotation stays."""
    alias = typing.get_origin(annotation) or annotation
    if type(alias).__name__ != "TypeAliasType":
        return annotation
    given = dict(zip(alias.__type_params__, typing.get_args(annotation), strict=False))
    return unaliased(_filled(alias.__value__, given))


def resolved(annotation: Any) -> tuple[Any, Any]:
    """Returns a type without its alias, ``NewType``, ``Final`` and ``Annotated``, and the class of its values."""
    bare = unaliased(annotation)
    origin = typing.get_origin(bare)
    if origin in (typing.Annotated, Final):
        return resolved(typing.get_args(bare)[0])
    return resolved(bare.__supertype__) if isinstance(bare, typing.NewType) else (bare, origin or bare)


def field_types(annotation: Any, names: Iterable[str]) -> dict[str, Any]:
    """Returns the types of some fields of a class, or of all fields of a model. It may be generic, as ``Box[int]``."""
    cls = typing.get_origin(annotation) or annotation
    if is_model(cls):
        return {name: field.annotation for name, field in cls.model_fields.items()}
    given = dict(zip(getattr(cls, "__parameters__", ()), typing.get_args(annotation), strict=False))
    bound = {variable: _filled(each, given) for variable, each in _bound(cls).items()} | given
    hints = {field.name: field.type or Any for field in getattr(cls, "__attrs_attrs__", ())}
    hints |= _hints(cls, cls.__qualname__, _variables_of(cls) or None)
    return {name: _filled(hints.get(name, Any), bound) for name in names}


def hints_as_far_as_known(cls: type) -> dict[str, Any]:
    """Returns the types of the fields of a class. If one of them is not defined, they are as the class writes them."""
    try:
        return typing.get_type_hints(cls, include_extras=True)
    except Exception:  # not in the state, or its types would have been refused
        if sys.version_info >= (3, 14):
            from annotationlib import Format, get_annotations

            return get_annotations(cls, format=Format.FORWARDREF)
        return dict(getattr(cls, "__annotations__", {}))


def _hints(declared: Any, title: str, names: dict[str, Any] | None = None) -> dict[str, Any]:
    try:
        return typing.get_type_hints(declared, localns=names, include_extras=True)
    except NameError as error:
        raise TypeError(f"{title}: {error}. {AT_TOP}") from None


def _annotated_in(function: Any, owner: type) -> dict[str, Any]:
    """Returns the types of ``self.NAME: TYPE = ...``. Python does not keep them, so this reads the source."""
    try:
        tree = ast.parse(textwrap.dedent(inspect.getsource(function)))
    except (OSError, TypeError, SyntaxError):
        return {}  # there is no source. Only attributes that are declared in the class will be accepted.
    own = next(iter(inspect.signature(function).parameters), "")
    names = getattr(function, "__globals__", {}) | _variables_of(owner)
    found: dict[str, Any] = {}
    for node in ast.walk(tree):
        match node:
            case ast.AnnAssign(target=ast.Attribute(value=ast.Name(id=name), attr=attribute)) if name == own:
                try:
                    annotation = eval(ast.unparse(node.annotation), names)
                    found[attribute] = eval(annotation, names) if isinstance(annotation, str) else annotation
                except NameError as error:
                    raise TypeError(f"{owner.__qualname__}.{attribute}: {error}. {AT_TOP}") from None
    return found


# ---- generic classes ---------------------------------------------------------------------------------------


def _variables_of(cls: type) -> dict[str, Any]:
    """Returns the variables of ``class Queue[T]`` (Python 3.12), by name. The module does not have them."""
    return {each.__name__: each for each in vars(cls).get("__type_params__", ())}


def _bound(cls: type) -> dict[Any, Any]:
    """Returns the types that a class like ``Jobs(Queue[Job])`` gives to the variables of its bases."""
    found: dict[Any, Any] = {}
    for each in cls.__mro__:
        for base in vars(each).get("__orig_bases__", ()):
            variables = getattr(typing.get_origin(base), "__parameters__", ())
            for variable, given in zip(variables, typing.get_args(base), strict=False):
                found.setdefault(variable, _filled(given, found))
    return found


def _filled(annotation: Any, bound: Mapping[Any, Any]) -> Any:
    if isinstance(annotation, TypeVar):
        return bound.get(annotation, annotation)
    variables = getattr(annotation, "__parameters__", ())
    return annotation[tuple(bound.get(each, each) for each in variables)] if variables else annotation
