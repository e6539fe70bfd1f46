"""Saves values outside a dump, by its rules. The commands of tasks carry arguments and keys this way.

The bytes are a permanent format: the JSON of the values by name. If the writer has moved objects out of line, they
are a list of that and of those objects.
"""

from typing import Any

from paxos_rsm.services.state.declared.classes import StateClasses
from paxos_rsm.services.state.declared.document import StateDocument, json_bytes, parse_json
from paxos_rsm.services.state.declared.problems import Unloadable
from paxos_rsm.services.state.declared.reader import StateReader
from paxos_rsm.services.state.declared.writer import StateWriter


def encode_values(classes: StateClasses, values: dict[str, Any]) -> bytes:
    """Raises Unsavable."""
    document = StateWriter(classes).write(values)
    return json_bytes([document.state, document.objects] if document.objects else document.state)


def decode_values(classes: StateClasses, data: bytes) -> dict[str, Any]:
    """Raises Unloadable."""
    match parse_json(data):
        case dict(state):
            return StateReader(classes).read_state(StateDocument({}, state, []))
        case [dict(state), list(objects)]:
            return StateReader(classes).read_state(StateDocument({}, state, objects))
    raise Unloadable("it is damaged, and has no values")


def copy_values(classes: StateClasses, values: dict[str, Any]) -> dict[str, Any]:
    """Returns what a restart would make of them. Raises Unsavable."""
    return StateReader(classes).read_state(StateWriter(classes).write(values))
