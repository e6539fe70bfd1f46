"""How release 0.3 encodes mutable records: dataclasses, attrs classes and pydantic models.

Decoding sets the fields directly. So ``__post_init__``, converters and validators run once, as in plain Python.
"""

import typing
from collections import Counter, OrderedDict, abc, defaultdict, deque
from collections.abc import Callable, Collection, Mapping
from datetime import date, datetime
from decimal import Decimal
from functools import cached_property, partial, reduce
from inspect import getattr_static
from operator import or_
from types import NoneType, UnionType
from typing import Any, NamedTuple, TypeAlias
from uuid import UUID

import msgspec

from paxos_rsm.objects.codec.instances import fields_of, is_frozen, is_record
from paxos_rsm.objects.codec.models import is_model, unsupported_in
from paxos_rsm.objects.old_encoding.encodings import (
    ELEMENTS,
    MAPPINGS,
    UNSET_FIELDS,
    field_types,
    resolved,
)
from paxos_rsm.objects.old_encoding.frozen_records import instance_of
from paxos_rsm.objects.state.containers import ENCODE
from paxos_rsm.objects.state.portable import SCALARS
from paxos_rsm.objects.state.safe_messages import safe_to_log

Seen: TypeAlias = dict[int, Any]
"""The mutable values that were encoded so far, by id."""

DICT_CLASSES: Mapping[str, Any] = {cls.__name__: cls for cls in (defaultdict, Counter, OrderedDict, dict)}
ANY_OF = (bool, int, float, str, bytes, NoneType, date, datetime, Decimal, UUID, list, tuple, set, dict)
"""The types that ``Any`` stands for."""
CONCRETE: Mapping[Any, tuple[Any, ...]] = {
    **dict.fromkeys([abc.Mapping, abc.MutableMapping], (dict,)),
    **dict.fromkeys([abc.Sequence, abc.MutableSequence], (list, tuple)),
    **dict.fromkeys([abc.Set, abc.MutableSet], (set, frozenset)),
    **dict.fromkeys([abc.Collection, abc.Iterable], (list, tuple, set, frozenset)),
}


class SkippingDefaults(Seen):
    """Lets ``dump`` skip the entries of a defaultdict that equal its default."""


class RecordCodec(NamedTuple):
    """Converts between the values of a type and what MessagePack can contain."""

    dump: Callable[[Any, Seen], Any]
    """Raises TypeError if a value has another type, or a mutable part that was seen before."""
    build: Callable[[Any], Any]


class RecordCodecs:
    """Builds the codecs for a type and its parts. ``leaf`` builds the codec of an immutable type without fields."""

    def __init__(self, leaf: Callable[[Any, str], RecordCodec]) -> None:
        self._leaf = leaf
        self._codecs: dict[Any, RecordCodec] = {}

    def of(self, annotation: Any, name: str) -> RecordCodec:
        """Returns the codec of a type. ``name`` is for messages. Raises TypeError if it is not supported."""
        bare, cls = resolved(annotation)
        parts = typing.get_args(bare)
        if (cls is Any or is_record(cls) or _is_typed_dict(cls)) and bare in self._codecs:
            return self._codecs[bare]
        if len(members := _members(annotation)) > 1 or cls in CONCRETE:
            return self._union(members, name)
        if cls in MAPPINGS:
            key, value = (*parts, int)[:2] if parts else (Any, Any)  # a Counter only names its keys
            return _mapping_codec(self.of(key, name), self.of(value, name), name)
        if cls in ELEMENTS:
            items = [self.of(each, name) for each in parts or [Any] if each is not ...]
            has_length = cls is tuple and bool(parts) and ... not in parts
            return _elements_codec(cls, items, name, has_length=has_length)
        if _is_typed_dict(cls):
            return self._typed_dict(bare, cls)
        return self._record(bare, cls) if is_record(cls) else self._leaf(annotation, name)

    def _union(self, members: list[Any], name: str) -> RecordCodec:
        """Returns the codec of a union. It encodes ``(tag, content)``, except for scalars. A leaf's tag is empty."""
        classes = [(each, dict if _is_typed_dict(cls := resolved(each)[1]) else cls) for each in members]
        nested = [(each, cls) for each, cls in classes if cls in (*ELEMENTS, *MAPPINGS) or is_record(cls)]
        tags = {cls: cls.__name__ for _, cls in nested}
        scalars = {each for each in SCALARS if each in members}
        codecs: dict[str, RecordCodec] = {}

        def dump(value: Any, seen: Seen) -> Any:
            if type(value) in scalars:
                return value
            tag = next((tags[cls] for cls in value.__class__.__mro__ if cls in tags), "")
            if tag not in codecs:
                raise _unexpected(name, " | ".join(codecs), value)
            return tag, codecs[tag].dump(value, seen)

        def build(content: Any) -> Any:
            return codecs[content[0]].build(content[1]) if type(content) is list else content

        codec = RecordCodec(dump, build)
        if members == list(ANY_OF):
            self._codecs[Any] = codec  # first, because it contains itself
        codecs |= {cls.__name__: self.of(each, name) for each, cls in nested}
        if len(codecs) < len(nested):
            raise TypeError(f"{name}: two types of a union have the same name; put them into dataclasses")
        if leaves := [each for each, cls in classes if (each, cls) not in nested]:
            codecs[""] = self._leaf(reduce(or_, leaves), name)
        return codec

    def _typed_dict(self, annotation: Any, cls: Any) -> RecordCodec:
        """Returns the codec of a TypedDict, which encodes it as pairs of key and value."""
        items: dict[str, RecordCodec] = {}

        def item(key: str) -> RecordCodec:
            if key not in items:
                error = TypeError(f"{cls.__name__} has no key {key!r}")
                raise safe_to_log(error, f"{cls.__name__} lacks a stored key")
            return items[key]

        def dump(value: Any, seen: Seen) -> Any:
            if not isinstance(value, dict):
                raise _unexpected(cls.__name__, "dict", value)
            _refuse_alias(value, seen, cls.__name__)
            return [(key, item(key).dump(each, seen)) for key, each in value.items()]

        codec = RecordCodec(dump, lambda pairs: {key: item(key).build(each) for key, each in pairs})
        self._codecs[annotation] = codec
        for key, each in field_types(annotation, cls.__required_keys__ | cls.__optional_keys__).items():
            is_marked = typing.get_origin(each) in (typing.Required, typing.NotRequired)
            items[key] = self.of(typing.get_args(each)[0] if is_marked else each, f"{cls.__name__}.{key}")
        return codec

    def _record(self, annotation: Any, cls: Any) -> RecordCodec:
        """Returns the codec of a record, which encodes it as a dict of its fields and refuses other attributes."""
        title, has_model, is_mutable = cls.__name__, is_model(cls), not is_frozen(cls)
        if problem := next(unsupported_in(cls), ""):
            raise TypeError(problem)
        is_plain = not has_model and not issubclass(cls, tuple | msgspec.Struct)
        fields: dict[str, RecordCodec] = {}
        types = field_types(annotation, fields_of(cls))
        cached = {name for name in dir(cls) if isinstance(getattr_static(cls, name, None), cached_property)}
        allowed = {*types, *cached, "__orig_class__"}  # `Box[int](...)` sets the last one

        def dump(value: Any, seen: Seen) -> Any:
            if type(value) is not cls:
                raise _unexpected(title, title, value)
            if is_mutable:
                _refuse_alias(value, seen, title)
            if lost := getattr(value, "__dict__", {}).keys() - allowed:
                raise safe_to_log(TypeError(f"{title}.{min(lost)} would be lost; declare it as a field"))
            content = {
                name: codec.dump(field, seen)
                for name, codec in fields.items()
                if (field := getattr(value, name)) is not msgspec.UNSET  # see field_filter.py
            }
            if has_model:
                content[UNSET_FIELDS] = sorted(content.keys() - value.model_fields_set)
            return content

        def build(content: dict[str, Any]) -> Any:
            if is_plain and content.keys() == fields.keys():  # faster
                record = object.__new__(cls)
                for name, codec in fields.items():
                    object.__setattr__(record, name, codec.build(content[name]))
                return record
            return instance_of(cls, fields, content, lambda name: fields[name].build(content[name]))

        codec = self._codecs[annotation] = RecordCodec(dump, build)  # first, because it may contain itself
        fields |= {name: self.of(each, f"{title}.{name}") for name, each in types.items()}
        return codec


def _elements_codec(cls: Any, items: list[RecordCodec], name: str, *, has_length: bool) -> RecordCodec:
    """Returns the codec of a list, tuple, set or deque. ``has_length``: a tuple with one codec per position."""

    def paired(elements: Collection[Any]) -> Any:
        return zip(items if has_length else items * len(elements), elements, strict=True)

    def dump(value: Any, seen: Seen) -> Any:
        if not isinstance(value, ELEMENTS) or (has_length and len(value) != len(items)):
            raise _unexpected(name, f"a tuple of {len(items)}" if has_length else cls.__name__, value)
        if not isinstance(value, tuple | frozenset):
            _refuse_alias(value, seen, name)
        content = [codec.dump(each, seen) for codec, each in paired(value)]
        if cls is deque:
            return getattr(value, "maxlen", None), content
        return sorted(content, key=ENCODE) if cls in (set, frozenset) else content

    def build(content: Any) -> Any:
        maxlen, content = content if cls is deque else (None, content)
        elements = [codec.build(each) for codec, each in paired(content)]
        return deque(elements, maxlen) if cls is deque else cls(elements)

    return RecordCodec(dump, build)


def _mapping_codec(key: RecordCodec, item: RecordCodec, name: str) -> RecordCodec:
    """Returns the codec of a dict. It keeps the dict's class, and the result of a defaultdict's factory."""

    def dump(value: Any, seen: Seen) -> Any:
        if not isinstance(value, dict):
            raise _unexpected(name, "dict", value)
        _refuse_alias(value, seen, name)
        kind = next(kind for kind, cls in DICT_CLASSES.items() if isinstance(value, cls))
        factory = getattr(value, "default_factory", None)
        # Two calls of the factory show whether its result is constant.
        defaults = [item.dump(factory(), type(seen)()) for _ in range(2)] if factory else []
        if factory and defaults[0] != defaults[1]:
            raise safe_to_log(TypeError(f"{name}: a defaultdict in the state needs a constant default"))
        pairs = [(key.dump(at, seen), item.dump(each, seen)) for at, each in value.items()]
        if isinstance(seen, SkippingDefaults):
            pairs = [pair for pair in pairs if pair[1] not in defaults]
        return kind, defaults[1:], pairs  # the list has one default, or none without a factory

    def build(content: Any) -> Any:
        kind, defaults, pairs = content
        items = {key.build(at): item.build(each) for at, each in pairs}
        if DICT_CLASSES[kind] is defaultdict:
            return defaultdict(partial(item.build, *defaults) if defaults else None, items)
        return DICT_CLASSES[kind](items)

    return RecordCodec(dump, build)


def _members(annotation: Any) -> list[Any]:
    """Returns the types that a union, an abstract collection or ``Any`` allows. Another type is its only member."""
    bare, cls = resolved(annotation)
    parts = typing.get_args(bare)
    if cls in (typing.Union, UnionType):
        return [each for part in parts for each in _members(part)]
    if cls in CONCRETE:
        return [each[(*parts, ...) if each is tuple else parts] if parts else each for each in CONCRETE[cls]]
    return list(ANY_OF) if cls is Any else [annotation]


def _is_typed_dict(cls: Any) -> bool:
    return hasattr(cls, "__required_keys__")  # `typing.is_typeddict` rejects those that pydantic needs


def _refuse_alias(value: Any, seen: Seen, name: str) -> None:
    """Adds a mutable value to ``seen``. Raises TypeError if it is there, because decoding would make two copies."""
    if id(value) in seen:
        what = value.__class__.__name__
        raise safe_to_log(TypeError(f"{name}: one {what} is in two places of the state; store a deep copy"))
    seen[id(value)] = value


def _unexpected(name: str, expected: str, value: Any) -> TypeError:
    return safe_to_log(TypeError(f"{name}: expected {expected}, got {value.__class__.__name__}"))
