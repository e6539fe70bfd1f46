"""Finds the state that a service's class declares, and refuses a class whose state would not be saved completely."""

import copy
import dataclasses
import types
from collections.abc import Mapping
from functools import cache, cached_property
from inspect import isfunction
from typing import Any

from paxos_rsm.services.state.declared.annotations import annotations_of, declares_field
from paxos_rsm.services.state.declared.classes import StateClasses, TypeHint
from paxos_rsm.services.state.declared.constants import constant_texts, constants_of, refuse_empty_constants
from paxos_rsm.services.state.declared.document import json_bytes
from paxos_rsm.services.state.declared.enum_values import enum_entries
from paxos_rsm.services.state.declared.marked_methods import marked_methods
from paxos_rsm.services.state.declared.migration import Migration
from paxos_rsm.services.state.declared.problems import GUIDE, MIGRATION_GUIDE, Unsavable
from paxos_rsm.services.state.declared.records import (
    EnumClass,
    RecordClass,
    TextClass,
    class_attributes,
    is_constant_name,
    may_change,
)
from paxos_rsm.services.state.declared.renames import Renames, are_new_names
from paxos_rsm.services.state.declared.shape import SERVICE
from paxos_rsm.services.state.declared.versions import how_to_begin
from paxos_rsm.services.state.declared.writer import StateWriter

OPTIONS = ("unsaved_attributes", "state_classes", "migrations", "local_modules")
"""The class attributes that describe a declared state and its code."""


class StateDeclaration:
    """What one class declares. Creating it raises TypeError if that cannot be saved.

    Each attribute of a service is state, or is *exempt*, or cannot be assigned. So no command can keep anything in
    ``self`` that a restored member would lack without the user's consent.
    """

    def __init__(self, cls: Any, machine: type) -> None:
        """``machine`` is ServiceMachine."""
        self.cls = cls
        self._class_attributes = class_attributes(cls)
        self._machine_attributes = class_attributes(machine)
        self.unsaved = frozenset(_joined_list(cls, "unsaved_attributes", str))
        self.migrations = _migrations_of(cls)
        """With their versions, in ascending order."""
        self.marked = marked_methods(cls)
        """The methods with ``@scheduled`` or ``@task``, whose pending calls are state."""

        self.classes = StateClasses()
        hints = self._read_attributes()
        self.attributes = tuple(hints)
        """The names of the state, sorted. Those of the marked methods come last."""
        self.assignable = frozenset({*hints, *self.unsaved, *self._machine_attributes})
        """Names for which :meth:`check_assignment` is sure to pass, so that a command need not call it."""
        for each in _joined_list(cls, "state_classes", type):
            self.classes.add(each, f"<{each.__name__} in state_classes>")
        self.classes.refuse_immutable_chains()
        self.classes.hints[SERVICE] = hints
        self.classes.shape[SERVICE] = {name: hint.text for name, hint in hints.items()}
        self.classes.shape = dict(sorted(self.classes.shape.items()))
        self.enum_entries = enum_entries(self.classes)
        self.encoded_shape = json_bytes(self.classes.shape | self.enum_entries)
        """What the terms say about the state."""
        self.service_record = RecordClass(cls)
        """Gives a migration the defaults of new attributes."""
        self.service_record.name = SERVICE

        self._defaults = self._read_defaults()
        self._refuse_shared_values()
        self._refuse_renamed_values()
        refuse_empty_constants(cls.__name__, self._unlisted_attributes())

    def _read_attributes(self) -> dict[str, TypeHint]:
        hints = {}
        for name, annotation in sorted(annotations_of(self.cls).items()):
            path = f"{SERVICE}.{name}"
            member = self._class_attributes.get(name)
            if isinstance(member, types.MemberDescriptorType):
                raise TypeError(
                    f"{path} would not be saved, because {self.cls.__name__} has slots. Remove them"
                )
            if isfunction(self._machine_attributes.get(name)):
                raise TypeError(f"{path} must be renamed, because ServiceMachine has a method of that name")
            is_property = hasattr(member, "__get__") and not callable(member)
            if name.isupper() or is_property or self._is_exempt(name):
                continue
            if declares_field(annotation, path):
                hints[name] = self.classes.hint(annotation, path)
        hints |= {name: each.hint(self.classes) for name, each in self.marked.items()}
        if not hints:
            raise TypeError(
                f"{self.cls.__name__} declares no state. Annotate its attributes in the class, as in "
                f"`orders: dict[str, Order] = {{}}`, or write dump and load {GUIDE}"
            )
        return hints

    def _read_defaults(self) -> dict[str, Any]:
        defaults = {
            name: self._class_attributes[name] for name in self.attributes if name in self._class_attributes
        }
        defaults |= {name: {} for name in self.marked}
        for name, value in defaults.items():
            if isinstance(value, dataclasses.Field):
                raise TypeError(
                    f"give self.{name} a plain default, such as {{}}. Each instance gets its own copy"
                )
        try:
            StateWriter(self.classes, is_strict=True).write(defaults)
        except Unsavable as error:
            raise TypeError(str(error)) from None
        return defaults

    def _refuse_shared_values(self) -> None:
        """A command could change such a class attribute without an assignment, so nothing else would notice."""
        annotated = annotations_of(self.cls)
        for name, value in self._class_attributes.items():
            if name in annotated or is_constant_name(name) or self._is_exempt(name):
                continue
            if may_change(value):
                raise TypeError(
                    f"{self.cls.__name__}.{name} would not be saved. If it is state, write "
                    f"`{name}: {type(value).__name__} = ...`. Otherwise list it in unsaved_attributes {GUIDE}"
                )

    def _refuse_renamed_values(self) -> None:
        for name in Renames(each for _, each in self.migrations if not callable(each)).by_class:
            if isinstance(self.classes.by_name.get(name), EnumClass | TextClass):
                raise TypeError(
                    f"a dict in `migrations` renames fields, and {name} has none. Convert its values with a function "
                    f"{MIGRATION_GUIDE}"
                )

    def _unlisted_attributes(self) -> dict[str, Any]:
        """Returns the present attributes of the class, without the exempt ones."""
        return {name: each for name, each in class_attributes(self.cls).items() if not self._is_exempt(name)}

    def constant_texts(self) -> dict[str, str]:
        """Describes the data in the service's class and in those of its state, by names such as ``Shop.PRICES``."""
        texts = constant_texts(self.classes, self.cls.__name__, self._unlisted_attributes())
        for record in self.classes.by_name.values():
            texts |= constant_texts(self.classes, record.name, constants_of(record))
        return texts

    def _is_exempt(self, name: str) -> bool:
        """Whether an attribute is left out on purpose, because it is listed or belongs to ServiceMachine."""
        if name in self.unsaved or name in OPTIONS:
            return True
        return name in self._machine_attributes or name.startswith("_ServiceMachine__")

    def check_assignment(self, name: str, value: object) -> None:
        """Raises AttributeError for an attribute that would be lost. A test may replace a method."""
        if name in self.attributes or self._is_exempt(name):
            return
        member = self._class_attributes.get(name)
        if hasattr(member, "__get__") and not isinstance(member, types.MemberDescriptorType):
            return
        raise AttributeError(
            f"self.{name} would not be saved. If it is state, write `{name}: {type(value).__name__}` in the body of "
            f'the class, outside any method. Otherwise write `unsaved_attributes = ["{name}"]` there {GUIDE}'
        )

    def migrations_after(self, version: int) -> list[tuple[int, Migration]]:
        """Returns those that are due for a state of this version."""
        return [(number, each) for number, each in self.migrations if number > version]

    def initialize(self, service: object) -> None:
        vars(service).update(copy.deepcopy(self._defaults))

    def state_of(self, service: object) -> dict[str, Any]:
        """Omits the methods without pending calls."""
        attributes = vars(service)
        state = {name: attributes[name] for name in self.attributes if name in attributes}
        for name in self.marked:
            if not state[name]:
                del state[name]
        return state

    def replace_state(self, service: object, state: dict[str, Any]) -> None:
        """Also drops each ``cached_property``, which may be derived from the former state."""
        attributes = vars(service)
        for name in list(attributes):
            if name in self.attributes or isinstance(self._class_attributes.get(name), cached_property):
                del attributes[name]
        attributes.update(state)
        # A default may be newer than the dump. Without a copy, commands would change the class's, and no dump has that.
        missing = {name: value for name, value in self._defaults.items() if name not in state}
        attributes.update(copy.deepcopy(missing))


def _joined_list(cls: Any, name: str, item_class: type) -> list[Any]:
    """Joins the lists of all base classes, so that a mixin can have its own."""
    items: list[Any] = []
    for base in cls.__mro__:
        own = vars(base).get(name, ())
        is_list = isinstance(own, list | tuple | set | frozenset)
        if not is_list or not all(isinstance(each, item_class) for each in own):
            raise TypeError(f"{name} must be a list of {'names' if item_class is str else 'classes'} {GUIDE}")
        items.extend(own)
    return items


def _migrations_of(cls: Any) -> list[tuple[int, Migration]]:
    if not hasattr(cls, "migrations"):
        return []
    table = cls.migrations
    # An empty one is refused, because it may be meant as state.
    is_table = isinstance(table, Mapping) and len(table) > 0
    if not is_table or not all(
        type(version) is int and (callable(each) or are_new_names(each)) for version, each in table.items()
    ):
        raise TypeError(
            "`migrations` must map versions to functions or to the new names of fields, as in "
            f'{{2: to_cents, 3: {{"Job.command": "script", "self.limit": None}}}} {MIGRATION_GUIDE}'
        )
    for version in table:
        if version <= 1:
            raise TypeError(
                f"the migration to version {version} would never run. Its key must be the version that it "
                f"converts to, which is at least 2 {MIGRATION_GUIDE}"
            )
        if version > cls.oldest_compatible_version:
            raise TypeError(
                f"the migration to version {version} would never run. To run it, {how_to_begin(cls, version - 1)} "
                f"{MIGRATION_GUIDE}"
            )
    return sorted(table.items())


def has_own_dump(cls: type, machine: type) -> bool:
    """``machine`` is ServiceMachine."""
    users_bases = [base for base in cls.__mro__ if base not in machine.__mro__]
    return any("dump" in vars(base) or "load" in vars(base) for base in users_bases)


@cache
def declaration_of(cls: Any, machine: type) -> StateDeclaration | None:
    """Returns None for a class with its own ``dump`` and ``load``. ``machine`` is ServiceMachine."""
    if not has_own_dump(cls, machine):
        return StateDeclaration(cls, machine)
    if marked_methods(cls):
        raise TypeError(f"@scheduled and @task need a declared state, without dump and load {GUIDE}")
    for name in ("dump", "load"):
        first = next(base for base in cls.__mro__ if base is not machine and name in vars(base))
        if first in machine.__mro__:
            raise TypeError(
                f"{cls.__name__} needs both dump and load, or neither. A base class that has them must come before "
                f"ServiceMachine {GUIDE}"
            )
    return None
