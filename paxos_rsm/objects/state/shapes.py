"""The types of state: what an annotation allows, how a value is stored, and how a snapshot contains it.

What an object keeps is either a collection that can undo its changes (``containers.py``), or a value that
cannot change. Values are encoded and decoded once when they are stored. So the state has nothing that a
snapshot could not contain, and nothing that would be different after it, such as ``1`` in a ``float``.
"""

import collections
import typing
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping
from copy import copy
from functools import cached_property
from itertools import islice
from typing import Any
from zlib import crc32

import msgspec
from msgspec import inspect

from paxos_rsm.objects.state.advice import advice, advice_in, without_values
from paxos_rsm.objects.state.annotations import unaliased
from paxos_rsm.objects.state.containers import (
    ENCODE,
    Tracked,
    TrackedDeque,
    TrackedDict,
    TrackedList,
    TrackedSequence,
    TrackedSet,
    in_order,
)
from paxos_rsm.objects.state.encodings import Encoding, decode_hook, encoding_of, fields_in, fields_of, known
from paxos_rsm.objects.state.events import Events
from paxos_rsm.objects.state.journal import ONLY_COMMANDS, READ_ONLY, Journal, View
from paxos_rsm.objects.state.narrowing import Narrowing
from paxos_rsm.objects.state.nesting import NESTING_MAX, check_nesting, has_any_depth
from paxos_rsm.objects.state.stack import roomy, with_room

PIECE_ITEMS = 256
"""Elements of a collection in one piece of a snapshot. Do not change it: packed snapshots have hashes of pieces."""

LIST: Any = list
TUPLE: Any = tuple


class Shape(ABC):
    """A declared type."""

    encoded: Any
    """The type in snapshots, where a dict is a list of pairs, so that it keeps its order."""
    is_collection = True
    to_encode: Callable[[Any], Any] | None = None
    """Makes a value that msgspec can encode. None: the values of this type are such."""

    @cached_property
    def decoder(self) -> msgspec.msgpack.Decoder[list[Any]]:
        """The decoder of what :func:`pieces` yields."""
        content = self.encoded if self.is_collection else LIST[self.encoded]
        return msgspec.msgpack.Decoder(content, dec_hook=decode_hook)

    @abstractmethod
    def store(self, value: Any, journal: Journal) -> Any:
        """Returns a value as the state keeps it. Raises TypeError if it has another type.

        It fills the content of a new collection directly, because nothing must be undone there.
        """

    @abstractmethod
    def load(self, encoded: Any, journal: Journal) -> Any:
        """Returns a value from a snapshot as the state keeps it."""

    def decoded(self, parts: Iterable[bytes]) -> Any:
        """Returns what :meth:`load` needs, from the parts that :func:`encoded` yields."""
        content = [each for part in parts for each in with_room(self.decoder.decode, part)]
        return content if self.is_collection else content[0]

    def read(self, parts: Iterable[bytes], journal: Journal) -> Any:
        """Returns the value of an attribute from the parts that :func:`encoded` yields."""
        return with_room(self.load, self.decoded(parts), journal)


class _Value(Shape):
    """A value that cannot change."""

    is_collection = False

    def __init__(self, annotation: Any, name: str) -> None:
        self.encoded = known(annotation)
        self._name = name
        self._encode: Callable[[Any], bytes] = ENCODE
        if encoding := encoding_of(annotation):
            prepare = encoding.encode
            self.to_encode = roomy(prepare)
            self._encode = lambda value: ENCODE(prepare(value))
        self._decode = msgspec.msgpack.Decoder(self.encoded, dec_hook=decode_hook).decode
        self._has_any_depth = has_any_depth(annotation)
        self._exact = annotation if annotation in (int, float, str, bytes, bool) else None
        """The type, if its values would be the same after encoding and decoding. None: they may change."""

    def store(self, value: Any, journal: Journal) -> Any:
        try:
            if type(value) is self._exact:
                data, stored = ENCODE(value), value
            else:
                data = self._encode(value if journal.narrowing is None else journal.narrowing(value))
                if self._has_any_depth and journal.is_strict and len(data) > NESTING_MAX:
                    check_nesting(data)
                stored = self._decode(data)
        except (TypeError, ValueError, OverflowError) as error:
            told = advice_in(error) or without_values(error, f"this {type(value).__name__} cannot be stored")
            raise advice(TypeError(f"{self._name}: {error}"), f"{self._name}: {told}") from None
        if journal.changes is READ_ONLY:
            raise advice(TypeError(ONLY_COMMANDS))
        journal.checksum = crc32(data, journal.checksum)
        return stored

    def load(self, encoded: Any, _journal: Journal) -> Any:
        return encoded


class _Dict(Shape):
    def __init__(self, name: str, key: Any, value: Any) -> None:
        self._name = name
        self._key = _value_of(key, name)
        self._value = shape_of(value, name)
        self.encoded = LIST[TUPLE[self._key.encoded, self._value.encoded]]

    def store(self, value: Any, journal: Journal) -> Any:
        if not isinstance(value, Mapping):
            raise advice(TypeError(f"{self._name}: expected a dict, got {type(value).__name__}"))
        journal.give(self._name, value)
        made = TrackedDict(journal, self._key, self._value)
        for key in value:
            stored = self._value.store(value[key], journal)
            made.content[self._key.store(key, journal)] = stored
        return made

    def load(self, encoded: Any, journal: Journal) -> Any:
        made = TrackedDict(journal, self._key, self._value)
        made.content = {key: self._value.load(value, journal) for key, value in encoded}
        return made


class _Set(Shape):
    def __init__(self, name: str, element: Any) -> None:
        self._name = name
        self._element = _value_of(element, name)
        self.encoded = LIST[self._element.encoded]

    def store(self, value: Any, journal: Journal) -> Any:
        journal.give(self._name, value)
        made = TrackedSet(journal, self._element)
        content = made.elements.content
        for each in in_order(_elements(value, self._name)):
            if each not in content:
                content[self._element.store(each, journal)] = None
        return made

    def load(self, encoded: Any, journal: Journal) -> Any:
        made = TrackedSet(journal, self._element)
        made.elements.content = dict.fromkeys(encoded)
        return made


class _List(Shape):
    KIND: type[TrackedSequence] = TrackedList

    def __init__(self, name: str, item: Any) -> None:
        self._name = name
        self._item = shape_of(item, name)
        self.encoded = LIST[self._item.encoded]

    def store(self, value: Any, journal: Journal) -> Any:
        journal.give(self._name, value)
        made = self.KIND(journal, self._item)
        made.content.extend(
            self._item.store(each, journal) for each in in_order(_elements(value, self._name))
        )
        return made

    def load(self, encoded: Any, journal: Journal) -> Any:
        made = self.KIND(journal, self._item)
        made.content.extend(self._item.load(each, journal) for each in encoded)
        return made


class _Deque(_List):
    KIND = TrackedDeque


class EventsShape(Shape):
    """Events of an object. ``declared`` is the value in the class."""

    def __init__(self, name: str, annotation: Any, declared: Any) -> None:
        self._name = name
        contents = typing.get_args(annotation)
        if not contents or not isinstance(declared, Events):
            attribute = name.rpartition(".")[2]
            raise TypeError(f"{name}: declare events in the class, as `{attribute}: Events[TYPE] = Events()`")
        self.event = contents[0]
        self._declared = declared
        self._position = _value_of(int, name)
        self._event = _value_of(self.event, name)
        self.encoded = LIST[TUPLE[int, self._event.encoded]]

    def store(self, value: Any, _journal: Journal) -> Any:
        raise advice(TypeError(f"{self._name}: events cannot be replaced; use send()"))

    def load(self, encoded: Any, journal: Journal) -> Any:
        made = copy(self._declared)
        made.store_in(journal, self._position, self._event)
        made.elements.content = dict(encoded)
        return made


COLLECTIONS: Mapping[Any, Callable[..., Shape]] = {
    dict: _Dict,
    set: _Set,
    list: _List,
    collections.deque: _Deque,
}


def shape_of(annotation: Any, name: str) -> Shape:
    """Returns the shape of an annotation. ``name`` is for messages. Raises TypeError if it is not supported."""
    plain = unaliased(annotation)
    kind = typing.get_origin(plain) or plain
    made = COLLECTIONS.get(kind) if isinstance(kind, type) else None
    if made is None:
        return _value_of(annotation, name)
    contents = typing.get_args(plain)
    if not contents:
        example = "dict[str, int]" if kind is dict else f"{kind.__name__}[str]"
        raise TypeError(
            f"{name}: {kind.__name__} does not say what it contains; write, for example, {example}"
        )
    return made(name, *contents)


def _elements(value: Any, name: str) -> Iterable[Any]:
    if isinstance(value, str | bytes | Mapping) or not isinstance(value, Iterable):
        raise advice(TypeError(f"{name}: expected elements, got {type(value).__name__}"))
    return value


# ---- values that cannot change -----------------------------------------------------------------------------

FIXED = (
    *(
        inspect.NoneType,
        inspect.BoolType,
        inspect.IntType,
        inspect.FloatType,
        inspect.StrType,
        inspect.BytesType,
    ),
    *(inspect.DateTimeType, inspect.DateType, inspect.TimeType, inspect.TimeDeltaType),
    *(inspect.UUIDType, inspect.DecimalType, inspect.EnumType, inspect.LiteralType),
    *(
        inspect.UnionType,
        inspect.TupleType,
        inspect.VarTupleType,
        inspect.FrozenSetType,
        inspect.NamedTupleType,
        inspect.DataclassType,
        inspect.StructType,
    ),
)
"""Types whose values cannot change, if their parts cannot."""


def _value_of(annotation: Any, name: str) -> Shape:
    """Returns the shape of a value that cannot change."""
    for kind, where in fields_in(known(annotation), name):
        cls: Any = getattr(kind, "cls", None)
        is_fixed = isinstance(kind, FIXED)
        if isinstance(kind, inspect.CustomType) and issubclass(cls, Encoding):
            cls, is_fixed = cls.cls, not cls.is_changeable
        is_record = isinstance(kind, inspect.DataclassType | inspect.StructType) or fields_of(cls)
        if is_record and not _is_frozen(cls):
            raise TypeError(
                f"{where}: a {cls.__name__} can change without the knowledge of the log. Declare it with "
                "@dataclass(frozen=True), and store a changed copy (dataclasses.replace)"
            )
        if not is_fixed:
            what = type(kind).__name__.removesuffix("Type").lower() if cls is None else cls.__name__
            raise TypeError(
                f"{where}: {what} is not supported here; inside keys and values use tuple, frozenset or a frozen "
                "dataclass"
            )
    return _Value(annotation, name)


def _is_frozen(cls: Any) -> bool:
    cls = typing.get_origin(cls) or cls  # of a generic class
    if config := getattr(cls, "__dataclass_params__", None) or getattr(cls, "__struct_config__", None):
        return bool(config.frozen)
    return issubclass(cls, tuple) or cls.__setattr__.__name__ == "_frozen_setattrs"  # the latter: attrs


# ---- snapshots ---------------------------------------------------------------------------------------------


def encodable(value: Any, shape: Shape, narrowing: Narrowing | None = None) -> Any:
    """Returns the value of an attribute as :func:`encoded` and :func:`pieces` need it."""
    if narrowing is not None:
        value = with_room(narrowing, value)
    return value if shape.to_encode is None else shape.to_encode(value)


def encoder_of(view: View) -> Callable[[Any], bytes]:
    """Returns an encoder for the pieces of a view."""

    def as_listed(value: Any) -> Any:
        return list(_elements_in(value, _content(value, view), view.narrowing))

    return roomy(msgspec.msgpack.Encoder(order="deterministic", enc_hook=as_listed).encode)


def encoded(value: Any, view: View) -> Iterator[bytes]:
    """Yields the value of an attribute in parts, as a snapshot has them."""
    return map(encoder_of(view), pieces(value, view))


def pieces(value: Any, view: View) -> Iterator[list[Any]]:
    """Yields the value of an attribute in lists: a collection in several, and any other value as the only element."""
    if not isinstance(value, Tracked | TrackedSet | Events):
        yield [value]
        return
    content, elements, count = None, iter(()), 0
    while True:
        present = _content(value, view)
        if present is not content:
            # The first piece, or a command has changed the collection since the last one and left a copy.
            content, elements = present, islice(_elements_in(value, present, view.narrowing), count, None)
        if not (some := list(islice(elements, PIECE_ITEMS))):
            return
        count += len(some)
        yield some


def _content(value: Any, view: View) -> Any:
    return view.content(value.elements if isinstance(value, TrackedSet | Events) else value)


def _elements_in(value: Any, content: Any, narrowing: Narrowing | None) -> Iterable[Any]:
    if isinstance(value, TrackedSequence):
        return _ready(content, value._item, narrowing)
    elements = value if isinstance(value, TrackedDict) else value.elements
    keys = _ready(content, elements._key, narrowing)
    return (
        keys
        if isinstance(value, TrackedSet)
        else zip(keys, _ready(content.values(), elements._value, narrowing), strict=True)
    )


def _ready(values: Iterable[Any], shape: Any, narrowing: Narrowing | None) -> Iterable[Any]:
    if narrowing is not None:
        values = map(roomy(narrowing), values)
    return values if shape.to_encode is None else map(shape.to_encode, values)
