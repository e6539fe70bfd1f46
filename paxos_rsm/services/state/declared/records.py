"""Takes the instances of the user's classes apart, and rebuilds them. No constructor and no validator runs.

A *record* is such an instance. Its *fields* are keyed as in its node, by escaped names and marks such as ``$unset``.
"""

import copy
import dataclasses
import enum
import logging
import sys
import types
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import tzinfo
from functools import cached_property, partial
from typing import Any

from google.protobuf.message import Message

from paxos_rsm.services.state.declared.annotations import FieldAnnotation, annotations_of, declares_field
from paxos_rsm.services.state.declared.document import escaped, unescaped
from paxos_rsm.services.state.declared.problems import GUIDE, Unloadable, Unsavable, quoted
from paxos_rsm.services.state.declared.text_values import is_saved_as_text, text_of, value_of

UNSET = "$unset"
"""The names of the fields that a pydantic model has from its defaults."""
EXTRA = "$extra"
"""The undeclared fields of a pydantic model that allows them."""
_NEVER_STATE = (types.ModuleType, enum.Enum, tzinfo, logging.Logger, logging.LoggerAdapter, type(None))


def may_change(value: object) -> bool:
    """Whether a command could change this value of a class attribute. Immutable values have a hash of their own."""
    if isinstance(value, _NEVER_STATE) or type(value) is object:
        return False
    if callable(value) or hasattr(value, "__get__"):
        return False
    return isinstance(value, Message) or type(value).__hash__ in (None, object.__hash__)


def class_attributes(cls: type) -> dict[str, Any]:
    """Returns what instances find in their class. ``getattr`` would add the metaclass's ``register`` and ``mro``."""
    attributes: dict[str, Any] = {}
    for base in reversed(cls.__mro__):
        attributes.update(vars(base))
    return attributes


def pydantic_config(cls: type) -> Mapping[str, Any]:
    """Returns the configuration of a model or a dataclass of pydantic. Other classes have an empty one."""
    config = getattr(cls, "model_config", None) or getattr(cls, "__pydantic_config__", None)
    return config if isinstance(config, dict) else {}


class FieldNames(list[str]):
    """The value of ``$unset``. Unlike a list in the state, it has no identity."""


class RecordClass:
    """One of the user's classes. This base class describes dataclasses and plain classes with annotations.

    ``fill(create_empty(), fields_of(value))`` behaves like ``value``. A reader calls the two steps apart, because the
    fields may refer to the instance.
    """

    def __init__(self, cls: Any) -> None:
        self.cls = cls
        self.name: str = cls.__name__
        options = getattr(cls, "__dataclass_params__", None)
        self.is_immutable = bool(options and options.frozen and options.eq)
        """Python shares immutable values as it likes, so their identity is not saved."""
        self.is_open = issubclass(cls, types.SimpleNamespace)
        """Whether any attribute is welcome, as in a dict."""
        self.field_names: frozenset[str] = frozenset()
        """The declared fields. StateClasses sets them when it has read the annotations."""
        self._slots: dict[str, Any] = {}
        self.caches: set[str] = set()
        """The names of its cached properties."""
        self._attributes = class_attributes(cls)
        for name, member in self._attributes.items():
            if isinstance(member, types.MemberDescriptorType) and not name.startswith("__"):
                self._slots[name] = member
            elif isinstance(member, cached_property):
                self.caches.add(name)

    @property
    def kind(self) -> str:
        """What its instances are made of. It is part of the shape."""
        return "frozen object" if self.is_immutable else "object"

    def annotations(self, path: str) -> dict[str, FieldAnnotation]:
        """Returns the declared fields. Raises TypeError if instances could have state that no dump would have."""
        is_dataclass = dataclasses.is_dataclass(self.cls)
        fields = {}
        for name, annotation in annotations_of(self.cls).items():
            is_constant = name.isupper() and not is_dataclass
            if not is_constant and declares_field(annotation, f"{path}.{name}"):
                fields[name] = annotation
        has_content = self.cls.__init__ is not object.__init__ or bool(self._slots)
        if has_content and not (fields or is_dataclass or self.is_open):
            raise TypeError(
                f"{path} is a {self.name}, which declares no attributes. Annotate them in that class, or store "
                f"plain data instead. If it is not state, list it in unsaved_attributes {GUIDE}"
            )
        self._refuse_shared_values(fields)
        for name in self._slots:
            fields.setdefault(name, FieldAnnotation(Any, self.cls))
        return fields

    def _refuse_shared_values(self, fields: dict[str, FieldAnnotation]) -> None:
        """Only the service copies its defaults. In any other class, all instances share them, and no dump has them."""
        constants = annotations_of(self.cls).keys() - fields.keys()
        for name, value in self._attributes.items():
            if name in fields or not (name in constants or is_constant_name(name)):
                self._refuse_shared_value(name, value)
        for name, field in getattr(self.cls, "__dataclass_fields__", {}).items():
            if name in fields and field.default is not dataclasses.MISSING:
                self._refuse_shared_value(name, field.default)  # with slots, it is no class attribute

    def _refuse_shared_value(self, name: str, value: object) -> None:
        if may_change(value) and not _is_pydantic_field(value):
            raise TypeError(
                f"all instances would share {self.name}.{name}, and it would not be saved. If it is state, write "
                f"`{name}: ... = field(default_factory=...)` in a dataclass. Otherwise annotate it as ClassVar {GUIDE}"
            )

    def fields_of(self, value: Any) -> dict[str, Any]:
        """The caller must not change the result. Raises Unsavable."""
        attributes: dict[str, Any] = getattr(value, "__dict__", {})
        if self._slots:
            attributes = self._slots_of(value) | attributes
        if attributes.keys() <= self.field_names:
            return attributes
        fields = {}
        for name, each in attributes.items():
            if type(name) is not str:
                raise Unsavable(f"has an attribute whose name is a {type(name).__name__}")
            if name not in self.caches and name != "__orig_class__":  # typing sets that in Box[int]()
                fields[escaped(name)] = each
        return fields

    def _slots_of(self, value: Any) -> dict[str, Any]:
        filled = {}
        for name, slot in self._slots.items():
            try:
                filled[name] = slot.__get__(value)
            except AttributeError:
                continue
        return filled

    def create_empty(self) -> Any:
        if self.is_open:
            return types.SimpleNamespace.__new__(self.cls)
        return object.__new__(self.cls)

    def fill(self, empty: Any, fields: dict[str, Any]) -> Any:
        """Returns the instance, and may change ``fields``. Raises Unloadable."""
        for name, slot in self._slots.items():
            if name in fields:
                slot.__set__(empty, fields.pop(name))
        if not fields.keys() <= self.field_names:
            fields = {unescaped(name): each for name, each in fields.items()}
        if fields:
            vars(empty).update(fields)
        return empty

    def default_of(self, name: str) -> Callable[[], Any] | None:
        """Returns a function that gives a new instance's value of this field, if the body of the class has one."""
        field = getattr(self.cls, "__dataclass_fields__", {}).get(name)
        if field is not None and _is_pydantic_field(field.default):
            return _pydantic_default(field.default)
        if field is not None and field.default_factory is not dataclasses.MISSING:
            return partial(field.default_factory)
        if field is not None and field.default is not dataclasses.MISSING:
            return partial(copy.deepcopy, field.default)
        if name in self._attributes and name not in self._slots:
            return partial(copy.deepcopy, self._attributes[name])
        for attribute in getattr(self.cls, "__attrs_attrs__", ()):
            if attribute.name == name:
                return _attrs_default(attribute)
        return None


def _attrs_default(attribute: Any) -> Callable[[], Any] | None:
    """Returns None also if the value depends on the instance. attrs passes a default through the converter."""
    attrs = sys.modules["attr"]
    default = attribute.default
    convert = attribute.converter
    if default is attrs.NOTHING or getattr(default, "takes_self", False):
        return None
    draw = default.factory if isinstance(default, attrs.Factory) else partial(copy.deepcopy, default)
    if convert is None:
        return partial(draw)
    if hasattr(convert, "takes_self"):
        return None
    return lambda: convert(draw())


def is_constant_name(name: str) -> bool:
    """Whether a class attribute is a constant by convention, or belongs to Python."""
    return name.isupper() or name.startswith(("__", "_abc_"))


class TupleClass(RecordClass):
    """A named tuple."""

    def __init__(self, cls: Any) -> None:
        super().__init__(cls)
        self.is_immutable = True

    @property
    def kind(self) -> str:
        return "tuple"

    def annotations(self, path: str) -> dict[str, FieldAnnotation]:
        for name, default in self.cls._field_defaults.items():
            self._refuse_shared_value(name, default)
        annotated = annotations_of(self.cls)
        return {name: annotated.get(name, FieldAnnotation(Any, self.cls)) for name in self.cls._fields}

    def fields_of(self, value: Any) -> dict[str, Any]:
        for name in getattr(value, "__dict__", ()):  # a subclass without slots
            if name not in self.caches:
                raise Unsavable("is not a field of its named tuple").inside(f".{name}")
        return dict(zip(self.cls._fields, value, strict=True))

    def create_empty(self) -> None:
        return None

    def fill(self, empty: None, fields: dict[str, Any]) -> Any:
        if fields.keys() != self.field_names:
            raise Unloadable(f"it has a {self.name} with other fields")
        return tuple.__new__(self.cls, [fields[name] for name in self.cls._fields])

    def default_of(self, name: str) -> Callable[[], Any] | None:
        if name not in self.cls._field_defaults:
            return None
        return partial(copy.deepcopy, self.cls._field_defaults[name])


class EnumClass(RecordClass):
    """An enum. A member is saved by its name, and a combination of flags by its number."""

    def __init__(self, cls: Any) -> None:
        super().__init__(cls)
        self.is_immutable = True
        self.is_flag = issubclass(cls, enum.Flag)
        self.field_names = frozenset({"value"})

    @property
    def kind(self) -> str:
        return "enum"

    def members(self) -> dict[str, str]:
        """Returns what the shape has instead of fields."""
        members = {}
        for name, member in sorted(self.cls.__members__.items()):
            members[name] = f"flag {member.value}" if self.is_flag else "member"
        return members

    def fields_of(self, value: Any) -> dict[str, Any]:
        if self.is_flag:
            return {"value": value.value}
        if self.cls.__members__.get(value._name_) is not value:  # the class may override `name`
            raise Unsavable(f"is not a member of {self.name}, but was made by its _missing_")
        return {"value": value._name_}

    def create_empty(self) -> None:
        return None

    def fill(self, empty: None, fields: dict[str, Any]) -> Any:
        member = self.member(fields["value"])
        if member is None:
            raise Unloadable(f"it has the {self.name} {quoted(fields['value'])}, which this code lacks")
        return member

    def member(self, saved: object) -> Any:
        """Returns the member for a saved name or number, or None."""
        if self.is_flag and type(saved) is int:
            with suppress(ValueError):
                return self.cls(saved)
        elif type(saved) is str:
            return self.cls.__members__.get(saved)
        return None


class TextClass(RecordClass):
    """An immutable value of a library, such as a path. It is rebuilt from its text."""

    def __init__(self, cls: Any) -> None:
        super().__init__(cls)
        self.is_immutable = True
        self.field_names = frozenset({"value"})

    @property
    def kind(self) -> str:
        return "text"

    def fields_of(self, value: Any) -> dict[str, Any]:
        return {"value": text_of(value)}

    def create_empty(self) -> None:
        return None

    def fill(self, empty: None, fields: dict[str, Any]) -> Any:
        if fields.keys() != self.field_names or type(fields["value"]) is not str:
            raise Unloadable(f"it is damaged, and has a {self.name} that is not a text")
        return value_of(self.cls, fields["value"])


class ModelClass(RecordClass):
    """A pydantic model, with its private attributes. It is rebuilt through pydantic's support for copies."""

    def __init__(self, cls: Any) -> None:
        super().__init__(cls)
        self._private: dict[str, Any] = cls.__private_attributes__
        self.allows_extra = cls.model_config.get("extra") == "allow"
        self.is_immutable = bool(cls.model_config.get("frozen")) and not self._private

    @property
    def kind(self) -> str:
        return "frozen model" if self.is_immutable else "model"

    def annotations(self, path: str) -> dict[str, FieldAnnotation]:
        """Pydantic copies only the defaults that have no hash."""
        fields = {}
        for name, field in self.cls.model_fields.items():
            has_default = not field.is_required() and field.default_factory is None
            if has_default and _has_hash(field.default):
                self._refuse_shared_value(name, field.default)
            fields[name] = FieldAnnotation(field.annotation, self.cls)
        annotated = annotations_of(self.cls)
        for name in sorted(self._private):
            fields[name] = annotated.get(name, FieldAnnotation(Any, self.cls))
        return fields

    def fields_of(self, value: Any) -> dict[str, Any]:
        fields = {escaped(name): each for name, each in vars(value).items() if name not in self.caches}
        fields.update(value.__pydantic_private__ or {})
        unset = FieldNames(name for name in self.cls.model_fields if name not in value.model_fields_set)
        if unset:
            fields[UNSET] = unset
        if value.model_extra:
            fields[EXTRA] = value.model_extra
        return fields

    def fill(self, empty: Any, fields: dict[str, Any]) -> Any:
        unset = fields.pop(UNSET, [])
        extra = fields.pop(EXTRA, {} if self.allows_extra else None)
        if not isinstance(unset, list) or any(type(name) is not str for name in unset):
            raise Unloadable(f"it is damaged in the {UNSET} of a {self.name}")
        if extra is not None and type(extra) is not dict:
            raise Unloadable(f"it is damaged in the {EXTRA} of a {self.name}")
        private = {name: fields.pop(name) for name in list(fields) if name in self._private}
        public = {unescaped(name): each for name, each in fields.items()}
        empty.__setstate__(
            {
                "__dict__": public,
                "__pydantic_fields_set__": {*public, *(extra or ())} - {*unset},
                "__pydantic_extra__": extra,
                "__pydantic_private__": private if self._private else None,
            }
        )
        return empty

    def default_of(self, name: str) -> Callable[[], Any] | None:
        field = self._private[name] if name in self._private else self.cls.model_fields[name]
        return _pydantic_default(field)


def _has_hash(value: object) -> bool:
    """Calls ``hash``, because a message has a ``__hash__`` that raises."""
    try:
        hash(value)
    except TypeError:
        return False
    return True


def _is_pydantic_field(value: object) -> bool:
    """In pydantic's dataclasses, such a description stands where the default would be."""
    return type(value).__module__ == "pydantic.fields"


def _pydantic_default(field: Any) -> Callable[[], Any] | None:
    if getattr(field, "default_factory_takes_validated_data", False):
        return None
    if field.default_factory is not None:
        return partial(field.default_factory)
    if field.default is sys.modules["pydantic_core"].PydanticUndefined:
        return None
    return partial(copy.deepcopy, field.default)


class MessageClass(RecordClass):
    """A protobuf message. ``message_writer`` and ``message_builder`` handle its fields."""

    def __init__(self, cls: Any) -> None:
        super().__init__(cls)
        self.name = message_name(cls.DESCRIPTOR)

    @property
    def kind(self) -> str:
        return "message"

    def create_empty(self) -> Any:
        return self.cls()


def message_name(descriptor: Any) -> str:
    """The dot keeps a message apart from a class of the same name."""
    return f".{descriptor.full_name}"


def record_class(cls: type) -> RecordClass | None:
    """Returns None for a class whose instances have content that their attributes do not show."""
    pydantic = sys.modules.get("pydantic")
    if issubclass(cls, Message):
        return None if cls is Message else MessageClass(cls)
    if issubclass(cls, enum.Enum):
        return EnumClass(cls)
    if is_saved_as_text(cls):
        return TextClass(cls)
    if issubclass(cls, tuple) and hasattr(cls, "_fields"):
        return TupleClass(cls)
    if pydantic is not None and issubclass(cls, pydantic.BaseModel):
        return None if cls is pydantic.BaseModel else ModelClass(cls)
    record = RecordClass(cls)
    try:
        record.create_empty()
    except TypeError:  # Python refuses this for subclasses of dict, str, Exception and other built-in classes
        return None
    return record


def key_problem(record: RecordClass, is_in_set: bool) -> str | None:
    """Says why an instance cannot be part of a key, or of a member of a set.

    A writer sorts a set by the content of its members, which must therefore have no identity. A key whose hash has
    changed since its insertion would be found after a restart, but not before.
    """
    if record.is_immutable:
        return None
    if is_in_set:
        return f"has a mutable {record.name} in a set. Make it a frozen dataclass, or store IDs {GUIDE}"
    if record.cls.__hash__ is not object.__hash__:
        return f"has a mutable {record.name} with its own hash as a key. Make it a frozen dataclass, or use IDs {GUIDE}"
    return None
