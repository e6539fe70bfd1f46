"""Builds the keys and values of an edit from JSON. No constructor, validator or default runs.

The JSON is that of a dump, but may omit each ``"$"`` that an annotation implies.
"""

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from google.protobuf.descriptor import FieldDescriptor

from paxos_rsm.services.messages.schema import Descriptor, is_map
from paxos_rsm.services.state.declared.built_in import SCALAR_READERS, tagged
from paxos_rsm.services.state.declared.classes import ANY, MORE, StateClasses, TypeHint
from paxos_rsm.services.state.declared.document import TAG, StateDocument, json_text, unescaped
from paxos_rsm.services.state.declared.enum_values import stores_enum_values
from paxos_rsm.services.state.declared.problems import Unloadable, quoted, with_article
from paxos_rsm.services.state.declared.reader import StateReader
from paxos_rsm.services.state.declared.records import (
    EnumClass,
    MessageClass,
    RecordClass,
    TextClass,
    message_name,
)
from paxos_rsm.services.state.declared.writer import StateWriter

_FORMS = {
    str: '"text"',
    int: "5",
    float: "1.5",
    bytes: 'base64, such as "YQ=="',
    Decimal: '"1.50"',
    UUID: '"123e4567-e89b-12d3-a456-426614174000"',
    date: '"2030-01-31"',
    time: '"12:00:00"',
    datetime: '"2030-01-31T12:00:00Z"',
    timedelta: '{"$": "timedelta", "value": [0, 3600, 0]}, in days, seconds and microseconds',
    defaultdict: '{"$": "defaultdict", "value": {}, "factory": "int"}',
}


def item_hint(hint: TypeHint, index: int) -> TypeHint:
    """Returns the annotation of a sequence's item. For a mapping, 0 stands for its keys, and 1 for its values."""
    is_fixed = issubclass(hint.cls, Mapping) or (hint.cls is tuple and MORE not in hint.arguments)
    if not is_fixed:
        index = 0
    if hint.cls is Counter and index == 1:
        return TypeHint("int", int)
    return hint.arguments[index] if index < len(hint.arguments) else ANY


class EditValues:
    def __init__(self, classes: StateClasses) -> None:
        self._classes = classes

    def hints_of(self, record: RecordClass) -> dict[str, TypeHint]:
        """Returns the annotation of each field. Protobuf itself checks those of a message."""
        if isinstance(record, MessageClass):
            return {field.name: self._field_hint(field) for field in record.cls.DESCRIPTOR.fields}
        hints = self._classes.hints[record.name].items()
        return {name: ANY if stores_enum_values(record.cls, hint) else hint for name, hint in hints}

    def _field_hint(self, field: Descriptor) -> TypeHint:
        if is_map(field):
            return TypeHint("a map", dict, tuple(map(self._field_hint, field.message_type.fields)))
        hint = TypeHint("bytes", bytes) if field.type == FieldDescriptor.TYPE_BYTES else ANY
        if field.message_type is not None:
            record = self._classes.by_name[message_name(field.message_type)]
            hint = TypeHint(record.name, record.cls)
        return TypeHint("a repeated field", list, (hint,)) if field.is_repeated else hint

    def advice(self, hint: TypeHint) -> str:
        """Returns the sentences that end a refusal, with an example of each type in the annotation."""
        return "".join(f". Write {form}" for form in dict.fromkeys(self._forms(hint)))

    def _forms(self, hint: TypeHint) -> Iterator[str]:
        record = self._classes.by_class.get(hint.cls)
        if isinstance(record, EnumClass):
            names = ", ".join(map(json_text, record.cls.__members__))
            yield f"{with_article(record.name)} as one of {names}"
        elif hint.cls in _FORMS:
            yield f"{with_article(hint.cls.__name__)} as {_FORMS[hint.cls]}"
        elif issubclass(hint.cls, Mapping) and item_hint(hint, 0).cls in (int, float, bool, tuple):
            name = hint.cls.__name__ if hint.cls in (Counter, OrderedDict) else "dict"
            yield f'its items as {{"$": "{name}", "value": [[KEY, VALUE]]}}'
        for inner in (*hint.arguments, *(hint.keys or {}).values()):
            yield from self._forms(inner)

    def value(self, node: Any, hint: TypeHint, old: object = None) -> Any:
        """Returns a value that can be saved, but may not fit the annotation. Raises Unloadable or Unsavable."""
        if type(old) is datetime and type(node) is str and _implied(hint).cls is datetime:
            node = tagged(datetime, node)  # the old value decides whether it needs a time zone
        document = StateDocument({}, {"": self._tagged(node, hint)}, [])
        value = StateReader(self._classes).read_state(document)[""]
        StateWriter(self._classes).write({"": value})
        return value

    def key(self, step: Any, hint: TypeHint, mapping: Any) -> Any:
        """The keys of pending calls have no annotation, so a UUID is also recognized by its presence."""
        if hint.cls is object and type(step) is str and type(mapping) is dict and step not in mapping:
            with suppress(ValueError):
                if UUID(step) in mapping:
                    return UUID(step)
        if hint.cls is datetime and type(step) is str:  # a key that exists may lack a time zone
            with suppress(ValueError):
                if datetime.fromisoformat(step) in mapping:
                    return datetime.fromisoformat(step)
        key = self.value(step, hint)
        return _frozen(key)

    def _tagged(self, node: Any, hint: TypeHint) -> Any:
        """Adds the ``"$"`` that an annotation implies."""
        hint = _implied(hint)
        cls, record = hint.cls, self._classes.by_class.get(hint.cls)
        if type(node) is dict:
            return self._tagged_object(node, hint, record)
        if type(node) is list:
            items = [self._tagged(each, item_hint(hint, index)) for index, each in enumerate(node)]
            return tagged(cls, items) if cls in (tuple, set, frozenset, deque) else items
        if type(node) in (str, int) and isinstance(record, EnumClass | TextClass):
            if isinstance(record, EnumClass) and record.member(node) is None:
                raise self._misread(node, hint)
            return {TAG: record.name, "value": node}
        if type(node) is str and cls.__name__ in SCALAR_READERS and cls not in (int, float):
            return self._tagged_text(node, hint)
        return float(node) if type(node) is int and cls is float else node

    def _tagged_text(self, text: str, hint: TypeHint) -> Any:
        node = tagged(hint.cls, text)
        try:
            value = SCALAR_READERS[hint.cls.__name__](node)
        except (ValueError, TypeError, ArithmeticError):
            raise self._misread(text, hint) from None
        if (
            type(value) is datetime and value.tzinfo is None
        ):  # Python cannot compare it with one that has a zone
            raise Unloadable(
                f"{quoted(text)} needs a time zone, such as Z or +02:00. If it must have none, write {json_text(node)}"
            )
        return node

    def _misread(self, node: object, hint: TypeHint) -> Unloadable:
        return Unloadable(f"{quoted(node)} is not {with_article(hint.cls.__name__)}{self.advice(hint)}")

    def _tagged_object(self, node: dict[str, Any], hint: TypeHint, record: RecordClass | None) -> Any:
        if TAG in node:
            record = self._classes.by_name.get(node[TAG])
            if record is None:
                return node
        if record is not None:
            hints = self.hints_of(record)
            in_order = {name: node[name] for name in hints if name in node} | node
            return {TAG: record.name} | {
                name: each if name.startswith("$") else self._tagged(each, hints.get(name, ANY))
                for name, each in in_order.items()
            }
        pairs = []
        for key, each in node.items():
            inner = item_hint(hint, 1) if hint.keys is None else hint.keys.get(key, ANY)
            pairs.append([self._tagged(unescaped(key), item_hint(hint, 0)), self._tagged(each, inner)])
        return tagged(hint.cls if hint.cls in (Counter, OrderedDict) else dict, pairs)


def _implied(hint: TypeHint) -> TypeHint:
    """An annotation implies nothing if it has several alternatives besides None."""
    hints = [each for each in hint.alternatives() if each.cls is not type(None)]
    return hints[0] if len(hints) == 1 else ANY


def _frozen(key: Any) -> Any:
    """JSON has no tuples, and a list cannot be a key."""
    return tuple(map(_frozen, key)) if type(key) is list else key
