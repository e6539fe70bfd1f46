"""How releases up to 0.3 encode the types that msgspec lacks: unions of dataclasses, mixed enums, deques, models.

:func:`known` replaces such an annotation by a generated subclass of :class:`Encoding`. Other types keep msgspec's
encoding. An *edition* is a version of the rules by which commands run; old logs keep their edition.
"""

import typing
from abc import abstractmethod
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import fields, is_dataclass
from enum import Enum
from functools import cache, reduce
from itertools import repeat
from operator import is_, or_
from types import NoneType, UnionType
from typing import Any, ClassVar, Final

import msgspec
from msgspec import UNSET, inspect

from paxos_rsm.objects.codec.annotations import (
    field_hints,
    parameters_of,
    substituted,
    type_arguments,
    unaliased,
)
from paxos_rsm.objects.codec.instances import fields_of
from paxos_rsm.objects.codec.models import check_constraints, is_model
from paxos_rsm.objects.state.editions import NEWEST, Edition

TO_BYTES = msgspec.msgpack.Encoder(order="deterministic").encode
UNSET_FIELDS = ""
"""The key under which an encoded model lists its unset fields. No field has this name."""


class _Accepted(type):  # with ABCMeta, every subclass would cache every class that was checked
    """A metaclass for which everything is an instance, so that msgspec accepts the results of :func:`decode_hook`."""

    def __instancecheck__(cls, _instance: object) -> bool:
        return True


class Encoding(metaclass=_Accepted):
    """Encodes and decodes the values of one annotation, and takes the place of that annotation for msgspec."""

    annotation: ClassVar[Any]
    cls: ClassVar[Any]
    """The class of the values. For a union, the union."""
    is_changeable: ClassVar[bool]
    edition: ClassVar[Edition]

    @classmethod
    def parts(cls) -> tuple[tuple[str, Any], ...]:
        """Returns the nested annotations, each after the name of its field or an empty string."""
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
    """An enum whose values are neither all strings nor all numbers. A member is encoded as its name."""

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
        """Returns the declared type of each element. Raises ValueError if a tuple has the wrong length."""
        declared = typing.get_args(cls.annotation)
        if cls.cls is not tuple or declared[-1] is ...:
            return [declared[0]] * len(elements)
        if len(elements) != len(declared):
            raise ValueError(f"Expected {len(declared)} elements, got {len(elements)}")
        return list(declared)

    @classmethod
    def encode(cls, value: Any) -> Any:
        if isinstance(value, str | bytes | Mapping) or not isinstance(value, Collection):
            raise _unexpected(value, cls.cls)
        elements = list(map(encoded, value, cls._types(value), repeat(cls.edition)))
        return sorted(elements, key=TO_BYTES) if cls.cls in (set, frozenset) else elements

    @classmethod
    def decode(cls, content: Any, inner: Callable[..., Any]) -> Any:
        return cls.cls(map(inner, _checked(content, list), cls._types(content), repeat(cls.edition)))


class _DictEncoding(Encoding):
    """A dict or one of its built-in subclasses. It is encoded as a list of pairs."""

    @classmethod
    def parts(cls) -> tuple[tuple[str, Any], ...]:
        return (*super().parts(), ("", int))[:2]  # `Counter[K]` has no value type, and its values are ints

    @classmethod
    def encode(cls, value: Any) -> Any:
        (_, keys), (_, values) = cls.parts()
        pairs = _checked(value, Mapping).items()
        return [(encoded(key, keys, cls.edition), encoded(each, values, cls.edition)) for key, each in pairs]

    @classmethod
    def decode(cls, content: Any, inner: Callable[..., Any]) -> Any:
        (_, key_type), (_, value_type) = cls.parts()
        pairs = content.items() if cls.edition and isinstance(content, dict) else _checked(content, list)
        items = {
            inner(key, key_type, cls.edition): inner(value, value_type, cls.edition) for key, value in pairs
        }
        return defaultdict(None, items) if cls.cls is defaultdict else cls.cls(items)


class _Record(Encoding):
    """A dataclass, attrs class, struct or named tuple. It is encoded as a dict of its fields."""

    @classmethod
    @cache
    def parts(cls) -> tuple[tuple[str, Any], ...]:
        """Returns the names and types of the fields to encode. The constructor recomputes ``init=False`` fields."""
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
        values = [(name, getattr(value, name), kind) for name, kind in cls.parts()]
        # Fields that some servers do not know yet are not set (field_filter.py).
        return {name: encoded(each, kind, cls.edition) for name, each, kind in values if each is not UNSET}

    @classmethod
    def decode(cls, content: Any, inner: Callable[..., Any]) -> Any:
        return cls.cls(**cls._fields(_checked(content, dict), inner))

    @classmethod
    def _fields(cls, content: dict[str, Any], inner: Callable[..., Any]) -> dict[str, Any]:
        present = [(name, kind) for name, kind in cls.parts() if name in content]
        return {name: inner(content[name], kind, cls.edition) for name, kind in present}


class _Model(_Record):
    """A pydantic model.

    As in plain Python, its validators run only when it is created, because they may change a value each time. So an
    encoded instance lists its unset fields, and decoding only checks its constraints. Other dicts are validated.
    """

    @classmethod
    @cache
    def parts(cls) -> tuple[tuple[str, Any], ...]:
        return tuple((name, field.annotation) for name, field in cls.cls.model_fields.items())

    @classmethod
    def encode(cls, value: Any) -> Any:
        if isinstance(value, Mapping):
            value = cls.cls.model_validate(value)
        content = super().encode(value)
        return content | {UNSET_FIELDS: [name for name in content if name not in value.model_fields_set]}

    @classmethod
    def decode(cls, content: Any, inner: Callable[..., Any]) -> Any:
        if UNSET_FIELDS not in _checked(content, dict):
            return cls.cls.model_validate(content)
        values = cls._fields(content, inner)
        if cls.cls.model_config.get("use_enum_values"):
            values |= {name: each.value for name, each in values.items() if isinstance(each, Enum)}
        model = cls.cls.model_construct(_fields_set=values.keys() - content[UNSET_FIELDS], **values)
        check_constraints(model)
        return model


class _Union(Encoding):
    """A union that msgspec cannot decode. A value is encoded as the name of its class, and its content."""

    @classmethod
    @cache
    def _types(cls) -> dict[str, tuple[Any, Any]]:
        """Maps the class name of each member of the union to its annotation and its class."""
        types = {_class_of(each).__name__: (each, _class_of(each)) for _, each in cls.parts()}
        if len(types) < len(cls.parts()):
            raise TypeError(f"two types of `{cls.annotation}` have the same name; put them into dataclasses")
        return types

    @classmethod
    def encode(cls, value: Any) -> Any:
        """Prefers the member with the exact class of the value, then a base class, then ``float`` for an int."""
        types = cls._types()
        fitting = [name for name, (_, member_class) in types.items() if isinstance(value, member_class)]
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
    """``Model | None``. None stays None, as msgspec encodes it, because earlier releases could send that."""

    @classmethod
    @cache
    def _without_none(cls) -> Any:
        return reduce(or_, [each for _, each in cls.parts() if each is not NoneType])

    @classmethod
    def encode(cls, value: Any) -> Any:
        return None if value is None else encoded(value, cls._without_none())

    @classmethod
    def decode(cls, content: Any, inner: Callable[..., Any]) -> Any:
        return None if content is None else inner(content, cls._without_none())


def encoded(value: Any, annotation: Any, edition: Edition = NEWEST) -> Any:
    """Converts a value of the type ``annotation`` into one that msgspec can encode."""
    encoding = encoding_of(annotation, edition)
    return value if encoding is None else encoding.encode(value)


def decoded(content: Any, annotation: Any, edition: Edition = NEWEST) -> Any:
    """Reverses :func:`encoded`, after msgspec has decoded the content without a type."""
    return msgspec.convert(content, known(annotation, edition), dec_hook=decode_hook)


def decode_hook(encoding: type[Encoding], content: Any) -> Any:
    """The ``dec_hook`` of all decoders for :func:`known` annotations."""
    return encoding.decode(content, decoded)


def encoding_of(annotation: Any, edition: Edition = NEWEST) -> type[Encoding] | None:
    """Returns the Encoding of an annotation. Returns None if msgspec needs none, or if the type cannot be encoded."""
    replacement = known(annotation, edition)
    has_encoding = type(replacement) is _Accepted  # faster than issubclass()
    return replacement if has_encoding else None


_KNOWN: list[dict[Any, Any]] = [{} for _ in Edition]


def known(annotation: Any, edition: Edition = NEWEST) -> Any:
    """Returns an annotation as msgspec can use it: unchanged, or replaced by a generated Encoding. It is cached."""
    try:
        if annotation in _KNOWN[edition]:
            return _KNOWN[edition][annotation]
    except TypeError:  # not hashable
        return annotation
    result = _without_stand_ins(annotation)
    if not _is_supported(result, edition) and (base := _encoding_base(_bare(result))):
        result = _bare(result)
        cls = _class_of(result)
        attrs = {"annotation": result, "cls": cls, "is_changeable": cls in CHANGEABLE, "edition": edition}
        result = _Accepted(base.__name__, (base,), attrs)
    _KNOWN[edition][annotation] = result
    return result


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
    """Returns msgspec's description of a type, and of all types nested in it."""
    return [kind for kind, _ in fields_in(known(annotation))]


def is_lossy(annotation: Any) -> bool:
    """Whether msgspec would change or refuse values of a type, unless they pass through ``portable`` first."""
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
    """Replaces the fake ``datetime`` class of simulations by the real one, at any depth of an annotation."""
    parts = typing.get_args(annotation)
    replaced = tuple(map(_without_stand_ins, parts))
    if all(map(is_, parts, replaced)):
        return getattr(annotation, "stands_for", annotation)
    origin = typing.get_origin(annotation)
    if origin is typing.Annotated:
        return typing.Annotated[replaced]
    return typing.Union[replaced] if origin is UnionType else origin[replaced]  # noqa: UP007


def _is_supported(annotation: Any, edition: Edition) -> bool:
    """Whether msgspec can handle a type by itself. In the first edition, models and dict subclasses count as such."""
    try:
        msgspec.msgpack.Decoder(annotation)
    except TypeError:
        return False
    return not any(
        cls is deque or hasattr(cls, "stands_for") or (edition and (cls in MAPPINGS or is_model(cls)))
        for cls in (kind.cls for kind, _ in fields_in(annotation) if isinstance(kind, inspect.CustomType))
    )


def _encoding_base(annotation: Any) -> type[Encoding] | None:
    """Returns the Encoding class for this kind of annotation, or None if there is none."""
    origin = typing.get_origin(annotation)
    if origin in (typing.Union, UnionType):
        is_optional = NoneType in typing.get_args(annotation) and _is_supported(annotation, Edition.FIRST)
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
    """Returns the runtime class of an annotation, such as ``list`` for ``list[int]``."""
    origin = typing.get_origin(annotation)
    if origin is typing.Annotated:
        return _class_of(typing.get_args(annotation)[0])
    if origin is typing.Literal:
        return type(typing.get_args(annotation)[0])
    return NoneType if annotation is None else origin or annotation


def fields_in(
    annotation: Any, name: str = "", *, repeats: bool = False
) -> Iterator[tuple[inspect.Type, str]]:
    """Yields msgspec's description of a type and of all nested types, each with the field that declares it.

    The outermost field is ``name``. Each class is yielded once. With ``repeats``, it is yielded at each occurrence.
    """
    stack: list[tuple[Any, str]] = [(inspect.type_info(annotation), name)]
    seen: set[type] = set()
    while stack:
        kind, name = stack.pop()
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
            stack += [(field, f"{kind.cls.__name__}.{field.name}") for field in kind.fields]
        elif isinstance(kind, inspect.CustomType) and issubclass(kind.cls, Encoding):
            owner = kind.cls.cls
            stack += [
                (inspect.type_info(known(part)), f"{owner.__name__}.{field}" if field else name)
                for field, part in kind.cls.parts()
            ]
        elif isinstance(kind, inspect.Type | inspect.Field):
            stack += [(getattr(kind, part), name) for part in kind.__struct_fields__]
        elif isinstance(kind, tuple):
            stack += [(part, name) for part in kind]


def _checked(value: Any, cls: type) -> Any:
    if not isinstance(value, cls):
        raise _unexpected(value, cls)
    return value


def _unexpected(value: Any, expected: Any) -> TypeError:
    name = expected.__name__ if isinstance(expected, type) else expected
    return TypeError(f"Expected `{name}`, got `{type(value).__name__}`")


def has_any_depth(annotation: Any) -> bool:
    """Whether the values of a type can nest without limit: a part is untyped, or a class occurs more than once."""
    seen = set()
    for kind, _ in fields_in(known(annotation), repeats=True):
        if isinstance(kind, inspect.AnyType | inspect.RawType) or getattr(kind, "cls", None) is object:
            return True
        if hasattr(kind, "cls") and not isinstance(kind, inspect.EnumType):
            if kind.cls in seen:
                return True
            seen.add(kind.cls)
    return False


def resolved(annotation: Any) -> tuple[Any, Any]:
    """Strips aliases, ``NewType``, ``Final`` and ``Annotated``. Returns the bare type and the class of its values."""
    bare = unaliased(annotation)
    origin = typing.get_origin(bare)
    if origin in (typing.Annotated, Final):
        return resolved(typing.get_args(bare)[0])
    return resolved(bare.__supertype__) if isinstance(bare, typing.NewType) else (bare, origin or bare)


def field_types(annotation: Any, names: Iterable[str]) -> dict[str, Any]:
    """Returns the types of the fields ``names``, or of all fields of a model. All bases share their type variables."""
    cls = typing.get_origin(annotation) or annotation
    if is_model(cls):
        return {name: field.annotation for name, field in cls.model_fields.items()}
    arguments = dict(zip(getattr(cls, "__parameters__", ()), typing.get_args(annotation), strict=False))
    bound = {
        variable: substituted(each, arguments) for variable, each in type_arguments(cls).items()
    } | arguments
    hints = field_hints(cls)
    return {name: substituted(hints.get(name, Any), bound) for name in names}
