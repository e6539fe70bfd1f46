"""Finds and shows one part of a state, at a cost that does not depend on the state's size.

A *path* is a list of fields, keys and indexes. Everything here gives the same answer on every member, whatever its
caches hold and however its sets are ordered, because the tag of an edit depends on it.
"""

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain, islice
from typing import Any, NamedTuple

from google.protobuf.message import Message

from paxos_rsm.services.state.declared.built_in import MAPPINGS, MUTABLE_CONTAINERS, SCALAR_WRITERS
from paxos_rsm.services.state.declared.classes import ANY, TypeHint
from paxos_rsm.services.state.declared.declaration import StateDeclaration
from paxos_rsm.services.state.declared.document import TAG, escaped
from paxos_rsm.services.state.declared.edit_values import EditValues, item_hint
from paxos_rsm.services.state.declared.fit import Misfits
from paxos_rsm.services.state.declared.problems import Unsavable, quoted
from paxos_rsm.services.state.declared.records import UNSET, RecordClass
from paxos_rsm.services.state.declared.shape import SERVICE
from paxos_rsm.services.state.declared.writer import PROTOBUF_MODULES, StateWriter

# These three decide tags, so they are permanent.
PARTS_MAX = 1000
"""Maximum number of keys and values in a value that is shown whole. A larger one appears as an *outline*."""
OUTLINE_ITEMS = 30
"""Maximum number of items in the outline of a container."""
ITEM_PARTS_MAX = 50
"""Like PARTS_MAX, for each item or field in an outline."""

ABSENT: Any = object()
"""The value of a key that is missing, or is to be deleted."""
_SEQUENCES = (list, deque, tuple)


class StatePlace(NamedTuple):
    parent: Any
    """The StatePlace of the owner. None for the service."""
    key: Any
    hint: TypeHint
    value: Any
    text: str
    """The path, as Python writes it."""

    @property
    def owner(self) -> Any:
        return self.parent.value

    def refusal(self, reason: str) -> Unsavable:
        return Unsavable(reason).inside(self.text)


def is_container_field(value: object) -> bool:
    """Whether this is a repeated field or a map of a message."""
    return str(type(value).__module__).startswith(PROTOBUF_MODULES) and hasattr(value, "__len__")


def is_mapping(value: object) -> bool:
    return type(value) in MAPPINGS or (is_container_field(value) and isinstance(value, Mapping))


def field_of(message: Any, name: str) -> Any:
    """Returns None for a field that can be unset, and is."""
    is_unset = message.DESCRIPTOR.fields_by_name[name].has_presence and not message.HasField(name)
    return None if is_unset else getattr(message, name)


class Places:
    """Reads the state of one service, and changes nothing. Its methods raise Unsavable."""

    def __init__(self, declaration: StateDeclaration, service: object) -> None:
        self.declaration = declaration
        self.service = service
        self.values = EditValues(declaration.classes)

    def record_of(self, value: object) -> RecordClass | None:
        if value is self.service:
            return self.declaration.service_record
        return self.declaration.classes.by_class.get(type(value))

    def is_mutable(self, value: object) -> bool:
        record = self.record_of(value)
        return type(value) in MUTABLE_CONTAINERS if record is None else not record.is_immutable

    # ---- paths -----------------------------------------------------------------------------------------------

    def find(self, path: Sequence[Any]) -> StatePlace:
        """Only the last step may lead to a value that is absent."""
        place = StatePlace(None, None, ANY, self.service, SERVICE)
        for step in path:
            place = self.inside(place, step)
        return place

    def inside(self, place: StatePlace, step: Any) -> StatePlace:
        owner, record = place.value, self.record_of(place.value)
        if record is not None:
            return self._field(place, record, step)
        hint = self.container_hint(place)
        if is_mapping(owner):
            key = self._key(place, step, item_hint(hint, 0))
            inner = item_hint(hint, 1) if hint.keys is None else hint.keys.get(key, ANY)
            value = owner[key] if key in owner else ABSENT  # noqa: SIM401 (`get` may add a key to a message's map)
            return StatePlace(place, key, inner, value, f"{place.text}[{quoted(key)}]")
        if type(owner) in (set, frozenset):
            inner = item_hint(hint, 0)
            key = self._key(place, step, inner)
            return StatePlace(
                place, key, inner, key if key in owner else ABSENT, f"{place.text}[{quoted(key)}]"
            )
        is_sequence = type(owner) in _SEQUENCES or is_container_field(owner)
        if is_sequence and type(step) is int and -len(owner) <= step < len(owner):
            index = step % len(owner)
            return StatePlace(place, index, item_hint(hint, index), owner[index], f"{place.text}[{index}]")
        raise place.refusal("does not exist" if owner is ABSENT else f"has no item {quoted(step)}")

    def _key(self, place: StatePlace, step: Any, hint: TypeHint) -> Any:
        key = self.values.key(step, hint, place.value)
        if key not in place.value:
            for problem in Misfits(self.declaration.classes).of(key, hint, is_strict=True):
                reason = f"is declared as {hint.text}, but the path has {problem}{self.values.advice(hint)}"
                raise Unsavable(reason).inside(f"a key of {place.text}")
        return key

    def container_hint(self, place: StatePlace) -> TypeHint:
        """Returns the alternative of the annotation that describes the items of the present value."""
        if is_container_field(place.value):
            return place.hint
        for each in place.hint.alternatives():
            if (each.arguments or each.keys is not None) and each.cls in type(place.value).__mro__:
                return each
            if each.cls.__module__ == "collections.abc" and isinstance(place.value, each.cls):
                return each
        return ANY

    def _field(self, place: StatePlace, record: RecordClass, step: Any) -> StatePlace:
        owner, hints = place.value, self.values.hints_of(record)
        fields = {} if isinstance(owner, Message) else self._fields_of(owner, record)
        key = escaped(step) if type(step) is str else None
        if key is None or (key not in hints and key not in fields):
            names = ", ".join(name for name in hints | fields if not name.startswith("$"))
            raise place.refusal(f"has no field {quoted(step)}. It has: {names}")
        value = field_of(owner, key) if isinstance(owner, Message) else fields.get(key, ABSENT)
        return StatePlace(place, key, hints.get(key, ANY), value, f"{place.text}.{step}")

    def _fields_of(self, value: Any, record: RecordClass) -> dict[str, Any]:
        if value is self.service:
            return {name: vars(value)[name] for name in self.declaration.attributes if name in vars(value)}
        if isinstance(value, Message):
            return {field.name: content for field, content in value.ListFields()}
        with suppress(Unsavable):
            return {name: each for name, each in record.fields_of(value).items() if name != UNSET}
        return {}

    # ---- contents --------------------------------------------------------------------------------------------

    def items(self, value: Any) -> Iterator[tuple[Any, Any]]:
        """Only the order of a set's members may differ between members."""
        record = self.record_of(value)
        if record is not None:
            yield from self._fields_of(value, record).items()
        elif type(value) in MAPPINGS:
            yield from value.items()
        elif is_mapping(value):
            yield from ((key, value[key]) for key in sorted(value))
        elif type(value) in (*_SEQUENCES, set, frozenset) or is_container_field(value):
            yield from enumerate(value)

    def parts(self, whole: object) -> Iterator[Any]:
        """Yields the value itself, and then lazily all keys and values inside it."""
        seen = {}
        waiting: list[Iterator[Any]] = [iter([whole])]
        while waiting:
            part = next(waiting[-1], ABSENT)
            if part is ABSENT:
                waiting.pop()
            elif type(part) in SCALAR_WRITERS:
                yield part
            elif id(part) not in seen:
                if self.is_mutable(part):  # members differ in which immutable values are one object
                    seen[id(part)] = part
                yield part
                waiting.append(chain.from_iterable(self.items(part)))

    def is_small(self, value: object, parts_max: int = PARTS_MAX) -> bool:
        return next(islice(self.parts(value), parts_max, None), ABSENT) is ABSENT

    def node_of(self, value: object, parts_max: int = PARTS_MAX) -> Any:
        """Returns what a dump would have. ABSENT if the value is absent, is large, or cannot be saved."""
        if value is not ABSENT and self.is_small(value, parts_max):
            with suppress(Unsavable):
                document = StateWriter(self.declaration.classes).write({"": value})
                if not document.objects:
                    return document.state[""]
        return ABSENT

    def shown(self, value: Any, *, is_item: bool = False) -> Any:
        """Returns the node of a value, or else its outline."""
        if value is ABSENT:
            return {TAG: "absent"}
        parts_max = ITEM_PARTS_MAX if is_item else PARTS_MAX
        name = type(value).__name__
        if is_container_field(value):  # the names of their classes depend on the build of protobuf
            name = "dict" if is_mapping(value) else "list"
            if len(value) <= parts_max:
                value = dict(self.items(value)) if is_mapping(value) else list(value)
        node = self.node_of(value, parts_max)
        if node is not ABSENT:
            return node
        record = self.record_of(value)
        outline: dict[str, Any] = {TAG: name if record is None else record.name, "$outline": True}
        if record is not None:
            if not is_item:
                outline |= {key: self.shown(each, is_item=True) for key, each in self.items(value)}
        elif type(value) in (*MUTABLE_CONTAINERS, tuple, frozenset) or is_container_field(value):
            outline["$length"] = len(value)
            if not is_item and type(value) not in (set, frozenset):
                items = islice(self.items(value), OUTLINE_ITEMS)
                outline["$first"] = [[self.shown(each, is_item=True) for each in item] for item in items]
        return outline
