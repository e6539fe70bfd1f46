"""Compares a migrated value with its annotation.

A strict comparison finds every value of another type. A lenient one finds only a plain dict in the place of a record,
because a migration has probably built that.
"""

import types
from collections.abc import Iterator
from enum import Enum
from typing import Any

from paxos_rsm.servicer.state.declared.built_in import (
    IMMUTABLE_CONTAINERS,
    MAPPINGS,
    MUTABLE_CONTAINERS,
    SCALAR_WRITERS,
)
from paxos_rsm.servicer.state.declared.classes import ANY, MORE, StateClasses, TypeHint, is_protocol
from paxos_rsm.servicer.state.declared.document import TAG
from paxos_rsm.servicer.state.declared.problems import quoted
from paxos_rsm.servicer.state.declared.saved_record import SavedRecord

_PYDANTIC_TYPE_MODULES = ("pydantic.types", "pydantic.networks")
"""Their types stand for other classes, as AwareDatetime and EmailStr do."""


def misfits(classes: StateClasses, value: Any, hint: TypeHint, is_strict: bool) -> list[str]:
    """Describes each part of the value that contradicts the hint, such as "a str". It does not look into records."""
    cls = type(value)
    if cls is hint.cls and cls in SCALAR_WRITERS:
        return []
    if cls is SavedRecord:
        record = classes.by_name.get(value.get(TAG))
        if record is None:
            return []  # the writer refuses it, with its whole path
        if record.cls is hint.cls:
            return []
        cls = record.cls
    alternatives = hint.arguments if hint.cls is types.UnionType else (hint,)
    candidates = [each for each in alternatives if _is_accepted(cls, each.cls)]
    if not candidates:
        if cls is dict and any(each.cls in classes.by_class for each in alternatives):
            return ["a plain dict. Change an instance in place, or call its class"]
        return [f"a {cls.__name__}"] if is_strict else []
    problems = [_inner_misfits(classes, value, each, is_strict) for each in candidates]
    return problems[0] if all(problems) else []


def stores_enum_values(owner: type, hint: TypeHint) -> bool:
    """Whether a field holds the values of an enum instead of its members, as pydantic's ``use_enum_values`` orders."""
    config = getattr(owner, "model_config", None)
    return isinstance(config, dict) and bool(config.get("use_enum_values")) and _mentions_enum(hint)


def _mentions_enum(hint: TypeHint) -> bool:
    return issubclass(hint.cls, Enum) or any(map(_mentions_enum, hint.arguments))


def _is_accepted(cls: type, declared: type) -> bool:
    if is_protocol(declared):
        return True
    if declared.__module__ in _PYDANTIC_TYPE_MODULES:
        return True
    if cls is int and declared is float:
        return True
    return issubclass(cls, declared)


def _inner_misfits(classes: StateClasses, value: Any, hint: TypeHint, is_strict: bool) -> list[str]:
    problems = []
    if is_strict and hint.keys is not None and not hint.required_keys <= value.keys() <= hint.keys.keys():
        problems.append(f"a dict with the keys {quoted(list(value))}")
    if is_strict and _is_fixed_tuple(value, hint) and len(value) != len(hint.arguments):
        problems.append(f"a tuple of {len(value)} items")
    for part, part_hint in _parts(value, hint):
        problems.extend(misfits(classes, part, part_hint, is_strict))
    return problems


def _is_fixed_tuple(value: Any, hint: TypeHint) -> bool:
    return (
        type(value) is tuple and hint.cls is tuple and bool(hint.arguments) and hint.arguments[-1] is not MORE
    )


def _parts(value: Any, hint: TypeHint) -> Iterator[tuple[Any, TypeHint]]:
    cls = type(value)
    arguments = hint.arguments
    if hint.keys is not None:
        for key, each in value.items():
            yield each, hint.keys.get(key, ANY)
    elif _is_fixed_tuple(value, hint):
        yield from zip(value, arguments, strict=False)
    elif arguments and cls in MAPPINGS:
        value_hint = arguments[1] if len(arguments) > 1 else ANY
        for key, each in value.items():
            yield key, arguments[0]
            yield each, value_hint
    elif arguments and (cls in MUTABLE_CONTAINERS or cls in IMMUTABLE_CONTAINERS):
        for each in value:
            yield each, arguments[0]
