"""Reads the types that a class declares, for its attributes and for the arguments of its methods."""

import ast
import inspect
import re
import sys
import textwrap
import typing
from abc import ABC
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from types import GenericAlias
from typing import Any, ClassVar, Final, TypeVar

AT_TOP = "Types must be defined at the top level of a module"


def attributes_of(cls: type) -> dict[str, Any]:
    """Returns the types of the attributes that the class body and ``__init__`` declare, sorted by name.

    Raises TypeError for an empty collection without a type, because its author probably expects it to be replicated.
    """
    types: dict[str, Any] = {}
    in_class = _hints(cls, cls.__qualname__)
    for each in reversed(cls.__mro__[:-1]):
        if "__init__" in vars(each):
            for name, annotation in _annotated_in(vars(each)["__init__"], each).items():
                mangled = _mangled(name, each)
                # If the class body declares it too, existing snapshots have both names.
                types[name if mangled in in_class else mangled] = annotation
    types |= in_class
    for name in dir(cls):
        value = getattr(cls, name)
        is_exempt = name in types or name.startswith("__") or name.isupper()
        if not is_exempt and isinstance(value, dict | list | set | deque) and not value:
            kind = type(value).__name__
            raise TypeError(
                f"{cls.__qualname__}.{name}: a {kind} without a type is not replicated; write `{name}: {kind}[...]`"
            )
    bound = type_arguments(cls)
    return {
        name: substituted(annotation, bound)
        for name, annotation in sorted(types.items())
        if annotation is not Final and ClassVar not in (annotation, typing.get_origin(annotation))
    }


def signature_of(function: Callable[..., Any], cls: type) -> tuple[list[inspect.Parameter], Any]:
    """Returns the parameters of a method after ``self``, with their types, and the type of its result."""
    title = function.__qualname__
    owner = next((each for each in cls.__mro__ if function.__name__ in vars(each)), cls)
    hints, bound = _hints(function, title, _type_variables(owner) or None), type_arguments(cls)
    parameters = []
    for each in list(inspect.signature(function).parameters.values())[1:]:
        if each.name not in hints:
            hint = ", or use functools.wraps in a decorator" if "<locals>" in title else ""
            raise TypeError(f"{title}: the argument {each.name} has no type; write `{each.name}: TYPE`{hint}")
        annotation = substituted(hints[each.name], bound)
        if each.kind is each.VAR_POSITIONAL:
            annotation = GenericAlias(tuple, (annotation, ...))
        elif each.kind is each.VAR_KEYWORD and typing.get_origin(annotation) is typing.Unpack:
            annotation = typing.get_args(annotation)[0]
        elif each.kind is each.VAR_KEYWORD:
            annotation = GenericAlias(dict, (str, annotation))
        parameters.append(each.replace(annotation=annotation))
    return parameters, substituted(hints.get("return", Any), bound)


def parameters_of(cls: type) -> Mapping[str, inspect.Parameter]:
    """Returns the parameters of a constructor, also if some of their types are not defined."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        return inspect.signature(cls, annotation_format=Format.FORWARDREF).parameters
    return inspect.signature(cls).parameters


def unaliased(annotation: Any) -> Any:
    """Resolves an alias from a ``type`` statement (Python 3.12). Returns any other annotation unchanged."""
    alias = typing.get_origin(annotation) or annotation
    if type(alias).__name__ != "TypeAliasType":
        return annotation
    arguments = dict(zip(alias.__type_params__, typing.get_args(annotation), strict=False))
    return unaliased(substituted(alias.__value__, arguments))


def field_hints(cls: Any) -> dict[str, Any]:
    """Returns the type hints of a class by name, including attrs fields that have no annotation."""
    hints = {field.name: field.type or Any for field in getattr(cls, "__attrs_attrs__", ())}
    return hints | _hints(cls, cls.__qualname__, _type_variables(cls) or None)


def field_types(annotation: Any, names: Iterable[str]) -> dict[str, Any]:
    """Returns the types of the fields ``names``. ``Box[int]`` binds type variables, also those of base classes."""
    cls, types = typing.get_origin(annotation) or annotation, {}
    hints, scopes = field_hints(cls), _scopes_in(annotation)
    for name in names:
        # A TypedDict repeats the annotations of its bases, which are missing in its `__mro__`.
        owners = reversed(scopes) if issubclass(cls, dict) else cls.__mro__
        owner = next((each for each in owners if name in inspect.get_annotations(each)), cls)
        types[name] = substituted(hints.get(name, Any), scopes[owner])
    return types


def plain_fields(annotation: Any) -> dict[str, Any]:
    """Returns the types of the annotated attributes of an ordinary class, by name.

    The result is empty if attributes alone cannot rebuild an instance: the class is abstract, is a protocol, defines
    ``__new__``, or derives from a class of the standard library.
    """
    cls = typing.get_origin(annotation) or annotation
    bases = [
        each for each in reversed(cls.__mro__) if each not in (object, typing.Generic, typing.Protocol, ABC)
    ]
    is_foreign = any(each.__module__.partition(".")[0] in sys.stdlib_module_names for each in bases)
    if (
        is_foreign
        or cls.__new__ is not object.__new__
        or inspect.isabstract(cls)
        or typing.Protocol in cls.__bases__
    ):
        return {}
    types: dict[str, Any] = {}
    for base in bases:
        for name, each in _annotated_in(vars(base).get("__init__"), base).items():
            types[_mangled(name, base)] = substituted(each, _scopes_in(annotation)[base])
    return {
        name: each
        for name, each in (types | field_types(annotation, field_hints(cls))).items()
        if ClassVar not in (each, typing.get_origin(each))
        and not isinstance(getattr(cls, name, None), property)
    }


def _scopes_in(annotation: Any) -> dict[Any, dict[Any, Any]]:
    """Maps a class and each of its bases to the types of their variables: ``{Box: {T: int}}`` for ``Box[int]``."""
    scopes: dict[Any, dict[Any, Any]] = {}
    queue = [annotation]
    for each in queue:
        if isinstance(cls := typing.get_origin(each) or each, type) and cls not in scopes:
            bound = scopes[cls] = dict(
                zip(getattr(cls, "__parameters__", ()), typing.get_args(each), strict=False)
            )
            generic = [
                base
                for base in vars(cls).get("__orig_bases__", ())
                if typing.get_origin(base) not in (None, typing.Generic, typing.Protocol)
            ]
            queue += [*(substituted(base, bound) for base in generic), *cls.__bases__]
    return scopes


def _mangled(name: str, owner: type) -> str:
    """Returns the real name of an attribute such as ``self.__count``."""
    return re.sub(r"^(?=__)(?!.*__$)", f"_{owner.__name__.lstrip('_')}", name)


def hints_as_far_as_known(cls: type) -> dict[str, Any]:
    """Returns the type hints of a class, or its unevaluated annotations if a name in them is not defined."""
    try:
        return typing.get_type_hints(cls, include_extras=True)
    except Exception:  # not in the state, or its types would have been refused
        if sys.version_info >= (3, 14):
            from annotationlib import Format, get_annotations

            return get_annotations(cls, format=Format.FORWARDREF)
        return dict(getattr(cls, "__annotations__", {}))


def _hints(declared: Any, title: str, names: dict[str, Any] | None = None) -> dict[str, Any]:
    """Evaluates the annotations of a class or function, with the additional local ``names``.

    An undefined name raises TypeError, whose message begins with ``title``.
    """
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
    self_name = next(iter(inspect.signature(function).parameters), "")
    names = getattr(function, "__globals__", {}) | _type_variables(owner)
    types: dict[str, Any] = {}
    for node in ast.walk(tree):
        match node:
            case ast.AnnAssign(target=ast.Attribute(value=ast.Name(name), attr=attribute)) if (
                name == self_name
            ):
                try:
                    annotation = eval(ast.unparse(node.annotation), names)
                    types[attribute] = eval(annotation, names) if isinstance(annotation, str) else annotation
                except NameError as error:
                    raise TypeError(f"{owner.__qualname__}.{attribute}: {error}. {AT_TOP}") from None
    return types


def _type_variables(cls: type) -> dict[str, Any]:
    """Returns the type variables of ``class Queue[T]`` (Python 3.12) by name. They are not in the module's globals."""
    return {each.__name__: each for each in vars(cls).get("__type_params__", ())}


def type_arguments(cls: type) -> dict[Any, Any]:
    """Maps the type variables of a class's bases to their types: ``{T: Job}`` for ``Jobs(Queue[Job])``."""
    bound: dict[Any, Any] = {}
    for each in cls.__mro__:
        for base in vars(each).get("__orig_bases__", ()):
            variables = getattr(typing.get_origin(base), "__parameters__", ())
            for variable, argument in zip(variables, typing.get_args(base), strict=False):
                bound.setdefault(variable, substituted(argument, bound))
    return bound


def substituted(annotation: Any, bound: Mapping[Any, Any]) -> Any:
    """Replaces the type variables in an annotation by their types in ``bound``."""
    if isinstance(annotation, TypeVar):
        return bound.get(annotation, annotation)
    variables = getattr(annotation, "__parameters__", ())
    return annotation[tuple(bound.get(each, each) for each in variables)] if variables else annotation
