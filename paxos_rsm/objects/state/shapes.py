"""A *shape* is a declared type of the state: it checks and stores values, and reads them from snapshots and effects.

The state holds collections that can undo their changes (``containers.py``), immutable values, and encoded mutable
records (``loans.py``). Values are encoded and decoded once when they are stored. So the state has nothing that a
snapshot could not contain, and nothing that would be different after it, such as ``1`` in a ``float``.
"""

import collections
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from copy import copy
from functools import cached_property, partial
from itertools import islice
from typing import Any
from zlib import crc32

import msgspec

from paxos_rsm.objects.codec.node import (
    FOR_COMMAND,
    FOR_STATE,
    PACK,
    TRUSTED,
    UNPACK,
    NotAgreed,
    TypeNode,
    Writing,
    WrongValue,
)
from paxos_rsm.objects.codec.records import RecordNode
from paxos_rsm.objects.codec.scalars import NATIVE, ScalarNode
from paxos_rsm.objects.codec.subclasses import lost_behaviour
from paxos_rsm.objects.codec.unions import AnyNode, UnionNode
from paxos_rsm.objects.state.containers import (
    Tracked,
    TrackedDict,
    TrackedSequence,
    TrackedSet,
    in_order,
)
from paxos_rsm.objects.state.events import Events
from paxos_rsm.objects.state.journal import ONLY_COMMANDS, READ_ONLY, Journal, View
from paxos_rsm.objects.state.lenders import LENDERS
from paxos_rsm.objects.state.loans import UNWRITTEN, Cell, lent
from paxos_rsm.objects.state.lookalikes import LikeDefaultDict, LikeDeque, LikeDict, LikeList, LikeSet
from paxos_rsm.objects.state.moves import note_copy
from paxos_rsm.objects.state.nesting import NESTING_MAX, check_nesting
from paxos_rsm.objects.state.safe_messages import safe_message, safe_to_log
from paxos_rsm.objects.state.stack import retry_on_overflow, retrying_on_overflow
from paxos_rsm.objects.state.variants import DICTS, Variant, Varied, is_constant

PIECE_ITEMS = 256
"""Elements of a collection in one piece of a snapshot. Do not change it: packed snapshots have hashes of pieces."""

LIST: Any = list
TUPLE: Any = tuple
VARIED: Any = Varied


class Shape(ABC):
    """Stores the values of one declared type in an object's state, and reads them from snapshots and effects.

    Invariant: a value from :meth:`store` equals the value that another server decodes from its encoding. So the leader,
    its followers and a server that has restored a snapshot all have the same state.
    """

    layout: Any
    """The type in snapshots. A dict is a list of pairs, to keep its order. A record stays ``Raw`` for :meth:`load`."""
    is_collection = True
    has_records = False
    """Whether its values contain mutable records."""
    exact: type | None = None
    """The type, if its values would be the same after encoding and decoding. None: they may change."""
    inner: "Shape | None" = None
    """The shape of the values in a dict, list or deque."""
    to_encode: Callable[[Any], Any] | None = None
    """Converts a stored value to one that msgspec can encode. None if no conversion is needed."""
    decode_hook: Any = None

    @cached_property
    def decoder(self) -> msgspec.msgpack.Decoder[Any]:
        """The decoder for one snapshot part. A value that is not a collection is wrapped in a one-element list."""
        content = self.layout if self.is_collection else LIST[self.layout]
        return msgspec.msgpack.Decoder(content, dec_hook=self.decode_hook)

    @abstractmethod
    def store(self, value: Any, journal: Journal) -> Any:
        """Validates a value, and returns the copy that the state keeps. Raises TypeError if it has another type.

        It fills the content of a new collection directly, because nothing must be undone there.
        """

    @abstractmethod
    def load(self, encoded: Any, journal: Journal) -> Any:
        """Builds the value that the state keeps from decoded content of the type :attr:`layout`."""

    def decoded(self, parts: Iterable[bytes]) -> Any:
        """Decodes and joins the snapshot parts of one attribute. The result is the content for :meth:`load`."""
        chunks = [retry_on_overflow(self.decoder.decode, part) for part in parts]
        if chunks and isinstance(chunks[0], Varied):  # the first part only has the variant
            return Varied(chunks[0].variant, [each for piece in chunks[1:] for each in piece])
        content = [each for piece in chunks for each in piece]
        return content if self.is_collection else content[0]

    def read(self, parts: Iterable[bytes], journal: Journal) -> Any:
        """Returns the value of an attribute from its snapshot parts."""
        return retry_on_overflow(self.load, self.decoded(parts), journal)

    def decode(self, data: bytes, journal: Journal) -> Any:
        """Decodes a value from an effect, and returns it as the state keeps it."""
        if self.exact:
            return self.decoder.decode(data)[0]
        return retry_on_overflow(self._loaded, data, journal)

    def _loaded(self, data: bytes, journal: Journal) -> Any:
        """Decodes and loads one value. A value that is not a collection arrives in a one-element list."""
        content = self.decoder.decode(data)
        return self.load(content if self.is_collection else content[0], journal)

    def parts(self, value: Any) -> list[bytes]:
        """Encodes the current value of an attribute as snapshot parts, which :meth:`read` reverses."""
        return list(encoded(encodable(value, self), View(0, {})))

    def apply_key(self, key: Any, _journal: Journal) -> Any:
        """Returns the key to store when an effect adds ``key`` to a dict or set.

        Decoding has already given it the declared type, so it is unchanged. Only shapes for old logs override this.
        """
        return key

    def converted(self, key: Any) -> Any:
        """Converts a lookup key as :meth:`store` would, without affecting the state. Raises if it does not fit."""
        return self.store(key, Journal())

    def adopt(self, value: Any, _old: "Shape", journal: Journal) -> Any:
        """Converts a value that another shape has stored to this shape, when a deployment changes the declared type.

        The original is unchanged, and constraints are not checked.
        """
        scratch = Journal()
        scratch.checks_constraints = False
        return self.read(self.parts(self.store(_plain(value), scratch)), journal)


def _plain(value: Any) -> Any:
    return value.decoded() if type(value) is Cell else value


def _refusal(name: str, value: Any, error: Exception) -> TypeError:
    """Returns the error for a value that cannot be stored in the attribute ``name``."""
    if isinstance(error, WrongValue):
        where = f"{name}: {error.field}" if error.field else name
        return safe_to_log(TypeError(f"{where}: {error}"), f"{where}: {error.safe_reason}")
    reason = safe_message(error) or f"this {type(value).__name__} cannot be stored"
    return safe_to_log(TypeError(f"{name}: {error}"), f"{name}: {reason}")


class _Value(Shape):
    """The shape of an immutable value."""

    is_collection = False

    def __init__(self, node: TypeNode, name: str) -> None:
        """``name`` is the attribute, for messages. An unconstrained native scalar is ``exact``, and skips ``node``."""
        self._node, self._name = node, name
        self.exact = node.cls if node.dumps_as_is in NATIVE and not node.limits else None
        self.layout = self.exact or Any
        if self.exact is None:
            self.to_encode = retrying_on_overflow(lambda value: msgspec.Raw(PACK(node.dump(value, TRUSTED))))

    def store(self, value: Any, journal: Journal) -> Any:
        """Validates a value by encoding and decoding it, and adds it to the running checksum. Returns the copy."""
        try:
            if type(value) is self.exact:
                data, stored = PACK(value), value
            else:
                node = self._node
                try:
                    data = PACK(node.dump(value, FOR_COMMAND if journal.is_new_command else FOR_STATE))
                except WrongValue as error:
                    data = self._as_base_class(value, journal, error)
                if len(data) > NESTING_MAX and node.has_any_depth and journal.is_strict:
                    check_nesting(data)
                stored = node.load(UNPACK(data))
                if node.is_constrained and journal.checks_constraints:
                    node.check_all(stored)
        except (TypeError, ValueError, OverflowError) as error:
            raise _refusal(self._name, value, error) from None
        if journal.changes is READ_ONLY:
            raise safe_to_log(TypeError(ONLY_COMMANDS))
        journal.checksum = crc32(data, journal.checksum)
        return stored

    def converted(self, key: Any) -> Any:
        """Converts a lookup key to the declared type, such as text to a UUID, by encoding and decoding it."""
        node = self._node
        return key if type(key) is node.dumps_as_is else node.load(UNPACK(PACK(node.dump(key, FOR_COMMAND))))

    def _as_base_class(self, value: Any, journal: Journal, error: WrongValue) -> bytes:
        """Retries a failed encoding, treating records of undeclared subclasses as their declared base class.

        This is allowed only for an object's initial values, and is reported as a mistake in the class. In a command, it
        raises ``error``, the original failure.
        """
        if not journal.is_in_constructor:
            raise error
        data = PACK(self._node.dump(value, Writing(takes_subclasses=True)))
        journal.definition.object_to(f"{self._name}: {error.safe_reason}")
        return data

    def load(self, encoded: Any, _journal: Journal) -> Any:
        return encoded if self.exact else self._node.load(encoded)

    def adopt(self, value: Any, _old: Shape, _journal: Journal) -> Any:
        """Converts a value stored under an earlier declared type, by encoding and decoding it with this one."""
        if type(value) is self.exact:
            return value
        return self._node.load(UNPACK(PACK(self._node.dump(_plain(value), TRUSTED))))


class CellShape(Shape):
    """A mutable record, or another value with mutable parts. It is the ``CellCodec`` of its cells."""

    is_collection, has_records = False, True
    layout = msgspec.Raw

    def __init__(self, node: TypeNode, name: str) -> None:
        """Chooses the fastest decoder for the type ``node``. ``name`` is the attribute, for messages."""
        self._node, self._name = node, name
        self.is_flat = isinstance(node, RecordNode) and node.is_flat
        fast = node.fast_decoder() if isinstance(node, RecordNode) else None
        self.record_in: Callable[[msgspec.Raw], Any] = fast or (lambda content: node.load(UNPACK(content)))
        # As in plain Python, the constraints of a model do not apply to assignments.
        self._has_limits = any(each.limits and not each.parts for each, _ in node.walk())

    def store(self, value: Any, journal: Journal) -> Any:
        """Returns a new cell that lends ``value`` itself. The end of the command validates and encodes it."""
        cell = Cell(journal, self, UNWRITTEN)
        journal.record(journal.loans.pop, cell, None)
        journal.loans[cell] = lent(value)  # checked at the end of the command, which may still change it
        return cell

    def load(self, encoded: Any, journal: Journal) -> Any:
        """Returns a cell with a copy of the encoded record, which is decoded only when a call reads it."""
        return Cell(journal, self, encoded.copy())  # or it would keep a part of a snapshot in memory

    def adopt(self, value: Any, _old: Shape, journal: Journal) -> Any:
        """Converts a value stored under an earlier declared type, by encoding it with this type into a new cell."""
        return Cell(journal, self, msgspec.Raw(PACK(self._node.dump(_plain(value), TRUSTED))))

    def encode(self, record: Any, seen: dict[int, Any], keeps_meaning: bool = False) -> bytes:
        """Encodes a record, and adds its mutable parts to ``seen``. Raises TypeError if it cannot be stored.

        ``keeps_meaning`` also refuses conversions that merge two keys, or rename an enum member or a record.
        """
        try:
            return PACK(self._node.dump(record, Writing(seen=seen, keeps_meaning=keeps_meaning)))
        except WrongValue as error:
            raise _refusal(self._name, record, error) from None

    def compared(self, record: Any) -> bytes:
        """Encodes a record to detect a query's changes. Omits the entries that reading a defaultdict adds."""
        return PACK(self._node.dump(record, Writing(is_trusted=True, skips_defaults=True)))

    def accepted(self, content: msgspec.Raw, before: msgspec.Raw, journal: Journal) -> msgspec.Raw:
        """Returns the bytes to store for a record whose encoding has changed from ``before`` to ``content``.

        An existing record keeps its bytes if the logged type is frozen. Raises TypeError if a scalar in ``content``
        violates a constraint.
        """
        if self._node.is_logged_as_frozen and before is not UNWRITTEN:
            return (
                before  # It only lacks a retired field. Other servers have no cell that a patch could change.
            )
        try:
            if self._has_limits and journal.checks_constraints:
                self._node.check_all(self.record_in(content), only_scalars=True)
        except WrongValue as error:
            raise _refusal(self._name, content, error) from None
        return content

    def shown(self, content: msgspec.Raw) -> msgspec.Raw:
        """Returns a cell's bytes for snapshots and effects. Only shapes for old logs need to convert them."""
        return content


class CollectionShape(Shape):
    """The base of the shapes of dicts, sets, lists and deques."""

    wider: UnionNode | None = None
    """The union that this server's class declares in place of the collection."""

    def __init__(self, kind: type, name: str) -> None:
        self._kind, self._name = kind, name

    def store(self, value: Any, journal: Journal) -> Any:
        """Returns a tracked copy of a collection. Raises TypeError if it does not have the declared type.

        The journal remembers the original, to detect a later change that the copy would miss. Raises NotAgreed if the
        value fits only this server's ``wider`` type.
        """
        if self.wider is not None:
            self.wider.check_agreed(value)
        if issubclass(self._kind, dict):
            if not isinstance(value, Mapping):
                raise safe_to_log(TypeError(f"{self._name}: expected a dict, got {type(value).__name__}"))
        elif isinstance(value, str | bytes | Mapping) or not isinstance(value, Iterable):
            raise safe_to_log(TypeError(f"{self._name}: expected elements, got {type(value).__name__}"))
        self._check_behaviour(value, journal)
        journal.note_stored(self._name, value, self._kind)
        note_copy(self._name, value, result := self._copy(value, journal), journal)
        return result

    def _check_behaviour(self, value: Any, journal: Journal) -> None:
        """Refuses a collection that would work differently once it is stored. Old logs replay as they were written."""
        if problem := lost_behaviour(value):
            if journal.is_new_command:
                raise safe_to_log(TypeError(f"{self._name}: {problem}"))
            if journal.is_in_constructor:
                journal.definition.object_to(f"{self._name}: {problem}")

    @abstractmethod
    def _copy(self, value: Any, journal: Journal) -> Any:
        """Returns a new collection, and stores the elements of a value in it."""

    def _tracked(self, lookalike: Any, _journal: Journal) -> Any:
        """Returns the class to instantiate: ``lookalike``, or its subclass in LENDERS for mutable records."""
        return LENDERS[lookalike.PLAIN] if isinstance(self.inner, CellShape) else lookalike


class DictShape(CollectionShape):
    """The shape of a dict, defaultdict, Counter or OrderedDict. The *variant* of a value says which it is."""

    def __init__(
        self, kind: type, name: str, key: Shape, value: Shape, value_class: Any, is_record: bool
    ) -> None:
        """``kind`` is the declared dict class, and ``name`` is the attribute, for messages.

        ``value_class`` is the class of the values, and ``is_record`` says whether they are records. That class becomes
        the default factory when a plain dict is stored where a defaultdict is declared.
        """
        super().__init__(kind, name)
        self._key = key
        self.inner = self._value = value
        self.has_records = value.has_records
        self._record_class: Any = value_class if is_record else None
        pair = TUPLE[key.layout, value.layout]
        self.layout = LIST[pair] | VARIED[pair]
        self._declared = None if kind is dict else Variant(kind.__name__)
        """The variant of a dict that does not bring one."""
        if kind is collections.defaultdict:
            with suppress(NotAgreed):
                factory = partial(value.load, (), Journal()) if value.is_collection else value_class
                self._declared = self._defaultdict_variant(factory, Journal())

    def _variant_of(self, value: Any, journal: Journal) -> Variant | None:
        """Returns the variant for a dict that is being stored. A plain dict gets the declared variant."""
        if type(value) is not dict:
            if isinstance(value, TrackedDict):
                return self._variant_like(value) or self._declared
            if isinstance(value, collections.defaultdict):
                return self._defaultdict_variant(value.default_factory, journal)
            for name, kind in DICTS.items():
                if isinstance(value, kind.PLAIN):
                    return Variant(name)
        return self._declared

    def _variant_like(self, other: Any) -> Variant | None:
        """Returns the variant (class and default value) for a copy of ``other``, a dict that is already in the state.

        If ``other`` has another value type, its default is converted to this shape's.
        """
        variant: Variant | None = other.variant
        old, scratch = other.value_shape, Journal()
        if variant is None or variant.default is None or old is self._value:
            return variant
        if not variant.default and not old.is_collection:  # a new record
            return variant if self._record_class else Variant(variant.kind)
        default = self._value.adopt(old.read(variant.default, scratch), old, scratch)
        return Variant(variant.kind, default=tuple(self._value.parts(default)))

    def _defaultdict_variant(self, factory: Any, journal: Journal) -> Variant:
        """Returns the variant that describes a defaultdict with this ``factory``.

        A snapshot cannot contain a function, so the variant has the factory's encoded result, or no default if that
        result is not constant. If the factory is the values' mutable record class, ``default=()`` stands for it.
        """
        if not is_constant(factory):
            return Variant("defaultdict")
        shape = self._value
        try:
            default = factory()
            first = shape.parts(shape.store(default, Journal()))
            second = shape.parts(shape.store(factory(), Journal()))
        except (TypeError, ValueError):  # it needs arguments, or its result could never be stored
            return Variant("defaultdict")
        if shape.is_collection:
            self._check_behaviour(default, journal)
        if factory is self._record_class and self.has_records:  # its fields may differ each time
            return Variant("defaultdict", default=())
        return Variant("defaultdict", default=tuple(first) if first == second else None)

    def _empty(self, variant: Variant | None, journal: Journal) -> Any:
        """Returns an empty tracked dict of the class that the variant requires."""
        kind = self._tracked(DICTS[variant.kind] if variant else LikeDict, journal)
        result = kind(journal, self._key, self._value)
        result.variant = variant
        if variant and isinstance(result, LikeDefaultDict):
            parts, shape = variant.default, self._value
            result.default = partial(shape.load, shape.decoded(parts)) if parts else None
            result.record_class = self._record_class if parts == () else None
            if parts == ():  # the default is a new record or an empty collection
                result.default = self._new_record if self._record_class else partial(shape.load, [])
        return result

    def _new_record(self, journal: Journal) -> Any:
        """Creates the default of a defaultdict whose factory is a record class."""
        shape = self._value
        return shape.read(shape.parts(shape.store(self._record_class(), Journal())), journal)

    def _copy(self, value: Any, journal: Journal) -> Any:
        """Returns a tracked dict with validated copies of the entries. It keeps the dict's class and default."""
        result = self._empty(self._variant_of(value, journal), journal)
        for key in value:
            stored = self._value.store(value[key], journal)
            result.content[self._key.store(key, journal)] = stored
        if journal.is_new_command and len(result.content) < len(value):
            reason = "two keys would become one; convert each key to the declared type before you use it"
            raise safe_to_log(TypeError(f"{self._name}: {reason}"))
        return result

    def load(self, encoded: Any, journal: Journal) -> Any:
        """Builds a tracked dict from the decoded pairs, and optional variant, in a snapshot or an effect."""
        variant, items = _variant_and_elements(encoded)
        result = self._empty(variant or self._declared, journal)
        load_key, load_value = self._key.load, self._value.load
        result.content = {load_key(key, journal): load_value(each, journal) for key, each in items}
        return result

    def adopt(self, value: Any, old: Shape, journal: Journal) -> Any:
        """Returns a copy of a dict that the shape ``old`` has stored, with its entries converted to this type."""
        if not old.is_collection:
            return super().adopt(value, old, journal)
        result = self._empty(self._variant_of(value, journal), journal)
        result.content = {
            self._key.adopt(key, value.key_shape, journal): self._value.adopt(
                each, value.value_shape, journal
            )
            for key, each in value.settled_content().items()
        }
        return result


class SetShape(CollectionShape):
    """The shape of a set. A tracked set keeps its elements as the keys of a dict, so that they have an order."""

    def __init__(self, name: str, element: Shape) -> None:
        super().__init__(set, name)
        self._element, self.layout = element, LIST[element.layout]

    def _copy(self, value: Any, journal: Journal) -> Any:
        """Returns a tracked set with validated copies of the elements, in an order that all servers share."""
        result = self.load((), journal)
        content = result.elements.content
        for each in in_order(value):
            if each not in content:
                content[self._element.store(each, journal)] = None
        return result

    def load(self, encoded: Any, journal: Journal) -> Any:
        """Builds a tracked set from the decoded elements in a snapshot or an effect."""
        result = self._tracked(LikeSet, journal)(journal, self._element)
        result.elements.content = {self._element.load(each, journal): None for each in encoded}
        return result

    def adopt(self, value: Any, old: Shape, journal: Journal) -> Any:
        """Returns a copy of a set that the shape ``old`` has stored, with its elements converted to this type."""
        if not old.is_collection:
            return super().adopt(value, old, journal)
        result, element = self.load((), journal), value.elements.key_shape
        result.elements.content = {self._element.adopt(each, element, journal): None for each in value}
        return result


class ListShape(CollectionShape):
    """The shape of a list or deque."""

    def __init__(self, kind: type, name: str, item: Shape) -> None:
        """``kind`` is ``list`` or ``deque``, and ``name`` is the attribute, for messages."""
        super().__init__(kind, name)
        self.inner = self._item = item
        self.has_records = item.has_records
        self.layout = LIST[item.layout] | VARIED[item.layout]

    def _empty(self, maxlen: int | None, journal: Journal) -> Any:
        """Returns an empty tracked list or deque. Lists, and the deques of the oldest logs, ignore ``maxlen``."""
        result = self._tracked(LikeList if self._kind is list else LikeDeque, journal)(journal, self._item)
        if maxlen is not None and LikeDeque in type(result).__mro__:
            result.content, result.variant = collections.deque(maxlen=maxlen), Variant("deque", maxlen)
        return result

    def _copy(self, value: Any, journal: Journal) -> Any:
        result = self._empty(getattr(value, "maxlen", None), journal)
        result.content.extend(self._item.store(each, journal) for each in in_order(value))
        return result

    def load(self, encoded: Any, journal: Journal) -> Any:
        """Builds a tracked list or deque from the decoded elements and ``maxlen`` in a snapshot or an effect."""
        variant, items = _variant_and_elements(encoded)
        result = self._empty(None if variant is None else variant.maxlen, journal)
        result.content.extend(self._item.load(each, journal) for each in items)
        return result

    def adopt(self, value: Any, old: Shape, journal: Journal) -> Any:
        """Returns a copy of a sequence that the shape ``old`` has stored, with its elements converted to this type."""
        if not old.is_collection:
            return super().adopt(value, old, journal)
        result = self._empty(getattr(value, "maxlen", None), journal)
        result.content.extend(self._item.adopt(each, value.value_shape, journal) for each in value.content)
        return result


def _variant_and_elements(encoded: Any) -> tuple[Variant | None, Any]:
    return (encoded.variant, encoded.elements) if type(encoded) is Varied else (None, encoded)


def with_variant(variant: Variant | None, shape: Shape, value: Any, journal: Journal) -> Any:
    """Returns a collection with the same elements and another variant. A shorter deque keeps its last elements."""
    if value.variant == variant:
        return value
    _, elements = _variant_and_elements(shape.decoded(shape.parts(value)))
    return retry_on_overflow(shape.load, elements if variant is None else Varied(variant, elements), journal)


class EventsShape(Shape):
    """Events of an object. ``declared`` is the value in the class."""

    def __init__(self, name: str, declared: Events[Any], position: Shape, event: Shape) -> None:
        self._name, self._declared = name, declared
        self._position_shape, self._event_shape = position, event
        self.has_records = event.has_records
        self.layout = LIST[TUPLE[int, event.layout]]

    def store(self, value: Any, _journal: Journal) -> Any:
        raise safe_to_log(TypeError(f"{self._name}: events cannot be replaced; use send()"))

    def adopt(self, value: Any, _old: Shape, journal: Journal) -> Any:
        """Returns a copy of stored events, converted to this shape's event type. They keep their positions."""
        events, old = self.load((), journal), value.elements
        for position, event in old.settled_content().items():
            events.elements.content[position] = self._event_shape.adopt(event, old.value_shape, journal)
        return events

    def load(self, encoded: Any, journal: Journal) -> Any:
        """Builds an object's Events from the declaration in its class and decoded pairs of position and event."""
        events = copy(self._declared)
        kind = LENDERS[dict] if self.has_records else TrackedDict
        events.store_in(journal, self._position_shape, self._event_shape, kind)
        events.elements.content = {
            position: self._event_shape.load(event, journal) for position, event in encoded
        }
        return events


def shape_of(node: TypeNode, name: str, declared: Any = None) -> Shape:
    """Returns the shape of a type. ``name`` is for messages, and ``declared`` is an attribute's value in the class.

    Raises TypeError if the state cannot have that type.
    """
    for problem in node.problems(name):
        raise TypeError(problem)
    if isinstance(declared, Events):
        return EventsShape(name, declared, _Value(ScalarNode(int), name), _single_shape(node, name))
    wider = node if isinstance(node, UnionNode) and not node.is_logged else None
    kind, parts = _logged(node).cls, list(_logged(node).parts.values())
    if _logged(node).is_whole or kind not in (
        list,
        set,
        collections.deque,
        dict,
        *(each.PLAIN for each in DICTS.values()),
    ):
        return _single_shape(node, name)
    if isinstance(parts[0], AnyNode) and parts[0].is_implied:
        has_values = issubclass(kind, dict) and kind is not collections.Counter
        hint = f"write, for example, {kind.__name__}[{'str, int' if has_values else 'str'}]"
        raise TypeError(f"{name}: {kind.__name__} does not say what it contains; {hint}")
    if isinstance(parts[0], AnyNode) and issubclass(kind, dict | set):  # an effect cannot name such a key
        return _single_shape(node, name)
    if issubclass(kind, dict):
        key, value, item = _key_shape(parts[0], name), shape_of(parts[1], name), _logged(parts[1])
        records = [each for each in item.parts.values() if isinstance(each, RecordNode)]
        item = records[0] if type(item) is UnionNode and len(records) == 1 else item
        shape: CollectionShape = DictShape(kind, name, key, value, item.cls, isinstance(item, RecordNode))
    elif kind is set:
        shape = SetShape(name, _key_shape(parts[0], name))
    else:
        shape = ListShape(kind, name, shape_of(parts[0], name))
    shape.wider = wider
    return shape


def _logged(node: TypeNode) -> TypeNode:
    """Returns the type that the log has for ``node``: the original member if this class has widened it to a union."""
    return next(iter(node.parts.values())) if isinstance(node, UnionNode) and not node.is_logged else node


def _single_shape(node: TypeNode, name: str) -> Shape:
    """Returns the shape of a value that is stored as a whole."""
    return CellShape(node, name) if node.is_mutable else _Value(node, name)


def _key_shape(node: TypeNode, name: str) -> Shape:
    """Returns the shape of dict keys or set elements. Raises TypeError if the type has a mutable part or ``Any``."""
    for part, where in node.walk(name):
        if part.can_change and isinstance(part, RecordNode):
            raise TypeError(
                f"{where}: a {part.name} can change, so it cannot be a key; declare it with frozen=True"
            )
        if part.can_change or isinstance(part, AnyNode):
            remedy = "use only tuples, frozensets and frozen classes in keys"
            raise TypeError(f"{where}: {part.name} is not supported here; {remedy}")
    return _Value(node, name)


# ---- snapshots ---------------------------------------------------------------------------------------------


def encodable(value: Any, shape: Shape) -> Any:
    """Applies the shape's conversion to a value, so that msgspec can encode it."""
    return value if shape.to_encode is None else shape.to_encode(value)


def encoder_of(view: View) -> Callable[[Any], bytes]:
    """Returns an encoder that reads nested collections and records as they were at the time of a view."""

    def as_listed(value: Any) -> Any:
        if type(value) is Cell:
            return value.in_view(view)
        elements = list(_elements_in(value, _content(value, view)))
        variant = getattr(value, "variant", None)
        return elements if variant is None else Varied(variant, elements)

    return retrying_on_overflow(msgspec.msgpack.Encoder(order="deterministic", enc_hook=as_listed).encode)


def encoded(value: Any, view: View) -> Iterator[bytes]:
    """Yields the encoded snapshot parts of an attribute's value."""
    return map(encoder_of(view), pieces(value, view))


def pieces(value: Any, view: View) -> Iterator[Any]:
    """Splits a value into lists of up to PIECE_ITEMS elements, as of a view. Commands may run between two pieces.

    The variant of a collection comes first. A value that is not a collection is the only element of one list.
    """
    if not isinstance(value, Tracked | TrackedSet | Events):
        yield [value]
        return
    if isinstance(value, Tracked) and value.variant is not None:
        yield Varied(value.variant, [])
    content, elements, count = None, iter(()), 0
    while True:
        current = _content(value, view)
        if current is not content:
            # The first piece, or a command has changed the collection since the last one and left a copy.
            content, elements = current, islice(_elements_in(value, current), count, None)
        if not (piece := list(islice(elements, PIECE_ITEMS))):
            return
        count += len(piece)
        yield piece


def _content(value: Any, view: View) -> Any:
    """Returns the built-in collection behind a tracked collection or Events, as of a view."""
    return view.content(value.elements if isinstance(value, TrackedSet | Events) else value)


def _elements_in(value: Any, content: Any) -> Iterable[Any]:
    """Returns the encodable elements in the ``content`` of a collection. Those of a dict are pairs."""
    if isinstance(value, TrackedSequence):
        return _encodable_values(content, value.value_shape)
    elements = value if isinstance(value, TrackedDict) else value.elements
    keys = _encodable_values(content, elements.key_shape)
    if isinstance(value, TrackedSet):
        return keys
    return zip(keys, _encodable_values(content.values(), elements.value_shape), strict=True)


def _encodable_values(values: Iterable[Any], shape: Any) -> Iterable[Any]:
    return values if shape.to_encode is None else map(shape.to_encode, values)
