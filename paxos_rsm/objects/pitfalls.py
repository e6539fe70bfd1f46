"""Finds declarations that work in plain Python, but that servers would ignore or that would fail at the call."""

import inspect
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property, partialmethod
from types import FunctionType
from typing import Any, ClassVar, Final, get_origin

from paxos_rsm.objects.codec.annotations import hints_as_far_as_known
from paxos_rsm.objects.codec.models import unsupported_in
from paxos_rsm.objects.codec.node import TypeNode
from paxos_rsm.objects.methods import METHOD, Method
from paxos_rsm.objects.state.variants import is_constant

RESERVED = frozenset(["_has_edition", "_is_lease", "_own_journal", "_timers", "_timers_made"])
"""Private names of Replicated."""
FACTORY = "a defaultdict in the state needs a constant default; write `defaultdict(lambda: VALUE)`, or use setdefault"
WRAPPERS_MAX = 10
"""Levels of decorators that are searched for a command."""


def lost_methods(cls: type) -> Iterator[str]:
    """Yields a message for each command or query that a decorator or an override has turned into a plain method."""
    # `value` is the definition that counts, and `inherited` are those that it overrides.
    for name in dir(cls):
        value, *inherited = [vars(each)[name] for each in cls.__mro__ if name in vars(each)] or [None]
        if isinstance(value, staticmethod | classmethod | property | cached_property | partialmethod):
            problem = f"cannot be a {type(value).__name__}; remove that decorator"
        elif callable(value) and not isinstance(value, type) and not hasattr(value, METHOD):
            problem = "is hidden by a decorator; write `@functools.wraps(method)` above the decorator's inner function"
        else:
            continue
        if (hidden := _marked_in(value, name, WRAPPERS_MAX)) is not None:
            yield f"{cls.__name__}.{name} {problem} ({source_line_of(hidden)})"
        elif isinstance(value, FunctionType) and inherited and hasattr(inherited[0], METHOD):
            kind = "command" if getattr(inherited[0], METHOD).is_command else "query"
            yield f"{cls.__name__}.{name} overrides a {kind}; write `@{kind}` above it ({source_line_of(value)})"


def _marked_in(wrapper: Any, name: str, levels: int) -> Any:
    """Searches a wrapper's attributes and closure, ``levels`` deep, for the command or query ``name``."""
    if isinstance(wrapper, FunctionType) and hasattr(wrapper, METHOD):
        return wrapper if wrapper.__name__ == name else None
    parts = [getattr(wrapper, each, None) for each in ("__func__", "fget", "func")]
    parts += getattr(wrapper, "__dict__", {}).values()
    for cell in wrapper.__closure__ or () if isinstance(wrapper, FunctionType) else ():
        with suppress(ValueError):  # not assigned yet
            parts.append(cell.cell_contents)
    callables = [each for each in parts if levels and callable(each) and not isinstance(each, type)]
    return next(filter(None, (_marked_in(each, name, levels - 1) for each in callables)), None)


def wrong_wrapper(method: Method) -> str:
    """Returns why a decorator keeps servers from calling a method with its declared arguments, or an empty string."""
    wrapper = method.decorated or method.function
    if not isinstance(wrapper, FunctionType) or not hasattr(wrapper, "__wrapped__"):
        return ""
    where = source_line_of(wrapper)
    if wrapper.__code__.co_flags & (inspect.CO_COROUTINE | inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR):
        return f"a decorator of {method.title} uses async or yield; write a plain function ({where})"
    arguments, named = method.binding.spread(dict.fromkeys(method.binding.nodes, ()))
    try:
        inspect.signature(wrapper, follow_wrapped=False).bind(None, *arguments, **named)
    except TypeError:
        return f"a decorator changes the arguments of {method.title}; write a method that calls a helper ({where})"
    return ""


def unsupported_declarations(
    owner: type, attributes: Mapping[str, TypeNode], methods: Iterable[Method]
) -> Iterator[str]:
    """Yields a message for each name or type of a class that would lose data, or fail at the call."""
    for cls in [each for each in owner.__mro__ if hasattr(each, "_own_journal")][:-1]:  # all but Replicated
        for name in sorted(RESERVED & {*vars(cls), *inspect.get_annotations(cls)}):
            yield f"{cls.__name__}.{name}: Replicated uses this name; choose another one"
    for name, node in attributes.items():
        factory = getattr(getattr(owner, name, None), "default_factory", None)
        if factory and not is_constant(factory):
            yield f"{owner.__name__}.{name}: {FACTORY}"
        yield from node.problems(f"{owner.__name__}.{name}")
        yield from _lossy_models_in(node)
    for method in methods:
        where = source_line_of(method.function)
        if any(BaseExceptionGroup in getattr(each, "__mro__", ()) for each in method.raises):
            yield f"{method.title}: an ExceptionGroup cannot be sent; raise one exception with a list ({where})"
        for name, node in [*method.binding.nodes.items(), ("the result", method.result_node)]:
            yield from (f"{each} ({where})" for each in node.problems(f"{method.title}: {name}"))
            yield from _lossy_models_in(node)


def _lossy_models_in(root: TypeNode) -> Iterator[str]:
    """Yields a message for each pydantic model in a type whose extra or private attributes would be lost.

    A message names only the model, so that a model used in several places is reported once.
    """
    return (each for node, _ in root.walk() for each in unsupported_in(node.cls))


def constants_in_state(cls: type, attributes: dict[str, Any]) -> Iterator[str]:
    """Yields a message for each attribute of the state that was probably meant as a constant."""
    hints = [each for base in cls.__mro__[:-1] for each in hints_as_far_as_known(base).items()]
    for name in sorted({name for name, hint in hints if (get_origin(hint) or hint) in (ClassVar, Final)}):
        if name in attributes and hasattr(cls, name):
            yield (
                f"{cls.__name__}.{name} has a type, so it is part of the state, and an existing object ignores a new "
                f"value in the class. For a constant, write `{name} = ...` without a type"
            )


def source_line_of(function: Any) -> str:
    code = getattr(inspect.unwrap(function), "__code__", None)
    return "no source" if code is None else f"{code.co_filename}:{code.co_firstlineno}"
