"""Encodes values whose types msgspec does not know: unions of dataclasses or texts, mixed enums, deques, models.

A value of such a union is encoded as the name of its type and the value. Types that msgspec knows keep its encoding.
"""

import typing
from abc import abstractmethod
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import fields, is_dataclass
from enum import Enum
from functools import cache, reduce
from itertools import repeat
from operator import is_, or_
from types import NoneType, UnionType
from typing import Any, ClassVar

import msgspec
from msgspec import UNSET, inspect

from paxos_rsm.objects.state.annotations import parameters_of, unaliased
from paxos_rsm.objects.state.editions import NEWEST, Edition
from paxos_rsm.objects.state.models import check_constraints, is_model

TO_BYTES = msgspec.msgpack.Encoder(order="deterministic").encode
UNSET_FIELDS = ""
"""The key under which an encoded model lists its unset fields. No field has this name."""


class _Accepted(type):  # with ABCMeta, every subclass would cache every class that was checked
    """Lets msgspec accept what :func:`decode_hook` returns, which are no instances of these classes."""

    def __instancecheck__(cls, _instance: object) -> bool:
        return True


class Encoding(metaclass=_Accepted):
    """Stands for an annotation that msgspec does not know."""

    annotation: ClassVar[Any]
    cls: ClassVar[Any]
    """The class of the values. For a union, the union."""
    is_changeable: ClassVar[bool]
    edition: ClassVar[Edition]

    @classmethod
    def parts(cls) -> tuple[tuple[str, Any], ...]:
        """Returns the annotations in this one, each with the name of its field, if it has one."""
        return tuple(("", each) for each in typing.get_args(cls.annotation) if each is not ...)

    @classmethod
    @abstractmethod
    def encode(cls, value: Any) -> Any:
        """Returns a value that msgspec can encode. Raises TypeError if ``value`` has another type."""

    @classmethod
    @abstractmethod
    def decode(cls, content: Any, inner: Callable[..., Any]) -> Any:
        """Reverses :meth:`encode`, with ``inner`` for the parts. Raises TypeError or ValueError."""


class _Enum(Encoding):
    """An enum whose values are neither all texts nor all numbers."""

    @classmethod
    def encode(cls, value: Any) -> Any:
        return _checked(value, cls.cls).name

    @classmethod
    def decode(cls, content: Any, _inner: Callable[..., Any]) -> Any:
        if content not in cls.cls.__members__:
            raise ValueError(f"Invalid name of a `{cls.cls.__name__}`")
        return cls.cls[content]


class _Elements(Encoding):
    """A list, tuple, set, frozenset or deque."""

    @classmethod
    def _types(cls, elements: Any) -> list[Any]:
        found = typing.get_args(cls.annotation)
        if cls.cls is not tuple or found[-1] is ...:
            return [found[0]] * len(elements)
        if len(elements) != len(found):
            raise ValueError(f"Expected {len(found)} elements, got {len(elements)}")
        return list(found)

    @classmethod
    def encode(cls, value: Any) -> Any:
        if isinstance(value, str | bytes | Mapping) or not isinstance(value, Collection):
            raise _unexpected(value, cls.cls)
        found = list(map(encoded, value, cls._types(value), repeat(cls.edition)))
        return sorted(found, key=TO_BYTES) if cls.cls in (set, frozenset) else found

    @classmethod
    def decode(cls, content: Any, inner: Callable[..., Any]) -> Any:
        return cls.cls(map(inner, _checked(content, list), cls._types(content), repeat(cls.edition)))


class _DictEncoding(Encoding):
    @classmethod
    def parts(cls) -> tuple[tuple[str, Any], ...]:
        return (*super().parts(), ("", int))[:2]  # a Counter only names its keys

    @classmethod
    def encode(cls, value: Any) -> Any:
        (_, key), (_, item) = cls.parts()
        pairs = _checked(value, Mapping).items()
        return [(encoded(name, key, cls.edition), encoded(each, item, cls.edition)) for name, each in pairs]

    @classmethod
    def decode(cls, content: Any, inner: Callable[..., Any]) -> Any:
        (_, key), (_, item) = cls.parts()
        pairs = content.items() if cls.edition and isinstance(content, dict) else _checked(content, list)
        found = {inner(name, key, cls.edition): inner(each, item, cls.edition) for name, each in pairs}
        return defaultdict(None, found) if cls.cls is defaultdict else cls.cls(found)


class _Record(Encoding):
    """A class with typed fields."""

    @classmethod
    @cache
    def parts(cls) -> tuple[tuple[str, Any], ...]:
        hints = typing.get_type_hints(cls.cls, include_extras=True)
        computed = [each.name for each in fields(cls.cls) if not each.init] if is_dataclass(cls.cls) else []
        if computed and any(
            each.default is each.empty and name not in fields_of(cls.cls) and name in hints
            for name, each in parameters_of(cls.cls).items()
        ):
            computed = []  # the constructor needs an InitVar, so it cannot compute them again
        return tuple((name, hints[name]) for name in fields_of(cls.cls) if name not in computed)

    @classmethod
    def encode(cls, value: Any) -> Any:
        _checked(value, cls.cls)
        found = [(name, getattr(value, name), kind) for name, kind in cls.parts()]
        # Fields that some servers do not know yet are not set (narrowing.py).
        return {name: encoded(each, kind, cls.edition) for name, each, kind in found if each is not UNSET}

    @classmethod
    def decode(cls, content: Any, inner: Callable[..., Any]) -> Any:
        return cls.cls(**cls._fields(_checked(content, dict), inner))

    @classmethod
    def _fields(cls, given: dict[str, Any], inner: Callable[..., Any]) -> dict[str, Any]:
        return {name: inner(given[name], kind, cls.edition) for name, kind in cls.parts() if name in given}


class _Model(_Record):
    """A model of pydantic.

    As in plain Python, its validators run once, when it is made: they may change a value each time. So an instance is
    marked with the names of its unset fields, and only has its constraints checked. Other content is validated.
    """

    @classmethod
    @cache
    def parts(cls) -> tuple[tuple[str, Any], ...]:
        return tuple((name, field.annotation) for name, field in cls.cls.model_fields.items())

    @classmethod
    def encode(cls, value: Any) -> Any:
        if isinstance(value, Mapping):
            value = cls.cls.model_validate(value)
        found = super().encode(value)
        return found | {UNSET_FIELDS: [name for name in found if name not in value.model_fields_set]}

    @classmethod
    def decode(cls, content: Any, inner: Callable[..., Any]) -> Any:
        if UNSET_FIELDS not in _checked(content, dict):
            return cls.cls.model_validate(content)
        values = cls._fields(content, inner)
        if cls.cls.model_config.get("use_enum_values"):
            values |= {name: each.value for name, each in values.items() if isinstance(each, Enum)}
        made = cls.cls.model_construct(_fields_set=values.keys() - content[UNSET_FIELDS], **values)
        check_constraints(made)
        return made


class _Union(Encoding):
    @classmethod
    @cache
    def _types(cls) -> dict[str, tuple[Any, Any]]:
        """Returns the annotations and their classes by the names that are encoded."""
        classes = [(each, _class_of(each)) for _, each in cls.parts()]
        found = {each[1].__name__: each for each in classes}
        if len(found) < len(cls.parts()):
            raise TypeError(f"two types of `{cls.annotation}` have the same name; put them into dataclasses")
        return found

    @classmethod
    def encode(cls, value: Any) -> Any:
        types = cls._types()
        fitting = [name for name, (_, each) in types.items() if isinstance(value, each)]
        exact = [name for name in fitting if type(value) is types[name][1]]
        for name in exact or fitting or (["float"] if type(value) is int and "float" in types else []):
            return name, encoded(value, types[name][0], cls.edition)
        raise _unexpected(value, cls.annotation)

    @classmethod
    def decode(cls, content: Any, inner: Callable[..., Any]) -> Any:
        match content:
            case [str(name), value] if name in cls._types():
                return inner(value, cls._types()[name][0], cls.edition)
        raise ValueError(f"Expected `{cls.annotation}`")


class _Optional(Encoding):
    """``Model | None``. Earlier releases could send None for it, as msgspec encodes it."""

    @classmethod
    @cache
    def _other(cls) -> Any:
        return reduce(or_, [each for _, each in cls.parts() if each is not NoneType])

    @classmethod
    def encode(cls, value: Any) -> Any:
        return None if value is None else encoded(value, cls._other())

    @classmethod
    def decode(cls, content: Any, inner: Callable[..., Any]) -> Any:
        return None if content is None else inner(content, cls._other())


def encoded(value: Any, annotation: Any, edition: Edition = NEWEST) -> Any:
    """Returns a value that msgspec can encode, for one with the type ``annotation``."""
    encoding = encoding_of(annotation, edition)
    return value if encoding is None else encoding.encode(value)


def decoded(content: Any, annotation: Any, edition: Edition = NEWEST) -> Any:
    """Reverses :func:`encoded`, after msgspec has decoded the content without a type."""
    return msgspec.convert(content, known(annotation, edition), dec_hook=decode_hook)


def decode_hook(encoding: type[Encoding], content: Any) -> Any:
    """The ``dec_hook`` of all decoders for :func:`known` annotations."""
    return encoding.decode(content, decoded)


def encoding_of(annotation: Any, edition: Edition = NEWEST) -> type[Encoding] | None:
    """Returns what stands for an annotation. None: msgspec knows it, or its values cannot be encoded."""
    found = known(annotation, edition)
    has_encoding = type(found) is _Accepted  # faster than issubclass()
    return found if has_encoding else None


_KNOWN: list[dict[Any, Any]] = [{} for _ in Edition]


def known(annotation: Any, edition: Edition = NEWEST) -> Any:
    """Returns an annotation that msgspec accepts, if there is one."""
    try:
        if annotation in _KNOWN[edition]:
            return _KNOWN[edition][annotation]
    except TypeError:  # not hashable
        return annotation
    found = _without_stand_ins(annotation)
    if not _is_known(found, edition) and (kind := _kind_of(_bare(found))):
        found = _bare(found)
        cls = _class_of(found)
        named = {"annotation": found, "cls": cls, "is_changeable": cls in CHANGEABLE, "edition": edition}
        found = _Accepted(kind.__name__, (kind,), named)
    _KNOWN[edition][annotation] = found
    return found


ELEMENTS = (list, tuple, set, frozenset, deque)
MAPPINGS = (dict, defaultdict, Counter, OrderedDict)
CHANGEABLE = (list, set, deque, *MAPPINGS)
SORTABLE = (inspect.StrType, inspect.IntType, inspect.FloatType, inspect.BytesType)


def _bare(annotation: Any) -> Any:
    """Returns a type without its alias, and without annotations that are not for msgspec, such as a discriminator."""
    annotation = unaliased(annotation)
    parts = typing.get_args(annotation)
    if typing.get_origin(annotation) is typing.Annotated and msgspec.Meta not in map(type, parts):
        return _bare(parts[0])
    return annotation


def kinds_in(annotation: Any) -> list[inspect.Type]:
    """Returns the type of an annotation and, at any depth, those of its parts."""
    return [kind for kind, _ in fields_in(known(annotation))]


def is_lossy(annotation: Any) -> bool:
    """Whether the values of a type need ``portable`` before msgspec encodes them."""
    return any(
        isinstance(kind, inspect.DateTimeType)
        or (isinstance(kind, inspect.FrozenSetType) and not isinstance(kind.item_type, SORTABLE))
        for kind in kinds_in(annotation)
    )


def is_number(annotation: Any) -> bool:
    """Whether a type accepts an int, but no bool. Python takes a bool for an int, and msgspec does not."""
    kind = inspect.type_info(known(annotation))
    kinds = set(map(type, getattr(kind, "types", [kind])))
    return inspect.BoolType not in kinds and not kinds.isdisjoint([inspect.IntType, inspect.FloatType])


def _without_stand_ins(annotation: Any) -> Any:
    """Replaces the ``datetime`` of simulations by the real one, which msgspec knows."""
    parts = typing.get_args(annotation)
    replaced = tuple(map(_without_stand_ins, parts))
    if all(map(is_, parts, replaced)):
        return getattr(annotation, "stands_for", annotation)
    origin = typing.get_origin(annotation)
    if origin is typing.Annotated:
        return typing.Annotated[replaced]
    return typing.Union[replaced] if origin is UnionType else origin[replaced]  # noqa: UP007


def _is_known(annotation: Any, edition: Edition) -> bool:
    """Whether to leave a type to msgspec. The first edition also does so with models and subclasses of dict."""
    try:
        msgspec.msgpack.Decoder(annotation)
    except TypeError:
        return False
    return not any(
        cls is deque or hasattr(cls, "stands_for") or (edition and (cls in MAPPINGS or is_model(cls)))
        for cls in (kind.cls for kind, _ in fields_in(annotation) if isinstance(kind, inspect.CustomType))
    )


def _kind_of(annotation: Any) -> type[Encoding] | None:
    origin = typing.get_origin(annotation)
    if origin in (typing.Union, UnionType):
        is_optional = NoneType in typing.get_args(annotation) and _is_known(annotation, Edition.FIRST)
        return _Optional if is_optional else _Union
    if origin in MAPPINGS:
        return _DictEncoding
    if origin in ELEMENTS:
        return _Elements
    if not isinstance(annotation, type):
        return None
    if issubclass(annotation, Enum):
        return _Enum
    if is_model(annotation):
        return _Model
    return _Record if fields_of(annotation) else None


def _class_of(annotation: Any) -> Any:
    """Returns the class of the values with an annotation."""
    origin = typing.get_origin(annotation)
    if origin is typing.Annotated:
        return _class_of(typing.get_args(annotation)[0])
    if origin is typing.Literal:
        return type(typing.get_args(annotation)[0])
    return NoneType if annotation is None else origin or annotation


def fields_of(cls: Any) -> tuple[str, ...]:
    """Returns the names of the fields of a dataclass, attrs class, struct or named tuple, or of an instance."""
    if is_dataclass(cls):
        return tuple(field.name for field in fields(cls))
    if hasattr(cls, "__attrs_attrs__"):
        return tuple(field.name for field in cls.__attrs_attrs__)
    return tuple(getattr(cls, "__struct_fields__", getattr(cls, "_fields", ())))


def is_record(cls: Any) -> bool:
    """Whether a class has typed fields."""
    return is_model(cls) or hasattr(cls, "__dataclass_fields__") or bool(fields_of(cls))


def is_frozen(cls: Any) -> bool:
    """Whether the fields of a record cannot be set."""
    cls = typing.get_origin(cls) or cls  # of a generic class
    if is_model(cls):
        return bool(cls.model_config.get("frozen"))
    if config := getattr(cls, "__dataclass_params__", None) or getattr(cls, "__struct_config__", None):
        return bool(config.frozen)
    return issubclass(cls, tuple) or cls.__setattr__.__name__ == "_frozen_setattrs"  # the latter: attrs


def fields_in(
    annotation: Any, name: str = "", *, repeats: bool = False
) -> Iterator[tuple[inspect.Type, str]]:
    """Yields the type of an annotation and, at any depth, those of its parts.

    Each comes with the name of the field that declares it, or ``name``. With ``repeats``, a class also comes at each
    further occurrence, without its parts.
    """
    waiting: list[tuple[Any, str]] = [(inspect.type_info(annotation), name)]
    seen: set[type] = set()
    while waiting:
        kind, name = waiting.pop()
        cls = getattr(kind, "cls", None)
        if isinstance(kind, inspect.Type):
            if cls in seen:
                if repeats:
                    yield kind, name
                continue
            if cls is not None:
                seen.add(cls)
            yield kind, name
        if isinstance(kind, inspect.DataclassType | inspect.StructType):
            waiting += [(field, f"{kind.cls.__name__}.{field.name}") for field in kind.fields]
        elif isinstance(kind, inspect.CustomType) and issubclass(kind.cls, Encoding):
            owner = kind.cls.cls
            waiting += [
                (inspect.type_info(known(part)), f"{owner.__name__}.{field}" if field else name)
                for field, part in kind.cls.parts()
            ]
        elif isinstance(kind, inspect.Type | inspect.Field):
            waiting += [(getattr(kind, part), name) for part in kind.__struct_fields__]
        elif isinstance(kind, tuple):
            waiting += [(part, name) for part in kind]


def _checked(value: Any, cls: type) -> Any:
    if not isinstance(value, cls):
        raise _unexpected(value, cls)
    return value


def _unexpected(value: Any, expected: Any) -> TypeError:
    name = expected.__name__ if isinstance(expected, type) else expected
    return TypeError(f"Expected `{name}`, got `{type(value).__name__}`")
