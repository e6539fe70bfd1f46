"""Leaves out what is new in the classes of values, while some servers do not know it yet."""

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Collection, Mapping
from copy import copy
from enum import Enum
from functools import partial
from typing import Any

import msgspec

from paxos_rsm.objects.state.encodings import fields_of
from paxos_rsm.objects.state.instances import default_of
from paxos_rsm.objects.state.models import is_model


class NotYet(ValueError):
    """A value uses what some servers do not have."""


class NotAgreed(BaseException):
    """A call needs what some servers lack, so it must not take effect. ``except Exception`` does not catch it."""


class Narrowing:
    """Makes values as servers with the earlier classes have them."""

    def __init__(
        self,
        more_fields: Mapping[type, list[str]],
        members: Mapping[type, set[str]],
        required: Collection[tuple[type, str]] = (),
        *,
        refuses: bool = False,
    ) -> None:
        """``more_fields``: the new fields of classes. ``members``: the earlier members of enums.

        ``required``: retired fields without which the earlier classes cannot make a value.
        """
        self._more_fields = more_fields
        self._members = members
        self._refuses = refuses
        self._required = dict(required) if refuses else {}
        self.refusing = self if refuses else Narrowing(more_fields, members, required, refuses=True)
        """Raises NotAgreed instead of losing anything. A new field that has its default is no loss."""
        self._completes = False

    def completing(self) -> "Narrowing":
        """Returns a narrowing whose values also contain the fields that only have their class's default."""
        made = copy(self)
        made._completes = True
        return made

    def __call__(self, value: Any, prepared: Callable[[Any], Any] = lambda value: value) -> Any:
        """Returns a value to encode, without new fields. Raises NotYet if it has a new member of an enum.

        ``prepared`` is called with each part first.
        """
        value = prepared(value)
        cls, narrowed = type(value), partial(self, prepared=prepared)
        if cls in self._required:
            raise NotAgreed(f"not all servers have retired {self._required[cls]} yet")
        if cls in (list, set, frozenset, deque, tuple):
            return cls(map(narrowed, value))
        if cls is dict:
            return {narrowed(key): narrowed(each) for key, each in value.items()}
        if cls in (defaultdict, Counter, OrderedDict):
            made = copy(value)
            made.clear()
            for key, each in value.items():
                made[narrowed(key)] = narrowed(each)
            return made
        if isinstance(value, Enum):
            if value.name not in self._members.get(cls, (value.name,)):
                refusal = NotAgreed if self._refuses else NotYet
                raise refusal(f"not all servers have {cls.__qualname__}.{value.name}")
            return value
        names, left_out = vars(value) if is_model(cls) else fields_of(value), self._more_fields.get(cls, ())
        if not names:
            return value
        for name in left_out if self._refuses else ():
            if getattr(value, name) not in (default_of(cls, name), msgspec.UNSET):
                raise NotAgreed(f"not all servers have {cls.__qualname__}.{name} yet")
        if isinstance(value, tuple):
            return tuple.__new__(cls, map(narrowed, value))
        put: Callable[[Any, str, Any], None] = object.__setattr__
        if isinstance(value, msgspec.Struct):
            if value.__struct_config__.array_like:
                tag = value.__struct_config__.tag
                given = [narrowed(getattr(value, name)) for name in names if name not in left_out]
                return given if tag is None else [tag, *given]
            put = msgspec.structs.force_setattr
        made = copy(value)
        # msgspec leaves a field with a default out of __dict__ if it decodes a value without it, and out of what it
        # encodes. All servers must do so.
        for name in names if self._completes else getattr(value, "__dict__", names):
            put(made, name, narrowed(getattr(value, name)))
        for name in left_out:
            put(made, name, msgspec.UNSET)
        return made
