"""Loads a dump whose classes have only gained fields, at about the cost of a plain load.

Each node gets the nodes of its missing fields' defaults while it is read. The result equals that of
``migration.convert``. Anything unusual raises NeedsConversion, so only that function refuses a state or draws IDs.
"""

from collections.abc import Callable
from typing import Any

from paxos_rsm.services.state.declared.classes import StateClasses
from paxos_rsm.services.state.declared.defaults import MissingFields
from paxos_rsm.services.state.declared.document import ID, TAG, Node, StateDocument, json_bytes
from paxos_rsm.services.state.declared.migration import MigratedWriter
from paxos_rsm.services.state.declared.problems import NeedsConversion, Unloadable, Unsavable
from paxos_rsm.services.state.declared.reader import StateReader
from paxos_rsm.services.state.declared.records import EXTRA, UNSET, ModelClass, RecordClass
from paxos_rsm.services.state.declared.shape import SERVICE
from paxos_rsm.util.structs import record

DRAWS = 16
"""A default counts as constant if it gives the same node this many times."""


@record
class _Template:
    """Completes the nodes that have the same class and the same keys."""

    fields: Node
    """In their new order. Those that the nodes have are None."""
    defaulted: list[str]


class CompletingReader(StateReader):
    """Reads one dump for which ``only_grows`` is true."""

    def __init__(self, classes: StateClasses, service: RecordClass, old: StateDocument) -> None:
        super().__init__(classes)
        self._classes = classes
        self._service = service
        self._old = old
        self._missing = MissingFields(classes, old.shape)
        self._completed_names = {name for name in old.shape if classes.hints.get(name)}
        """Enums and messages need nothing, and a class that the dump lacks can only be part of a default."""
        self._templates: dict[tuple[str, ...], _Template] = {}
        self._defaults: dict[str, Any] = {}
        """The node of each default that was needed, by the names of its class and its field."""

    def read_completed(self) -> dict[str, Any]:
        """Returns the attributes. Raises NeedsConversion."""
        try:
            state = self._completed(self._service, self._old.state)
            return self.read_state(StateDocument(self._old.shape, state, self._old.objects))
        except (Unsavable, Unloadable):
            raise NeedsConversion from None

    def added_bytes(self) -> bytes:
        """Describes all that the reader has added. Together with the dump, that decides the state."""
        return json_bytes(dict(sorted(self._defaults.items())))

    def _fill_record(self, empty: Any, node: Node) -> Any:
        if node[TAG] not in self._completed_names:
            return super()._fill_record(empty, node)
        record = self._records[node[TAG]]
        return record.fill(empty, self._read_fields(self._completed(record, node)))

    def _completed(self, record: RecordClass, node: Node) -> Node:
        key = (record.name, *node)
        template = self._templates.get(key)
        if template is None:
            template = self._templates[key] = self._template(record, node)
        completed = template.fields | node
        if type(record) is ModelClass:
            completed[UNSET] = node.get(UNSET, []) + template.defaulted
            if not record.field_names.isdisjoint(node.get(EXTRA, ())):
                raise NeedsConversion
        return completed

    def _template(self, record: RecordClass, node: Node) -> _Template:
        if not node.keys() <= self._usual_keys(record):
            raise NeedsConversion
        fields: Node = {}
        defaulted = []
        for name in self._classes.hints[record.name]:
            if name in node:
                fields[name] = None
                continue
            default = self._missing.default_of(record, name)
            if default is not None:
                fields[name] = self._default_node(record, name, default)
                defaulted.append(name)
        return _Template(fields, defaulted)

    def _usual_keys(self, record: RecordClass) -> set[str]:
        keys = set(self._old.shape[record.name])
        if record.name != SERVICE:
            keys |= {TAG, ID}
        if type(record) is ModelClass:
            keys.add(UNSET)
            if record.allows_extra:
                keys.add(EXTRA)
        return keys

    def _default_node(self, record: RecordClass, name: str, default: Callable[[], Any]) -> Any:
        key = f"{record.name}.{name}"
        if key not in self._defaults:
            self._defaults[key] = self._constant_node(record, default)
        return self._defaults[key]

    def _constant_node(self, record: RecordClass, default: Callable[[], Any]) -> Any:
        """An object that the draws share gets a number, so their nodes differ too."""
        values = [default() for _ in range(DRAWS)]
        writer = MigratedWriter(self._classes, self._old)
        document = writer.write({"draws": values})
        nodes = document.state["draws"]
        if document.objects or len(set(map(json_bytes, nodes))) > 1:
            raise NeedsConversion
        if record.is_immutable:  # the instance may be in a set, where the writer accepts no mutable part
            writer.write({"member": _set_of(values[0])})
        return nodes[0]


def _set_of(value: object) -> frozenset[object]:
    try:
        return frozenset([value])
    except TypeError:
        raise NeedsConversion from None
