"""Rebuilds a state from JSON's values. It imports nothing that a dump names, and calls no constructor of the user.

It reads the nodes in the order in which they were written, so every ``$ref`` finds its object:

1. Each entry of ``objects`` becomes an empty object. Messages are built at once, because they refer to nothing else,
   and the state may refer to their parts.
2. The attributes are read. A mutable object gets its number before its content, which may refer to it.
3. The entries of ``objects`` get their content.
4. Keys that are not strings are inserted last. Their hashes may depend on objects that were incomplete until now.
"""

import struct
from abc import ABC, abstractmethod
from collections import defaultdict, deque
from typing import Any
from zoneinfo import ZoneInfoNotFoundError

from paxos_rsm.services.state.declared.built_in import (
    BUILT_IN,
    IMMUTABLE_CONTAINERS,
    MAPPINGS,
    MUTABLE_CONTAINERS,
    SCALAR_READERS,
    base64_bytes,
)
from paxos_rsm.services.state.declared.classes import StateClasses
from paxos_rsm.services.state.declared.document import ID, REF, TAG, Node, StateDocument, unescaped
from paxos_rsm.services.state.declared.message_builder import MessageBuilder
from paxos_rsm.services.state.declared.problems import Unloadable, Unsavable, quoted
from paxos_rsm.services.state.declared.records import MessageClass, RecordClass
from paxos_rsm.services.state.declared.saved_record import SavedRecord

_DAMAGE_ERRORS = (
    LookupError,
    TypeError,
    ValueError,
    AttributeError,
    ArithmeticError,
    RecursionError,
    struct.error,
)
"""What Python raises for a node that lacks a key, or has a value of the wrong type or range."""


class NodeReader(ABC):
    """Reads one dump. It knows the built-in classes, and a subclass decides what becomes of the records."""

    def __init__(self) -> None:
        self._objects: dict[int, Any] = {}
        self._waiting_pairs: list[tuple[Any, list[tuple[Any, Any]]]] = []

    def read_state(self, document: StateDocument) -> dict[str, Any]:
        """Returns the attributes. Raises Unloadable."""
        try:
            return self._read_state(document)
        except (ZoneInfoNotFoundError, OSError, ImportError) as error:
            raise Unloadable(f"it has a time zone that cannot be loaded ({error!s:.200})") from None
        except _DAMAGE_ERRORS as error:
            raise Unloadable(f"it is damaged ({type(error).__name__}: {error!s:.200})") from None

    def _read_state(self, document: StateDocument) -> dict[str, Any]:
        waiting = []
        for node in document.objects:
            if node[TAG].startswith("."):
                self.read(node)
            else:
                waiting.append((self._create_numbered(node), node))
        attributes = {name: self.read(node) for name, node in document.state.items()}
        for empty, node in waiting:
            if self._fill(empty, node) is not empty:
                raise Unloadable(f"it is damaged, and has a {quoted(node[TAG])} among its objects")
        for mapping, pairs in self._waiting_pairs:
            _insert(mapping, pairs)
        return attributes

    def read(self, node: Any) -> Any:
        if type(node) is list:
            return self._read_items(node)
        if type(node) is not dict:
            return node
        if TAG not in node:
            if REF in node:
                return self._referred(node)
            return self._fill_mapping({}, node)
        tag = node[TAG]
        if tag in SCALAR_READERS:
            return SCALAR_READERS[tag](node)
        if tag not in BUILT_IN:
            return self._fill_record(self._create_numbered(node), node)
        if BUILT_IN[tag] in IMMUTABLE_CONTAINERS:
            items = self._read_items(node["value"])
            return tuple(items) if tag == "tuple" else _filled_set(frozenset(items), items)
        return self._fill(self._create_numbered(node), node)

    def _read_items(self, nodes: Any) -> list[Any]:
        if type(nodes) is not list:
            raise Unloadable(f"it is damaged, and has {quoted(nodes)} instead of a list")
        return list(map(self.read, nodes))

    def _referred(self, node: Node) -> Any:
        if len(node) > 1 or node[REF] not in self._objects:
            raise Unloadable(f"it is damaged, and refers to an unknown object {quoted(node[REF])}")
        return self._objects[node[REF]]

    def _create_numbered(self, node: Node) -> Any:
        """Returns the object without its content."""
        tag = node[TAG]
        if tag not in BUILT_IN:
            empty = self._create_record(node)
        elif tag == "deque":
            empty = deque(maxlen=node.get("maxlen"))
        elif tag == "defaultdict" and "factory" in node:
            empty = defaultdict(BUILT_IN.get(node["factory"]) or self._record_factory(node["factory"]))
        elif BUILT_IN[tag] in MUTABLE_CONTAINERS:
            empty = BUILT_IN[tag]()
        else:
            raise Unloadable(f"it is damaged, and has a {tag} in the place of a mutable object")
        if ID in node:
            self._number(empty, node[ID])
        return empty

    def _number(self, value: object, number: int) -> None:
        if value is None or number in self._objects:
            raise Unloadable(f"it is damaged at the object {quoted(number)}")
        self._objects[number] = value

    def _fill(self, empty: Any, node: Node) -> Any:
        cls = type(empty)
        if node[TAG] not in BUILT_IN:
            return self._fill_record(empty, node)
        if cls in MAPPINGS:
            return self._fill_mapping(empty, node["value"])
        if cls is bytearray:
            empty.extend(base64_bytes(node["value"]))
            return empty
        items = self._read_items(node["value"])
        if cls is set:
            empty.update(items)
            return _filled_set(empty, items)
        empty.extend(items)
        if len(empty) != len(items):
            raise Unloadable("it is damaged, and has a deque with more items than its maxlen")
        return empty

    def _fill_mapping(self, mapping: Any, entries: Any) -> Any:
        if type(entries) is dict:
            for key, node in entries.items():
                mapping[unescaped(key)] = self.read(node)
            return mapping
        pairs = []
        for pair in entries:
            key, value = self._read_items(pair)
            pairs.append((key, value))
        self._add_pairs(mapping, pairs)
        return mapping

    def _add_pairs(self, mapping: Any, pairs: list[tuple[Any, Any]]) -> None:
        self._waiting_pairs.append((mapping, pairs))

    def _read_fields(self, node: Node) -> dict[str, Any]:
        fields = node.copy()
        del fields[TAG]
        fields.pop(ID, None)
        for name, each in fields.items():
            if type(each) is dict or type(each) is list:
                fields[name] = self.read(each)
        return fields

    @abstractmethod
    def _create_record(self, node: Node) -> Any:
        """Returns a record without its fields, or None if its class cannot have such a one."""

    @abstractmethod
    def _fill_record(self, empty: Any, node: Node) -> Any:
        """Returns the complete record."""

    @abstractmethod
    def _record_factory(self, name: str) -> Any:
        """Returns the factory of a defaultdict of records."""


class StateReader(NodeReader):
    """Builds instances of the classes that the code allows, and of no others."""

    def __init__(self, classes: StateClasses) -> None:
        super().__init__()
        self._records = classes.by_name
        self._message_reader = _SavedMessageReader()

    def _record(self, name: str) -> RecordClass:
        if name not in self._records:
            raise Unloadable(f"it has a {quoted(name)}, which this code does not declare")
        return self._records[name]

    def _create_record(self, node: Node) -> Any:
        return self._record(node[TAG]).create_empty()

    def _record_factory(self, name: str) -> Any:
        return self._record(name).cls

    def _fill_record(self, empty: Any, node: Node) -> Any:
        record = self._records[node[TAG]]
        if type(record) is not MessageClass:
            return record.fill(empty, self._read_fields(node))

        def number_part(saved: SavedRecord, part: object) -> None:
            if part is not empty and ID in saved.node:
                self._number(part, saved.node[ID])

        try:
            MessageBuilder(number_part).fill(empty, self._message_reader.read(node))
        except Unsavable as error:
            raise Unloadable(f"its {record.name}{error!s:.500}") from None
        return empty


class _SavedMessageReader(NodeReader):
    """Reads the fields of messages for the MessageBuilder. They refer to nothing, and their keys are complete."""

    def _create_record(self, node: Node) -> Any:
        return SavedRecord(node, is_immutable=False)

    def _fill_record(self, empty: Any, node: Node) -> Any:
        empty.update(self._read_fields(node))
        return empty

    def _record_factory(self, name: str) -> Any:
        raise Unloadable("it is damaged, and has a defaultdict in a message")

    def _number(self, value: object, number: int) -> None:
        """The StateReader numbers the real parts instead."""

    def _add_pairs(self, mapping: Any, pairs: list[tuple[Any, Any]]) -> None:
        _insert(mapping, pairs)


def _insert(mapping: Any, pairs: list[tuple[Any, Any]]) -> None:
    for key, value in pairs:
        if key in mapping:
            raise Unloadable(f"two keys of a dict have become equal, as {quoted(key)}")
        mapping[key] = value


def _filled_set(members: Any, items: list[Any]) -> Any:
    if len(members) != len(items):
        raise Unloadable("two members of a set have become equal")
    return members
