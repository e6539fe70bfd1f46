"""Compares a migrated value with its annotation.

A strict comparison finds every value of another type. A lenient one finds only a plain dict in the place of a record,
because a migration has probably built that.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from paxos_rsm.services.state.declared.built_in import (
    IMMUTABLE_CONTAINERS,
    MAPPINGS,
    MUTABLE_CONTAINERS,
    SCALAR_WRITERS,
)
from paxos_rsm.services.state.declared.classes import ANY, MORE, StateClasses, TypeHint, is_protocol
from paxos_rsm.services.state.declared.document import TAG
from paxos_rsm.services.state.declared.problems import quoted, with_article
from paxos_rsm.services.state.declared.saved_record import SavedRecord

_PYDANTIC_TYPE_MODULES = ("pydantic.types", "pydantic.networks")
"""Their types stand for other classes, as AwareDatetime and EmailStr do."""
REMEMBERED_ITEMS_MIN = 8
"""Checking a smaller container again is cheaper than remembering its result."""


class Misfits:
    """Checks values that no longer change. A container that many records share is checked only once."""

    def __init__(self, classes: StateClasses) -> None:
        self._classes = classes
        self._known: dict[tuple[int, int, bool], tuple[object, list[str]]] = {}
        """By the ``id`` of a container and of a hint. It keeps the container, so that Python does not reuse its ID."""

    def of(self, value: Any, hint: TypeHint, is_strict: bool) -> list[str]:
        """Describes the parts that contradict the hint, such as "a str". It does not look into records."""
        cls = type(value)
        if cls is hint.cls and cls in SCALAR_WRITERS:
            return []
        if cls is SavedRecord:
            record = self._classes.by_name.get(value.get(TAG))
            if record is None:
                return []  # the writer refuses it, with its whole path
            if record.cls is hint.cls:
                return []
            cls = record.cls
        if cls is hint.cls:
            return self._inner(value, hint, is_strict)
        alternatives = hint.alternatives()
        candidates = [each for each in alternatives if _is_accepted(cls, each.cls)]
        if not candidates:
            if cls is dict and any(each.cls in self._classes.by_class for each in alternatives):
                return ["a plain dict. Change an instance in place, or call its class"]
            return [with_article(cls.__name__)] if is_strict else []
        problems = [self._inner(value, each, is_strict) for each in candidates]
        return problems[0] if all(problems) else []

    def _inner(self, value: Any, hint: TypeHint, is_strict: bool) -> list[str]:
        if not hint.arguments and hint.keys is None:
            return []
        key = (id(value), id(hint), is_strict)
        if key in self._known:
            return self._known[key][1]
        problems = _container_misfits(value, hint) if is_strict else []
        count = 0
        for part, part_hint in _parts(value, hint):
            problems.extend(self.of(part, part_hint, is_strict))
            count += 1
        if count >= REMEMBERED_ITEMS_MIN:
            problems = list(dict.fromkeys(problems))
            self._known[key] = (value, problems)
        return problems


def _is_accepted(cls: type, declared: type) -> bool:
    if is_protocol(declared):
        return True
    if declared.__module__ in _PYDANTIC_TYPE_MODULES:
        return True
    if cls is int and declared is float:
        return True
    return issubclass(cls, declared)


def _container_misfits(value: Any, hint: TypeHint) -> list[str]:
    """Describes what is wrong with the container itself."""
    if hint.keys is not None and not hint.required_keys <= value.keys() <= hint.keys.keys():
        return [f"a dict with the keys {quoted(list(value))}"]
    if _is_fixed_tuple(value, hint) and len(value) != len(hint.arguments):
        return [f"a tuple of {len(value)} items"]
    if type(value) is defaultdict and len(hint.arguments) == 2:
        factory = value.default_factory
        value_hints = hint.arguments[1].alternatives()
        if isinstance(factory, type) and not any(_is_accepted(factory, each.cls) for each in value_hints):
            return [f"a defaultdict whose default_factory is {factory.__name__}"]
    return []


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
