"""The shapes of the state up to release 0.3. They write exactly the bytes of those releases."""

import collections
import typing
from collections.abc import Callable, Mapping
from functools import cache, partial
from typing import Any
from zlib import crc32

import msgspec
from msgspec import inspect

from paxos_rsm.objects.codec.annotations import unaliased
from paxos_rsm.objects.codec.instances import fields_of, is_frozen, is_record
from paxos_rsm.objects.codec.models import is_model
from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.machine.replay.field_filter import FieldFilter
from paxos_rsm.objects.machine.replay.record_codecs import RecordCodec, RecordCodecs, SkippingDefaults
from paxos_rsm.objects.old_encoding.encodings import (
    MAPPINGS,
    Encoding,
    decode_hook,
    decoded,
    encoding_of,
    fields_in,
    has_any_depth,
    is_lossy,
    is_number,
    kinds_in,
    known,
)
from paxos_rsm.objects.old_encoding.frozen_records import (
    check_copy,
    checking,
    exact_value,
    has_hooks,
    parts_of,
    records_in,
    validator_of,
)
from paxos_rsm.objects.state.containers import ENCODE, TrackedDeque, TrackedDict, TrackedList, TrackedSet
from paxos_rsm.objects.state.editions import Edition
from paxos_rsm.objects.state.events import Events
from paxos_rsm.objects.state.journal import ONLY_COMMANDS, READ_ONLY, Journal
from paxos_rsm.objects.state.loans import Cell
from paxos_rsm.objects.state.lookalikes import LikeDeque, LikeDict, LikeList, LikeSet
from paxos_rsm.objects.state.nesting import NESTING_MAX, check_nesting
from paxos_rsm.objects.state.portable import as_bytes, portable
from paxos_rsm.objects.state.safe_messages import redacted, safe_message, safe_to_log
from paxos_rsm.objects.state.shapes import (
    CellShape,
    CollectionShape,
    DictShape,
    EventsShape,
    ListShape,
    SetShape,
    Shape,
    encodable,
)
from paxos_rsm.objects.state.stack import retrying_on_overflow
from paxos_rsm.objects.state.variants import Variant

FIXED = (
    *(inspect.NoneType, inspect.BoolType, inspect.IntType, inspect.FloatType, inspect.DecimalType),
    *(inspect.StrType, inspect.BytesType, inspect.UUIDType, inspect.EnumType, inspect.LiteralType),
    *(inspect.DateTimeType, inspect.DateType, inspect.TimeType, inspect.TimeDeltaType),
    *(inspect.UnionType, inspect.TupleType, inspect.VarTupleType, inspect.FrozenSetType),
    *(inspect.NamedTupleType, inspect.DataclassType, inspect.StructType),
)
"""Types whose values cannot change, if their parts cannot."""


FIRST_CLASSES: Mapping[type, type] = {
    LikeDict: TrackedDict,
    LikeSet: TrackedSet,
    LikeList: TrackedList,
    LikeDeque: TrackedDeque,
}
"""The collections of the first edition."""


class _OldValue(Shape):
    """The shape of an immutable value."""

    is_collection = False
    decode_hook = staticmethod(decode_hook)

    def __init__(self, annotation: Any, name: str, field_filter: FieldFilter | None = None) -> None:
        """Chooses the encoder and the decoder for the type once, so that storing a value is fast."""
        self._type = known(annotation)
        self._filter = field_filter
        self._name = name
        self._encode: Callable[[Any], bytes] = as_bytes
        self._encode_first_edition: Callable[[Any], bytes] = ENCODE
        if encoding := encoding_of(annotation):
            prepare = encoding.encode
            self.to_encode = retrying_on_overflow(prepare)
            self._encode = self._encode_first_edition = lambda value: ENCODE(prepare(value))
        if is_lossy(annotation):
            exact = portable if encoding is None else lambda value: portable(prepare(value))
            self.to_encode = retrying_on_overflow(exact)
            self._encode = lambda value: ENCODE(exact(value))
        self._decode = decode = msgspec.msgpack.Decoder(self._type, dec_hook=decode_hook).decode
        encode = self._encode
        if validate := validator_of(annotation, kinds_in(annotation)):
            self._encode = lambda value: encode(validate(value))
        records = records_in(annotation)
        self.layout = msgspec.Raw if records else self._type
        self._has_hooks = any(map(has_hooks, records))
        checked_decode = checking(decode) if validate else decode
        self._exact_value = partial(exact_value, annotation, checked_decode, encode)
        self._has_any_depth = has_any_depth(annotation)
        self._is_number = is_number(annotation)
        # A value of exactly this type is stored as it is, without a copy.
        self.exact = annotation if annotation in (int, float, str, bytes, bool) else None
        if field_filter is not None and self.exact is None:
            unfiltered = self.to_encode or (lambda value: value)
            self.to_encode = retrying_on_overflow(lambda value: unfiltered(field_filter(value)))

    def store(self, value: Any, journal: Journal) -> Any:
        """Validates a value by encoding and decoding it, and adds it to the running checksum. Returns the copy."""
        try:
            if type(value) is self.exact:
                data, stored = ENCODE(value), value
            else:
                if self._is_number and type(value) is bool and journal.edition:
                    value = int(value)
                encode = self._encode if journal.edition else self._encode_first_edition
                data = encode(filtered(value, self._filter, journal))
                if self._has_any_depth and journal.is_strict and len(data) > NESTING_MAX:
                    check_nesting(data)
                skips_hooks = self._has_hooks and journal.edition >= Edition.EFFECTS
                stored = self._exact_copy(value, data) if skips_hooks else self._decode(data)
        except (TypeError, ValueError, OverflowError) as error:
            reason = safe_message(error) or redacted(error, f"this {type(value).__name__} cannot be stored")
            raise safe_to_log(TypeError(f"{self._name}: {error}"), f"{self._name}: {reason}") from None
        if journal.changes is READ_ONLY:
            raise safe_to_log(TypeError(ONLY_COMMANDS))
        journal.checksum = crc32(data, journal.checksum)
        return stored

    def _exact_copy(self, value: Any, data: bytes) -> Any:
        """Decodes ``data`` without letting hooks change it again. Raises ValueError if the copy loses an attribute."""
        if any(isinstance(part, Mapping) for part in parts_of(value)):
            value = self._decode(data)  # A dict stands for a record whose hooks have not run yet.
            data = self._encode(value)
        check_copy(value, stored := self._exact_value(data))
        return stored

    def load(self, encoded: Any, journal: Journal) -> Any:
        if self.layout is not msgspec.Raw:
            return encoded
        if journal.edition >= Edition.EFFECTS:
            return self._exact_value(bytes(encoded))
        return self._decode(encoded)

    def apply_key(self, key: Any, journal: Journal) -> Any:
        return self.store(key, journal)  # adds it to the checksum

    def adopt(self, value: Any, old: Shape, journal: Journal) -> Any:
        """Shares a value of an old log, because decoding it again would run its hooks. Converts an initial value."""
        if isinstance(old, _OldValue):
            return value
        value = self.store(value.decoded() if type(value) is Cell else value, scratch := Journal())
        scratch.edition = journal.edition
        return value if journal.edition else self.read(self.parts(self.store(value, scratch)), journal)

    def codec(self) -> RecordCodec:
        """Returns the codec for such values in a mutable record."""
        exact, scratch = self.exact, Journal()
        return RecordCodec(
            lambda value, _: value if type(value) is exact else encodable(self.store(value, scratch), self),
            lambda content: content if type(content) is exact else decoded(content, self._type),
        )


def filtered(value: Any, field_filter: FieldFilter | None, journal: Journal) -> Any:
    """Removes the new fields from a value that a command stores. For an effect, it refuses to lose any data."""
    if field_filter is None or not journal.is_locked:
        return value
    return (field_filter if journal.notes is None else field_filter.refusing)(value)


class _OldCell(CellShape):
    def __init__(self, annotation: Any, name: str, field_filter: FieldFilter | None) -> None:
        self._codec = RecordCodecs(lambda *leaf: _immutable_shape(*leaf).codec()).of(annotation, name)
        self.is_flat, self.record_in = (
            False,
            lambda content: self._codec.build(msgspec.msgpack.decode(content)),
        )
        self._filter = field_filter

    def adopt(self, value: Any, old: Shape, journal: Journal) -> Any:
        return (
            self.load(value.content, journal)
            if isinstance(old, _OldCell)
            else Shape.adopt(self, value, old, journal)
        )

    def encode(self, record: Any, seen: dict[int, Any], _keeps_meaning: bool = False) -> bytes:
        return ENCODE(self._codec.dump(record, seen))

    def compared(self, record: Any) -> bytes:
        return self.encode(record, SkippingDefaults())

    def accepted(self, content: msgspec.Raw, _before: msgspec.Raw, journal: Journal) -> msgspec.Raw:
        if self._filter is None:
            return content
        return msgspec.Raw(self.encode(filtered(self.record_in(content), self._filter, journal), {}))

    def shown(self, content: msgspec.Raw) -> msgspec.Raw:
        return (
            content
            if self._filter is None
            else msgspec.Raw(self.encode(self._filter(self.record_in(content)), {}))
        )


class _OldCollection(CollectionShape):
    decode_hook = staticmethod(decode_hook)

    def _tracked(self, lookalike: Any, journal: Journal) -> Any:
        return (
            super()._tracked(lookalike, journal)
            if journal.edition
            else FIRST_CLASSES.get(lookalike, lookalike)
        )


class _OldDict(_OldCollection, DictShape):
    def _variant_of(self, value: Any, journal: Journal) -> Variant | None:
        return super()._variant_of(value, journal) if journal.edition else self._declared

    def _variant_like(self, other: Any) -> Variant | None:
        is_old = isinstance(other.value_shape, _OldValue | _OldCell | _OldCollection)
        return other.variant if is_old else super()._variant_like(other)


class _OldSet(_OldCollection, SetShape):
    pass


class _OldList(_OldCollection, ListShape):
    pass


class _OldEvents(EventsShape):
    decode_hook = staticmethod(decode_hook)


@cache
def attribute_shape(definition: Definition, name: str, field_filter: FieldFilter | None = None) -> Shape:
    """Returns the shape of an attribute. Raises TypeError if release 0.3 lacks its type."""
    declared = getattr(definition.cls, name, None)
    return old_shape(definition.annotations[name], f"{definition.name}.{name}", field_filter, declared)


def old_shape(
    annotation: Any, name: str, field_filter: FieldFilter | None = None, declared: Any = None
) -> Shape:
    """Like ``shape_of``. ``field_filter`` removes what some servers lack."""
    if isinstance(declared, Events):
        return _OldEvents(name, declared, _OldValue(int, name), _single_shape(annotation, name, field_filter))
    plain = unaliased(annotation)
    kind, parts = typing.get_origin(plain), typing.get_args(plain)
    if kind in MAPPINGS:
        key, value = (*parts, int)[:2]  # a Counter declares no value type
        shapes = _immutable_shape(key, name, field_filter), old_shape(value, name, field_filter)
        return _OldDict(kind, name, *shapes, value, is_record(value))
    if kind is set:
        return _OldSet(name, _immutable_shape(parts[0], name, field_filter))
    if kind in (list, collections.deque):
        return _OldList(kind, name, old_shape(parts[0], name, field_filter))
    return _single_shape(annotation, name, field_filter)


def _single_shape(annotation: Any, name: str, field_filter: FieldFilter | None) -> Shape:
    try:
        return _immutable_shape(annotation, name, field_filter)
    except TypeError:
        return _OldCell(annotation, name, field_filter)


def _immutable_shape(annotation: Any, name: str, field_filter: FieldFilter | None = None) -> _OldValue:
    """Returns the shape of an immutable type. Raises TypeError if any part of the type is mutable."""
    for kind, where in fields_in(known(annotation), name):
        cls: Any = getattr(kind, "cls", None)
        is_fixed = isinstance(kind, FIXED)
        if isinstance(kind, inspect.CustomType) and issubclass(cls, Encoding):
            cls, is_fixed = cls.cls, not cls.is_changeable
        is_struct_like = isinstance(kind, inspect.DataclassType | inspect.StructType)
        if (is_struct_like or is_model(cls) or fields_of(cls)) and not is_frozen(cls):
            raise TypeError(
                f"{where}: a {cls.__name__} can change, so it cannot be a key; declare it with frozen=True"
            )
        if not is_fixed:
            what = type(kind).__name__.removesuffix("Type").lower() if cls is None else cls.__name__
            raise TypeError(
                f"{where}: {what} is not supported here; declare your classes with @dataclass, and use only tuples, "
                "frozensets and frozen classes in keys"
            )
    return _OldValue(annotation, name, field_filter)
