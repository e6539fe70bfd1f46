"""Removes new fields from values during a deployment, while some servers still have the earlier classes."""

from collections.abc import Callable, Collection, Mapping
from copy import copy
from enum import Enum
from functools import partial
from typing import Any

import msgspec

from paxos_rsm.objects.codec.instances import default_of, field_setter, fields_of
from paxos_rsm.objects.codec.models import is_model
from paxos_rsm.objects.codec.node import NotAgreed
from paxos_rsm.objects.old_encoding.encodings import ELEMENTS, MAPPINGS


class NotYet(ValueError):
    """A value has an enum member that some servers lack."""


class FieldFilter:
    """Converts values to what servers with the earlier classes can read."""

    def __init__(
        self,
        new_fields: Mapping[type, list[str]],
        members: Mapping[type, set[str]],
        required: Collection[tuple[type, str]] = (),
        *,
        refuses: bool = False,
        completes: bool = False,
    ) -> None:
        """``new_fields``: the new fields of classes. ``members``: the earlier members of enums.

        ``required``: retired fields without which the earlier classes cannot make a value.
        """
        self._new_fields = new_fields
        self._members = members
        self._refuses = refuses
        self._required = dict(required) if refuses else {}
        self.refusing = self if refuses else FieldFilter(new_fields, members, required, refuses=True)
        """A filter that raises NotAgreed instead of losing data. A new field that has its default is no loss."""
        self._completes = completes

    def completing(self) -> "FieldFilter":
        """Returns a filter that also stores the fields for which a record only inherits its class's default."""
        return FieldFilter(self._new_fields, self._members, completes=True)

    def __call__(self, value: Any, prepare: Callable[[Any], Any] = lambda value: value) -> Any:
        """Returns a copy of a value without new fields, at any depth. Raises NotYet for a new enum member.

        ``prepare`` first converts the value and each of its parts.
        """
        value = prepare(value)
        cls, filtered = type(value), partial(self, prepare=prepare)
        if cls in self._required:
            raise NotAgreed(f"not all servers have retired {self._required[cls]} yet")
        if cls in ELEMENTS:
            return cls(map(filtered, value))
        if cls is dict:
            return {filtered(key): filtered(each) for key, each in value.items()}
        if cls in MAPPINGS:
            result = copy(value)  # keeps the factory of a defaultdict
            result.clear()
            for key, each in value.items():
                result[filtered(key)] = filtered(each)
            return result
        if isinstance(value, Enum):
            if cls in self._members and value.name not in self._members[cls]:
                refusal = NotAgreed if self._refuses else NotYet
                raise refusal(f"not all servers have {cls.__qualname__}.{value.name}")
            return value
        names, left_out = vars(value) if is_model(cls) else fields_of(value), self._new_fields.get(cls, ())
        if not names:  # not a record
            return value
        for name in left_out if self._refuses else ():  # a new field may only have its default
            if getattr(value, name) not in (default_of(cls, name), msgspec.UNSET):
                raise NotAgreed(f"not all servers have {cls.__qualname__}.{name} yet")
        if isinstance(value, tuple):
            return tuple.__new__(cls, map(filtered, value))
        if isinstance(value, msgspec.Struct) and value.__struct_config__.array_like:
            tag = value.__struct_config__.tag
            kept = [filtered(getattr(value, name)) for name in names if name not in left_out]
            return kept if tag is None else [tag, *kept]
        result, set_field = copy(value), field_setter(cls)
        # msgspec leaves a field with a default out of __dict__ if it decodes a value without it, and out of what it
        # encodes. All servers must do so.
        for name in names if self._completes else getattr(value, "__dict__", names):
            set_field(result, name, filtered(getattr(value, name)))
        for name in left_out:
            set_field(result, name, msgspec.UNSET)
        return result
