"""Turns a state into JSON's values. Equal states give equal nodes, in any process.

1. A first pass writes the state as if no object were shared, and notes those that it meets again.
2. If there are any, a second pass writes it again. A shared object has its content where it first appears, with
   ``$id``, and is ``{"$ref": n}`` elsewhere. Numbers follow the order of first appearance.
3. A mutable object that is nested too deeply is referred to in the same way, and its content moves to the list
   ``objects``. A long chain therefore needs no deep recursion, here or in a reader.

Immutable values have no identity, and are written wherever they appear.
"""

import enum
from collections import defaultdict, deque
from collections.abc import Collection, Iterable
from math import isfinite
from typing import Any

from paxos_rsm.services.state.declared.built_in import (
    BUILT_IN,
    IMMUTABLE_CONTAINERS,
    INT_LIMIT,
    MUTABLE_CONTAINERS,
    SCALAR_WRITERS,
    base64_text,
    tagged,
)
from paxos_rsm.services.state.declared.classes import StateClasses
from paxos_rsm.services.state.declared.document import ID, REF, TAG, Node, StateDocument, escaped, json_text
from paxos_rsm.services.state.declared.message_parts import MessageParts
from paxos_rsm.services.state.declared.message_writer import MessageWriter
from paxos_rsm.services.state.declared.problems import GUIDE, Unsavable, quoted
from paxos_rsm.services.state.declared.records import FieldNames, MessageClass, RecordClass, key_problem
from paxos_rsm.services.state.declared.shape import SERVICE

INLINE_DEPTH = 32
"""Maximum levels of containers and records around a mutable object that is written in place."""
DEPTH_MAX = 128
"""Maximum levels around any value. Only immutable values can get beyond INLINE_DEPTH."""
PROTOBUF_MODULES = ("google._upb", "google.protobuf.internal.containers")


class _Place(enum.Enum):
    """What the value that is being written belongs to."""

    VALUE = enum.auto()
    KEY = enum.auto()
    SET_MEMBER = enum.auto()


class StateWriter:
    """Writes states of one declaration.

    With ``is_strict``, it refuses a field that its class does not declare. A server saves that, to lose nothing.
    """

    def __init__(self, classes: StateClasses, is_strict: bool = False) -> None:
        self.classes = classes
        self.is_strict = is_strict

    def write(self, attributes: dict[str, Any]) -> StateDocument:
        """Raises Unsavable."""
        first = _WritingPass(self, shared=(), messages=MessageParts({}))
        document = first.write_state(attributes)
        messages = MessageParts(first.messages)
        shared = first.repeated
        if not shared and not messages.parts:
            return document
        del first, document  # they are as large as the state
        return _WritingPass(self, shared, messages).write_state(attributes)

    def members_of(self, values: Iterable[Any]) -> Iterable[Any]:
        """Returns the members of a set in the order in which to visit them. Their nodes are sorted afterwards."""
        return values

    def check_fields(self, record: RecordClass, value: object, fields: dict[str, Any]) -> None:
        """Raises Unsavable if an instance must not be written with these fields."""
        if self.is_strict and not record.is_open:
            _refuse_undeclared(record, fields)

    def replacement(self, value: object) -> object:
        """Returns what to write instead of a value of an unknown class. It must stay alive. Raises Unsavable."""
        cls = type(value)
        if cls.__module__.startswith(PROTOBUF_MODULES):
            raise Unsavable(
                f"is a field of a message. Store a copy, made with list() or dict(sorted(...)) {GUIDE}"
            )
        raise Unsavable(
            f"is a {cls.__name__}, which no annotation of the state names. If it is a class of data, name it in an "
            f"annotation or in state_classes {GUIDE}"
        )


class _Numbering:
    """Numbers objects in the order in which it first meets them."""

    def __init__(self) -> None:
        self._numbers: dict[int, int] = {}

    def number_of(self, value: object) -> int:
        return self._numbers.setdefault(id(value), len(self._numbers))


class _WritingPass:
    """One walk through a state. It knows objects by their ``id``, which is safe because the state keeps them alive."""

    def __init__(self, writer: StateWriter, shared: Collection[int], messages: MessageParts) -> None:
        self.repeated: set[int] = set()
        """The objects that this pass has met more than once."""
        self.messages: dict[int, Any] = {}
        """The messages that the state refers to directly."""
        self._writer = writer
        self._records = writer.classes.by_class
        self._shared = shared
        self._wholes = messages.wholes
        self._seen: set[int] = set(messages.parts)  # their content is inside the wholes
        # A method of the pass would make a reference cycle, and its sets would wait for a full garbage collection.
        self._number_of = _Numbering().number_of
        self._moved: deque[Any] = deque()
        self._place = _Place.VALUE
        self._message_writer = MessageWriter(messages.parts, self._number_of)

    def write_state(self, attributes: dict[str, Any]) -> StateDocument:
        state = {}
        for name, value in attributes.items():
            try:
                state[name] = self._write(value, 0)
            except Unsavable as error:
                raise error.inside(f"{SERVICE}.{name}") from None
        objects = []
        while self._moved:
            value = self._moved.popleft()
            try:
                content = self._content(value, self._records.get(type(value)), 0)
            except Unsavable as error:
                raise error.inside(f"<a deeply nested {type(value).__name__}>") from None
            objects.append(_numbered(value, content, self._number_of(value)))
        return StateDocument(self._writer.classes.shape, state, objects)

    def _write(self, value: Any, depth: int) -> Any:
        cls = type(value)
        if cls in SCALAR_WRITERS:
            return SCALAR_WRITERS[cls](value)
        record = self._records.get(cls)
        if record is not None:
            is_mutable = not record.is_immutable
        elif cls in MUTABLE_CONTAINERS or cls in IMMUTABLE_CONTAINERS:
            is_mutable = cls in MUTABLE_CONTAINERS
        elif cls is FieldNames:
            return value
        else:
            return self._write(self._writer.replacement(value), depth)
        if not is_mutable:
            if depth > DEPTH_MAX:
                raise Unsavable(f"is nested more than {DEPTH_MAX} levels deep")
            return self._content(value, record, depth)
        if self._place is not _Place.VALUE:
            return self._write_mutable_in_key(value, record, depth)

        key = id(value)
        if key in self._seen:
            self.repeated.add(key)
            return {REF: self._number_of(value)}
        self._seen.add(key)
        if depth > INLINE_DEPTH or key in self._wholes:
            self._moved.append(value)
            return {REF: self._number_of(value)}
        if key in self._shared:
            number = self._number_of(value)
            return _numbered(value, self._content(value, record, depth), number)
        return self._content(value, record, depth)

    def _write_mutable_in_key(self, value: Any, record: RecordClass | None, depth: int) -> Any:
        is_in_set = self._place is _Place.SET_MEMBER
        if record is not None:
            problem = key_problem(record, is_in_set)
            if problem is not None:
                raise Unsavable(problem)
        elif is_in_set:
            raise Unsavable(f"has a {type(value).__name__} inside a member of a set. Store IDs {GUIDE}")
        return self._write_in(_Place.VALUE, value, depth)

    def _write_in(self, place: _Place, value: Any, depth: int) -> Any:
        outer_place = self._place
        self._place = place
        node = self._write(value, depth)
        self._place = outer_place
        return node

    def _content(self, value: Any, record: RecordClass | None, depth: int) -> Any:
        """Returns the node of a record or a container, without its number."""
        if type(record) is MessageClass:
            self.messages[id(value)] = value
            return self._message_writer.write(value)
        if record is not None:
            return self._record_node(value, record, depth + 1)
        cls = type(value)
        if cls is list:
            return self._items(value, depth + 1)
        if cls is tuple:
            return tagged(cls, self._items(value, depth + 1))
        if cls is set or cls is frozenset:
            return tagged(cls, self._members(value, depth + 1))
        if cls is bytearray:
            return tagged(cls, base64_text(value))
        if cls is deque:
            node = tagged(cls, self._items(value, depth + 1))
            if value.maxlen is not None:
                node["maxlen"] = value.maxlen
            return node
        entries = self._entries(value, depth + 1)
        if cls is dict and type(entries) is dict:
            return entries
        node = tagged(cls, entries)
        if cls is defaultdict and value.default_factory is not None:
            node["factory"] = self._factory_name(value.default_factory)
        return node

    def _record_node(self, value: Any, record: RecordClass, depth: int) -> Node:
        fields = record.fields_of(value)
        node = {TAG: record.name, **fields}
        for name, each in fields.items():
            cls = type(each)
            if cls is str or (cls is int and -INT_LIMIT < each < INT_LIMIT):
                continue  # the most common values are their own nodes, and a call would double their cost
            if each is None or cls is bool or (cls is float and isfinite(each)):
                continue
            try:
                node[name] = self._write(each, depth)
            except Unsavable as error:
                raise error.inside(f".{name}") from None
        self._writer.check_fields(record, value, fields)
        return node

    def _items(self, values: Any, depth: int) -> list[Any]:
        nodes: list[Any] = []
        try:
            for each in values:
                nodes.append(self._write(each, depth))  # noqa: PERF401 (an error needs the count)
        except Unsavable as error:
            raise error.inside(f"[{len(nodes)}]") from None
        return nodes

    def _members(self, values: Any, depth: int) -> list[Any]:
        """Sorts strings and integers by value, and any other members by their text."""
        classes = set(map(type, values))
        if classes == {str} or classes == {int}:
            return self._items(sorted(values), depth)
        nodes = []
        for each in self._writer.members_of(values):
            nodes.append(self._write_in(_Place.SET_MEMBER, each, depth))  # noqa: PERF401 (it saves a frame)
        return sorted(nodes, key=json_text)

    def _entries(self, mapping: Any, depth: int) -> Node | list[Any]:
        """Returns an object if all keys are strings, and otherwise pairs."""
        key: Any = None
        try:
            if set(map(type, mapping)) <= {str}:
                entries = {}
                for key, each in mapping.items():
                    entries[escaped(key)] = self._write(each, depth)
                return entries
            pairs = []
            for key, each in mapping.items():
                pairs.append([self._write_in(_Place.KEY, key, depth), self._write(each, depth)])
            return pairs
        except Unsavable as error:
            raise error.inside(f"[{quoted(key)}]") from None

    def _factory_name(self, factory: Any) -> str:
        if isinstance(factory, type):
            if factory in self._records:
                return self._records[factory].name
            if factory in BUILT_IN.values():
                return factory.__name__
        raise Unsavable(
            f"is a defaultdict whose factory is not a class of the state. Use such a class, or dict.setdefault {GUIDE}"
        )


def _numbered(value: object, content: Any, number: int) -> Node:
    """A list or a plain dict has no place for a number, so it gets a tag first."""
    has_tag = type(content) is dict and TAG in content
    node = content if has_tag else tagged(type(value), content)
    return {TAG: node[TAG], ID: number, **node}


def _refuse_undeclared(record: RecordClass, fields: dict[str, Any]) -> None:
    for name in fields:
        if name not in record.field_names and not name.startswith("$"):
            raise Unsavable(f"is not declared. Annotate it in {record.name} {GUIDE}").inside(f".{name}")
